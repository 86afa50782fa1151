//! A bounded history of a broker's activity at two resolutions: every sample of the last hour, and one sum per five
//! minutes for 25 hours, which allows a comparison with the same time on the previous day. Does no I/O.

use crate::Totals;
use cairn_base::clock::Monotonic;
use cairn_replication::SyncStats;
use std::{collections::VecDeque, time::Duration};

const RECENT_SAMPLES_MAX: usize = 720;
/// A report for the doctor has the last 30 minutes.
const REPORTED_SAMPLES_MAX: usize = 360;
const LONG_SAMPLES_MAX: usize = 300;
const LONG_INTERVAL: Duration = Duration::from_secs(300);

/// Counters, either since startup or for one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The number of produced records.
    pub records: u64,
    /// The number of syncs. With several data directories, each reading adds those of the slowest one.
    pub syncs: u64,
    /// The total duration of those syncs.
    pub sync_time: Duration,
    /// The number of produce requests.
    pub produces: u64,
    /// The total duration of those requests.
    pub produce_time: Duration,
}

/// Adds up the syncs of whichever data directory was slowest between two readings. A mean over all directories would let a busy
/// healthy disk hide a slow one.
#[derive(Debug, Default)]
pub(super) struct SlowestSyncs {
    /// Each directory's syncs at the last reading.
    before: Vec<SyncStats>,
    syncs: u64,
    sync_time: Duration,
}

impl SlowestSyncs {
    /// Takes a reading of each directory's syncs, and returns the counters since startup.
    pub(super) fn count(&mut self, totals: Totals, directories: Vec<SyncStats>) -> Counters {
        self.before.resize(directories.len(), SyncStats::default());
        let added = directories.iter().zip(&self.before).map(|(now, before)| {
            let syncs = now.durations.count.saturating_sub(before.durations.count);
            (syncs, now.durations.sum.saturating_sub(before.durations.sum))
        });
        let slowest = added.max_by_key(|(syncs, time)| time.as_nanos().checked_div(u128::from(*syncs)));
        let (syncs, sync_time) = slowest.unwrap_or_default();
        self.syncs += syncs;
        self.sync_time += sync_time;
        self.before = directories;
        let Totals { records, produces, produce_time, .. } = totals;
        Counters { records, syncs: self.syncs, sync_time: self.sync_time, produces, produce_time }
    }
}

/// Values at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gauges {
    /// The free space of the data directory.
    pub free_bytes: u64,
    /// The unread records of the groups that this broker coordinates.
    pub lag: u64,
}

/// The activity during one interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// When the interval ended.
    pub end: Monotonic,
    /// The interval's length.
    pub interval: Duration,
    /// The values at `end`.
    pub gauges: Gauges,
    /// The counts within the interval.
    pub counters: Counters,
}

/// The latest samples at one resolution, oldest first.
#[derive(Debug, Default)]
struct Series {
    samples: VecDeque<Sample>,
    /// The start of the current interval, and the counters at that time.
    start: Option<(Monotonic, Counters)>,
}

impl Series {
    /// Ends the current interval if it has lasted at least `interval_min`.
    fn record(
        &mut self,
        now: Monotonic,
        counters: Counters,
        gauges: Gauges,
        interval_min: Duration,
        samples_max: usize,
    ) {
        if let Some((start, before)) = self.start {
            let interval = now.since(start);
            if interval < interval_min {
                return;
            }
            if self.samples.len() == samples_max {
                self.samples.pop_front();
            }
            let counters = Counters {
                records: counters.records.saturating_sub(before.records),
                syncs: counters.syncs.saturating_sub(before.syncs),
                sync_time: counters.sync_time.saturating_sub(before.sync_time),
                produces: counters.produces.saturating_sub(before.produces),
                produce_time: counters.produce_time.saturating_sub(before.produce_time),
            };
            self.samples.push_back(Sample { end: now, interval, gauges, counters });
        }
        self.start = Some((now, counters));
    }
}

/// The history at both resolutions.
#[derive(Debug, Default)]
pub(super) struct History {
    recent: Series,
    long: Series,
}

impl History {
    /// Adds a reading of the counters since startup.
    pub(super) fn record(&mut self, now: Monotonic, gauges: Gauges, counters: Counters) {
        self.recent.record(now, counters, gauges, Duration::ZERO, RECENT_SAMPLES_MAX);
        self.long.record(now, counters, gauges, LONG_INTERVAL, LONG_SAMPLES_MAX);
    }

    pub(super) fn recent(&self) -> Vec<Sample> {
        let samples = &self.recent.samples;
        samples.iter().skip(samples.len().saturating_sub(REPORTED_SAMPLES_MAX)).copied().collect()
    }

    pub(super) fn last_hour(&self) -> Vec<Sample> {
        self.recent.samples.iter().copied().collect()
    }

    pub(super) fn long(&self) -> Vec<Sample> {
        self.long.samples.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_directory_does_not_hide_a_slow_one() {
        let directory = |count, total_ms| {
            let mut stats = SyncStats::default();
            stats.durations.count = count;
            stats.durations.sum = Duration::from_millis(total_ms);
            stats
        };
        let mut slowest = SlowestSyncs::default();
        let mut count = |directories| {
            let counters = slowest.count(Totals::default(), directories);
            (counters.syncs, counters.sync_time.as_millis())
        };
        assert_eq!(count(vec![directory(1_000, 1_000), directory(2, 400)]), (2, 400));
        assert_eq!(
            count(vec![directory(1_010, 1_010), directory(2, 400)]),
            (12, 410),
            "the slow one is idle"
        );
    }

    #[test]
    fn two_days_of_readings_leave_bounded_series_of_differences() {
        let mut history = History::default();
        for step in 0..=2 * 17_280 {
            let counters = Counters { records: step * 10, ..Counters::default() };
            history.record(
                Monotonic(Duration::from_secs(step * 5)),
                Gauges { free_bytes: step, lag: 0 },
                counters,
            );
        }
        let recent = history.recent();
        let long = history.long();
        assert_eq!((recent.len(), long.len()), (REPORTED_SAMPLES_MAX, LONG_SAMPLES_MAX));
        assert_eq!(history.last_hour().len(), RECENT_SAMPLES_MAX);
        assert!(recent.iter().all(|sample| sample.counters.records == 10));
        assert!(long.iter().all(|sample| sample.counters.records == 600 && sample.interval == LONG_INTERVAL));
        assert_eq!(recent.last().unwrap().gauges.free_bytes, 2 * 17_280);
    }
}
