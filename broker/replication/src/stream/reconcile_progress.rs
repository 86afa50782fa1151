//! The progress of the metadata reconciler, which other threads read without its lock.

use cairn_base::activity::Activity;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// One broker's progress in applying metadata.
#[derive(Default)]
pub(crate) struct ReconcileProgress {
    /// Runs while an image is applied, and advances with each partition.
    pub(crate) activity: Activity,
    /// The number of partitions that have not applied the last image, because they are blocked on disk I/O.
    pub(crate) deferred: AtomicUsize,
    /// See [`Replicas::simulate_blocked_partitions`](crate::Replicas::simulate_blocked_partitions).
    pub(crate) simulates_blocked_partitions: AtomicBool,
    is_stalled: AtomicBool,
}

impl ReconcileProgress {
    /// See [`Replicas::set_stalled`](crate::Replicas::set_stalled).
    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed)
    }

    /// Returns whether the value changed.
    pub(crate) fn set_stalled(&self, is_stalled: bool) -> bool {
        self.is_stalled.swap(is_stalled, Ordering::Relaxed) != is_stalled
    }
}
