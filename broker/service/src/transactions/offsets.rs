//! A group's offsets in transactions: committing them, and fetching only those that are final.

use crate::{Access, Context, GroupCallError, ServiceBug, Transactions, groups::timeout_error};
use cairn_access::Operation;
use cairn_base::ids::TopicPartition;
use cairn_coordinator::{
    CommittedOffsets, CoordinatorError, OFFSETS_TOPIC, groups::MemberRef, transaction::Identity,
};
use cairn_replication::TransactionalWriter;

/// The transaction that receives a group's offsets.
#[derive(Clone, Copy, Debug)]
pub struct TransactionRef<'a> {
    /// The transactional id.
    pub id: &'a str,
    /// The producer's id and epoch.
    pub producer: Identity,
    /// Whether the commit also adds the group to the transaction.
    pub registers: bool,
}

impl Transactions {
    /// Returns the partition of the offsets topic that stores a group, for a producer that adds it to its transaction.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn offsets_partition(
        &self,
        context: &Context,
        group: &str,
    ) -> Result<TopicPartition, GroupCallError> {
        let timeout = self.base.admission.admit(context, Access::group(Operation::Read, group))?;
        if self.groups.coordinator.partition_of(group)?.is_none() {
            self.topics.ensure_offsets_topic(timeout).await?;
            self.base.with_timeout(timeout, self.groups.coordinator.ready(group)).await;
        }
        let topic = self.base.image().names.get(OFFSETS_TOPIC).copied();
        let partition = self.groups.coordinator.partition_of(group)?;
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
        self.base.admission.admit(context, Access::transactional_id(Operation::Write, id))?;
        if self.base.planted.is(ServiceBug::OffsetsOutsideTransaction) {
            return self.groups.commit_offsets(context, group, member, offsets).await;
        }
        let timeout = self.groups.prepare_group(context, group, Operation::Read).await?;
        let writer = TransactionalWriter { transactional_id: id.into(), registers, is_internal: true };
        let client = context.client();
        let audit = self.groups.audit_commit(context, group, member, &offsets);
        let commit =
            self.groups.coordinator.commit_in_transaction(&client, group, member, writer, producer, offsets);
        let commit = self.groups.coordinator.prove_rejection(group, commit);
        let committed = self.base.with_timeout(timeout, commit).await.unwrap_or_else(|| Err(timeout_error()));
        if let Some(audit) = audit {
            audit.finish(&committed, true);
        }
        Ok(committed?)
    }
}
