//! The recent lag of each consumer group. It is kept per topic, so that a caller gets only the topics that it may describe. Does no I/O.

use crate::GroupStats;
use cairn_base::{clock::Monotonic, ids::TopicId};
use std::collections::{BTreeMap, HashMap, VecDeque};

/// Ten minutes at the usual interval.
const SAMPLES_MAX: usize = 120;
/// Each pair of a group and a topic takes 1 KiB. Groups that do not fit have no history.
const SERIES_MAX: usize = 10_000;
/// Marks a sample in which a partition had no measurement. A saturating sum preserves it.
const UNKNOWN: u64 = u64::MAX;

/// Invariant: every series ends at the last of `times`, and has no gaps.
#[derive(Debug, Default)]
pub(super) struct LagHistory {
    times: VecDeque<Monotonic>,
    groups: HashMap<String, BTreeMap<TopicId, VecDeque<u64>>>,
}

fn push<T>(series: &mut VecDeque<T>, value: T) {
    if series.len() == SAMPLES_MAX {
        series.pop_front();
    }
    series.push_back(value);
}

impl LagHistory {
    /// Adds a sample of these groups, and forgets all others.
    pub(super) fn record(&mut self, now: Monotonic, groups: Vec<GroupStats>) {
        push(&mut self.times, now);
        let mut earlier = std::mem::take(&mut self.groups);
        let mut room = SERIES_MAX;
        for stats in groups.into_iter().filter(|stats| !stats.is_queue) {
            let mut lags: BTreeMap<TopicId, u64> =
                stats.unknown.iter().map(|partition| (partition.topic, UNKNOWN)).collect();
            for lag in &stats.partitions {
                let sum = lags.entry(lag.partition.topic).or_default();
                *sum = if lag.is_beyond_end() { UNKNOWN } else { sum.saturating_add(lag.records()) };
            }
            let Some(left) = room.checked_sub(lags.len()) else { continue };
            room = left;
            let mut topics = earlier.remove(&stats.group).unwrap_or_default();
            topics.retain(|topic, _| lags.contains_key(topic));
            for (topic, lag) in lags {
                push(topics.entry(topic).or_default(), lag);
            }
            self.groups.insert(stats.group, topics);
        }
    }

    /// Sums a group's lag over the visible topics, oldest first.
    pub(super) fn of(
        &self,
        group: &str,
        is_visible: impl Fn(TopicId) -> bool,
    ) -> Vec<(Monotonic, Option<u64>)> {
        let topics = self.groups.get(group).into_iter().flatten();
        let visible: Vec<_> = topics.filter(|(topic, _)| is_visible(**topic)).collect();
        let sample = |(age, time): (usize, &Monotonic)| {
            let lags = visible.iter().filter_map(|(_, series)| series.iter().nth_back(age));
            let sum = lags.copied().reduce(u64::saturating_add)?;
            Some((*time, (sum != UNKNOWN).then_some(sum)))
        };
        self.times.iter().rev().enumerate().rev().filter_map(sample).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PartitionLag, fixture::PARTITION};
    use cairn_base::ids::Offset;

    fn record(history: &mut LagHistory, lag: Option<i64>) {
        let measured = lag.map(|end| PartitionLag {
            partition: PARTITION,
            committed: Offset(0),
            log_start: Offset(0),
            high_watermark: Offset(end),
            oldest_unread_ms: None,
            arrived_ms: None,
            finished: 0,
        });
        let partitions = Vec::from_iter(measured);
        let unknown = Vec::from_iter(lag.is_none().then_some(PARTITION));
        let group = "g".into();
        let progress = Vec::new();
        let stats =
            GroupStats { group, members: 0, rebalances: 0, partitions, unknown, is_queue: false, progress };
        history.record(Monotonic::default(), vec![stats]);
    }

    #[test]
    fn history_is_bounded_and_omits_unknown_lag_and_hidden_topics() {
        let mut history = LagHistory::default();
        let lags =
            |history: &LagHistory| Vec::from_iter(history.of("g", |_| true).into_iter().map(|(_, lag)| lag));
        (0..200).for_each(|lag| record(&mut history, Some(lag)));
        assert_eq!(lags(&history), Vec::from_iter((80..200).map(Some)));
        assert!(history.of("g", |_| false).is_empty());
        history.record(Monotonic::default(), Vec::new());
        [Some(3), None, Some(0)].into_iter().for_each(|lag| record(&mut history, lag));
        assert_eq!(lags(&history), [Some(3), None, Some(0)]);
    }
}
