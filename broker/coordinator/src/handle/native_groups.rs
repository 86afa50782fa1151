//! The coordinator's API for native (gRPC) members.

use super::{Coordinator, await_response, check_commit};
use crate::{
    CoordinatorError,
    blocking::run_sized,
    groups::{NativeCommit, PartitionKey},
    memory::commit_work,
    native::{AssignmentUpdate, NativeHeartbeat},
};
use cairn_base::budget::Client;
use std::collections::BTreeSet;

impl Coordinator {
    /// Handles a heartbeat and sets its `waiter`. Returns when the member has a new assignment or the heartbeat's wait
    /// time has elapsed.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub async fn native_heartbeat(
        &self,
        client: &Client,
        group: &str,
        mut heartbeat: NativeHeartbeat,
    ) -> Result<AssignmentUpdate, CoordinatorError> {
        let member_id = heartbeat.member_id.clone();
        let joining = match heartbeat.epoch {
            0 => Some((client, member_id.as_str())),
            _ => None,
        };
        let receiver = self.with_shard(group, joining, |state, cluster, now| {
            let (waiter, receiver) = state.register_heartbeat();
            heartbeat.waiter = waiter;
            (receiver, state.groups.native_heartbeat(group, heartbeat, cluster, now))
        })?;
        await_response(receiver).await
    }

    /// Removes a member from a native group.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn native_leave(&self, group: &str, member_id: &str) -> Result<(), CoordinatorError> {
        let left = self.with_shard(group, None, |state, _, now| {
            match state.groups.native_leave(group, member_id, now) {
                Ok(effects) => (Ok(()), effects),
                Err(error) => (Err(error), Vec::new()),
            }
        })?;
        Ok(left?)
    }

    /// Commits the offsets of partitions that the member owns, and returns the rejected partitions. The accepted
    /// offsets are durable when this returns.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub async fn native_commit(
        &self,
        group: &str,
        commit: NativeCommit,
    ) -> Result<BTreeSet<PartitionKey>, CoordinatorError> {
        check_commit(group, &commit.offsets)?;
        let shard = self.named_shard(group)?;
        let (rejected, write) = {
            let mut state = shard.state.lock();
            state.check_loaded()?;
            run_sized(commit_work(&commit.offsets), || {
                let checked = state.groups.native_commit(group, commit)?;
                let write = (!checked.records.is_empty()).then(|| {
                    shard.commit(&mut state, &self.context, group, &checked.records, checked.offsets)
                });
                Ok::<_, CoordinatorError>((checked.rejected, write))
            })?
        };
        match write {
            Some(receiver) => await_response(receiver).await?,
            None => self.prove(group).await?,
        }
        Ok(rejected)
    }
}
