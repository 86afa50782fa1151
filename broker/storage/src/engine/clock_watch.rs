//! Decides whether the age of records and unused groups can be trusted. After the wall clock jumps, age-based deletion
//! pauses for a while.

use super::clock_errors::{ClockErrors, DRIFT_MAX_MS};
use cairn_base::clock::{Clock, Monotonic};
use std::time::Duration;

/// How long ages are distrusted after a jump. Also the lifetime of a baseline, over which slow drift accumulates.
const BASELINE: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy)]
struct Baseline {
    wall_ms: i64,
    at: Monotonic,
}

/// Compares the wall clock with the monotonic clock.
pub(crate) struct ClockWatch {
    baseline: Baseline,
    paused_until: Option<Monotonic>,
    /// The wall-clock time at creation, or right after the last jump.
    steady_since_ms: i64,
    errors: ClockErrors,
}

impl ClockWatch {
    pub(crate) fn new(clock: &dyn Clock) -> Self {
        let baseline = Baseline::now(clock);
        let errors = ClockErrors::default();
        Self { baseline, paused_until: None, steady_since_ms: baseline.wall_ms, errors }
    }

    /// Returns whether ages may be computed from the wall clock now.
    pub(crate) fn trusts_age(&mut self, clock: &dyn Clock) -> bool {
        let now = Baseline::now(clock);
        let elapsed = now.at.since(self.baseline.at);
        let elapsed_ms = i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX);
        let expected_ms = self.baseline.wall_ms.saturating_add(elapsed_ms);
        if now.wall_ms.abs_diff(expected_ms) > DRIFT_MAX_MS {
            tracing::warn!(
                "the wall clock is {} ms off the expected time: age-based deletion is paused for {} minutes",
                now.wall_ms.abs_diff(expected_ms),
                BASELINE.as_secs() / 60
            );
            let by_ms = now.wall_ms.saturating_sub(expected_ms);
            self.errors.record_jump(self.steady_since_ms, expected_ms, by_ms);
            self.paused_until = Some(Monotonic(now.at.0.saturating_add(BASELINE)));
            self.baseline = now;
            self.steady_since_ms = now.wall_ms;
        } else if elapsed >= BASELINE {
            self.baseline = now;
        }
        if self.paused_until.is_some_and(|until| now.at >= until) {
            self.paused_until = None;
        }
        self.paused_until.is_none()
    }

    /// Returns the wall-clock time since which the clock has not jumped. Earlier timestamps are unreliable.
    pub(crate) fn steady_since_ms(&self) -> i64 {
        self.steady_since_ms
    }

    /// Returns the corrections for timestamps taken before the jumps.
    pub(crate) fn errors(&self) -> ClockErrors {
        self.errors.clone()
    }

    /// Returns a status message for operators while age-based deletion is paused.
    pub(crate) fn problem(&self) -> Option<String> {
        let paused = self.paused_until.is_some();
        paused.then(|| {
            "the wall clock jumped: age-based deletion is paused until the clock has been steady for an hour".into()
        })
    }
}

impl Baseline {
    fn now(clock: &dyn Clock) -> Self {
        Self { wall_ms: clock.wall_ms(), at: clock.now_with_suspend() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::testing::ManualClock;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn jump_in_either_direction_pauses_deletion_for_an_hour() {
        for jump_ms in [3_600_000, -3_600_000] {
            let clock = ManualClock::at(1_000_000_000);
            let mut watch = ClockWatch::new(&clock);
            clock.advance(MINUTE);
            assert!(watch.trusts_age(&clock));
            clock.advance(MINUTE);
            clock.jump_wall(jump_ms);
            assert!(!watch.trusts_age(&clock));
            assert!(watch.problem().is_some());
            for _ in 0..59 {
                clock.advance(MINUTE);
                assert!(!watch.trusts_age(&clock));
            }
            clock.advance(MINUTE);
            assert!(watch.trusts_age(&clock));
            assert_eq!(watch.problem(), None);
        }
    }

    #[test]
    fn suspend_is_not_a_clock_jump() {
        let clock = ManualClock::at(1_000_000_000);
        let mut watch = ClockWatch::new(&clock);
        clock.suspend(480 * MINUTE);
        assert!(watch.trusts_age(&clock));
        assert_eq!(watch.errors().corrected_ms(1_000_000_000), 1_000_000_000);
    }

    #[test]
    fn clock_running_ten_percent_fast_is_detected() {
        let clock = ManualClock::default();
        let mut watch = ClockWatch::new(&clock);
        let trusted = (0..60).filter(|_| {
            clock.advance(MINUTE);
            clock.jump_wall(6_000);
            watch.trusts_age(&clock)
        });
        assert_eq!(trusted.count(), 10);
    }
}
