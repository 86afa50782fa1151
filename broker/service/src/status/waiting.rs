//! A broker that is waiting for the metadata quorum, a higher feature level or a restore. It serves only status requests,
//! which show what it is waiting for.

use super::{PartitionSummary, StatusInput, describe};
use crate::{ClusterStatus, Directories, status::quorum::quorum_view};
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::BrokerId,
    levels::FeatureLevel,
};
use cairn_quorum::Handle;
use cairn_replication::Replicas;
use std::{fmt, time::Duration};
use tokio::time::sleep;

/// How often to check whether the quorum is lost.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The components of a broker that does not serve clients yet.
#[derive(Clone)]
pub struct WaitingBroker {
    /// The broker id.
    pub id: BrokerId,
    /// The source of monotonic and wall-clock time.
    pub clock: SharedClock,
    /// When the broker started waiting.
    pub since: Monotonic,
    /// The handle to the cluster metadata.
    pub metadata: Handle,
    /// This broker's replicas, none of which is served yet.
    pub replicas: Replicas,
    /// The data directories, for status reports.
    pub directories: Directories,
    /// Authenticates clients against the last known metadata.
    pub security: crate::Security,
    /// Why the broker is not ready, which any client may learn.
    pub readiness: crate::Readiness,
}

impl fmt::Debug for WaitingBroker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WaitingBroker").field("id", &self.id).finish_non_exhaustive()
    }
}

impl WaitingBroker {
    /// Returns once the wait needs an operator: a majority of voters is unreachable, or an upgrade lacks a broker.
    pub async fn await_stall(&self) {
        while !self.is_upgrading() && self.metadata.quorum_loss().await.is_none() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether the cluster has an older release's topics, and its level is still too low to serve them.
    fn is_upgrading(&self) -> bool {
        let image = self.metadata.image();
        image.feature_level < FeatureLevel::LOWEST_SERVING && !image.topics.is_empty()
    }

    /// Returns the cluster's last known status, or `None` if the process is exiting.
    pub async fn status(&self) -> Option<ClusterStatus> {
        let this = self.clone();
        let quorum_loss = self.metadata.quorum_loss().await;
        let described = tokio::task::spawn_blocking(move || {
            let image = this.metadata.image();
            let input = StatusInput {
                broker: this.id,
                partitions: PartitionSummary::of(&image),
                image,
                directories: &this.directories,
                uptime: this.clock.now().since(this.since),
                quorum: quorum_view(&this.metadata),
            };
            describe(&this.replicas, input)
        });
        let mut status = described.await.ok()?.with_quorum_loss(quorum_loss);
        status.problems.extend(self.readiness.pending_restore());
        status.problems.extend(self.readiness.not_ready_reason().filter(|_| self.is_upgrading()));
        if status.image.cluster.is_none() {
            // Explain the empty lists, so that the operator does not conclude that the data is lost.
            status.problems.push(format!(
                "broker {} has not received metadata from the quorum yet: no brokers or topics are shown until it does",
                self.id
            ));
        }
        Some(status)
    }
}
