//! Reports the condition of the data directory to the controller, which moves leadership away while the directory
//! rejects appends.

use cairn_metadata::{ClusterState, DiskCondition};
use cairn_quorum::Heartbeats;
use cairn_replication::Replicas;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

/// How often the directory is checked when the cluster has other brokers.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long no append must have been rejected before a full disk counts as healthy again. A nearly full disk still
/// accepts small appends.
const REJECTION_WINDOW: Duration = Duration::from_secs(10);

/// A snapshot of the directory's state.
#[derive(Clone, Copy, Debug)]
struct DiskProbe {
    has_failed: bool,
    rejected_recently: bool,
    /// There is space for more than just the next append.
    has_space: bool,
}

/// Applies hysteresis: one rejected append makes the disk full, and it is healthy again only with room for many.
fn next_condition(condition: DiskCondition, probe: DiskProbe) -> DiskCondition {
    match condition {
        _ if probe.has_failed => DiskCondition::Failed,
        _ if probe.rejected_recently => DiskCondition::Full,
        DiskCondition::Full if !probe.has_space => DiskCondition::Full,
        _ => DiskCondition::Healthy,
    }
}

/// The task that reports the disk condition through the broker's heartbeats.
#[derive(Clone, Debug)]
pub struct DiskReporter {
    replicas: Replicas,
    heartbeats: Heartbeats,
}

impl DiskReporter {
    /// Creates the task for the directory that holds `replicas`.
    pub fn new(replicas: Replicas, heartbeats: Heartbeats) -> Self {
        Self { replicas, heartbeats }
    }

    /// Runs until `stop` is cancelled. Sleeps while this is the only broker.
    pub async fn run(self, mut images: watch::Receiver<Arc<ClusterState>>, stop: CancellationToken) {
        let _ = stop
            .run_until_cancelled(async {
                let mut condition = DiskCondition::Healthy;
                // An error means that the metadata is closed.
                while images.wait_for(|image| image.brokers.len() > 1).await.is_ok() {
                    condition = next_condition(condition, self.probe(condition).await);
                    self.heartbeats.set_disk(condition);
                    sleep(POLL_INTERVAL).await;
                }
            })
            .await;
    }

    async fn probe(&self, condition: DiskCondition) -> DiskProbe {
        let replicas = self.replicas.clone();
        // Check free space only for a full disk, on a blocking thread.
        let has_space = condition != DiskCondition::Full
            || tokio::task::spawn_blocking(move || replicas.has_space()).await.unwrap_or(false);
        DiskProbe {
            has_failed: self.replicas.has_failed(),
            rejected_recently: self.replicas.rejected_appends(REJECTION_WINDOW),
            has_space,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEALTHY: DiskProbe = DiskProbe { has_failed: false, rejected_recently: false, has_space: true };

    #[test]
    fn nearly_full_disk_does_not_flap() {
        let rejecting = DiskProbe { rejected_recently: true, has_space: false, ..HEALTHY };
        let mut condition = next_condition(DiskCondition::Healthy, HEALTHY);
        assert_eq!(condition, DiskCondition::Healthy);
        condition = next_condition(condition, rejecting);
        assert_eq!(condition, DiskCondition::Full);
        // Leadership has moved away, so no more appends arrive.
        condition = next_condition(condition, DiskProbe { has_space: false, ..HEALTHY });
        assert_eq!(condition, DiskCondition::Full, "nothing was freed");
        condition = next_condition(condition, DiskProbe { rejected_recently: true, ..HEALTHY });
        assert_eq!(condition, DiskCondition::Full, "an append was rejected recently");
        condition = next_condition(condition, HEALTHY);
        assert_eq!(condition, DiskCondition::Healthy);
    }

    #[test]
    fn a_failed_directory_stays_failed() {
        for condition in [DiskCondition::Healthy, DiskCondition::Full, DiskCondition::Failed] {
            assert_eq!(
                next_condition(condition, DiskProbe { has_failed: true, ..HEALTHY }),
                DiskCondition::Failed
            );
        }
    }
}
