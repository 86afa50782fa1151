//! Decides how far background work yields to commits. It pauses in proportion to the duration of its own operations, so it
//! needs no estimate of the disk's speed, and always progresses. Does no I/O.

use cairn_base::clock::Monotonic;
use std::time::Duration;

/// Each delayed commit makes background work yield for this much longer, up to [`YIELD_MAX`].
const YIELD_STEP: Duration = Duration::from_millis(2_500);
const YIELD_MAX: Duration = Duration::from_secs(10);
/// On a saturated disk an operation mostly waits for commits, so a longer pause would starve it.
const PAUSE_MAX: Duration = Duration::from_millis(15);
/// Commits that lack bandwidth grow until producers queue. A pause then lasts for this many commits, however short the operation
/// was, but at most for [`SCARCE_PAUSE_MAX`].
const SCARCE_PAUSE_COMMITS: u32 = 2;
const SCARCE_PAUSE_MAX: Duration = Duration::from_millis(60);

/// The recent delays of commits. Their effect fades linearly.
#[derive(Debug, Default)]
pub(super) struct Pressure {
    yield_until: Monotonic,
    /// The moving average of the commits' durations, in which those that had enough bandwidth count as zero.
    scarce_commit: Duration,
}

impl Pressure {
    pub(super) fn record_delay(&mut self, now: Monotonic) {
        self.yield_until = Monotonic(now.0 + (self.yield_until.since(now) + YIELD_STEP).min(YIELD_MAX));
    }

    pub(super) fn record_commit(&mut self, time: Duration, lacks_bytes: bool) {
        self.scarce_commit = (self.scarce_commit * 3 + if lacks_bytes { time } else { Duration::ZERO }) / 4;
    }

    pub(super) fn is_active(&self, now: Monotonic) -> bool {
        now < self.yield_until
    }

    /// Returns the pause after an operation of `duration`. Under full pressure, it is `factor` times as long.
    pub(super) fn pause_after(&self, duration: Duration, factor: f64, now: Monotonic) -> Duration {
        let share = self.yield_until.since(now).div_duration_f64(YIELD_MAX);
        let for_commits = (self.scarce_commit * SCARCE_PAUSE_COMMITS).min(SCARCE_PAUSE_MAX).mul_f64(share);
        duration.mul_f64(factor * share).min(PAUSE_MAX).max(for_commits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_follow_commits_that_lack_bandwidth() {
        let now = Monotonic::default();
        let mut pressure = Pressure::default();
        for (commit_ms, lacks_bytes, pause_ms) in [(20, true, 40), (500, true, 60), (500, false, 6)] {
            for _ in 0..100 {
                pressure.record_delay(now);
                pressure.record_commit(Duration::from_millis(commit_ms), lacks_bytes);
            }
            let pause = pressure.pause_after(Duration::from_millis(1), 6.0, now);
            assert!(pause.abs_diff(Duration::from_millis(pause_ms)) < Duration::from_micros(1), "{pause:?}");
        }
    }

    #[test]
    fn pauses_grow_with_delayed_commits_and_fade_without_them() {
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        let read = Duration::from_millis(2);
        let mut pressure = Pressure::default();
        assert!(!pressure.is_active(at(1)));
        pressure.record_delay(at(1));
        assert_eq!(pressure.pause_after(read, 6.0, at(1)), Duration::from_millis(3));
        (0..100).for_each(|_| pressure.record_delay(at(1)));
        assert_eq!(pressure.pause_after(read, 6.0, at(1)), Duration::from_millis(12));
        assert_eq!(pressure.pause_after(Duration::from_secs(1), 6.0, at(1)), PAUSE_MAX);
        assert_eq!(pressure.pause_after(read, 6.0, at(6)), Duration::from_millis(6));
        assert!(!pressure.is_active(at(11)));
    }
}
