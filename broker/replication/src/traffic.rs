//! Counts the bytes and records that clients produce and fetch, and each replica's use of its disk. Each partition resolves
//! its counters when it is created, so counting a batch takes only relaxed atomic additions.

use cairn_base::ids::TopicId;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

/// The traffic of a partition or topic on this broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Bytes of the batches that this broker appended as the leader, excluding duplicates.
    pub produced_bytes: u64,
    /// Records in those batches.
    pub produced_records: u64,
    /// Bytes of the batches that this broker returned to consumers.
    pub fetched_bytes: u64,
    /// Offsets that those batches advanced the consumers by. In a compacted log this exceeds the number of records.
    pub fetched_records: u64,
    /// Bytes of the batches that this broker appended as a follower.
    pub replicated_bytes: u64,
    /// Bytes of the reads that waited for the disk, for consumers and for followers.
    pub cold_read_bytes: u64,
}

/// What replicas wrote to a disk and read from it, without the work of the journal and of maintenance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskTraffic {
    /// Bytes appended as the leader.
    pub produced_bytes: u64,
    /// Bytes appended as a follower.
    pub replicated_bytes: u64,
    /// Bytes of the reads that waited for the disk.
    pub read_bytes: u64,
    /// The number of appended batches and of those reads.
    pub accesses: u64,
}

#[derive(Debug, Default)]
struct Counters {
    produced_bytes: AtomicU64,
    produced_records: AtomicU64,
    fetched_bytes: AtomicU64,
    fetched_records: AtomicU64,
    replicated_bytes: AtomicU64,
    cold_read_bytes: AtomicU64,
}

impl Counters {
    fn read(&self) -> Traffic {
        Traffic {
            produced_bytes: self.produced_bytes.load(Ordering::Relaxed),
            produced_records: self.produced_records.load(Ordering::Relaxed),
            fetched_bytes: self.fetched_bytes.load(Ordering::Relaxed),
            fetched_records: self.fetched_records.load(Ordering::Relaxed),
            replicated_bytes: self.replicated_bytes.load(Ordering::Relaxed),
            cold_read_bytes: self.cold_read_bytes.load(Ordering::Relaxed),
        }
    }
}

/// The counters of one partition. The topic has its own, so that its totals do not fall when a replica is removed.
pub(crate) struct PartitionTraffic {
    partition: Counters,
    topic: Arc<Counters>,
    disk_accesses: AtomicU64,
}

impl PartitionTraffic {
    pub(crate) fn count_produced(&self, bytes: usize, records: i64) {
        for counters in [&self.partition, &*self.topic] {
            add(&counters.produced_bytes, bytes);
            add(&counters.produced_records, records);
        }
        add(&self.disk_accesses, 1_u64);
    }

    pub(crate) fn count_replicated(&self, bytes: usize, batches: usize) {
        for counters in [&self.partition, &*self.topic] {
            add(&counters.replicated_bytes, bytes);
        }
        add(&self.disk_accesses, batches);
    }

    pub(crate) fn count_cold_read(&self, bytes: usize) {
        for counters in [&self.partition, &*self.topic] {
            add(&counters.cold_read_bytes, bytes);
        }
        add(&self.disk_accesses, u64::from(bytes > 0));
    }

    pub(crate) fn count_fetched(&self, bytes: usize, records: i64) {
        for counters in [&self.partition, &*self.topic] {
            add(&counters.fetched_bytes, bytes);
            add(&counters.fetched_records, records);
        }
    }

    pub(crate) fn read(&self) -> Traffic {
        self.partition.read()
    }

    pub(crate) fn disk_traffic(&self) -> DiskTraffic {
        let Traffic { produced_bytes, replicated_bytes, cold_read_bytes, .. } = self.read();
        let accesses = self.disk_accesses.load(Ordering::Relaxed);
        DiskTraffic { produced_bytes, replicated_bytes, read_bytes: cold_read_bytes, accesses }
    }
}

fn add(counter: &AtomicU64, amount: impl TryInto<u64>) {
    counter.fetch_add(amount.try_into().unwrap_or(0), Ordering::Relaxed);
}

/// The counters of the whole broker, and of the topics that have a replica on it.
#[derive(Default)]
pub(crate) struct BrokerTraffic {
    produced_records: AtomicU64,
    topics: Mutex<BTreeMap<TopicId, Weak<Counters>>>,
}

impl BrokerTraffic {
    pub(crate) fn count_produced(&self, records: i64) {
        add(&self.produced_records, records);
    }

    pub(crate) fn produced_records(&self) -> u64 {
        self.produced_records.load(Ordering::Relaxed)
    }

    /// Creates the counters of a new replica.
    pub(crate) fn for_partition(&self, topic: TopicId) -> PartitionTraffic {
        let mut topics = self.topics.lock();
        let topic = topics.get(&topic).and_then(Weak::upgrade).unwrap_or_else(|| {
            // Drop the entries of deleted topics each time the map doubles.
            if topics.len().is_power_of_two() {
                topics.retain(|_, counters| counters.strong_count() > 0);
            }
            let counters = Arc::default();
            topics.insert(topic, Arc::downgrade(&counters));
            counters
        });
        PartitionTraffic { partition: Counters::default(), topic, disk_accesses: AtomicU64::default() }
    }

    pub(crate) fn by_topic(&self) -> BTreeMap<TopicId, Traffic> {
        let topics = self.topics.lock();
        topics.iter().filter_map(|(topic, counters)| Some((*topic, counters.upgrade()?.read()))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_totals_last_until_the_last_replica_is_removed() {
        let topics = BrokerTraffic::default();
        let topic = TopicId(uuid::Uuid::from_u128(1));
        let first = topics.for_partition(topic);
        let second = topics.for_partition(topic);
        first.count_produced(100, 3);
        second.count_produced(50, 1);
        second.count_fetched(70, 2);
        first.count_replicated(30, 2);
        second.count_cold_read(70);
        assert_eq!(second.read().produced_bytes, 50);
        drop(first);
        let total = Traffic {
            produced_bytes: 150,
            produced_records: 4,
            fetched_bytes: 70,
            fetched_records: 2,
            replicated_bytes: 30,
            cold_read_bytes: 70,
        };
        assert_eq!(topics.by_topic()[&topic], total);
        drop(second);
        assert!(topics.by_topic().is_empty());
    }
}
