//! Decides which waiting record starts next, and when to read, pause and resume. Does no I/O.
//!
//! Records that must be handled in order form a lane. Invariants:
//!
//! * At most one record of a lane runs, and at most `concurrency` records run in all.
//! * Lanes take turns, so a busy lane cannot starve another.
//! * Reading stops once `concurrency` lanes are ready, and a partition is paused once its waiting records reach a limit.
//!   So at most `2 * concurrency` partitions have waiting records, each within that limit.

use super::super::GroupPartition;
use crate::ConsumedRecord;
use bytes::Bytes;
use std::collections::{BTreeSet, HashMap, VecDeque, hash_map::Entry};

/// A partition is paused when this many of its records wait, and resumed at half of that.
const WAITING_RECORDS_MAX: usize = 1024;
/// The same limit for the bytes of keys, values and headers.
const WAITING_BYTES_MAX: usize = 1 << 20;

/// Which records a [`Processor`](crate::Processor) handles one after another, in offset order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Order {
    /// The records of a partition. No more handlers run than the member has partitions.
    #[default]
    Partition,
    /// The records of a partition that have the same key. Records without a key are not ordered.
    Key,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Within {
    All,
    Key(Bytes),
    Offset(i64),
}

/// Identifies records that are handled one after another.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Lane {
    pub(super) partition: GroupPartition,
    within: Within,
}

/// The waiting records of one partition.
#[derive(Debug, Default)]
struct Backlog {
    records: usize,
    bytes: usize,
    is_paused: bool,
}

/// A record that may start.
#[derive(Debug)]
pub(super) struct Start {
    pub(super) lane: Lane,
    pub(super) record: ConsumedRecord,
    /// The record's partition is paused and has room again.
    pub(super) resumes: bool,
}

/// The waiting and running records of a processor.
#[derive(Debug)]
pub(super) struct Schedule {
    order: Order,
    concurrency: usize,
    /// The waiting records of each lane. A lane exists while it is ready or running.
    lanes: HashMap<Lane, VecDeque<ConsumedRecord>>,
    /// The lanes that have a waiting record and no running one.
    ready: VecDeque<Lane>,
    running: usize,
    backlogs: HashMap<GroupPartition, Backlog>,
}

fn size(record: &ConsumedRecord) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers: usize = record.headers.iter().map(|header| header.key.len() + length(&header.value)).sum();
    length(&record.key) + length(&record.value) + headers
}

impl Schedule {
    pub(super) fn new(order: Order, concurrency: usize) -> Self {
        Self {
            order,
            concurrency,
            lanes: HashMap::new(),
            ready: VecDeque::new(),
            running: 0,
            backlogs: HashMap::new(),
        }
    }

    /// Whether to read another record.
    pub(super) fn wants_records(&self) -> bool {
        self.ready.len() < self.concurrency
    }

    /// Adds a record. Returns its partition if that must be paused.
    pub(super) fn push(&mut self, record: ConsumedRecord) -> Option<GroupPartition> {
        let partition = GroupPartition { topic: record.topic.clone(), partition: record.partition };
        let backlog = self.backlogs.entry(partition.clone()).or_default();
        backlog.records += 1;
        backlog.bytes += size(&record);
        let is_full = backlog.records >= WAITING_RECORDS_MAX || backlog.bytes >= WAITING_BYTES_MAX;
        backlog.is_paused |= is_full;
        let paused = is_full.then(|| partition.clone());
        let within = match (self.order, &record.key) {
            (Order::Partition, _) => Within::All,
            // Copy the key, because a lane can outlive the message that the key is a slice of.
            (Order::Key, Some(key)) => Within::Key(Bytes::copy_from_slice(key)),
            (Order::Key, None) => Within::Offset(record.offset),
        };
        match self.lanes.entry(Lane { partition, within }) {
            Entry::Occupied(mut lane) => lane.get_mut().push_back(record),
            Entry::Vacant(lane) => {
                self.ready.push_back(lane.key().clone());
                lane.insert(VecDeque::from([record]));
            }
        }
        paused
    }

    /// Takes the next record that may start. Call [`on_end`](Self::on_end) with its lane afterwards.
    pub(super) fn start(&mut self) -> Option<Start> {
        if self.running == self.concurrency {
            return None;
        }
        let lane = self.ready.pop_front()?;
        let record = self.lanes.get_mut(&lane)?.pop_front()?;
        let backlog = self.backlogs.get_mut(&lane.partition)?;
        backlog.records -= 1;
        backlog.bytes -= size(&record);
        let has_room = backlog.records <= WAITING_RECORDS_MAX / 2 && backlog.bytes <= WAITING_BYTES_MAX / 2;
        let resumes = has_room && std::mem::take(&mut backlog.is_paused);
        self.running += 1;
        Some(Start { lane, record, resumes })
    }

    /// Lets the next record of a lane start.
    pub(super) fn on_end(&mut self, lane: Lane) {
        self.running -= 1;
        if self.lanes.get(&lane).is_some_and(|waiting| !waiting.is_empty()) {
            self.ready.push_back(lane);
        } else {
            self.lanes.remove(&lane);
        }
    }

    /// Removes and returns the waiting records of these partitions. A running record keeps its lane, so that the order
    /// holds if the partition is assigned again before that record ends.
    pub(super) fn remove(&mut self, partitions: &BTreeSet<GroupPartition>) -> Vec<ConsumedRecord> {
        let mut removed = Vec::new();
        for (lane, waiting) in &mut self.lanes {
            if partitions.contains(&lane.partition) {
                removed.extend(waiting.drain(..));
            }
        }
        self.ready.retain(|lane| !partitions.contains(&lane.partition) || self.lanes.remove(lane).is_none());
        for partition in partitions {
            self.backlogs.remove(partition);
        }
        removed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(partition: u32, offset: i64, key: Option<&'static str>) -> ConsumedRecord {
        let mut record = ConsumedRecord::new("t", partition, offset);
        record.key = key.map(Bytes::from);
        record
    }

    fn start_all(schedule: &mut Schedule) -> Vec<Start> {
        std::iter::from_fn(|| schedule.start()).collect()
    }

    fn offsets(started: &[Start]) -> Vec<i64> {
        started.iter().map(|start| start.record.offset).collect()
    }

    #[test]
    fn only_records_with_the_same_key_and_partition_wait_for_each_other() {
        let mut schedule = Schedule::new(Order::Key, 10);
        let records = [(0, Some("a")), (0, Some("a")), (0, Some("b")), (1, Some("a")), (0, None), (0, None)];
        for (offset, (partition, key)) in (0..).zip(records) {
            schedule.push(record(partition, offset, key));
        }
        let mut started = start_all(&mut schedule);
        assert_eq!(offsets(&started), [0, 2, 3, 4, 5]);
        schedule.on_end(started.remove(0).lane);
        assert_eq!(offsets(&start_all(&mut schedule)), [1]);
    }

    #[test]
    fn lanes_take_turns_within_the_limit() {
        let mut schedule = Schedule::new(Order::Partition, 1);
        for (offset, partition) in (0..).zip([0, 0, 0, 1]) {
            schedule.push(record(partition, offset, None));
        }
        assert!(!schedule.wants_records());
        for expected in [0, 3, 1, 2] {
            let mut started = start_all(&mut schedule);
            assert_eq!(offsets(&started), [expected]);
            schedule.on_end(started.remove(0).lane);
        }
        assert!(schedule.wants_records() && schedule.lanes.is_empty());
    }

    #[test]
    fn full_partition_is_paused_until_half_of_it_has_started() {
        let mut schedule = Schedule::new(Order::Partition, 2);
        let full = (0..).position(|offset| schedule.push(record(0, offset, None)).is_some());
        assert_eq!(full, Some(WAITING_RECORDS_MAX - 1));
        assert!(schedule.wants_records(), "other partitions are still read");
        for number in 1..=WAITING_RECORDS_MAX {
            let start = schedule.start().unwrap();
            assert_eq!(start.resumes, number == WAITING_RECORDS_MAX / 2);
            schedule.on_end(start.lane);
        }
        let mut large = record(1, 0, None);
        large.value = Some(vec![0; WAITING_BYTES_MAX].into());
        assert!(schedule.push(large).is_some());
    }

    #[test]
    fn regained_partition_waits_for_its_running_record() {
        let mut schedule = Schedule::new(Order::Key, 2);
        schedule.push(record(0, 0, Some("a")));
        let running = schedule.start().unwrap();
        schedule.push(record(0, 1, Some("a")));
        schedule.push(record(0, 2, Some("b")));
        assert_eq!(schedule.remove(&[running.lane.partition.clone()].into()).len(), 2);
        schedule.push(record(0, 0, Some("a")));
        assert!(schedule.start().is_none());
        schedule.on_end(running.lane);
        assert_eq!(offsets(&start_all(&mut schedule)), [0]);
    }
}
