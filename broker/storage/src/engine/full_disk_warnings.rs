//! Rate-limits the log messages saying that appends fail for lack of space and that space is available again. A full
//! disk rejects thousands of appends per minute. A nearly full one may reject one partition's large allocation and
//! still grant another's small one.

use cairn_base::clock::Monotonic;
use parking_lot::Mutex;
use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

/// Minimum time between two disk-full warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Tracks which disk-full messages have been logged.
#[derive(Debug, Default)]
pub(crate) struct DiskFullTracker {
    /// Whether a disk-full warning was logged and the matching recovery message was not yet.
    is_logged: AtomicBool,
    logged_at: Mutex<Option<Monotonic>>,
    /// Time of the last rejection, logged or not.
    last_rejection: Mutex<Option<Monotonic>>,
}

impl DiskFullTracker {
    /// Records a rejected append. Returns whether to log a warning.
    pub(crate) fn record_rejection(&self, now: Monotonic) -> bool {
        *self.last_rejection.lock() = Some(now);
        let mut logged_at = self.logged_at.lock();
        let should_log = !self.is_logged.load(Ordering::Relaxed)
            && logged_at.is_none_or(|at| now.since(at) >= WARNING_INTERVAL);
        if should_log {
            *logged_at = Some(now);
            self.is_logged.store(true, Ordering::Relaxed);
        }
        should_log
    }

    /// Returns when an append was last rejected.
    pub(crate) fn last_rejection(&self) -> Option<Monotonic> {
        *self.last_rejection.lock()
    }

    pub(crate) fn forget_rejections(&self) {
        *self.last_rejection.lock() = None;
    }

    /// Records that an append got space. Returns whether to log the recovery.
    pub(crate) fn record_success(&self) -> bool {
        self.is_logged.load(Ordering::Relaxed) && self.is_logged.swap(false, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_full_and_recovery_are_each_logged_once() {
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        let tracker = DiskFullTracker::default();
        assert!(!tracker.record_success(), "no append was rejected");
        assert!(
            tracker.record_rejection(at(1))
                && !tracker.record_rejection(at(2))
                && !tracker.record_rejection(at(900))
        );
        assert!(tracker.record_success() && !tracker.record_success());
        assert!(tracker.record_rejection(at(901)) && tracker.record_success());
        // A nearly full disk is logged again only if the condition persists.
        assert!(
            !tracker.record_rejection(at(902))
                && !tracker.record_success()
                && !tracker.record_rejection(at(930))
        );
        assert!(tracker.record_rejection(at(961)) && tracker.record_success());
    }
}
