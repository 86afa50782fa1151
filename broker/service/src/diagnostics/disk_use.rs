//! Attributes the load on each data directory to topics and clients. A topic's share is the difference between its
//! partitions' counters and an earlier copy of them. Does no I/O.

use crate::security::clients::{ClientLoad, LoadKey};
use cairn_base::{
    clock::Monotonic,
    ids::{TopicId, TopicPartition},
};
use cairn_proto::v1;
use cairn_replication::{DiskLimit, DiskLoad, DiskTraffic};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap, VecDeque},
    time::Duration,
};

/// The sampler copies the counters every five seconds, so the older copy is five to ten seconds old.
const MARKS_MAX: usize = 2;
/// A report has this many topics or clients for each of the two limits of a disk.
const HEAVIEST_MAX: usize = 5;

type Totals = Vec<(TopicPartition, DiskTraffic)>;

/// The earlier copies ("marks") of the counters, oldest first.
#[derive(Debug, Default)]
pub(super) struct DiskWindow {
    marks: VecDeque<(Monotonic, HashMap<TopicPartition, DiskTraffic>)>,
}

impl DiskWindow {
    /// Stores the counters since startup.
    pub(super) fn mark(&mut self, now: Monotonic, totals: Totals) {
        if self.marks.len() == MARKS_MAX {
            self.marks.pop_front();
        }
        self.marks.push_back((now, totals.into_iter().collect()));
    }

    /// Returns by how much `totals` exceed the oldest mark, and the age of that mark. Omits idle partitions.
    pub(super) fn since_oldest(&self, mut totals: Totals, now: Monotonic) -> (Totals, Duration) {
        let Some((at, earlier)) = self.marks.front() else { return (Vec::new(), Duration::ZERO) };
        totals.retain_mut(|(partition, total)| {
            let before = earlier.get(partition).copied().unwrap_or_default();
            total.produced_bytes = total.produced_bytes.saturating_sub(before.produced_bytes);
            total.replicated_bytes = total.replicated_bytes.saturating_sub(before.replicated_bytes);
            total.read_bytes = total.read_bytes.saturating_sub(before.read_bytes);
            total.accesses = total.accesses.saturating_sub(before.accesses);
            total.accesses > 0
        });
        (totals, now.since(*at))
    }
}

/// The sum over one topic's active partitions in one directory.
#[derive(Debug, Default)]
struct TopicLoad {
    partitions: u32,
    traffic: DiskTraffic,
}

impl TopicLoad {
    fn bytes(&self) -> u64 {
        self.traffic.produced_bytes + self.traffic.replicated_bytes + self.traffic.read_bytes
    }
}

/// Rounds up, so that a light user does not appear idle.
pub(super) fn per_second(count: u64, window: Duration) -> u64 {
    u64::try_from((u128::from(count) * 1000).div_ceil(window.as_millis().max(1))).unwrap_or(u64::MAX)
}

/// Keeps the entries with the most accesses and, of the rest, those with the most bytes. Orders them by their bytes.
fn heaviest<T>(mut entries: Vec<T>, bytes: impl Fn(&T) -> u64, accesses: impl Fn(&T) -> u64) -> Vec<T> {
    entries.sort_by_key(|entry| Reverse(accesses(entry)));
    if let Some(rest) = entries.get_mut(HEAVIEST_MAX..) {
        rest.sort_by_key(|entry| Reverse(bytes(entry)));
    }
    entries.truncate(2 * HEAVIEST_MAX);
    entries.sort_by_key(|entry| Reverse(bytes(entry)));
    entries
}

/// Returns the heaviest topics, given the traffic of a directory's partitions during `window`. `name` returns `None` for a
/// topic that the caller may not see.
pub(super) fn topics(
    partitions: Totals,
    window: Duration,
    name: impl Fn(TopicId) -> Option<String>,
) -> Vec<v1::TopicActivity> {
    let mut sums = BTreeMap::<TopicId, TopicLoad>::new();
    for (partition, traffic) in partitions {
        let sum = sums.entry(partition.topic).or_default();
        sum.partitions += 1;
        sum.traffic.produced_bytes += traffic.produced_bytes;
        sum.traffic.replicated_bytes += traffic.replicated_bytes;
        sum.traffic.read_bytes += traffic.read_bytes;
        sum.traffic.accesses += traffic.accesses;
    }
    let sums: Vec<(TopicId, TopicLoad)> = sums.into_iter().collect();
    let mut activities = Vec::new();
    for (id, sum) in heaviest(sums, |(_, sum)| sum.bytes(), |(_, sum)| sum.traffic.accesses) {
        let topic = v1::TopicActivity {
            name: name(id).unwrap_or_default(),
            partitions: sum.partitions,
            produced_bytes_per_second: per_second(sum.traffic.produced_bytes, window),
            replicated_bytes_per_second: per_second(sum.traffic.replicated_bytes, window),
            read_bytes_per_second: per_second(sum.traffic.read_bytes, window),
            accesses_per_second: per_second(sum.traffic.accesses, window),
        };
        activities.push(topic);
    }
    activities
}

/// Returns the heaviest clients, given their loads during `window`.
pub(super) fn clients(loads: HashMap<LoadKey, ClientLoad>, window: Duration) -> Vec<v1::ClientActivity> {
    let loads: Vec<(LoadKey, ClientLoad)> = loads.into_iter().collect();
    let mut activities = Vec::new();
    for ((principal, client_id), load) in heaviest(loads, |(_, load)| load.bytes(), |(_, load)| load.requests)
    {
        let client = v1::ClientActivity {
            principal: principal.to_string(),
            client_id: client_id.to_string(),
            produced_bytes_per_second: per_second(load.produced_bytes, window),
            read_bytes_per_second: per_second(load.read_bytes, window),
            requests_per_second: per_second(load.requests, window),
        };
        activities.push(client);
    }
    activities
}

pub(super) fn directory(
    path: String,
    load: DiskLoad,
    topics: Vec<v1::TopicActivity>,
) -> v1::DirectoryActivity {
    let mut directory = v1::DirectoryActivity { path, ..Default::default() };
    directory.set_saturated_by(match load.saturated_by {
        None => v1::DiskLimit::None,
        Some(DiskLimit::Bytes) => v1::DiskLimit::Bytes,
        Some(DiskLimit::Operations) => v1::DiskLimit::Operations,
    });
    directory.busy_percent = load.busy_percent.into();
    directory.bytes_per_second = load.bytes_per_second;
    directory.operations_per_second = load.operations_per_second;
    directory.commit_us = u64::try_from(load.commit_time.as_micros()).unwrap_or(u64::MAX);
    directory.topics = topics;
    directory
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::ids::PartitionIndex;
    use uuid::Uuid;

    fn partition(topic: u128, index: u32) -> TopicPartition {
        TopicPartition { topic: TopicId(Uuid::from_u128(topic)), partition: PartitionIndex(index) }
    }

    fn followed(bytes: u64, accesses: u64) -> DiskTraffic {
        DiskTraffic { replicated_bytes: bytes, accesses, ..DiskTraffic::default() }
    }

    #[test]
    fn window_starts_at_the_older_mark_and_omits_idle_partitions() {
        let at = |seconds: u64| Monotonic(Duration::from_secs(seconds));
        let totals = |seconds: u64| {
            vec![(partition(1, 0), followed(seconds * 100, seconds)), (partition(2, 0), followed(1, 1))]
        };
        let mut window = DiskWindow::default();
        for seconds in [5, 10, 15] {
            window.mark(at(seconds), totals(seconds));
        }
        let (recent, age) = window.since_oldest(totals(18), at(18));
        assert_eq!(recent, [(partition(1, 0), followed(800, 8))]);
        assert_eq!(age, Duration::from_secs(8));
    }

    #[test]
    fn topics_include_the_heaviest_by_bytes_and_by_accesses() {
        let mut partitions: Totals =
            (10..40).map(|topic| (partition(topic, 0), followed(10_000, 10))).collect();
        partitions.push((partition(50, 0), followed(9_000_000, 1)));
        partitions.extend((0..100).map(|index| (partition(51, index), followed(50, 20))));
        let name = |id: TopicId| (id == partition(51, 0).topic).then(|| "small".to_owned());
        let found = topics(partitions, Duration::from_secs(10), name);
        assert_eq!(found.len(), 2 * HEAVIEST_MAX);
        assert_eq!((found[0].name.as_str(), found[0].replicated_bytes_per_second), ("", 900_000));
        assert_eq!(
            (found[9].name.as_str(), found[9].partitions, found[9].accesses_per_second),
            ("small", 100, 200)
        );
    }
}
