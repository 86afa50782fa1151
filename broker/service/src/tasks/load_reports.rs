//! Reports the speed and the usage of the data directory to the controller, which moves leadership away from a slow disk and
//! rebuilds replicas only where there is room.

use crate::{AppliedImages, Directories};
use cairn_base::histogram::Distribution;
use cairn_metadata::DiskLoad;
use cairn_quorum::Heartbeats;
use cairn_replication::{Replicas, SyncStats};
use futures_util::FutureExt as _;
use std::{collections::VecDeque, time::Duration};
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

const INTERVAL: Duration = Duration::from_secs(1);
/// The mean covers the syncs of this many intervals.
const WINDOW_INTERVALS: usize = 5;
/// Measuring the usage visits every log, so it happens only once in this many intervals.
const USAGE_INTERVALS: usize = 10;

/// The mean time of the syncs since `before`, or the age of the running one if that is more.
fn sync_time(before: &Distribution, now: &SyncStats) -> Option<Duration> {
    let count = u32::try_from(now.durations.count.saturating_sub(before.count)).unwrap_or(u32::MAX);
    now.durations.sum.saturating_sub(before.sum).checked_div(count).max(now.in_flight)
}

/// Adds the disk's load to this broker's heartbeats.
#[derive(Clone)]
pub(crate) struct LoadReporter {
    pub(crate) replicas: Replicas,
    pub(crate) directories: Directories,
    pub(crate) heartbeats: Heartbeats,
}

impl LoadReporter {
    /// Runs until `stop` is cancelled. Sleeps while this is the only broker.
    pub(crate) async fn run(self, mut images: AppliedImages, stop: CancellationToken) {
        let report = async {
            let mut window = VecDeque::new();
            let mut load = DiskLoad::default();
            // The loop never waits for a measurement, which a slow disk may block.
            let mut measurement = JoinSet::new();
            for round in (0..USAGE_INTERVALS).cycle() {
                if images.wait_for(|image| image.brokers.len() > 1).await.is_err() {
                    return;
                }
                if round == 0 && measurement.is_empty() {
                    let reporter = self.clone();
                    measurement.spawn_blocking(move || reporter.disk_usage());
                }
                window.truncate(WINDOW_INTERVALS - 1);
                window.push_front(self.replicas.sync_stats().durations);
                sleep(INTERVAL).await;
                if let Some(Some(Ok(usage))) = measurement.join_next().now_or_never() {
                    load = usage;
                }
                let time = window.back().and_then(|before| sync_time(before, &self.replicas.sync_stats()));
                load.sync_us = time.map(|time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
                self.heartbeats.set_load(load);
            }
        };
        stop.run_until_cancelled(report).await;
    }

    fn disk_usage(&self) -> DiskLoad {
        let usage = self.directories.usage(&self.replicas);
        let working = usage.iter().filter(|usage| usage.failure.is_none());
        DiskLoad {
            sync_us: None,
            free_bytes: working.map(|usage| usage.free_bytes).sum(),
            log_bytes: usage.iter().map(|usage| usage.log_bytes).sum(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::histogram::Histogram;

    #[test]
    fn hung_sync_counts_and_an_idle_disk_has_no_time() {
        let syncs = Histogram::default();
        let ms = Duration::from_millis;
        syncs.record(ms(900));
        let before = syncs.read();
        let mut now = SyncStats { durations: before, ..SyncStats::default() };
        assert_eq!(sync_time(&before, &now), None);
        [2, 4].into_iter().for_each(|time| syncs.record(ms(time)));
        now.durations = syncs.read();
        assert_eq!(sync_time(&before, &now), Some(ms(3)));
        now.in_flight = Some(ms(7000));
        assert_eq!(sync_time(&before, &now), Some(ms(7000)));
    }
}
