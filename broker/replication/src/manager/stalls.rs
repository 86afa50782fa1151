//! The calls of [`Replicas`] for a broker on which a disk blocks the metadata reconciler, or some of its partitions.

use super::Replicas;
use crate::partition::{Effects, Partition};
use std::sync::atomic::Ordering;

impl Replicas {
    /// The number of partitions that have not applied the last image, because they are blocked on disk I/O. While there are any,
    /// the caller must repeat [`Replicas::apply_image`].
    pub fn deferred_partitions(&self) -> usize {
        self.inner.shared.reconciling.deferred.load(Ordering::Relaxed)
    }

    /// Makes [`Replicas::apply_image`] find every partition blocked on disk I/O. For simulations, whose only thread cannot wait in a
    /// disk call while it holds a partition's lock.
    pub fn simulate_blocked_partitions(&self, are_blocked: bool) {
        self.inner.shared.reconciling.simulates_blocked_partitions.store(are_blocked, Ordering::Relaxed);
    }

    /// Returns the number of the step that [`Replicas::apply_image`] is in, or `None` if it is not running. The number changes
    /// with each partition, so it stays the same only while the call is blocked.
    pub fn reconciler_step(&self) -> Option<u64> {
        self.inner.shared.reconciling.activity.step()
    }

    /// Records whether this broker has stalled: it cannot apply metadata, so its roles may be outdated. All its replicas are then
    /// [cut off](Replicas::is_cut_off). Does not wait for a disk.
    pub fn set_stalled(&self, is_stalled: bool) {
        if self.inner.shared.reconciling.set_stalled(is_stalled) && is_stalled {
            let mut effects = Effects::default();
            self.inner.table.all().iter().for_each(|partition| partition.on_stalled(&mut effects));
            effects.run();
            self.fail_backlog();
        }
    }

    /// Returns why this broker serves no writes, if it has [stalled](Replicas::set_stalled).
    pub fn stall_reason(&self) -> Option<&'static str> {
        let reason =
            "this broker cannot apply metadata because a disk does not respond, and has fenced itself";
        self.inner.shared.reconciling.is_stalled().then_some(reason)
    }

    /// Whether a batch must be rejected without being queued. The partition's append worker may be blocked, and the client would
    /// then learn of the new leader only after its request has timed out.
    pub(super) fn rejects_before_queueing(&self, partition: &Partition) -> bool {
        let may_wait = self.inner.workers.is_some() || self.deferred_partitions() > 0;
        self.inner.shared.reconciling.is_stalled() || (may_wait && partition.is_follower_or_idle())
    }
}
