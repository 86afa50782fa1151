//! The expected state, which only the checkers read: everything ever sent, committed, acknowledged or reported. Entries
//! are removed only for a data loss that the cluster itself has recorded.

use anyhow::{Result, ensure};
use cairn_base::ids::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use cairn_record::BatchHeader;
use cairn_replication::Produced;
use std::collections::{BTreeMap, BTreeSet};

/// Identifies a batch by producer id, producer epoch and base sequence.
pub(super) type BatchId = (i64, i16, i32);

/// Reads the id of a batch from its header.
pub(super) fn batch_id(batch: &[u8]) -> Option<BatchId> {
    let header = BatchHeader::parse(batch).ok()?;
    Some((header.producer_id, header.producer_epoch, header.base_sequence))
}

/// The oracle's knowledge of one partition.
#[derive(Default)]
pub(super) struct PartitionOracle {
    /// Every committed batch by its base offset, as it was first seen.
    pub(super) committed: BTreeMap<i64, BatchHeader>,
    /// The base offset of each committed batch, by batch id.
    pub(super) offsets: BTreeMap<BatchId, i64>,
    /// The greatest high watermark that any leader ever had.
    pub(super) high_watermark: Offset,
    /// The checksum of each sent batch.
    pub(super) sent: BTreeMap<BatchId, u32>,
    /// The true time at which a producer created each batch. The batch cannot have arrived earlier.
    pub(super) created_ms: BTreeMap<BatchId, i64>,
    /// Whether only the last record of each key must remain.
    pub(super) is_compacted: bool,
    /// Whether even an election with a recorded loss must keep every committed record.
    pub(super) is_lossless: bool,
    /// Brokers whose replica may have been restored from a backup.
    pub(super) restored: BTreeSet<BrokerId>,
    /// In a compacted topic, the key that all records of a batch share.
    pub(super) keys: BTreeMap<BatchId, u8>,
    /// The batches whose records have no value.
    pub(super) tombstones: BTreeSet<BatchId>,
    /// State of the deleted-keys check: the number of changes seen, and the number of running replicas at the last one.
    pub(super) deleted_keys_checked: (u64, usize),
    /// The base offset of each key's last committed batch. Absent if that batch was lost, because the previous one may
    /// be compacted away.
    pub(super) newest: BTreeMap<u8, i64>,
    /// Batches acknowledged with acks=all that have not yet been compared with the committed log.
    pub(super) unchecked_acks: Vec<(BatchId, Produced)>,
    /// The conditional write that succeeded at each expected offset.
    pub(super) winners: BTreeMap<Offset, BatchId>,
    /// The leader of each epoch.
    pub(super) leaders: BTreeMap<LeaderEpoch, BrokerId>,
    /// The offset below which records may legitimately be deleted.
    pub(super) delete_requested_to: Offset,
    /// The highest offset of an acknowledged, and therefore permanent, deletion.
    pub(super) delete_acked_to: Offset,
    /// Number of recorded losses already applied to this state.
    pub(super) losses: usize,
    /// Whether brokers write batches too. `model` then checks what the batches are.
    pub(super) has_transactions: bool,
    pub(super) model: super::transactions::Model,
    /// Whether the run has an object store.
    pub(super) has_store: bool,
    pub(super) tier: super::tiering::TierOracle,
    /// Set if the topic is or was linked.
    pub(super) link: Option<super::link::LinkOracle>,
}

/// The state of a log when its broker stopped.
pub(super) struct LogSnapshot {
    /// The end offset that was reported durable.
    pub(super) durable: Offset,
    /// The log start that was reported to a leader as durable.
    pub(super) reported_start: Offset,
    pub(super) headers: Vec<BatchHeader>,
}

/// The expected state of all partitions.
#[derive(Default)]
pub(super) struct Oracle {
    pub(super) partitions: BTreeMap<TopicPartition, PartitionOracle>,
    /// The offset up to which each replica has been compared with the committed log.
    pub(super) compared: BTreeMap<(BrokerId, TopicPartition), Offset>,
    /// The logs of stopped brokers, kept until they are compared with the result of recovery.
    pub(super) snapshots: BTreeMap<(BrokerId, TopicPartition), LogSnapshot>,
    /// Batches acknowledged with acks=all.
    pub(super) acknowledgements: u64,
    /// Batches delivered to consumers.
    pub(super) reads: u64,
    pub(super) conditional: super::ConditionalCounts,
}

impl PartitionOracle {
    /// The batches that begin in this range.
    pub(super) fn batches(&self, from: Offset, to: Offset) -> impl Iterator<Item = &BatchHeader> {
        self.committed.range(from.get()..to.get().max(from.get())).map(|(_, header)| header)
    }

    /// Returns the earliest time at which a batch can have arrived. Only [`make_batch`](super::producer::make_batch) sends wrong
    /// timestamps.
    pub(super) fn arrived_ms(&self, header: &BatchHeader) -> i64 {
        let id = (header.producer_id, header.producer_epoch, header.base_sequence);
        self.created_ms.get(&id).copied().unwrap_or(header.max_timestamp_ms)
    }

    /// Returns `offset`, or the base of the committed batch that it splits.
    pub(super) fn batch_boundary(&self, offset: Offset) -> Offset {
        let before = self.committed.range(..offset.get()).next_back().map(|(_, header)| header);
        before
            .filter(|header| header.next_offset() > offset.get())
            .map_or(offset, |header| Offset(header.base_offset))
    }

    /// Records a committed batch. Checks that a producer sent exactly this batch and that it is committed at only one
    /// offset (I22, I23, I24), unless it belongs to a link.
    pub(super) fn commit(&mut self, header: &BatchHeader) -> Result<()> {
        let id = (header.producer_id, header.producer_epoch, header.base_sequence);
        let known = self.sent.get(&id);
        let is_produced = known == Some(&header.crc);
        if let Some(link) = &mut self.link {
            link.commit(header, is_produced, self.tier.end())?;
        }
        if (self.has_transactions && header.base_sequence < 0) || (self.link.is_some() && !is_produced) {
            self.committed.insert(header.base_offset, *header);
            return Ok(());
        }
        ensure!(self.has_transactions || is_produced, "I22: no producer sent {header:?}");
        let first_offset = *self.offsets.entry(id).or_insert(header.base_offset);
        let base = header.base_offset;
        ensure!(first_offset == base, "I24: the batch {id:?} is committed at {first_offset} and at {base}");
        self.committed.insert(base, *header);
        if let Some(key) = self.keys.get(&id) {
            self.newest.insert(*key, base);
        }
        Ok(())
    }

    /// Applies a loss that the cluster recorded: records from `end` on may be missing.
    pub(super) fn lose_from(&mut self, end: Offset) {
        self.high_watermark = self.high_watermark.min(end);
        self.newest.retain(|_, base| *base < end.get());
        if let Some(link) = &mut self.link {
            link.lose_from(end);
        }
        for header in self.committed.split_off(&end.get()).into_values() {
            self.offsets.remove(&(header.producer_id, header.producer_epoch, header.base_sequence));
        }
    }
}

impl Oracle {
    /// Returns a partition's state, creating it if needed.
    pub(super) fn partition(&mut self, id: TopicPartition) -> &mut PartitionOracle {
        self.partitions.entry(id).or_default()
    }

    /// Records that a broker acknowledged a batch as committed. The batch must never be lost (I21).
    pub(super) fn acknowledge(&mut self, id: TopicPartition, batch: BatchId, produced: Produced) {
        self.acknowledgements += 1;
        self.partition(id).unchecked_acks.push((batch, produced));
    }

    /// Resets the comparison offsets of a restarted broker, so that its logs are checked again.
    pub(super) fn forget_comparisons(&mut self, broker: BrokerId) {
        self.compared.retain(|(id, _), _| *id != broker);
    }
}
