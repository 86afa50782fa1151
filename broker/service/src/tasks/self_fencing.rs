//! Fences a broker that cannot apply metadata, because a disk blocks its reconciler or its copy of the metadata log. Such a broker
//! would keep acting on roles that it has lost. It cuts off its replicas, so that its clients leave, and stops its heartbeats, so
//! that the controller moves the leaderships that it still has. Both end as soon as the blocked step completes.

use crate::{
    AppliedImages,
    planted::{Planted, ServiceBug},
};
use cairn_base::activity::StepSampler;
use cairn_quorum::{Handle, Heartbeats};
use cairn_replication::Replicas;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// A broker has stalled once a single step has lasted for this many intervals. A step is one partition of an image, one sync or
/// one write, so neither a large image nor a slow disk comes close.
const STALLED_AFTER_INTERVALS: u32 = 10;

/// Decides whether a broker has stalled. Does no I/O, so [`SelfFencing`] and the simulator both drive it.
#[derive(Debug, Default)]
pub struct StallDetector {
    reconciler: StepSampler,
    metadata_log: StepSampler,
    is_stalled: bool,
    planted: Planted,
}

impl StallDetector {
    /// The time between two calls of [`Self::record`].
    pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

    /// For a broker that has not stalled.
    pub fn new(planted: Planted) -> Self {
        Self { planted, ..Self::default() }
    }

    /// Whether the broker had stalled at the last sample.
    pub fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    /// Records the steps in progress of the reconciler and the metadata log. Returns whether [`Self::is_stalled`] has changed.
    pub fn record(&mut self, reconciler_step: Option<u64>, metadata_write: Option<u64>) -> bool {
        let reconciler_step =
            reconciler_step.filter(|_| !self.planted.is(ServiceBug::BlockedReconcilerIgnored));
        let intervals = self.reconciler.record(reconciler_step).max(self.metadata_log.record(metadata_write));
        let is_stalled = intervals >= STALLED_AFTER_INTERVALS;
        std::mem::replace(&mut self.is_stalled, is_stalled) != is_stalled
    }
}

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
        let mut detector = StallDetector::default();
        // An error means that the metadata is closed.
        while detector.is_stalled() || images.wait_for(|image| image.brokers.len() > 1).await.is_ok() {
            if detector.record(self.replicas.reconciler_step(), self.metadata.write_in_progress()) {
                self.set_stalled(detector.is_stalled());
            }
            tokio::time::sleep(StallDetector::SAMPLE_INTERVAL).await;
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the numbers of the first 30 samples at which the decision changes.
    fn changes(steps_at: impl Fn(u64) -> (Option<u64>, Option<u64>)) -> Vec<u64> {
        let mut detector = StallDetector::default();
        let is_change = |sample: &u64| {
            let (reconciler_step, metadata_write) = steps_at(*sample);
            detector.record(reconciler_step, metadata_write)
        };
        (0..30).filter(is_change).collect()
    }

    #[test]
    fn broker_is_stalled_from_the_tenth_interval_of_a_step_until_it_completes() {
        let blocked = |sample| (sample < 15).then_some(7);
        assert_eq!(changes(|sample| (blocked(sample), None)), [10, 15]);
        assert_eq!(changes(|sample| (Some(sample), blocked(sample))), [10, 15]);
    }

    #[test]
    fn broker_stays_stalled_while_either_step_is_blocked() {
        let steps_at = |sample| ((sample < 15).then_some(7), (2..20).contains(&sample).then_some(3));
        assert_eq!(changes(steps_at), [10, 20]);
    }

    #[test]
    fn idle_or_slow_broker_never_stalls() {
        assert!(changes(|_| (None, None)).is_empty());
        assert!(changes(|sample| (Some(sample / 10), Some(sample / 10))).is_empty());
    }
}
