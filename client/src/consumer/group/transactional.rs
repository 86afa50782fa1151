//! A group consumer's part in transactions: it offers its positions to a transaction, and rewinds after an abort.

use super::{
    GroupConsumer, Shared,
    commit_task::{OFFSETS_PER_REQUEST_MAX, offset_to_commit},
    membership::PartitionKey,
    read_tracker::ReadPoint,
    start_offsets::{Added, fetch_positions},
};
use crate::{
    ConsumedRecord, GroupError, GroupPartition, TransactionError, aborts::AbortLog, coordinator::Coordinator,
};
use cairn_proto::v1::CommitTransactionOffsetsRequest;
use std::{collections::BTreeMap, sync::Arc};

/// A group consumer's uncommitted positions at one moment.
#[derive(Debug)]
pub(crate) struct ConsumedOffsets {
    shared: Arc<Shared>,
    member_id: String,
    member_epoch: i32,
    points: Vec<ReadPoint>,
    /// The consumer's count of returned records, if the points cover all of them.
    covered: Option<u64>,
}

impl ConsumedOffsets {
    /// Returns the group's coordinator.
    pub(crate) fn coordinator(&self) -> &Coordinator {
        &self.shared.coordinator
    }

    /// Returns the requests that add the positions to a transaction. The caller fills in the producer's fields.
    pub(crate) fn requests(&self) -> Vec<CommitTransactionOffsetsRequest> {
        let request = |points: &[ReadPoint]| CommitTransactionOffsetsRequest {
            group: self.shared.coordinator.name.clone(),
            member_id: self.member_id.clone(),
            member_epoch: self.member_epoch,
            offsets: points.iter().map(|point| offset_to_commit(&point.key, point.position)).collect(),
            ..CommitTransactionOffsetsRequest::default()
        };
        self.points.chunks(OFFSETS_PER_REQUEST_MAX).map(request).collect()
    }

    /// Notifies the consumer that the transaction committed.
    pub(crate) fn on_commit(self) {
        let mut reads = self.shared.reads.lock();
        reads.on_commit(self.points);
        if let Some(covered) = self.covered {
            reads.aborts.on_commit(covered);
        }
    }

    /// Notifies the consumer of an abort that its producer does not record.
    pub(crate) fn on_abort(&self) {
        self.shared.reads.lock().aborts.on_abort();
    }
}

impl GroupConsumer {
    /// Moves every assigned partition back to the group's committed offset. Call it after a transaction was aborted, so
    /// that its input records are returned again. Until then, neither a transaction nor [`commit`](Self::commit) can commit
    /// the consumer's positions. Cancel-safe.
    ///
    /// A partition without a committed offset returns to where this member started. If a transaction has added offsets
    /// for these partitions, the call waits until it ends.
    ///
    /// # Errors
    /// Fails if the committed offsets cannot be fetched within the request timeout. No position changes, and the call can
    /// be retried.
    pub async fn rewind(&mut self) -> Result<(), GroupError> {
        let assigned: Added =
            self.installed.iter().map(|(key, assignment)| (key.clone(), *assignment)).collect();
        // A request without topics would fetch all offsets of the group.
        let positions = match assigned.is_empty() {
            true => BTreeMap::new(),
            false => fetch_positions(&self.shared, &assigned).await?,
        };
        for (key, _) in assigned {
            let GroupPartition { topic, partition } = &key.partition;
            let committed = positions.get(&(key.topic_id.clone(), *partition)).copied();
            let returned = self.returned(&key);
            let target = self.shared.reads.lock().rewind(&key, committed, returned);
            // A partition that is already there keeps its buffered records.
            if let Some((index, target)) = self.consumer.find(topic, *partition).zip(target)
                && self.position(topic, *partition) != Some(target.offset)
            {
                self.consumer.seek_to(index, target, None);
            }
        }
        self.shared.reads.lock().on_rewound();
        Ok(())
    }

    /// Allows commits after an abort without a [`rewind`](Self::rewind).
    ///
    /// Call it only if the application still holds the uncommitted records and processes them again, or means to skip them.
    /// The next commit covers them either way. A revoked partition with uncommitted records still needs a rewind.
    pub fn skip_rewind(&self) {
        self.shared.reads.lock().aborts.renew();
    }

    /// Records that a record is being returned, so that a later abort needs a rewind.
    pub(super) fn track_for_transactions(&self) {
        if self.shared.options.auto_commit.is_none() {
            self.shared.reads.lock().aborts.on_record();
        }
    }

    /// Follows the aborts of this producer from now on. Returns whether an abort has left input that needs a rewind.
    pub(crate) fn watch_aborts(&self, producer: &AbortLog) -> bool {
        // `consumed_offsets` rejects a consumer with automatic commits.
        if self.shared.options.auto_commit.is_some() {
            return false;
        }
        let mut reads = self.shared.reads.lock();
        reads.aborts.watch(producer);
        reads.aborts.needs_rewind()
    }

    /// Returns the positions that a transaction must commit, or the reason why it must abort.
    /// No position passes a record in `unprocessed`.
    pub(crate) fn consumed_offsets(
        &self,
        unprocessed: &[&ConsumedRecord],
    ) -> Result<ConsumedOffsets, TransactionError> {
        if self.shared.options.auto_commit.is_some() {
            let text = "`commit_offsets` needs a group consumer that was built with `manual_commit`";
            return Err(TransactionError::InvalidOptions(text.to_owned()));
        }
        let revoked = |partition: &GroupPartition| TransactionError::Aborted {
            reason: format!("{partition} was revoked before its consumed records were committed"),
        };
        let mut limits: BTreeMap<(&str, u32), i64> = BTreeMap::new();
        for record in unprocessed {
            let limit = limits.entry((&record.topic, record.partition)).or_insert(record.offset);
            *limit = record.offset.min(*limit);
        }
        let points = self.installed.iter().filter_map(|(key, assignment)| {
            let progress = self.consumer.progress(&key.partition.topic, key.partition.partition)?;
            let (position, returned) = match limits.get(&(&*key.partition.topic, key.partition.partition)) {
                // Any lower count keeps the partition marked as having uncommitted records.
                Some(limit) => {
                    (progress.at((*limit).min(progress.offset)), progress.returned.saturating_sub(1))
                }
                None => (progress.position()?, progress.returned),
            };
            Some(ReadPoint { key: key.clone(), assignment: *assignment, position, returned })
        });
        let points = points.collect();
        let points = self.shared.reads.lock().uncommitted(points).map_err(|partition| revoked(&partition))?;
        let covered = unprocessed.is_empty().then(|| self.shared.reads.lock().aborts.returned());
        let membership = &self.shared.state.lock().membership;
        if let Some(lost) = points.iter().find(|point| !membership.may_commit(&point.key, point.assignment)) {
            return Err(revoked(&lost.key.partition));
        }
        let member_id = membership.member_id().to_owned();
        let member_epoch = membership.epochs().1;
        Ok(ConsumedOffsets { shared: Arc::clone(&self.shared), member_id, member_epoch, points, covered })
    }

    /// Returns a partition's count of returned records.
    pub(super) fn returned(&self, key: &PartitionKey) -> u64 {
        self.consumer
            .progress(&key.partition.topic, key.partition.partition)
            .map_or(0, |progress| progress.returned)
    }
}
