//! Reports the condition of the data directory to the controller, which moves leadership away while the directory
//! rejects appends.

use cairn_metadata::{ClusterState, DiskCondition};
use cairn_quorum::Heartbeats;
use cairn_replication::Replicas;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

/// How often the directory is checked when the cluster has other brokers.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long no append must have been rejected before a full disk counts as healthy again. A nearly full disk still
/// accepts small appends.
const QUIET: Duration = Duration::from_secs(10);

/// A snapshot of the directory's state.
#[derive(Clone, Copy, Debug)]
struct Facts {
    has_failed: bool,
    refused_lately: bool,
    /// There is space for more than just the next append.
    has_space: bool,
}

/// Applies hysteresis: one rejected append makes the disk full, and it is healthy again only with room for many.
fn judge(known: DiskCondition, facts: Facts) -> DiskCondition {
    match known {
        _ if facts.has_failed => DiskCondition::Failed,
        _ if facts.refused_lately => DiskCondition::Full,
        DiskCondition::Full if !facts.has_space => DiskCondition::Full,
        _ => DiskCondition::Healthy,
    }
}

/// The task that reports the disk condition through the broker's heartbeats.
#[derive(Clone, Debug)]
pub struct DiskReports {
    replicas: Replicas,
    heartbeats: Heartbeats,
}

impl DiskReports {
    /// Creates the task for the directory that holds `replicas`.
    pub fn new(replicas: Replicas, heartbeats: Heartbeats) -> Self {
        Self { replicas, heartbeats }
    }

    /// Runs until `stop` is cancelled. Sleeps while this is the only broker.
    pub async fn run(self, mut images: watch::Receiver<Arc<ClusterState>>, stop: CancellationToken) {
        let _ = stop
            .run_until_cancelled(async {
                let mut known = DiskCondition::Healthy;
                // An error means that the metadata is closed.
                while images.wait_for(|image| image.brokers.len() > 1).await.is_ok() {
                    known = judge(known, self.facts(known).await);
                    self.heartbeats.set_disk(known);
                    sleep(LOOK_EVERY).await;
                }
            })
            .await;
    }

    async fn facts(&self, known: DiskCondition) -> Facts {
        let replicas = self.replicas.clone();
        // Check free space only for a full disk, on a blocking thread.
        let has_space = known != DiskCondition::Full
            || tokio::task::spawn_blocking(move || replicas.has_space()).await.unwrap_or(false);
        Facts {
            has_failed: self.replicas.has_failed(),
            refused_lately: self.replicas.refused_appends(QUIET),
            has_space,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALM: Facts = Facts { has_failed: false, refused_lately: false, has_space: true };

    #[test]
    fn nearly_full_disk_does_not_flap() {
        let refusing = Facts { refused_lately: true, has_space: false, ..CALM };
        let mut known = judge(DiskCondition::Healthy, CALM);
        assert_eq!(known, DiskCondition::Healthy);
        known = judge(known, refusing);
        assert_eq!(known, DiskCondition::Full);
        // Leadership has moved away, so no more appends arrive.
        known = judge(known, Facts { has_space: false, ..CALM });
        assert_eq!(known, DiskCondition::Full, "nothing was freed");
        known = judge(known, Facts { refused_lately: true, ..CALM });
        assert_eq!(known, DiskCondition::Full, "an append was rejected recently");
        known = judge(known, CALM);
        assert_eq!(known, DiskCondition::Healthy);
    }

    #[test]
    fn a_failed_directory_stays_failed() {
        for known in [DiskCondition::Healthy, DiskCondition::Full, DiskCondition::Failed] {
            assert_eq!(judge(known, Facts { has_failed: true, ..CALM }), DiskCondition::Failed);
        }
    }
}
