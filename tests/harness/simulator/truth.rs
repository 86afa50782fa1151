//! What only the checkers know: everything that was ever committed, acknowledged, sent and told, whoever has forgotten it.
//! It grows; only a loss that the cluster itself has put on record takes something back.

use anyhow::{Result, ensure};
use cairn_broker::{
    ids::{BrokerId, LeaderEpoch, Offset, TopicPartition},
    replication::Produced,
};
use cairn_proto::record::BatchHeader;
use std::collections::{BTreeMap, BTreeSet};

/// How a producer numbers a batch: its id, its epoch, the first sequence.
pub(super) type BatchId = (i64, i16, i32);

/// Who sent a batch, and which of theirs it is.
pub(super) fn batch_id(batch: &[u8]) -> Option<BatchId> {
    let header = BatchHeader::parse(batch).ok()?;
    Some((header.producer_id, header.producer_epoch, header.base_sequence))
}

/// What is known of one partition.
#[derive(Default)]
pub(super) struct PartitionTruth {
    /// Every committed batch by its base offset, as it was first seen.
    pub(super) committed: BTreeMap<i64, BatchHeader>,
    /// The same by who sent it.
    pub(super) places: BTreeMap<BatchId, i64>,
    /// The greatest high watermark that any leader ever had.
    pub(super) high_watermark: Offset,
    /// What was sent, by checksum.
    pub(super) sent: BTreeMap<BatchId, u32>,
    /// Of each key only the last record has to stay.
    pub(super) is_compacted: bool,
    /// Where it is: the key of all records of a batch.
    pub(super) keys: BTreeMap<BatchId, u8>,
    /// The batches whose records have no value.
    pub(super) tombstones: BTreeSet<BatchId>,
    /// For the check of deleted keys: the changes that it has seen, and how many replicas ran at the last one.
    pub(super) deleted_keys_checked: (u64, usize),
    /// The last committed batch of each key, by its base offset. Not known where the last one was lost: the one before may be gone.
    pub(super) newest: BTreeMap<u8, i64>,
    /// Acknowledged with acks=all, and not yet compared with what is committed.
    pub(super) fresh_acknowledgements: Vec<(BatchId, Produced)>,
    /// Who led in which epoch.
    pub(super) leaders: BTreeMap<LeaderEpoch, BrokerId>,
    /// How far records may be gone for a reason.
    pub(super) deleted_below: Offset,
    /// How far somebody was told that they are gone, for ever.
    pub(super) deleted_to: Offset,
    /// Losses on record that were taken notice of.
    pub(super) losses: usize,
}

/// A log when its broker ended.
pub(super) struct Remembered {
    /// Was reported as synced.
    pub(super) durable: Offset,
    /// A leader was told that everything below is deleted for ever.
    pub(super) told_start: Offset,
    pub(super) headers: Vec<BatchHeader>,
}

/// Everything that is known.
#[derive(Default)]
pub(super) struct Truth {
    pub(super) partitions: BTreeMap<TopicPartition, PartitionTruth>,
    /// Up to where a replica was compared with what is committed.
    pub(super) compared: BTreeMap<(BrokerId, TopicPartition), Offset>,
    /// What the logs of a broker that ended were, until it is compared with what its next life recovers.
    pub(super) remembered: BTreeMap<(BrokerId, TopicPartition), Remembered>,
    /// Batches acknowledged with acks=all.
    pub(super) acknowledgements: u64,
    /// Batches given to consumers.
    pub(super) reads: u64,
}

impl PartitionTruth {
    /// The batches that begin in this range.
    pub(super) fn batches(&self, from: Offset, to: Offset) -> impl Iterator<Item = &BatchHeader> {
        self.committed.range(from.get()..to.get().max(from.get())).map(|(_, header)| header)
    }

    /// A batch is committed: it was sent like this, and nothing else stands there or has been sent twice (I22, I23, I24).
    pub(super) fn commit(&mut self, header: &BatchHeader) -> Result<()> {
        let id = (header.producer_id, header.producer_epoch, header.base_sequence);
        let known = self.sent.get(&id);
        ensure!(known == Some(&header.crc), "I22: nobody sent {header:?}");
        let place = *self.places.entry(id).or_insert(header.base_offset);
        let base = header.base_offset;
        ensure!(place == base, "I24: the batch {id:?} stands at {place} and at {base}");
        self.committed.insert(base, *header);
        if let Some(key) = self.keys.get(&id) {
            self.newest.insert(*key, base);
        }
        Ok(())
    }

    /// The cluster says itself that records may be missing from here on.
    pub(super) fn lose_from(&mut self, end: Offset) {
        self.high_watermark = self.high_watermark.min(end);
        self.newest.retain(|_, base| *base < end.get());
        for header in self.committed.split_off(&end.get()).into_values() {
            self.places.remove(&(header.producer_id, header.producer_epoch, header.base_sequence));
        }
    }
}

impl Truth {
    /// A partition, known or not.
    pub(super) fn partition(&mut self, id: TopicPartition) -> &mut PartitionTruth {
        self.partitions.entry(id).or_default()
    }

    /// A broker has said that a batch is committed. From here on it must never be lost (I21).
    pub(super) fn acknowledge(&mut self, id: TopicPartition, batch: BatchId, produced: Produced) {
        self.acknowledgements += 1;
        self.partition(id).fresh_acknowledgements.push((batch, produced));
    }

    /// A broker begins a new life: what it has is looked at again.
    pub(super) fn forget_comparisons(&mut self, broker: BrokerId) {
        self.compared.retain(|(one, _), _| *one != broker);
    }
}
