//! Reports this broker's delays and disk usage to the controller, which demotes a slow broker and
//! rebuilds replicas only where there is room.

use crate::{AppliedImages, Directories};
use cairn_metadata::DiskLoad;
use cairn_quorum::Heartbeats;
use cairn_replication::Replicas;
use futures_util::FutureExt as _;
use std::time::Duration;
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

const INTERVAL: Duration = Duration::from_secs(1);
/// Measuring the usage visits every log, so it happens only once in this many intervals.
const USAGE_INTERVALS: usize = 10;

/// Adds the delays and the disk usage to this broker's heartbeats.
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
                sleep(INTERVAL).await;
                if let Some(Some(Ok(usage))) = measurement.join_next().now_or_never() {
                    load = usage;
                }
                self.heartbeats.set_load(load, self.replicas.take_delays());
            }
        };
        stop.run_until_cancelled(report).await;
    }

    fn disk_usage(&self) -> DiskLoad {
        let usage = self.directories.usage(&self.replicas);
        let working = usage.iter().filter(|usage| usage.failure.is_none());
        DiskLoad {
            free_bytes: working.map(|usage| usage.free_bytes).sum(),
            log_bytes: usage.iter().map(|usage| usage.log_bytes).sum(),
        }
    }
}
