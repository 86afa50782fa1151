//! Commit validation: a member may commit for a partition that it owns, in the epoch in which it received the partition
//! or a later one.

use super::{NativeError, NativeGroup};
use crate::group::GroupError;
use cairn_base::ids::TopicPartition;

/// The result of commit validation for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CommitCheck {
    /// The partition that was checked.
    pub(crate) partition: TopicPartition,
    /// Whether the member has owned the partition since the commit's epoch or earlier.
    pub(crate) is_allowed: bool,
}

impl NativeGroup {
    /// Checks for each partition whether the member may commit. `number` increases with each of the member's commits; a
    /// commit that arrives after a later one is stale.
    ///
    /// # Errors
    /// The whole commit is rejected: the member is unknown, the epoch is ahead of the member's, or `number` is stale.
    pub(crate) fn check_commit(
        &mut self,
        (member_id, epoch): (&str, i32),
        number: u64,
        partitions: impl Iterator<Item = TopicPartition>,
    ) -> Result<Vec<CommitCheck>, NativeError> {
        let member = self.members.get_mut(member_id).ok_or(NativeError::UnknownMember)?;
        let current = member.epoch;
        if epoch > current || number <= member.commit_number {
            return Err(NativeError::StaleEpoch { current });
        }
        member.commit_number = number;
        let check = |partition| {
            let since = member.owned_since(partition);
            CommitCheck { partition, is_allowed: since.is_some_and(|since| since <= epoch) }
        };
        Ok(partitions.map(check).collect())
    }

    /// Checks that the member may commit all of these partitions in a transaction.
    ///
    /// # Errors
    /// The member is unknown, or has not owned one of the partitions since `epoch`.
    pub(crate) fn check_transactional_commit(
        &self,
        (member_id, epoch): (&str, i32),
        mut partitions: impl Iterator<Item = TopicPartition>,
    ) -> Result<(), GroupError> {
        let member = self.members.get(member_id).ok_or(GroupError::UnknownMember)?;
        let owns_all =
            partitions.all(|partition| member.owned_since(partition).is_some_and(|since| since <= epoch));
        let current = member.epoch;
        if owns_all && epoch <= current { Ok(()) } else { Err(GroupError::IllegalGeneration { current }) }
    }
}
