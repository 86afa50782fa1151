//! What a store measures of its disk, and the decisions that follow from it: which batches are written only once, how much
//! may queue, and how far background work yields to commits.
//!
//! Durability never depends on them. A read that yields sleeps, so its caller must hold no lock that an append needs.

mod byte_cost;
mod cost;
mod meter;
mod pressure;
mod scheduler;
mod sync_cost;

pub(crate) use cost::{Commit, CommitPlan, DiskCost};
pub use meter::{DiskLimit, DiskLoad};
pub(crate) use scheduler::{PIECE_BYTES, Work};

use cairn_base::clock::{Monotonic, SharedClock};
use meter::Meter;
use parking_lot::Mutex;
use scheduler::Scheduler;
use std::{
    sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering},
    time::Duration,
};

/// A disk without a commit for this long is idle, whatever limited its last commits.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// The measurements that the committer shares with other threads.
pub(crate) struct DiskMonitor {
    clock: SharedClock,
    meter: Mutex<Meter>,
    pub(crate) scheduler: Scheduler,
    committed_at: Mutex<Monotonic>,
    group_bytes: AtomicUsize,
    lacks_bytes: AtomicBool,
    latency_factor: AtomicU8,
    is_in_place: AtomicBool,
    has_slow_appends: AtomicBool,
}

impl DiskMonitor {
    pub(crate) fn new(clock: SharedClock, group_bytes: usize) -> Self {
        Self {
            scheduler: Scheduler::new(clock.clone()),
            clock,
            meter: Mutex::default(),
            committed_at: Mutex::default(),
            group_bytes: AtomicUsize::new(group_bytes),
            lacks_bytes: AtomicBool::new(false),
            latency_factor: AtomicU8::new(1),
            is_in_place: AtomicBool::new(false),
            has_slow_appends: AtomicBool::new(false),
        }
    }

    /// Records a commit, and the plan for the next one. `is_delayed` is the result of [`DiskCost::is_delayed`].
    pub(crate) fn record_commit(&self, commit: &Commit, is_delayed: bool, plan: &CommitPlan, now: Monotonic) {
        self.meter.lock().record_commit(commit, now);
        *self.committed_at.lock() = now;
        self.scheduler.record_commit(commit.time(), plan.lacks_bytes);
        if is_delayed {
            self.scheduler.record_delay(now);
        }
        self.group_bytes.store(plan.group_bytes, Ordering::Relaxed);
        self.lacks_bytes.store(plan.lacks_bytes, Ordering::Relaxed);
        self.latency_factor.store(plan.latency_factor, Ordering::Relaxed);
        if let Some(is_in_place) = commit.is_in_place() {
            self.is_in_place.store(is_in_place, Ordering::Relaxed);
        }
    }

    /// Counts reads or writes that belong to no commit.
    pub(crate) fn record_transfer(&self, bytes: u64) {
        self.meter.lock().record_transfer(bytes, self.clock.now());
    }

    pub(crate) fn load(&self) -> DiskLoad {
        self.meter.lock().load(self.clock.now())
    }

    /// The current limit of a commit group.
    pub(crate) fn group_bytes(&self) -> usize {
        self.group_bytes.load(Ordering::Relaxed)
    }

    /// Whether the disk's bandwidth has recently limited commits.
    pub(crate) fn lacks_bytes(&self) -> bool {
        self.lacks_bytes.load(Ordering::Relaxed)
    }

    /// The current [`CommitPlan::latency_factor`].
    pub(crate) fn latency_factor(&self) -> u64 {
        self.latency_factor.load(Ordering::Relaxed).into()
    }

    pub(crate) fn set_slow_appends(&self, are_slow: bool) {
        self.has_slow_appends.store(are_slow, Ordering::Relaxed);
    }

    /// Whether appends may be followed by zeros. Those save CPU time at a high rate, but dirty a window in every active log.
    pub(crate) fn allows_padding(&self) -> bool {
        !self.lacks_bytes() && !self.has_slow_appends.load(Ordering::Relaxed)
    }

    /// Whether a busy disk receives its batches only once. A checkpoint then has little to sync.
    pub(crate) fn is_busy_in_place(&self) -> bool {
        self.is_in_place.load(Ordering::Relaxed) && self.is_busy()
    }

    /// Whether commits have recently queued for the disk.
    fn is_busy(&self) -> bool {
        let now = self.clock.now();
        let is_idle = now.since(*self.committed_at.lock()) >= IDLE_AFTER;
        (self.lacks_bytes() && !is_idle) || self.has_delayed_commits()
    }

    /// Whether commits with live appends have recently taken longer than on an idle broker, so that background work should yield.
    pub(crate) fn has_delayed_commits(&self) -> bool {
        self.scheduler.has_delayed_commits()
    }

    /// Returns the most bytes that one background operation should have now.
    pub(crate) fn piece_bytes(&self) -> u64 {
        if self.has_delayed_commits() { PIECE_BYTES as u64 } else { u64::MAX }
    }

    /// Runs a background operation of `bytes` in a slot of the [`Scheduler`].
    pub(crate) fn run_yielding<T>(&self, work: Work, bytes: u64, operation: impl FnOnce() -> T) -> T {
        self.record_transfer(bytes);
        let _slot = self.scheduler.wait_for_slot(work);
        operation()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::testing::ManualClock;
    use std::sync::Arc;

    #[test]
    fn disk_that_lacked_bandwidth_is_not_busy_once_commits_stop() {
        let clock = Arc::<ManualClock>::default();
        let monitor = DiskMonitor::new(Arc::clone(&clock) as SharedClock, 1);
        let plan = CommitPlan {
            group_bytes: 1,
            segment_bytes_min: 1,
            in_place_bytes_min: 1,
            lacks_bytes: true,
            latency_factor: 1,
        };
        monitor.record_commit(&Commit::default(), false, &plan, monitor.clock.now());
        assert!(monitor.is_busy());
        clock.advance(IDLE_AFTER);
        assert!(!monitor.is_busy());
    }
}
