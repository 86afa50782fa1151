//! Clocks for the tests of other crates. No Cargo feature hides them, because each set of features is a separate build.

use crate::{
    ages::{Ages, Correction},
    clock::{Clock, Monotonic},
};
use std::{
    sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// A clock that moves only when a test moves it. [`Clock::sleep`] advances it and returns at once. By default, all its
/// times start at zero.
#[derive(Debug, Default)]
pub struct ManualClock {
    monotonic_ns: AtomicU64,
    suspended_ns: AtomicU64,
    /// The wall time minus [`Clock::now_with_suspend`].
    wall_offset_ms: AtomicI64,
    /// The sum of the wall time's jumps.
    jumped_ms: AtomicI64,
    /// The size of the last correction, and the wall time before it.
    corrected_ms: AtomicI64,
    corrected_at_ms: AtomicI64,
}

impl ManualClock {
    /// Creates a clock with this wall time, whose monotonic time is zero.
    pub fn at(wall_ms: i64) -> Self {
        Self { wall_offset_ms: wall_ms.into(), ..Self::default() }
    }

    /// Lets time pass: the wall time and the monotonic time advance together.
    pub fn advance(&self, duration: Duration) {
        self.monotonic_ns.fetch_add(nanoseconds(duration), Relaxed);
    }

    /// Lets time pass on a suspended machine, where [`Clock::now`] does not advance.
    pub fn suspend(&self, duration: Duration) {
        self.suspended_ns.fetch_add(nanoseconds(duration), Relaxed);
    }

    /// Sets a slow clock forward. [`Clock::ages`] confirms the new time, and corrects earlier timestamps.
    pub fn correct_wall(&self, by_ms: i64) {
        self.corrected_at_ms.store(self.wall_ms(), Relaxed);
        self.corrected_ms.store(by_ms, Relaxed);
        self.wall_offset_ms.fetch_add(by_ms, Relaxed);
    }

    /// Moves only the wall time, forward or backward. [`Clock::ages`] treats the jump as unconfirmed.
    pub fn jump_wall(&self, by_ms: i64) {
        self.wall_offset_ms.fetch_add(by_ms, Relaxed);
        self.jumped_ms.fetch_add(by_ms, Relaxed);
    }
}

fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

impl Clock for ManualClock {
    fn wall_ms(&self) -> i64 {
        let elapsed_ms = i64::try_from(self.now_with_suspend().0.as_millis()).unwrap_or(i64::MAX);
        self.wall_offset_ms.load(Relaxed).saturating_add(elapsed_ms)
    }

    fn ages(&self) -> Option<Ages> {
        let jumped_ms = self.jumped_ms.load(Relaxed).max(0);
        let corrected_ms = self.corrected_ms.load(Relaxed);
        let to_ms = self.corrected_at_ms.load(Relaxed);
        Some(Ages {
            now_ms: self.wall_ms() - jumped_ms,
            unconfirmed_ms: 0,
            steady_for: Duration::MAX,
            corrections: vec![Correction { from_ms: 0, to_ms, lag_ms: corrected_ms }],
        })
    }

    fn now(&self) -> Monotonic {
        Monotonic(Duration::from_nanos(self.monotonic_ns.load(Relaxed)))
    }

    fn now_with_suspend(&self) -> Monotonic {
        Monotonic(self.now().0 + Duration::from_nanos(self.suspended_ns.load(Relaxed)))
    }

    fn sleep(&self, duration: Duration) {
        self.advance(duration);
    }
}

/// A clock that follows an async runtime's paused time. The function returns the elapsed time, for example
/// `move || started.elapsed()` with one of Tokio's instants. The wall time is always zero. [`Clock::sleep`] panics, because
/// paused time cannot advance while the runtime's thread blocks.
pub struct PausedClock<F>(pub F);

impl<F: Fn() -> Duration + Send + Sync + 'static> Clock for PausedClock<F> {
    fn wall_ms(&self) -> i64 {
        0
    }

    fn now(&self) -> Monotonic {
        Monotonic((self.0)())
    }

    fn sleep(&self, duration: Duration) {
        panic!("a thread tried to block for {duration:?} on a paused clock");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_moves_only_its_own_times() {
        let clock = ManualClock::at(1_000);
        let times_ms =
            || (clock.wall_ms(), clock.now().0.as_millis(), clock.now_with_suspend().0.as_millis());
        clock.advance(Duration::from_micros(1_500));
        clock.sleep(Duration::from_micros(500));
        assert_eq!(times_ms(), (1_002, 2, 2));
        clock.suspend(Duration::from_millis(10));
        assert_eq!(times_ms(), (1_012, 2, 12));
        clock.jump_wall(-100);
        assert_eq!(times_ms(), (912, 2, 12));
    }
}
