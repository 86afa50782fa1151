//! The coordinator's API for KIP-848 members.

use super::{Coordinator, await_response};
use crate::{
    CoordinatorError,
    groups::{Groups, MemberRef},
    native::{ConsumerGroupDescription, ConsumerHeartbeat, ConsumerUpdate},
};
use cairn_base::budget::Client;

impl Coordinator {
    /// Handles a heartbeat. Returns once the member's state is durable.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub async fn consumer_heartbeat(
        &self,
        client: &Client,
        group: &str,
        heartbeat: ConsumerHeartbeat,
    ) -> Result<ConsumerUpdate, CoordinatorError> {
        let joining = match heartbeat.epoch {
            ConsumerHeartbeat::JOIN => Some((client, heartbeat.member_id.as_str())),
            _ => None,
        };
        let receiver = self.with_shard(group, joining, |state, cluster, now| {
            let (waiter, receiver) = state.register_consumer_heartbeat();
            (receiver, state.groups.consumer_heartbeat(group, waiter, &heartbeat, cluster, now))
        })?;
        await_response(receiver).await
    }

    /// Returns the regular expression in a member's subscription, if it has one. The caller resolves it for
    /// [`ConsumerHeartbeat::matched`].
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn pattern_of(&self, group: &str, member_id: &str) -> Result<Option<String>, CoordinatorError> {
        self.read(group, |groups| groups.pattern_of(group, member_id))
    }

    /// Describes a group in the terms of KIP-848. Returns `None` if it does not exist or is a classic group.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn describe_consumers(
        &self,
        group: &str,
    ) -> Result<Option<ConsumerGroupDescription>, CoordinatorError> {
        self.named_shard(group)?;
        self.read_group(group, |state| state.groups.describe_consumers(group))
    }

    /// Checks the id and epoch of a member that fetches offsets.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn check_offset_fetch(&self, group: &str, member: &MemberRef) -> Result<(), CoordinatorError> {
        Ok(self.read(group, |groups| groups.check_offset_fetch(group, member))??)
    }

    fn read<T>(&self, group: &str, read: impl FnOnce(&Groups) -> T) -> Result<T, CoordinatorError> {
        let shard = self.shard(group)?;
        let state = shard.state.lock();
        state.check_loaded()?;
        Ok(read(&state.groups))
    }
}
