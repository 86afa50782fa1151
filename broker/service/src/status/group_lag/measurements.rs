//! The latest lag measurement for each committed offset. Decides what to request from each leader, and does no I/O.

use cairn_base::{
    clock::Monotonic,
    ids::{BrokerId, Offset, TopicPartition},
};
use cairn_coordinator::{
    groups::GroupSummary,
    share::{Progress, delivery::Snapshot},
};
use cairn_metadata::ClusterState;
use cairn_replication::{Unread, UnreadQuery};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

/// How long a measurement stays valid while its leader does not respond.
const MEASUREMENT_AGE_MAX: Duration = Duration::from_secs(120);
/// Keeps a request below the internal listener's message size limit.
const QUERIES_MAX: usize = 200_000;

/// A group that this broker coordinates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStats {
    /// The group's name.
    pub group: String,
    /// The number of members.
    pub members: usize,
    /// Rebalances since this broker loaded the group.
    pub rebalances: u64,
    /// The lag in each partition that has a committed offset and a recent measurement.
    pub partitions: Vec<PartitionLag>,
    /// The partitions that have a committed offset but no recent measurement.
    pub unknown: Vec<TopicPartition>,
    /// Whether this is a share group. Its start offsets then stand for committed offsets.
    pub is_queue: bool,
    /// For a share group, the figures of each partition in `partitions` and `unknown`.
    pub progress: Vec<(TopicPartition, Progress)>,
}

/// A group's position in one partition, as of one measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionLag {
    /// The partition.
    pub partition: TopicPartition,
    /// The group's committed offset.
    pub committed: Offset,
    /// The first offset of the log.
    pub log_start: Offset,
    /// The exclusive end of what consumers may read.
    pub high_watermark: Offset,
    /// The timestamp of the first unread record, in ms. `None` if there is no such record or the leader has not read it.
    pub oldest_unread_ms: Option<i64>,
    /// About when that record arrived, in ms.
    pub arrived_ms: Option<i64>,
    /// The records after the first unread one that a share group has finished.
    pub finished: u64,
}

impl PartitionLag {
    /// The number of offsets that the group can still read. Records that were deleted unread do not count.
    pub fn records(&self) -> u64 {
        u64::try_from(self.high_watermark.get() - self.first_unread().get())
            .map_or(0, |offsets| offsets.saturating_sub(self.finished))
    }

    /// Whether the committed offset is beyond the log's end. The group has no unread records then, but it has not caught up:
    /// it can skip those that arrive.
    pub fn is_beyond_end(&self) -> bool {
        self.committed > self.high_watermark
    }

    /// Returns the lag of a share group that has this state.
    fn without_finished(self, snapshot: &Snapshot) -> Self {
        let unfinished = snapshot.lag(self.log_start..self.high_watermark);
        Self { finished: self.records().saturating_sub(unfinished), ..self }
    }

    /// The age of the oldest unread record, if it is known. Zero if there is none, or its timestamp is in the future.
    pub fn age(&self, now_ms: i64) -> Option<Duration> {
        let oldest_ms = if self.records() == 0 { now_ms } else { self.oldest_unread_ms? };
        Some(Duration::from_millis(u64::try_from(now_ms.saturating_sub(oldest_ms)).unwrap_or(0)))
    }

    /// About how long ago the oldest unread record arrived, if that is known. Retention counts this time.
    pub fn stored_for(&self, now_ms: i64) -> Option<Duration> {
        Self { oldest_unread_ms: self.arrived_ms, ..*self }.age(now_ms)
    }

    fn first_unread(&self) -> Offset {
        self.committed.max(self.log_start)
    }
}

/// A group's name and a partition.
type Key = (Arc<str>, TopicPartition);

/// The queries for one leader.
pub(super) struct LeaderRequest {
    pub(super) leader: BrokerId,
    pub(super) queries: Vec<UnreadQuery>,
    /// The group of each query.
    groups: Vec<Arc<str>>,
}

#[derive(Default)]
pub(super) struct Measurements {
    /// An entry for each committed offset, with its latest measurement and the time of that measurement.
    latest: HashMap<Key, Entry>,
    /// The leaders that have a request in flight.
    busy: BTreeSet<BrokerId>,
}

struct Entry {
    committed: Offset,
    /// Whether the group has members, or the offset has changed since the last request.
    is_live: bool,
    measured: Option<(PartitionLag, Monotonic)>,
}

impl Measurements {
    /// Forgets offsets that are not in `groups`, and returns a request for each leader that has none in flight. The
    /// caller must pass each request to [`Self::finish_request`].
    ///
    /// A leader reads only a limited number of timestamps per request. Live groups therefore come first. Otherwise the
    /// queries come in the order of a newly seeded hash map, so every partition gets its turn.
    pub(super) fn begin_requests(
        &mut self,
        groups: &[GroupSummary],
        image: &ClusterState,
    ) -> Vec<LeaderRequest> {
        let offsets = groups.iter().flat_map(|group| {
            let name: Arc<str> = group.group.as_str().into();
            group
                .offsets
                .iter()
                .map(move |(partition, offset)| ((Arc::clone(&name), *partition), *offset, group.members > 0))
        });
        self.track(offsets);
        self.requests(|partition| image.partition(partition)?.leader)
    }

    /// Each offset comes with whether its group has members.
    fn track(&mut self, offsets: impl Iterator<Item = (Key, Offset, bool)>) {
        let mut earlier = std::mem::take(&mut self.latest);
        self.latest.reserve(earlier.len());
        for (key, committed, has_members) in offsets {
            let before = earlier.remove(&key);
            let is_live = has_members || before.as_ref().is_some_and(|entry| entry.committed != committed);
            self.latest
                .insert(key, Entry { committed, is_live, measured: before.and_then(|entry| entry.measured) });
        }
    }

    fn requests(&mut self, leader_of: impl Fn(TopicPartition) -> Option<BrokerId>) -> Vec<LeaderRequest> {
        let mut requests = BTreeMap::new();
        let (live, idle): (Vec<_>, Vec<_>) = self.latest.iter().partition(|(_, entry)| entry.is_live);
        for ((group, partition), entry) in live.into_iter().chain(idle) {
            let Some(leader) = leader_of(*partition).filter(|leader| !self.busy.contains(leader)) else {
                continue;
            };
            let empty = || LeaderRequest { leader, queries: Vec::new(), groups: Vec::new() };
            let request = requests.entry(leader).or_insert_with(empty);
            if request.queries.len() < QUERIES_MAX {
                let known =
                    entry.measured.and_then(|(lag, _)| lag.oldest_unread_ms.map(|_| lag.first_unread()));
                request.queries.push(UnreadQuery { partition: *partition, offset: entry.committed, known });
                request.groups.push(Arc::clone(group));
            }
        }
        self.busy.extend(requests.keys());
        requests.into_values().collect()
    }

    /// Records a leader's results. `results` is empty if the request failed.
    pub(super) fn finish_request(
        &mut self,
        request: LeaderRequest,
        results: Vec<Option<Unread>>,
        now: Monotonic,
    ) {
        self.busy.remove(&request.leader);
        for ((group, query), unread) in request.groups.into_iter().zip(request.queries).zip(results) {
            let UnreadQuery { partition, offset: committed, .. } = query;
            let (Some(unread), Some(entry)) = (unread, self.latest.get_mut(&(group, partition))) else {
                continue;
            };
            let Unread { log_start, high_watermark, timestamp_ms, arrived_ms } = unread;
            let mut lag = PartitionLag {
                partition,
                committed,
                log_start,
                high_watermark,
                oldest_unread_ms: None,
                arrived_ms: None,
                finished: 0,
            };
            let earlier = entry.measured.filter(|(earlier, _)| earlier.first_unread() == lag.first_unread());
            lag.oldest_unread_ms = timestamp_ms.or(earlier.and_then(|(earlier, _)| earlier.oldest_unread_ms));
            lag.arrived_ms = arrived_ms.or(earlier.and_then(|(earlier, _)| earlier.arrived_ms));
            entry.measured = Some((lag, now));
        }
    }

    /// Combines the groups with their recent measurements.
    pub(super) fn stats(&self, groups: Vec<GroupSummary>, now: Monotonic) -> Vec<GroupStats> {
        let combine = |summary: GroupSummary| {
            let GroupSummary { group, members, rebalances, offsets, queue, .. } = summary;
            let name: Arc<str> = String::as_str(&group).into();
            let mut partitions = Vec::with_capacity(offsets.len());
            let mut unknown = Vec::new();
            let mut progress = Vec::with_capacity(queue.as_ref().map_or(0, Vec::len));
            for (partition, _) in offsets {
                let snapshot = queue.as_ref().and_then(|queue| {
                    let index = queue.binary_search_by_key(&partition, |(id, _)| *id).ok()?;
                    Some(&*queue.get(index)?.1)
                });
                let lag = self.recent(&(Arc::clone(&name), partition), now);
                let log_start = lag.map_or(Offset::ZERO, |lag| lag.log_start);
                progress.extend(snapshot.map(|snapshot| (partition, Progress::of(snapshot, log_start))));
                match lag {
                    Some(lag) => {
                        partitions.push(snapshot.map_or(lag, |snapshot| lag.without_finished(snapshot)))
                    }
                    None => unknown.push(partition),
                }
            }
            GroupStats {
                group,
                members,
                rebalances,
                partitions,
                unknown,
                is_queue: queue.is_some(),
                progress,
            }
        };
        groups.into_iter().map(combine).collect()
    }

    fn recent(&self, key: &Key, now: Monotonic) -> Option<PartitionLag> {
        let (lag, measured_at) = self.latest.get(key)?.measured?;
        (now.since(measured_at) <= MEASUREMENT_AGE_MAX).then_some(lag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::PARTITION;

    const START: Monotonic = Monotonic(Duration::ZERO);

    fn key() -> Key {
        ("g".into(), PARTITION)
    }

    fn begin(measurements: &mut Measurements, committed: i64) -> Option<LeaderRequest> {
        measurements.track([(key(), Offset(committed), false)].into_iter());
        measurements.requests(|_| Some(BrokerId(2))).pop()
    }

    /// Measures a log that holds offsets `log_start` to 10. Returns the query's known offset and the resulting lag.
    fn measure(
        measurements: &mut Measurements,
        committed: i64,
        log_start: i64,
        timestamp_ms: Option<i64>,
    ) -> (Option<Offset>, u64, Option<Duration>) {
        let request = begin(measurements, committed).expect("a request");
        let known = request.queries[0].known;
        let unread = Unread {
            log_start: Offset(log_start),
            high_watermark: Offset(10),
            timestamp_ms,
            arrived_ms: None,
        };
        measurements.finish_request(request, vec![Some(unread)], START);
        let lag = measurements.recent(&key(), START).expect("measured");
        (known, lag.records(), lag.age(9_000))
    }

    #[test]
    fn timestamp_is_reused_until_the_first_unread_offset_moves() {
        let measurements = &mut Measurements::default();
        let seconds = |count| Some(Duration::from_secs(count));
        assert_eq!(measure(measurements, 3, 0, Some(1_000)), (None, 7, seconds(8)));
        assert_eq!(measure(measurements, 3, 0, None), (Some(Offset(3)), 7, seconds(8)));
        assert_eq!(
            measure(measurements, 3, 5, None),
            (Some(Offset(3)), 5, None),
            "retention passed the group"
        );
        assert_eq!(measure(measurements, 6, 5, Some(99_000)), (None, 4, seconds(0)), "a future timestamp");
        assert_eq!(measure(measurements, 12, 5, None), (Some(Offset(6)), 0, seconds(0)));
    }

    #[test]
    fn groups_that_have_members_or_commit_are_queried_first() {
        let mut measurements = Measurements::default();
        for committed in [1, 2] {
            let dead = (0..1000).map(|number| ((number.to_string().into(), PARTITION), Offset(0), false));
            let live = [(key(), Offset(committed), false), (("joined".into(), PARTITION), Offset(2), true)];
            measurements.track(dead.chain(live));
        }
        let requests = measurements.requests(|_| Some(BrokerId(2)));
        assert!(requests[0].queries[..2].iter().all(|query| query.offset == Offset(2)));
    }

    #[test]
    fn lag_of_a_share_group_excludes_finished_records() {
        use cairn_coordinator::share::delivery::{StoredRange, StoredState};
        let measurements = &mut Measurements::default();
        measure(measurements, 3, 0, None);
        let stuck = StoredRange {
            first: Offset(3),
            last: Offset(3),
            delivery_count: 2,
            state: StoredState::Available,
        };
        let snapshot = Snapshot { ranges: vec![stuck], ..Snapshot::at(Offset(8)) };
        let lag = measurements.recent(&key(), START).expect("measured");
        assert_eq!(lag.without_finished(&snapshot).records(), 3, "offsets 3, 8 and 9");
    }

    #[test]
    fn unresponsive_leader_has_one_request_and_its_measurements_expire() {
        let measurements = &mut Measurements::default();
        measure(measurements, 3, 0, Some(1_000));
        let request = begin(measurements, 3).expect("a request");
        assert!(begin(measurements, 3).is_none());
        measurements.finish_request(request, Vec::new(), START);
        assert!(measurements.recent(&key(), Monotonic(MEASUREMENT_AGE_MAX)).is_some());
        assert!(measurements.recent(&key(), Monotonic(MEASUREMENT_AGE_MAX * 2)).is_none());
        assert!(begin(measurements, 3).is_some());
    }
}
