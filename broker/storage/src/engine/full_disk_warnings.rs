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
const BETWEEN: Duration = Duration::from_secs(60);

/// Tracks which disk-full messages have been logged.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// Whether a disk-full warning was logged and the matching recovery message was not yet.
    is_told: AtomicBool,
    told_at: Mutex<Option<Monotonic>>,
    /// Time of the last rejection, logged or not.
    last: Mutex<Option<Monotonic>>,
}

impl Refusals {
    /// Records a rejected append. Returns whether to log a warning.
    pub(crate) fn refused(&self, now: Monotonic) -> bool {
        *self.last.lock() = Some(now);
        let mut told_at = self.told_at.lock();
        let is_news =
            !self.is_told.load(Ordering::Relaxed) && told_at.is_none_or(|at| now.since(at) >= BETWEEN);
        if is_news {
            *told_at = Some(now);
            self.is_told.store(true, Ordering::Relaxed);
        }
        is_news
    }

    /// Returns when an append was last rejected.
    pub(crate) fn last(&self) -> Option<Monotonic> {
        *self.last.lock()
    }

    /// Records that an append got space. Returns whether to log the recovery.
    pub(crate) fn given(&self) -> bool {
        self.is_told.load(Ordering::Relaxed) && self.is_told.swap(false, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_full_and_recovery_are_each_logged_once() {
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        let refusals = Refusals::default();
        assert!(!refusals.given(), "no append was rejected");
        assert!(refusals.refused(at(1)) && !refusals.refused(at(2)) && !refusals.refused(at(900)));
        assert!(refusals.given() && !refusals.given());
        assert!(refusals.refused(at(901)) && refusals.given());
        // A nearly full disk is logged again only if the condition persists.
        assert!(!refusals.refused(at(902)) && !refusals.given() && !refusals.refused(at(930)));
        assert!(refusals.refused(at(961)) && refusals.given());
    }
}
