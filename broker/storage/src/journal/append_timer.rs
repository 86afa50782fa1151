//! Times appends until their frames are queued. Before that, an append waits for room in the journal and writes to its segment. A
//! frozen file system blocks it there, while the journal itself is idle.

use crate::DelayMean;
use cairn_base::clock::{Clock, Monotonic};
use parking_lot::Mutex;
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Further concurrent appends are measured only when they return.
const RUNNING_MAX: usize = 32;
/// Shorter appends are not recorded, so that they take no lock.
const DELAY_MIN: Duration = Duration::from_millis(1);

/// The appends of one store.
#[derive(Default)]
pub(super) struct AppendTimer {
    /// One more than the start time of each running append, in microseconds. 0 in a free slot.
    running: [AtomicU64; RUNNING_MAX],
    finished: Mutex<DelayMean>,
}

/// An append that is being timed, until this is dropped.
pub(crate) struct TimedAppend<'a> {
    timer: &'a AppendTimer,
    clock: &'a dyn Clock,
    slot: Option<&'a AtomicU64>,
    started: Monotonic,
}

impl AppendTimer {
    pub(super) fn start<'a>(&'a self, clock: &'a dyn Clock) -> TimedAppend<'a> {
        let started = clock.now();
        let stamp = u64::try_from(started.0.as_micros() + 1).unwrap_or(u64::MAX);
        let claim =
            |slot: &&AtomicU64| slot.compare_exchange(0, stamp, Ordering::Relaxed, Ordering::Relaxed).is_ok();
        TimedAppend { timer: self, clock, slot: self.running.iter().find(claim), started }
    }

    /// Returns the delays since the last call, including the age of the oldest running append.
    pub(super) fn take(&self, now: Monotonic) -> DelayMean {
        let mut delays = std::mem::take(&mut *self.finished.lock());
        let starts = self.running.iter().filter_map(|slot| slot.load(Ordering::Relaxed).checked_sub(1));
        if let Some(oldest) = starts.min() {
            delays.record(now.since(Monotonic(Duration::from_micros(oldest))));
        }
        delays
    }
}

impl Drop for TimedAppend<'_> {
    fn drop(&mut self) {
        if let Some(slot) = self.slot {
            slot.store(0, Ordering::Relaxed);
        }
        let delay = self.clock.now().since(self.started);
        if delay >= DELAY_MIN {
            self.timer.finished.lock().record(delay);
        }
    }
}
