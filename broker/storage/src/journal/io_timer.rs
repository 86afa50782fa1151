//! Times the journal thread's disk operations. Readers take no lock, so they can observe a disk that hangs.

use cairn_base::{
    clock::Clock,
    histogram::{Distribution, Histogram},
};
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// The syncs that commit groups have waited for since the store was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncStats {
    /// The durations of the completed syncs. Segments that are synced together count as one sync.
    pub durations: Distribution,
    /// How long the current journal write or sync has been running, if there is one.
    pub in_flight: Option<Duration>,
}

impl SyncStats {
    /// Combines the statistics of two journals.
    pub(crate) fn merged(self, other: Self) -> Self {
        Self {
            durations: self.durations.merged(other.durations),
            in_flight: self.in_flight.max(other.in_flight),
        }
    }
}

/// Only the holder of the committer's lock runs operations through this timer.
#[derive(Default)]
pub(super) struct IoTimer {
    syncs: Histogram,
    /// One more than the monotonic start time of the running operation, in microseconds. 0 while none runs.
    started: AtomicU64,
}

impl IoTimer {
    /// Runs a write, which readers see as in flight, and adds its duration to `total`.
    pub(super) fn write<T>(
        &self,
        clock: &dyn Clock,
        total: &mut Duration,
        operation: impl FnOnce() -> T,
    ) -> T {
        let started = clock.now();
        let micros = u64::try_from(started.0.as_micros()).unwrap_or(u64::MAX);
        self.started.store(micros.saturating_add(1), Ordering::Relaxed);
        let result = operation();
        self.started.store(0, Ordering::Relaxed);
        *total += clock.now().since(started);
        result
    }

    /// Like [`IoTimer::write`] for a sync, whose duration the statistics record too.
    pub(super) fn sync<T>(
        &self,
        clock: &dyn Clock,
        total: &mut Duration,
        operation: impl FnOnce() -> T,
    ) -> T {
        let before = *total;
        let result = self.write(clock, total, operation);
        self.syncs.record(*total - before);
        result
    }

    pub(super) fn stats(&self, clock: &dyn Clock) -> SyncStats {
        let started = self.started.load(Ordering::Relaxed).checked_sub(1).map(Duration::from_micros);
        let in_flight = started.map(|started| clock.now().0.saturating_sub(started));
        SyncStats { durations: self.syncs.read(), in_flight }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::clock::SystemClock;

    #[test]
    fn sync_is_in_flight_until_it_is_counted() {
        let timer = IoTimer::default();
        let clock = SystemClock::shared();
        let pause = Duration::from_millis(2);
        let mut total = Duration::ZERO;
        let during = timer.sync(&*clock, &mut total, || {
            clock.sleep(pause);
            timer.stats(&*clock)
        });
        assert!(during.in_flight >= Some(pause) && during.durations.count == 0, "{during:?}");
        timer.write(&*clock, &mut total, || ());
        let after = timer.stats(&*clock);
        assert_eq!((after.in_flight, after.durations.count), (None, 1));
        assert!(after.durations.sum >= pause && total >= pause, "{after:?}");
    }
}
