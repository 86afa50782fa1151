//! Each partition's traffic over the last 30 to 45 seconds, from three earlier copies ("marks") of its counters. Does no
//! I/O.

use cairn_base::{clock::Monotonic, ids::TopicPartition};
use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

const MARK_INTERVAL: Duration = Duration::from_secs(15);
/// The number of marks that are kept.
pub(super) const MARKS_MAX: usize = 3;

/// What clients produced to one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Produced {
    /// The number of records.
    pub records: u64,
    /// Their size.
    pub bytes: u64,
}

/// The marks, oldest first.
#[derive(Debug, Default)]
pub(super) struct TrafficWindow {
    marks: VecDeque<(Monotonic, HashMap<TopicPartition, Produced>)>,
}

impl TrafficWindow {
    pub(super) fn is_mark_due(&self, now: Monotonic) -> bool {
        self.marks.back().is_none_or(|(at, _)| now.since(*at) >= MARK_INTERVAL)
    }

    /// Stores the counters since startup.
    pub(super) fn mark(&mut self, now: Monotonic, totals: Vec<(TopicPartition, Produced)>) {
        if self.marks.len() == MARKS_MAX {
            self.marks.pop_front();
        }
        self.marks.push_back((now, totals.into_iter().collect()));
    }

    /// Returns the time of the oldest mark, and by how much `totals` exceed it. Omits idle partitions.
    pub(super) fn since_oldest(
        &self,
        mut totals: Vec<(TopicPartition, Produced)>,
        now: Monotonic,
    ) -> (Monotonic, Vec<(TopicPartition, Produced)>) {
        let Some((at, earlier)) = self.marks.front() else { return (now, Vec::new()) };
        totals.retain_mut(|(partition, total)| {
            let before = earlier.get(partition).copied().unwrap_or_default();
            total.records = total.records.saturating_sub(before.records);
            total.bytes = total.bytes.saturating_sub(before.bytes);
            total.records > 0
        });
        (*at, totals)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::PARTITION;

    #[test]
    fn window_covers_30_to_45_seconds_and_omits_idle_partitions() {
        let mut window = TrafficWindow::default();
        let totals = |second: u64| vec![(PARTITION, Produced { records: second.min(100), bytes: 0 })];
        for second in (0..=200).step_by(5) {
            let now = Monotonic(Duration::from_secs(second));
            if window.is_mark_due(now) {
                window.mark(now, totals(second));
            }
            let (start, traffic) = window.since_oldest(totals(second), now);
            let span = now.since(start).as_secs();
            match second {
                30..=100 => assert!((30..=45).contains(&span) && traffic[0].1.records == span),
                150.. => assert_eq!(traffic, []),
                _ => {}
            }
        }
    }
}
