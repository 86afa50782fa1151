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
        let request = request.into_inner();
        let mut response = v1::CreateTopicResponse::default();
        let mut state = self.state.lock();
        response.topic_id = topic_id(&request.name);
        match state.topics.entry(request.name) {
            Entry::Occupied(_) => response.set_error(ErrorCode::TopicExists),
            Entry::Vacant(entry) => {
                let partitions = usize::try_from(request.partitions.max(1)).unwrap();
                response.partitions = u32::try_from(partitions).unwrap();
                entry.insert(vec![super::PartitionLog::default(); partitions]);
            }
        }
        drop(state);
        self.changes.send_modify(|version| *version += 1);
        Ok(Response::new(response))
    }

    async fn delete_topic(
        &self,
        request: Request<v1::DeleteTopicRequest>,
    ) -> Result<Response<v1::DeleteTopicResponse>, Status> {
        let mut response = v1::DeleteTopicResponse::default();
        if self.state.lock().topics.remove(&request.into_inner().name).is_none() {
            response.set_error(ErrorCode::UnknownTopicOrPartition);
        }
        self.changes.send_modify(|version| *version += 1);
        Ok(Response::new(response))
    }

    async fn alter_topic(
        &self,
        request: Request<v1::AlterTopicRequest>,
    ) -> Result<Response<v1::AlterTopicResponse>, Status> {
        let request = request.into_inner();
        if request.partitions > 0 {
            let mut state = self.state.lock();
            let partitions = usize::try_from(request.partitions).unwrap();
            let logs = state.topics.get_mut(&request.name).unwrap();
            logs.resize(partitions, super::PartitionLog::default());
            let notifies = !state.mute_watches;
            drop(state);
            if notifies {
                self.changes.send_modify(|version| *version += 1);
            }
            return Ok(Response::new(v1::AlterTopicResponse::default()));
        }
        let message = "retention.ms: allowed is -1 or more".to_owned();
        let mut response = v1::AlterTopicResponse { message, ..v1::AlterTopicResponse::default() };
        response.set_error(ErrorCode::InvalidConfig);
        Ok(Response::new(response))
    }

    async fn list_topics(
        &self,
        request: Request<v1::ListTopicsRequest>,
    ) -> Result<Response<v1::ListTopicsResponse>, Status> {
        // Pages of two, so that paging is used.
        let after = request.into_inner().after;
        let state = self.state.lock();
        let mut names = state.topics.keys().filter(|name| **name > after);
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
        let state = self.state.lock();
        let replicas: Vec<u32> = state.brokers.keys().copied().collect();
        let partitions = (0..).zip(&state.topics[&name]).map(|(partition, _)| {
            let (leader, leader_epoch) = state.leader(&name, partition);
            let leader = i32::try_from(leader).unwrap();
            let replicas = replicas.clone();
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

    async fn demote_broker(
        &self,
        _: Request<v1::DemoteBrokerRequest>,
    ) -> Result<Response<v1::DemoteBrokerResponse>, Status> {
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
