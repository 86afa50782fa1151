//! Commit validation: a member may commit for a partition that it owns, in the epoch in which it received the partition
//! or a later one.

use super::{NativeError, NativeGroup, NativeMember};
use crate::{group::GroupError, groups::MemberRef};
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
    /// Checks for each partition whether a native member may commit. `number` increases with each of the member's commits; a
    /// commit that arrives after a later one is stale.
    ///
    /// # Errors
    /// The whole commit is rejected: the member is unknown, the epoch is ahead of the member's, or `number` is stale.
    pub(crate) fn check_commit(
        &mut self,
        member_id: &str,
        epoch: i32,
        number: u64,
        partitions: impl Iterator<Item = TopicPartition>,
    ) -> Result<Vec<CommitCheck>, NativeError> {
        let member = self.members.get_mut(member_id).filter(|member| member.is_native());
        let member = member.ok_or(NativeError::UnknownMember)?;
        let current = member.epoch;
        if epoch > current || number <= member.commit_number {
            return Err(NativeError::StaleEpoch { current });
        }
        member.commit_number = number;
        let check = |partition| CommitCheck { partition, is_allowed: member.may_commit(partition, epoch) };
        Ok(partitions.map(check).collect())
    }

    /// Checks that a member of a Kafka protocol may commit all of these partitions. In its current epoch it may commit any
    /// partition, as in Kafka: some clients commit buffered records after they have released their partition.
    ///
    /// # Errors
    /// The member is unknown, or may not commit one of the partitions.
    pub(crate) fn check_kafka_commit(
        &self,
        sender: &MemberRef,
        mut partitions: impl Iterator<Item = TopicPartition>,
    ) -> Result<(), GroupError> {
        let member = self.kafka_member(sender)?;
        let epoch = sender.generation;
        let is_allowed =
            epoch == member.epoch || partitions.all(|partition| member.may_commit(partition, epoch));
        match member.has_issued(epoch) && is_allowed {
            true => Ok(()),
            false => Err(member.stale_epoch()),
        }
    }

    /// Checks that the member may commit all of these partitions in a transaction.
    ///
    /// # Errors
    /// The member is unknown, or has not owned one of the partitions since the sender's epoch.
    pub(crate) fn check_transactional_commit(
        &self,
        sender: &MemberRef,
        mut partitions: impl Iterator<Item = TopicPartition>,
    ) -> Result<(), GroupError> {
        let member = self.identify(&sender.member_id, sender.instance_id.as_deref());
        let member = member.map_err(NativeError::into_classic)?;
        let epoch = sender.generation;
        match member.has_issued(epoch) && partitions.all(|partition| member.may_commit(partition, epoch)) {
            true => Ok(()),
            false => Err(GroupError::IllegalGeneration { current: member.epoch }),
        }
    }

    /// Checks the epoch with which a member fetches offsets. The previous one is valid until the member confirms the
    /// current one, which it may not have received yet.
    ///
    /// # Errors
    /// The member is unknown, or its epoch is stale.
    pub(crate) fn check_offset_fetch(&self, sender: &MemberRef) -> Result<(), GroupError> {
        let member = self.kafka_member(sender)?;
        let previous = member.consumer().filter(|_| !member.is_confirmed).map(|state| state.previous_epoch);
        match sender.generation == member.epoch || Some(sender.generation) == previous {
            true => Ok(()),
            false => Err(member.stale_epoch()),
        }
    }

    fn kafka_member(&self, sender: &MemberRef) -> Result<&NativeMember, GroupError> {
        let member = self.identify(&sender.member_id, sender.instance_id.as_deref());
        let member = member.map_err(NativeError::into_classic)?;
        if member.is_native() { Err(GroupError::UnknownMember) } else { Ok(member) }
    }
}

impl NativeMember {
    fn may_commit(&self, partition: TopicPartition, epoch: i32) -> bool {
        self.owned_since(partition).is_some_and(|since| since <= epoch)
    }

    /// Whether a running member can have received this epoch.
    fn has_issued(&self, epoch: i32) -> bool {
        epoch <= self.epoch && !self.is_away()
    }

    fn stale_epoch(&self) -> GroupError {
        let current = self.epoch;
        if self.is_classic() {
            GroupError::IllegalGeneration { current }
        } else {
            GroupError::StaleMemberEpoch { current }
        }
    }
}
