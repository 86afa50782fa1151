//! The coordinator's API for members of Kafka's classic group protocol.

use super::{Coordinator, await_response};
use crate::{
    CoordinatorError,
    group::{GroupError, JoinRequest, Joined, LeavingMember, SyncRequest, Synced},
    groups::MemberRef,
    share::ShareError,
};
use cairn_base::budget::Client;

impl Coordinator {
    /// Submits a join request and sets its `waiter`. The group has received the request when this returns; the returned
    /// future yields the response.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn join(
        &self,
        client: &Client,
        group: &str,
        mut request: JoinRequest,
    ) -> Result<impl Future<Output = Result<Joined, CoordinatorError>> + use<>, CoordinatorError> {
        let joining = request.member_id.is_empty().then_some((client, ""));
        let submitted = self.with_shard(group, joining, |state, cluster, now| {
            let (waiter, receiver) = state.register_join();
            request.waiter = waiter;
            (receiver, state.groups.route_join(group, request, cluster, now))
        });
        match submitted {
            Err(CoordinatorError::Share(ShareError::IsShareGroup)) => {
                Err(GroupError::InconsistentProtocol.into())
            }
            submitted => Ok(await_response(submitted?)),
        }
    }

    /// Submits a sync request and sets its `waiter`. The group has received the request when this returns; the returned
    /// future yields the member's assignment.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn sync(
        &self,
        group: &str,
        mut request: SyncRequest,
    ) -> Result<impl Future<Output = Result<Synced, CoordinatorError>> + use<>, CoordinatorError> {
        let receiver = self.with_shard(group, None, |state, cluster, now| {
            let (waiter, receiver) = state.register_sync();
            request.waiter = waiter;
            (receiver, state.groups.route_sync(group, request, cluster, now))
        })?;
        Ok(await_response(receiver))
    }

    /// Handles a classic member's heartbeat.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn heartbeat(&self, group: &str, member: &MemberRef) -> Result<(), CoordinatorError> {
        let result = self.with_shard(group, None, |state, cluster, now| {
            state.groups.route_heartbeat(group, member, cluster, now)
        })?;
        Ok(result?)
    }

    /// Removes members of Kafka's protocols from a group. Returns one result per member.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn leave(
        &self,
        group: &str,
        leaving_members: &[LeavingMember],
    ) -> Result<Vec<Result<(), GroupError>>, CoordinatorError> {
        self.with_shard(group, None, |state, _, now| state.groups.route_leave(group, leaving_members, now))
    }
}
