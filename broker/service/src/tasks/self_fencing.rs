//! Fences a broker that cannot apply metadata, because a disk blocks its reconciler or its copy of the metadata log. Such a broker
//! would keep acting on roles that it has lost. It cuts off its replicas, so that its clients leave, and stops its heartbeats, so
//! that the controller moves the leaderships that it still has. Both end as soon as the blocked step completes.

use crate::AppliedImages;
use cairn_base::activity::StepSampler;
use cairn_quorum::{Handle, Heartbeats};
use cairn_replication::Replicas;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// A broker has stalled once a single step has lasted for this many intervals. A step is one partition of an image, one sync or
/// one write, so neither a large image nor a slow disk comes close.
const STALLED_AFTER_INTERVALS: u32 = 10;

/// The task that fences this broker while it cannot apply metadata.
#[derive(Debug)]
pub struct SelfFencing {
    /// This broker's metadata.
    pub metadata: Handle,
    /// Its partitions.
    pub replicas: Replicas,
    /// Its heartbeats to the controller.
    pub heartbeats: Heartbeats,
}

impl SelfFencing {
    /// Runs until `stop` is cancelled. Sleeps while this is the only broker, whose clients have no other one to turn to.
    pub async fn run(self, images: AppliedImages, stop: CancellationToken) {
        stop.run_until_cancelled(self.watch(images)).await;
    }

    async fn watch(&self, mut images: AppliedImages) {
        let mut reconciler = StepSampler::default();
        let mut metadata_log = StepSampler::default();
        let mut was_stalled = false;
        // An error means that the metadata is closed.
        while was_stalled || images.wait_for(|image| image.brokers.len() > 1).await.is_ok() {
            let reconciling = reconciler.record(self.replicas.reconciler_step());
            let writing = metadata_log.record(self.metadata.write_in_progress());
            let is_stalled = reconciling.max(writing) >= STALLED_AFTER_INTERVALS;
            if std::mem::replace(&mut was_stalled, is_stalled) != is_stalled {
                self.set_stalled(is_stalled);
            }
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }

    fn set_stalled(&self, is_stalled: bool) {
        self.replicas.set_stalled(is_stalled);
        self.heartbeats.set_paused(is_stalled);
        match self.replicas.stall_reason() {
            Some(reason) => tracing::warn!("{reason}"),
            None => tracing::info!("this broker applies metadata again, and resumes its heartbeats"),
        }
    }
}
