//! A group's offsets in transactions: committing them, and fetching only those that are final.

use crate::{Access, Broker, Context, GroupCallError, groups::timeout_error, with_timeout};
use cairn_access::Operation;
use cairn_base::ids::TopicPartition;
use cairn_coordinator::{
    CommittedOffsets, CoordinatorError, OFFSETS_TOPIC, StableOffsets,
    groups::{MemberRef, PartitionKey},
    transaction::Identity,
};
use std::time::Duration;

/// How long a fetch waits for the marker of a transaction that holds a requested offset.
const STABLE_WAIT: Duration = Duration::from_millis(500);

/// The transaction that receives a group's offsets.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct TransactionRef<'a> {
    /// The transactional id.
    pub id: &'a str,
    /// The producer's id and epoch.
    pub producer: Identity,
    /// Whether the commit also adds the group to the transaction.
    pub registers: bool,
}

impl Broker {
    /// Returns the partition of the offsets topic that stores a group, for a producer that adds it to its transaction.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn offsets_partition(
        &self,
        context: &Context,
        group: &str,
    ) -> Result<TopicPartition, GroupCallError> {
        let timeout = self.admission().admit(context, Access::group(Operation::Read, group))?;
        if self.coordinator().partition_of(group)?.is_none() {
            self.ensure_offsets_topic(timeout).await?;
            with_timeout(timeout, self.coordinator().ready(group)).await;
        }
        let topic = self.image().names.get(OFFSETS_TOPIC).copied();
        let partition = self.coordinator().partition_of(group)?;
        let found = topic.zip(partition).map(|(topic, partition)| TopicPartition { topic, partition });
        Ok(found
            .ok_or_else(|| CoordinatorError::NotAvailable("the offsets topic does not exist yet".into()))?)
    }

    /// Adds offsets to a producer's transaction; they are durable when this returns.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn commit_offsets_in_transaction(
        &self,
        context: &Context,
        group: &str,
        member: &MemberRef,
        TransactionRef { id, producer, registers }: TransactionRef<'_>,
        offsets: CommittedOffsets,
    ) -> Result<(), GroupCallError> {
        self.admission().admit(context, Access::transactional_id(Operation::Write, id))?;
        let timeout = self.prepare_group(context, group, Operation::Read).await?;
        let commit =
            self.coordinator().commit_in_transaction(group, member, id, producer, registers, offsets);
        let commit = self.coordinator().prove_rejection(group, commit);
        Ok(with_timeout(timeout, commit).await.unwrap_or_else(|| Err(timeout_error()))?)
    }

    /// Like [`Broker::committed_offsets`], but separates the partitions whose offsets an open transaction may change. Waits
    /// briefly for such transactions to end.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn stable_offsets(
        &self,
        context: &Context,
        group: &str,
        partitions: Option<&[PartitionKey]>,
    ) -> Result<StableOffsets, GroupCallError> {
        self.admit_offset_fetch(context, group, partitions)?;
        let wait = context
            .deadline
            .map_or(STABLE_WAIT, |deadline| deadline.since(self.clock().now()).min(STABLE_WAIT));
        with_timeout(wait, self.coordinator().wait_until_stable(group, partitions)).await;
        let mut found = self.coordinator().stable_offsets(group, partitions)?;
        let view = self.view(context)?;
        found.unstable.retain(|(topic, _)| view.visible_topic(topic).is_some());
        Ok(StableOffsets { offsets: self.visible_offsets(context, found.offsets)?, ..found })
    }
}
