//! The [`Clock`] that a broker's components share. Reading the wall time takes no lock.

use super::agreement::{Agreement, ClockOptions, ClockPoll, ClockReading};
use cairn_base::{
    ages::Ages,
    clock::{Clock, Monotonic, SharedClock},
};
use cairn_disk::dir::SavedClock;
use parking_lot::Mutex;
use std::{
    sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed},
    time::{Duration, SystemTime},
};

/// Readings are limited to this time, so that sums of offsets cannot overflow.
const TIME_MAX_MS: i64 = 1 << 56;

/// A clock that follows a majority of the brokers. It allows no deletion by age before its first update.
pub struct ClusterClock {
    machine: SharedClock,
    pub(super) options: ClockOptions,
    agreement: Mutex<Agreement>,
    /// Copies from `agreement`: the wall time's offset, whether a majority agreed on it, and the latest time that needs a correction.
    wall: AtomicI64,
    is_agreed: AtomicBool,
    corrected_to_ms: AtomicI64,
}

fn monotonic_ms(clock: &dyn Clock) -> i64 {
    i64::try_from(clock.now_with_suspend().0.as_millis()).unwrap_or(TIME_MAX_MS)
}

/// Returns a clock's wall time minus its monotonic time.
fn offset(clock: &dyn Clock) -> i64 {
    // A stall between the two readings lowers the result, so the higher of two attempts is the better one.
    let read = || clock.wall_ms().min(TIME_MAX_MS) - monotonic_ms(clock);
    read().max(read())
}

impl ClusterClock {
    /// `saved` is the previous process's last result of [`Self::saved`].
    pub fn new(machine: SharedClock, options: ClockOptions, saved: Option<SavedClock>) -> Self {
        let agreement = Agreement::new(options, saved, offset(&*machine), monotonic_ms(&*machine));
        let wall = agreement.wall.into();
        let corrected_to_ms = agreement.corrected_to_ms().into();
        Self {
            machine,
            options,
            agreement: Mutex::new(agreement),
            wall,
            is_agreed: false.into(),
            corrected_to_ms,
        }
    }

    /// Returns the machine's clock, for checking certificates and tokens: a wall time that errs late would reject them.
    pub fn machine(&self) -> SharedClock {
        SharedClock::clone(&self.machine)
    }

    /// Responds to another broker's poll.
    pub fn reading(&self) -> ClockReading {
        let agreed = self.agreement.lock().agreed;
        ClockReading {
            machine_ms: self.machine_ms(),
            agreed_ms: agreed.map(|agreed| agreed + monotonic_ms(self)),
        }
    }

    /// Converts a response that has just arrived, for a [`ClockPoll`]. A delay makes the sender's clock seem behind.
    pub fn receive(&self, reading: ClockReading) -> ClockReading {
        let now_ms = monotonic_ms(self);
        let to_offset = |time_ms: i64| time_ms.clamp(0, TIME_MAX_MS) - now_ms;
        ClockReading {
            machine_ms: to_offset(reading.machine_ms),
            agreed_ms: reading.agreed_ms.map(to_offset),
        }
    }

    pub(super) fn is_decisive(&self, poll: &ClockPoll) -> bool {
        poll.is_decisive(offset(&*self.machine), self.options)
    }

    /// Applies a poll.
    pub fn update(&self, poll: &ClockPoll) {
        let mut agreement = self.agreement.lock();
        agreement.update(poll, offset(&*self.machine), monotonic_ms(self));
        self.corrected_to_ms.store(agreement.corrected_to_ms(), Relaxed);
        self.wall.store(agreement.wall, Relaxed);
        self.is_agreed.store(agreement.agreed.is_some(), Relaxed);
    }

    /// Returns the state for the `clock` file, once a time is confirmed.
    pub fn saved(&self) -> Option<SavedClock> {
        self.agreement.lock().saved(monotonic_ms(self))
    }

    /// Like [`Self::saved`], but returns `None` while the file's content, `last`, is recent enough.
    pub fn saved_if_due(&self, last: Option<&SavedClock>) -> Option<SavedClock> {
        self.saved().filter(|saved| {
            last.is_none_or(|last| {
                (saved.confirmed_ms - last.confirmed_ms).abs() >= self.options.step_max_ms
                    || saved.jump != last.jump
                    || saved.corrections != last.corrections
            })
        })
    }
}

impl Clock for ClusterClock {
    fn wall_ms(&self) -> i64 {
        let machine_ms = self.machine_ms();
        let expected_ms = monotonic_ms(self) + self.wall.load(Relaxed);
        if machine_ms.abs_diff(expected_ms) <= self.options.tolerance_ms.unsigned_abs() {
            machine_ms
        } else if self.is_agreed.load(Relaxed) {
            expected_ms
        } else {
            machine_ms.max(expected_ms)
        }
    }

    /// Traces use the machine's clock, as log lines do.
    fn wall(&self) -> SystemTime {
        self.machine.wall()
    }

    fn machine_ms(&self) -> i64 {
        self.machine.wall_ms()
    }

    fn ages(&self) -> Option<Ages> {
        self.agreement.lock().ages(monotonic_ms(self))
    }

    fn corrected_ms(&self, time_ms: i64) -> i64 {
        if time_ms > self.corrected_to_ms.load(Relaxed) {
            return time_ms;
        }
        self.ages().map_or(time_ms, |ages| ages.corrected_ms(time_ms))
    }

    fn deletion_problem(&self) -> Option<String> {
        self.agreement.lock().problem()
    }

    fn now(&self) -> Monotonic {
        self.machine.now()
    }

    fn now_with_suspend(&self) -> Monotonic {
        self.machine.now_with_suspend()
    }

    fn sleep(&self, duration: Duration) {
        self.machine.sleep(duration);
    }
}
