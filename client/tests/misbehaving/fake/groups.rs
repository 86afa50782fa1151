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
pub(crate) enum MemberAction {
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
    pub(crate) assignment: BTreeMap<String, Vec<u32>>,
    pub(crate) committed: BTreeMap<(String, u32), i64>,
    pub(crate) actions: Vec<MemberAction>,
    /// The names of the groups that can be deleted.
    pub(crate) names: BTreeSet<String>,
    /// Coordinator addresses to return before the real one.
    pub(crate) addresses: VecDeque<String>,
    /// The number of deletions to execute without responding.
    pub(crate) lost_deletions: usize,
    /// The number of deletions to execute and then report as `OutcomeUnknown`.
    pub(crate) ambiguous_deletions: usize,
    /// Commits wait until this is true.
    pub(crate) commits_open: Option<watch::Receiver<bool>>,
    /// The number of commits received.
    pub(crate) commits: usize,
    /// Each member's latest commit number.
    commit_numbers: BTreeMap<String, u64>,
}

impl super::FakeBroker {
    /// Replaces the assignment of all members.
    pub(crate) fn assign(&self, assign: &[(&str, &[u32])]) {
        let mut state = self.state.lock();
        state.groups.epoch += 1;
        let assignment = assign.iter().map(|(topic, partitions)| ((*topic).to_owned(), partitions.to_vec()));
        state.groups.assignment = assignment.collect();
        drop(state);
        self.changes.send_modify(|version| *version += 1);
    }
}

impl Services {
    fn heartbeat_response(&self, known_epoch: i32) -> v1::GroupHeartbeatResponse {
        let groups = &self.state.lock().groups;
        let assigned = groups.assignment.iter().map(|(name, partitions)| v1::AssignedTopic {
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
        let mut state = self.state.lock();
        let injected = state.groups.addresses.pop_front();
        let grpc_address = injected.unwrap_or_else(|| state.brokers[&self.id].clone());
        Ok(Response::new(v1::FindCoordinatorResponse {
            grpc_address,
            ..v1::FindCoordinatorResponse::default()
        }))
    }

    async fn heartbeat(
        &self,
        request: Request<v1::GroupHeartbeatRequest>,
    ) -> Result<Response<v1::GroupHeartbeatResponse>, Status> {
        let request = request.into_inner();
        {
            let actions = &mut self.state.lock().groups.actions;
            let action = MemberAction::Confirmed(request.member_epoch);
            if !actions.contains(&action) {
                actions.push(action);
            }
        }
        let mut changes = self.changes.subscribe();
        let wait = Duration::from_millis(request.wait_ms.into());
        let changed = async {
            while self.state.lock().groups.epoch == request.known_epoch {
                changes.changed().await.unwrap();
            }
        };
        let _ = tokio::time::timeout(wait, changed).await;
        Ok(Response::new(self.heartbeat_response(request.known_epoch)))
    }

    async fn leave(
        &self,
        _: Request<v1::LeaveGroupRequest>,
    ) -> Result<Response<v1::LeaveGroupResponse>, Status> {
        self.state.lock().groups.actions.push(MemberAction::Left);
        Ok(Response::new(v1::LeaveGroupResponse::default()))
    }

    async fn commit_offsets(
        &self,
        request: Request<v1::CommitOffsetsRequest>,
    ) -> Result<Response<v1::CommitOffsetsResponse>, Status> {
        let open = {
            let groups = &mut self.state.lock().groups;
            groups.commits += 1;
            groups.commits_open.clone()
        };
        if let Some(mut open) = open {
            open.wait_for(|is_open| *is_open).await.ok();
        }
        let v1::CommitOffsetsRequest { member_id, commit_number, offsets, .. } = request.into_inner();
        let groups = &mut self.state.lock().groups;
        let latest = groups.commit_numbers.entry(member_id).or_default();
        let mut response = v1::CommitOffsetsResponse::default();
        if offsets.len() > super::OFFSETS_PER_REQUEST_MAX {
            response.set_error(ErrorCode::InvalidRequest);
            return Ok(Response::new(response));
        }
        if commit_number <= *latest {
            response.set_error(ErrorCode::StaleMemberEpoch);
            return Ok(Response::new(response));
        }
        *latest = commit_number;
        let offsets: Vec<_> =
            offsets.into_iter().map(|entry| (entry.topic, entry.partition, entry.offset)).collect();
        groups
            .committed
            .extend(offsets.iter().map(|(topic, partition, at)| ((topic.clone(), *partition), *at)));
        groups.actions.push(MemberAction::Committed(offsets));
        Ok(Response::new(response))
    }

    async fn fetch_offsets(
        &self,
        _: Request<v1::FetchOffsetsRequest>,
    ) -> Result<Response<v1::FetchOffsetsResponse>, Status> {
        let groups = &self.state.lock().groups;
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
        let groups = &mut self.state.lock().groups;
        let mut response = v1::DeleteGroupResponse::default();
        if !groups.names.remove(&request.get_ref().group) {
            response.set_error(ErrorCode::UnknownGroup);
        } else if groups.lost_deletions > 0 {
            groups.lost_deletions -= 1;
            return Err(Status::unavailable("cut"));
        } else if groups.ambiguous_deletions > 0 {
            groups.ambiguous_deletions -= 1;
            response.set_error(ErrorCode::OutcomeUnknown);
        }
        Ok(Response::new(response))
    }
}
