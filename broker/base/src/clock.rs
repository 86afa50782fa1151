//! The only module that reads the system time. All other code receives a [`Clock`], so that tests and simulations
//! control time. Wall time is used for timestamps, and [`Clock::ages`] for all deletion and expiry by age.

use crate::ages::Ages;
use rustix::time::{ClockId, clock_gettime};
use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

/// Time since an arbitrary fixed instant in this process. Never decreases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Monotonic(pub Duration);

impl Monotonic {
    /// The time since an earlier moment; zero if that one is later.
    pub fn since(self, earlier: Monotonic) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

/// A source of time that can also sleep.
pub trait Clock: Send + Sync + 'static {
    /// Wall-clock milliseconds since the Unix epoch. May jump in either direction.
    fn wall_ms(&self) -> i64;
    /// This machine's wall clock at its full resolution.
    fn wall(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(u64::try_from(self.wall_ms()).unwrap_or(0))
    }
    /// This machine's own wall clock, even if [`Clock::wall_ms`] follows other machines.
    fn machine_ms(&self) -> i64 {
        self.wall_ms()
    }
    /// The time for deletion and expiry by age. `None` while nothing may be deleted by age.
    fn ages(&self) -> Option<Ages> {
        Some(Ages {
            now_ms: self.wall_ms(),
            unconfirmed_ms: 0,
            steady_for: Duration::MAX,
            corrections: Vec::new(),
        })
    }
    /// Applies [`Ages::corrected_ms`] to a stored time. Every read of a log calls it, so it should take no lock.
    fn corrected_ms(&self, time_ms: i64) -> i64 {
        self.ages().map_or(time_ms, |ages| ages.corrected_ms(time_ms))
    }
    /// Explains to an operator why [`Clock::ages`] delays deletion, if it does.
    fn deletion_problem(&self) -> Option<String> {
        None
    }
    /// Monotonic time. Does not advance while the machine is suspended.
    fn now(&self) -> Monotonic;
    /// Monotonic time that keeps advancing while the machine is suspended.
    fn now_with_suspend(&self) -> Monotonic {
        self.now()
    }
    /// Blocks the calling thread.
    fn sleep(&self, duration: Duration);
}

/// A shared [`Clock`].
pub type SharedClock = Arc<dyn Clock>;

/// The machine's clock.
#[derive(Debug)]
pub struct SystemClock {
    origin: Instant,
}

impl SystemClock {
    /// The machine's clock, shared.
    #[expect(clippy::disallowed_methods, reason = "this is the clock that all other code uses")]
    pub fn shared() -> SharedClock {
        Arc::new(Self { origin: Instant::now() })
    }
}

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "this is the clock that all other code uses")]
    fn wall_ms(&self) -> i64 {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        i64::try_from(since_1970.as_millis()).unwrap_or(i64::MAX)
    }

    #[expect(clippy::disallowed_methods, reason = "this is the clock that all other code uses")]
    fn wall(&self) -> SystemTime {
        SystemTime::now()
    }

    fn now(&self) -> Monotonic {
        Monotonic(self.origin.elapsed())
    }

    fn now_with_suspend(&self) -> Monotonic {
        let since_boot = clock_gettime(ClockId::Boottime);
        Monotonic(Duration::try_from(since_boot).unwrap_or_default())
    }

    fn sleep(&self, duration: Duration) {
        std::thread::sleep(duration);
    }
}
