//! The fake broker's `Groups` service. Every member gets the assignment that the test sets, and the members' actions
//! are recorded in order.

use super::services::{Services, topic_id};
use cairn_proto::v1::{self, ErrorCode};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

/// An action of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Deed {
    /// The member confirmed this epoch: it reads only the partitions that the epoch assigned.
    Confirmed(i32),
    /// The member committed these offsets, by topic and partition.
    Committed(Vec<(String, u32, i64)>),
    Left,
}

#[derive(Debug, Default)]
pub(crate) struct Groups {
    /// Increases with every assignment change.
    pub(crate) epoch: i32,
    pub(crate) share: BTreeMap<String, Vec<u32>>,
    pub(crate) committed: BTreeMap<(String, u32), i64>,
    pub(crate) deeds: Vec<Deed>,
    /// The names of the groups that can be deleted.
    pub(crate) names: BTreeSet<String>,
    /// Coordinator addresses to return before the real one.
    pub(crate) addresses: VecDeque<String>,
    /// The number of deletions to execute without responding.
    pub(crate) lost_deletions: usize,
    /// The number of deletions to execute and then report as `OutcomeUnknown`.
    pub(crate) unclear_deletions: usize,
    /// Commits wait until this is true.
    pub(crate) commits_open: Option<watch::Receiver<bool>>,
    /// The number of commits received.
    pub(crate) commits: usize,
    /// Each member's latest commit number.
    commit_numbers: BTreeMap<String, u64>,
}

impl super::FakeBroker {
    /// Replaces the assignment of all members.
    pub(crate) fn share(&self, share: &[(&str, &[u32])]) {
        let mut memory = self.memory.lock();
        memory.groups.epoch += 1;
        let share = share.iter().map(|(topic, partitions)| ((*topic).to_owned(), partitions.to_vec()));
        memory.groups.share = share.collect();
        drop(memory);
        self.changes.send_modify(|version| *version += 1);
    }
}

impl Services {
    fn news(&self, known_epoch: i32) -> v1::GroupHeartbeatResponse {
        let groups = &self.memory.lock().groups;
        let assigned = groups.share.iter().map(|(name, partitions)| v1::AssignedTopic {
            name: name.clone(),
            topic_id: topic_id(name),
            partitions: partitions.clone(),
        });
        v1::GroupHeartbeatResponse {
            member_epoch: groups.epoch,
            changed: known_epoch != groups.epoch,
            assigned: assigned.collect(),
            ..v1::GroupHeartbeatResponse::default()
        }
    }
}

#[tonic::async_trait]
impl v1::groups_server::Groups for Services {
    async fn find_coordinator(
        &self,
        _: Request<v1::FindCoordinatorRequest>,
    ) -> Result<Response<v1::FindCoordinatorResponse>, Status> {
        let mut memory = self.memory.lock();
        let told = memory.groups.addresses.pop_front();
        let grpc_address = told.unwrap_or_else(|| memory.brokers[&self.id].clone());
        Ok(Response::new(v1::FindCoordinatorResponse {
            grpc_address,
            ..v1::FindCoordinatorResponse::default()
        }))
    }

    async fn heartbeat(
        &self,
        request: Request<v1::GroupHeartbeatRequest>,
    ) -> Result<Response<v1::GroupHeartbeatResponse>, Status> {
        let asked = request.into_inner();
        {
            let deeds = &mut self.memory.lock().groups.deeds;
            let deed = Deed::Confirmed(asked.member_epoch);
            if !deeds.contains(&deed) {
                deeds.push(deed);
            }
        }
        let mut changes = self.changes.subscribe();
        let wait = Duration::from_millis(asked.wait_ms.into());
        let news = async {
            while self.memory.lock().groups.epoch == asked.known_epoch {
                changes.changed().await.unwrap();
            }
        };
        let _ = tokio::time::timeout(wait, news).await;
        Ok(Response::new(self.news(asked.known_epoch)))
    }

    async fn leave(
        &self,
        _: Request<v1::LeaveGroupRequest>,
    ) -> Result<Response<v1::LeaveGroupResponse>, Status> {
        self.memory.lock().groups.deeds.push(Deed::Left);
        Ok(Response::new(v1::LeaveGroupResponse::default()))
    }

    async fn commit_offsets(
        &self,
        request: Request<v1::CommitOffsetsRequest>,
    ) -> Result<Response<v1::CommitOffsetsResponse>, Status> {
        let open = {
            let groups = &mut self.memory.lock().groups;
            groups.commits += 1;
            groups.commits_open.clone()
        };
        if let Some(mut open) = open {
            open.wait_for(|is_open| *is_open).await.ok();
        }
        let v1::CommitOffsetsRequest { member_id, commit_number, offsets, .. } = request.into_inner();
        let groups = &mut self.memory.lock().groups;
        let latest = groups.commit_numbers.entry(member_id).or_default();
        let mut answer = v1::CommitOffsetsResponse::default();
        if offsets.len() > super::OFFSETS_PER_REQUEST_MAX {
            answer.set_error(ErrorCode::InvalidRequest);
            return Ok(Response::new(answer));
        }
        if commit_number <= *latest {
            answer.set_error(ErrorCode::StaleMemberEpoch);
            return Ok(Response::new(answer));
        }
        *latest = commit_number;
        let offsets: Vec<_> = offsets.into_iter().map(|one| (one.topic, one.partition, one.offset)).collect();
        groups.committed.extend(offsets.iter().map(|(topic, place, at)| ((topic.clone(), *place), *at)));
        groups.deeds.push(Deed::Committed(offsets));
        Ok(Response::new(answer))
    }

    async fn fetch_offsets(
        &self,
        _: Request<v1::FetchOffsetsRequest>,
    ) -> Result<Response<v1::FetchOffsetsResponse>, Status> {
        let groups = &self.memory.lock().groups;
        let offsets = groups.committed.iter().map(|((topic, partition), offset)| v1::FetchedOffset {
            topic: topic.clone(),
            topic_id: topic_id(topic),
            partition: *partition,
            offset: *offset,
            leader_epoch: -1,
            ..v1::FetchedOffset::default()
        });
        Ok(Response::new(v1::FetchOffsetsResponse {
            offsets: offsets.collect(),
            ..v1::FetchOffsetsResponse::default()
        }))
    }

    async fn delete_offsets(
        &self,
        _: Request<v1::DeleteOffsetsRequest>,
    ) -> Result<Response<v1::DeleteOffsetsResponse>, Status> {
        Err(Status::unimplemented("not implemented by the fake broker"))
    }

    async fn list_groups(
        &self,
        _: Request<v1::ListGroupsRequest>,
    ) -> Result<Response<v1::ListGroupsResponse>, Status> {
        Err(Status::unimplemented("not implemented by the fake broker"))
    }

    async fn describe_group(
        &self,
        _: Request<v1::DescribeGroupRequest>,
    ) -> Result<Response<v1::DescribeGroupResponse>, Status> {
        Err(Status::unimplemented("not implemented by the fake broker"))
    }

    async fn delete_group(
        &self,
        request: Request<v1::DeleteGroupRequest>,
    ) -> Result<Response<v1::DeleteGroupResponse>, Status> {
        let groups = &mut self.memory.lock().groups;
        let mut answer = v1::DeleteGroupResponse::default();
        if !groups.names.remove(&request.get_ref().group) {
            answer.set_error(ErrorCode::UnknownGroup);
        } else if groups.lost_deletions > 0 {
            groups.lost_deletions -= 1;
            return Err(Status::unavailable("cut"));
        } else if groups.unclear_deletions > 0 {
            groups.unclear_deletions -= 1;
            answer.set_error(ErrorCode::OutcomeUnknown);
        }
        Ok(Response::new(answer))
    }
}
