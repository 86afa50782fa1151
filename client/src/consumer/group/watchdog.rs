//! Detects an application that has stopped polling. Does no I/O and reads no clock.
//!
//! The member's task checks at a fixed interval whether the application has polled, and then wakes it. An application
//! that waits inside `next_record` therefore polls in every interval. One that has left the call, with a record or by
//! cancelling it, does not. The timeout never expires early, and at most two intervals late.

use std::sync::atomic::{AtomicBool, Ordering};

/// The number of checks in one processing timeout.
pub(super) const CHECKS_PER_TIMEOUT: u32 = 16;
/// The member gives up at this many timeouts in a row. It would otherwise receive the same records indefinitely.
pub(super) const TIMEOUTS_MAX: u32 = 3;

/// What the application has done since the last check.
#[derive(Debug, Default)]
pub(super) struct Activity {
    has_polled: AtomicBool,
    has_received: AtomicBool,
}

impl Activity {
    pub(super) fn on_poll(&self) {
        self.has_polled.store(true, Ordering::Relaxed);
    }

    pub(super) fn on_record(&self) {
        self.has_received.store(true, Ordering::Relaxed);
    }
}

/// Counts the checks without a poll, and the timeouts.
#[derive(Debug, Default)]
pub(super) struct Watchdog {
    idle_checks: u32,
    /// The checks since the last timeout before which the application received a record.
    busy_checks: u32,
    timeouts: u32,
}

impl Watchdog {
    /// Performs one check. Returns whether the processing timeout has expired.
    pub(super) fn check(&mut self, activity: &Activity) -> bool {
        if activity.has_received.swap(false, Ordering::Relaxed) {
            self.busy_checks = self.busy_checks.saturating_add(1);
        }
        if activity.has_polled.swap(false, Ordering::Relaxed) {
            self.idle_checks = 0;
            return false;
        }
        self.idle_checks += 1;
        if self.idle_checks < CHECKS_PER_TIMEOUT {
            return false;
        }
        // An application that has handled records for as long as the timeout is not stuck on the same ones.
        let earlier = if self.busy_checks < CHECKS_PER_TIMEOUT { self.timeouts } else { 0 };
        *self = Self { timeouts: earlier + 1, ..Self::default() };
        true
    }

    /// Whether the timeout has expired [`TIMEOUTS_MAX`] times in a row.
    pub(super) fn is_exhausted(&self) -> bool {
        self.timeouts >= TIMEOUTS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Receives a record before each of `busy_checks` checks, then hangs. Returns the further checks until the timeout.
    fn hang_after(watchdog: &mut Watchdog, busy_checks: u32) -> Option<u32> {
        let activity = Activity::default();
        for _ in 0..busy_checks {
            activity.on_poll();
            activity.on_record();
            assert!(!watchdog.check(&activity));
        }
        (1..100).find(|_| watchdog.check(&activity))
    }

    #[test]
    fn waiting_for_records_never_times_out() {
        let mut watchdog = Watchdog::default();
        let activity = Activity::default();
        for _ in 0..100 {
            activity.on_poll();
            assert!(!watchdog.check(&activity));
        }
    }

    #[test]
    fn only_timeouts_without_work_in_between_exhaust_the_member() {
        let mut watchdog = Watchdog::default();
        for busy_checks in [1, 1, CHECKS_PER_TIMEOUT, 1] {
            assert_eq!(hang_after(&mut watchdog, busy_checks), Some(CHECKS_PER_TIMEOUT));
            assert!(!watchdog.is_exhausted());
        }
        hang_after(&mut watchdog, 1);
        assert!(watchdog.is_exhausted());
    }
}
