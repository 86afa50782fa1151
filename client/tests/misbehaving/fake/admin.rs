//! The fake broker's `Admin` service.

use super::services::{Services, topic_id};
use cairn_proto::v1::{self, ErrorCode};
use std::{collections::btree_map::Entry, time::Duration};
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl v1::admin_server::Admin for Services {
    async fn create_topic(
        &self,
        request: Request<v1::CreateTopicRequest>,
    ) -> Result<Response<v1::CreateTopicResponse>, Status> {
        let asked = request.into_inner();
        let mut answer = v1::CreateTopicResponse::default();
        let mut memory = self.memory.lock();
        answer.topic_id = topic_id(&asked.name);
        match memory.topics.entry(asked.name) {
            Entry::Occupied(_) => answer.set_error(ErrorCode::TopicExists),
            Entry::Vacant(place) => {
                let partitions = usize::try_from(asked.partitions.max(1)).unwrap();
                answer.partitions = u32::try_from(partitions).unwrap();
                place.insert(vec![super::PartitionLog::default(); partitions]);
            }
        }
        drop(memory);
        self.changes.send_modify(|version| *version += 1);
        Ok(Response::new(answer))
    }

    async fn delete_topic(
        &self,
        request: Request<v1::DeleteTopicRequest>,
    ) -> Result<Response<v1::DeleteTopicResponse>, Status> {
        let mut answer = v1::DeleteTopicResponse::default();
        if self.memory.lock().topics.remove(&request.into_inner().name).is_none() {
            answer.set_error(ErrorCode::UnknownTopicOrPartition);
        }
        self.changes.send_modify(|version| *version += 1);
        Ok(Response::new(answer))
    }

    async fn alter_topic(
        &self,
        request: Request<v1::AlterTopicRequest>,
    ) -> Result<Response<v1::AlterTopicResponse>, Status> {
        let asked = request.into_inner();
        if asked.partitions > 0 {
            let mut memory = self.memory.lock();
            let partitions = usize::try_from(asked.partitions).unwrap();
            let logs = memory.topics.get_mut(&asked.name).unwrap();
            logs.resize(partitions, super::PartitionLog::default());
            let tells = !memory.tells_no_news;
            drop(memory);
            if tells {
                self.changes.send_modify(|version| *version += 1);
            }
            return Ok(Response::new(v1::AlterTopicResponse::default()));
        }
        let message = "retention.ms: allowed is -1 or more".to_owned();
        let mut answer = v1::AlterTopicResponse { message, ..v1::AlterTopicResponse::default() };
        answer.set_error(ErrorCode::InvalidConfig);
        Ok(Response::new(answer))
    }

    async fn list_topics(
        &self,
        request: Request<v1::ListTopicsRequest>,
    ) -> Result<Response<v1::ListTopicsResponse>, Status> {
        // Pages of two, so that paging is used.
        let after = request.into_inner().after;
        let memory = self.memory.lock();
        let mut names = memory.topics.keys().filter(|name| **name > after);
        let topics: Vec<_> = names
            .by_ref()
            .take(2)
            .map(|name| v1::TopicSummary { name: name.clone(), ..v1::TopicSummary::default() })
            .collect();
        Ok(Response::new(v1::ListTopicsResponse { topics, more: names.next().is_some() }))
    }

    async fn describe_topic(
        &self,
        request: Request<v1::DescribeTopicRequest>,
    ) -> Result<Response<v1::DescribeTopicResponse>, Status> {
        let name = request.into_inner().name;
        let memory = self.memory.lock();
        let replicas: Vec<u32> = memory.brokers.keys().copied().collect();
        let partitions = (0..).zip(&memory.topics[&name]).map(|(partition, _)| {
            let (leader, leader_epoch) = memory.leader(&name, partition);
            let (leader, replicas) = (i32::try_from(leader).unwrap(), replicas.clone());
            v1::PartitionDescription { partition, leader, leader_epoch, replicas, ..Default::default() }
        });
        let partitions = partitions.collect();
        Ok(Response::new(v1::DescribeTopicResponse { partitions, ..Default::default() }))
    }

    async fn delete_records(
        &self,
        _: Request<v1::DeleteRecordsRequest>,
    ) -> Result<Response<v1::DeleteRecordsResponse>, Status> {
        // Sleep past the caller's request timeout.
        tokio::time::sleep(Duration::from_secs(60)).await;
        Err(Status::internal("too late"))
    }

    async fn alter_reassignments(
        &self,
        _: Request<v1::AlterReassignmentsRequest>,
    ) -> Result<Response<v1::AlterReassignmentsResponse>, Status> {
        Err(Status::unimplemented("not implemented by the fake broker"))
    }

    async fn list_reassignments(
        &self,
        _: Request<v1::ListReassignmentsRequest>,
    ) -> Result<Response<v1::ListReassignmentsResponse>, Status> {
        Err(Status::unimplemented("not implemented by the fake broker"))
    }

    async fn remove_broker(
        &self,
        _: Request<v1::RemoveBrokerRequest>,
    ) -> Result<Response<v1::RemoveBrokerResponse>, Status> {
        Ok(Response::new(v1::RemoveBrokerResponse::default()))
    }

    async fn drain_broker(
        &self,
        _: Request<v1::DrainBrokerRequest>,
    ) -> Result<Response<v1::DrainBrokerResponse>, Status> {
        Err(Status::unimplemented("not implemented by the fake broker"))
    }

    async fn elect_leaders(
        &self,
        _: Request<v1::ElectLeadersRequest>,
    ) -> Result<Response<v1::ElectLeadersResponse>, Status> {
        Err(Status::unimplemented("not implemented by the fake broker"))
    }

    async fn describe_quorum(
        &self,
        _: Request<v1::DescribeQuorumRequest>,
    ) -> Result<Response<v1::DescribeQuorumResponse>, Status> {
        Err(Status::unimplemented("not implemented by the fake broker"))
    }

    async fn add_voter(
        &self,
        _: Request<v1::AddVoterRequest>,
    ) -> Result<Response<v1::ChangeVotersResponse>, Status> {
        Err(Status::unimplemented("not implemented by the fake broker"))
    }

    async fn remove_voter(
        &self,
        _: Request<v1::RemoveVoterRequest>,
    ) -> Result<Response<v1::ChangeVotersResponse>, Status> {
        Err(Status::unimplemented("not implemented by the fake broker"))
    }
}
