//! What every part of the service layer needs: the broker's id, time, admission control and the metadata.

use crate::{Access, Admission, AdmissionError, Context, Host, Limits, Planted, Security};
use cairn_access::Operation;
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::BrokerId,
};
use cairn_metadata::ClusterState;
use cairn_tier::Tier;
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::sync::watch;

/// The images that this broker has applied.
pub type AppliedImages = watch::Receiver<Arc<ClusterState>>;

/// The broker's tier. It is set once, before the listeners serve, and stays empty without `remote-store`.
pub type TierSlot = Arc<OnceLock<Tier>>;

/// Each part has a clone.
#[derive(Clone)]
pub struct Base {
    /// This broker's id.
    pub id: BrokerId,
    /// The source of monotonic and wall-clock time.
    pub clock: SharedClock,
    /// Admission control and its limits.
    pub admission: Admission,
    /// The metadata images that this broker has applied.
    pub images: AppliedImages,
    /// The source of timers, threads and random ids.
    pub host: Arc<dyn Host>,
    /// The bug that a test has planted, if any.
    pub planted: Planted,
}

impl Base {
    pub(crate) fn limits(&self) -> &Limits {
        self.admission.limits()
    }

    pub(crate) fn security(&self) -> &Security {
        self.admission.security()
    }

    /// The image that this broker has applied.
    pub(crate) fn image(&self) -> Arc<ClusterState> {
        Arc::clone(&self.images.borrow())
    }

    /// The newest image that this broker has received. Its replicas may not have applied it yet.
    pub(crate) fn newest_image(&self) -> Arc<ClusterState> {
        self.host.image()
    }

    /// Returns the applied image if the caller may perform `operation` on the cluster.
    pub(crate) fn image_for(
        &self,
        context: &Context,
        operation: Operation,
    ) -> Result<Arc<ClusterState>, AdmissionError> {
        self.admission.admit(context, Access::cluster(operation))?;
        Ok(self.image())
    }

    /// Whether this broker has no contact with the quorum. Sends no request.
    pub(crate) fn is_metadata_stale(&self) -> bool {
        !self.host.has_quorum_contact()
    }

    /// Creates the timer at the first poll.
    pub(crate) async fn sleep(&self, duration: Duration) {
        self.host.sleep(duration).await;
    }

    /// Creates the timer at the first poll.
    pub(crate) async fn sleep_until(&self, deadline: Monotonic) {
        self.host.sleep(deadline.since(self.clock.now())).await;
    }

    /// Returns the future's output, or `None` on timeout.
    pub(crate) fn with_timeout<F: Future>(
        &self,
        timeout: Duration,
        future: F,
    ) -> impl Future<Output = Option<F::Output>> {
        self.host.with_timeout(timeout, future)
    }
}
