//! A broker that is waiting for the metadata quorum or for a restore. It serves only status requests, which show what it is
//! waiting for.

use super::{PartitionSummary, StatusInput, describe};
use crate::{ClusterStatus, Directories, status::quorum::quorum_view};
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::BrokerId,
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
    /// Returns once the quorum is known to be lost, because a majority of voters is unreachable.
    pub async fn await_quorum_loss(&self) {
        while self.metadata.quorum_loss().await.is_none() {
            sleep(POLL_INTERVAL).await;
        }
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
