//! Offsets that belong to open transactions. For each partition of a group, the record with the highest offset in the log
//! wins among those that are plain or committed, whatever the order of the markers. Compaction decides the same way.

use super::PartitionKey;
use crate::record::CommittedOffset;
use cairn_base::ids::Offset;
use std::collections::{BTreeMap, BTreeSet};

/// The first nodes of the maps for one group and one producer.
const GROUP_BYTES: usize = 2048;
/// A slot with one record, and its entry in `by_producer`.
const SLOT_BYTES: usize = 640;

/// The transactional offsets of one shard.
#[derive(Default)]
pub(super) struct PendingOffsets {
    groups: BTreeMap<String, BTreeMap<PartitionKey, Slot>>,
    /// The slots in which each producer may have a durable record.
    by_producer: BTreeMap<i64, BTreeSet<(String, PartitionKey)>>,
}

/// What may still change a group's offset in one partition.
#[derive(Default)]
struct Slot {
    /// Writes in flight.
    writing: usize,
    /// Durable records after the one that holds the visible offset, in log order.
    records: Vec<PendingRecord>,
}

/// A durable transactional offset.
pub(super) struct PendingRecord {
    pub(super) producer_id: i64,
    /// The base offset of its batch in the offsets topic.
    pub(super) position: Offset,
    pub(super) committed: CommittedOffset,
}

impl PendingOffsets {
    pub(super) fn has_group(&self, group: &str) -> bool {
        self.groups.contains_key(group)
    }

    pub(super) fn contains(&self, group: &str, partition: &PartitionKey) -> bool {
        self.groups.get(group).is_some_and(|slots| slots.contains_key(partition))
    }

    pub(super) fn memory_bytes(&self, group: &str) -> usize {
        self.groups.get(group).map_or(0, |slots| GROUP_BYTES + slots.len() * (SLOT_BYTES + group.len()))
    }

    /// Returns the groups in which a producer may have a record, with duplicates.
    pub(super) fn groups_of(&self, producer_id: i64) -> impl Iterator<Item = &String> {
        self.by_producer.get(&producer_id).into_iter().flatten().map(|(group, _)| group)
    }

    /// Returns the partitions whose offsets a transaction may still change, each with whether it has a durable record.
    pub(super) fn partitions(&self, group: &str) -> impl Iterator<Item = (&PartitionKey, bool)> {
        self.groups
            .get(group)
            .into_iter()
            .flatten()
            .map(|(partition, slot)| (partition, !slot.records.is_empty()))
    }

    pub(super) fn begin_write(&mut self, group: &str, partition: &PartitionKey) {
        self.update(group, partition, |slot| slot.writing += 1);
    }

    pub(super) fn end_write(&mut self, group: &str, partition: &PartitionKey) {
        self.update(group, partition, |slot| slot.writing = slot.writing.saturating_sub(1));
    }

    /// Adds the log's next transactional record.
    pub(super) fn add(&mut self, group: &str, partition: &PartitionKey, record: PendingRecord) {
        self.by_producer
            .entry(record.producer_id)
            .or_default()
            .insert((group.to_string(), partition.clone()));
        self.update(group, partition, |slot| slot.records.push(record));
    }

    /// Drops a partition's records, because a plain record follows them.
    pub(super) fn supersede(&mut self, group: &str, partition: &PartitionKey) {
        if self.has_group(group) {
            self.update(group, partition, |slot| slot.records.clear());
        }
    }

    /// Removes a producer's records below its marker at `position`. Returns the offsets that become visible.
    pub(super) fn end_transaction(
        &mut self,
        producer_id: i64,
        position: Offset,
        commits: bool,
    ) -> Vec<(String, PartitionKey, CommittedOffset)> {
        let has_ended =
            |record: &PendingRecord| record.producer_id == producer_id && record.position < position;
        let mut visible = Vec::new();
        for (group, partition) in self.by_producer.remove(&producer_id).unwrap_or_default() {
            let (winner, has_later) = self.update(&group, &partition, |slot| {
                let last = slot.records.iter().rposition(has_ended).filter(|_| commits);
                let winner = last.and_then(|last| slot.records.drain(..=last).next_back());
                slot.records.retain(|record| !has_ended(record));
                (winner, slot.records.iter().any(|record| record.producer_id == producer_id))
            });
            if has_later {
                self.by_producer.entry(producer_id).or_default().insert((group.clone(), partition.clone()));
            }
            visible.extend(winner.map(|winner| (group, partition, winner.committed)));
        }
        visible
    }

    /// Changes a slot, and removes it if it is then empty.
    fn update<T>(&mut self, group: &str, partition: &PartitionKey, change: impl FnOnce(&mut Slot) -> T) -> T {
        let slots = self.groups.entry(group.to_string()).or_default();
        let slot = slots.entry(partition.clone()).or_default();
        let result = change(slot);
        if slot.writing == 0 && slot.records.is_empty() {
            slots.remove(partition);
        }
        if slots.is_empty() {
            self.groups.remove(group);
        }
        result
    }
}
