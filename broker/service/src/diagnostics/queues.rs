//! Tracks when queues are active and when their records die, by comparing samples of their durable state. Does no I/O.

use super::traffic::MARKS_MAX;
use crate::{GroupStats, status::milliseconds};
use cairn_base::{
    clock::Monotonic,
    ids::{Offset, TopicPartition},
};
use cairn_coordinator::share::{
    Progress,
    delivery::{Snapshot, StoredState},
};
use cairn_metadata::ClusterState;
use cairn_proto::v1::{GroupPartitionReport, QueuePartitionReport, QueueReport};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

/// How long a dead record counts as recent.
const DEAD_WINDOW: Duration = Duration::from_secs(60);

/// One sample of a queue.
pub(super) struct QueueObservation {
    pub(super) name: String,
    pub(super) members: usize,
    /// In ascending order of the partitions.
    pub(super) states: Vec<(TopicPartition, Arc<Snapshot>)>,
    /// The totals of dead records when this broker became the coordinator. A missing partition had none.
    pub(super) dead_at_load: BTreeMap<TopicPartition, u64>,
}

#[derive(Debug)]
struct QueueHistory {
    /// The last sample that found a member or a change, or else the first sample.
    active: Monotonic,
    /// In ascending order. A map would take ten times the memory for a queue with one partition.
    partitions: Vec<(TopicPartition, PartitionHistory)>,
}

#[derive(Debug)]
struct PartitionHistory {
    state: Arc<Snapshot>,
    /// The start offset at each traffic mark, oldest first.
    marks: [Option<Offset>; MARKS_MAX],
    /// The recent samples that found new dead records, with their number.
    deaths: Vec<(Monotonic, u64)>,
    /// The first record that waits for its dead letter, and the sample that first found it.
    archiving: Option<(Offset, Monotonic)>,
}

/// The history of all queues that this broker coordinates.
#[derive(Debug, Default)]
pub(super) struct QueueTracker {
    queues: HashMap<String, QueueHistory>,
}

impl PartitionHistory {
    /// Records that died under an earlier coordinator do not count as recent, because their time is unknown.
    fn next(
        before: Option<&Self>,
        state: Arc<Snapshot>,
        dead_at_load: u64,
        now: Monotonic,
        is_mark: bool,
    ) -> Self {
        let died = state.dead.saturating_sub(before.map_or(dead_at_load, |before| before.state.dead));
        let earlier = before.iter().flat_map(|before| &before.deaths).copied();
        let deaths =
            earlier.filter(|(at, _)| now.since(*at) < DEAD_WINDOW).chain((died > 0).then_some((now, died)));
        let mut marks = before.map(|before| before.marks).unwrap_or_default();
        if is_mark {
            marks.rotate_left(1);
            let [.., newest] = &mut marks;
            *newest = Some(state.start());
        }
        let first = state.ranges.iter().find(|range| matches!(range.state, StoredState::Archiving(_)));
        let archiving = first.map(|range| {
            let same =
                before.and_then(|before| before.archiving).filter(|(offset, _)| *offset == range.first);
            same.unwrap_or((range.first, now))
        });
        Self { deaths: deaths.collect(), state, marks, archiving }
    }

    fn recently_dead(&self) -> u64 {
        self.deaths.iter().map(|(_, count)| *count).fold(0, u64::saturating_add)
    }
}

impl QueueHistory {
    fn partition(&self, id: TopicPartition) -> Option<&PartitionHistory> {
        let index = self.partitions.binary_search_by_key(&id, |(id, _)| *id).ok()?;
        self.partitions.get(index).map(|(_, history)| history)
    }
}

impl QueueTracker {
    /// Records a sample of all queues and forgets the others. `is_mark` is set when the traffic window takes a mark too.
    pub(super) fn record(&mut self, now: Monotonic, observations: Vec<QueueObservation>, is_mark: bool) {
        let mut earlier = std::mem::take(&mut self.queues);
        for QueueObservation { name, members, states, dead_at_load } in observations {
            let before =
                earlier.remove(&name).unwrap_or(QueueHistory { active: now, partitions: Vec::new() });
            let is_unchanged = |(id, state): &(TopicPartition, Arc<Snapshot>)| {
                before.partition(*id).is_some_and(|before| before.state == *state)
            };
            let active = if members == 0 && states.iter().all(is_unchanged) { before.active } else { now };
            let next = |(id, state): (TopicPartition, Arc<Snapshot>)| {
                let inherited = dead_at_load.get(&id).copied().unwrap_or(0);
                (id, PartitionHistory::next(before.partition(id), state, inherited, now, is_mark))
            };
            self.queues
                .insert(name, QueueHistory { active, partitions: states.into_iter().map(next).collect() });
        }
    }

    pub(super) fn names(&self) -> BTreeSet<String> {
        self.queues.keys().cloned().collect()
    }

    /// Combines a queue's current measurements with its history. Returns `None` if no partition has anything to report.
    pub(super) fn report(
        &self,
        stats: GroupStats,
        image: &ClusterState,
        now: Monotonic,
        wall_ms: i64,
    ) -> Option<QueueReport> {
        let queue = self.queues.get(&stats.group)?;
        let settings = image.share_settings(&stats.group);
        let lags: HashMap<_, _> = stats.partitions.iter().map(|lag| (lag.partition, lag)).collect();
        let partition = |(id, progress): &(TopicPartition, Progress)| {
            let history = queue.partition(*id);
            let lag = lags.get(id);
            let open_records = lag.map_or(progress.unfinished, |lag| lag.records());
            let recently_dead = history.map_or(0, PartitionHistory::recently_dead);
            let is_reported = open_records > 0 || recently_dead > 0 || progress.dead_jobs > 0;
            let topic = image.topic(id.topic).filter(|_| is_reported)?;
            let oldest_mark = history.and_then(|history| *history.marks.first()?);
            let position = lag.map(|lag| GroupPartitionReport {
                topic: topic.name.clone(),
                partition: id.partition.get(),
                committed: lag.committed.get(),
                log_start: lag.log_start.get(),
                high_watermark: lag.high_watermark.get(),
                oldest_unread_age_ms: lag.age(wall_ms).map(milliseconds),
                oldest_unread_stored_ms: lag.stored_for(wall_ms).map(milliseconds),
                stalled_ms: 0,
                consumed: oldest_mark
                    .map(|mark| u64::try_from(lag.committed.get() - mark.get()).unwrap_or(0)),
            });
            let (offset, count) = progress.most_failed.unwrap_or((Offset(0), 0));
            let archiving_since =
                history.and_then(|history| history.archiving).filter(|_| progress.archiving > 0);
            Some(QueuePartitionReport {
                topic: topic.name.clone(),
                partition: id.partition.get(),
                position,
                open_records,
                highest_delivery_count: count.into(),
                most_delivered_offset: offset.get(),
                recently_dead,
                dead_jobs: progress.dead_jobs,
                dead_jobs_full: progress.is_full_of_dead_jobs(settings.locks_max),
                pending_dead_letters: progress.archiving,
                pending_ms: archiving_since.map_or(0, |(_, since)| milliseconds(now.since(since))),
            })
        };
        let partitions: Vec<_> = stats.progress.iter().filter_map(partition).collect();
        if partitions.is_empty() {
            return None;
        }
        Some(QueueReport {
            name: stats.group,
            members: u32::try_from(stats.members).unwrap_or(u32::MAX),
            idle_ms: milliseconds(now.since(queue.active)),
            delivery_limit: settings.delivery_limit.into(),
            dead_letter_topic: settings.dead_letter_topic.unwrap_or_default(),
            partitions,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::PARTITION;

    #[test]
    fn members_and_changes_count_as_activity_and_deaths_expire() {
        let mut tracker = QueueTracker::default();
        // The time, the members and the dead records; then the last activity and the recently dead records.
        for (second, members, dead, expected) in [
            (10, 0, 7, (10, 0)),
            (15, 0, 7, (10, 0)),
            (20, 1, 7, (20, 0)),
            (25, 0, 9, (25, 2)),
            (30, 0, 10, (30, 3)),
            (85, 0, 10, (30, 1)),
            (90, 0, 10, (30, 0)),
        ] {
            let states = vec![(PARTITION, Arc::new(Snapshot { dead, ..Snapshot::at(Offset(0)) }))];
            let dead_at_load = BTreeMap::from([(PARTITION, 7)]);
            let sample = QueueObservation { name: "q".into(), members, states, dead_at_load };
            tracker.record(Monotonic(Duration::from_secs(second)), vec![sample], false);
            let queue = &tracker.queues["q"];
            assert_eq!(
                (queue.active.0.as_secs(), queue.partitions[0].1.recently_dead()),
                expected,
                "at {second} s"
            );
        }
        tracker.record(Monotonic::default(), Vec::new(), false);
        assert!(tracker.names().is_empty());
    }

    #[test]
    fn deaths_before_the_first_sample_of_a_new_queue_are_recent() {
        let mut tracker = QueueTracker::default();
        let states = vec![(PARTITION, Arc::new(Snapshot { dead: 2, ..Snapshot::at(Offset(0)) }))];
        let sample = QueueObservation { name: "q".into(), members: 1, states, dead_at_load: BTreeMap::new() };
        tracker.record(Monotonic::default(), vec![sample], false);
        assert_eq!(tracker.queues["q"].partitions[0].1.recently_dead(), 2);
    }
}
