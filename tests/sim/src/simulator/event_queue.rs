//! The event queue, on virtual time. Simultaneous events run in the order in which they were scheduled, so the seed
//! alone determines a run.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// The simulation's time, which every clock reads. It starts at one second, so that no timestamp precedes zero.
#[derive(Clone, Debug)]
pub(super) struct VirtualTime(Arc<AtomicU64>);

impl VirtualTime {
    /// Returns the current virtual time.
    pub(super) fn now(&self) -> Duration {
        Duration::from_nanos(self.0.load(Ordering::Relaxed))
    }
}

/// Events by time.
pub(super) struct EventQueue<E> {
    time: VirtualTime,
    next_number: u64,
    events: BTreeMap<(Duration, u64), E>,
}

impl<E> EventQueue<E> {
    /// Creates an empty queue.
    pub(super) fn new() -> Self {
        let time = VirtualTime(Arc::new(AtomicU64::new(1_000_000_000)));
        Self { time, next_number: 0, events: BTreeMap::new() }
    }

    /// Returns the time source for clocks.
    pub(super) fn time(&self) -> &VirtualTime {
        &self.time
    }

    /// Returns the current virtual time.
    pub(super) fn now(&self) -> Duration {
        self.time.now()
    }

    /// Schedules an event at `due`, or now if that is in the past.
    pub(super) fn schedule_at(&mut self, due: Duration, event: E) {
        self.next_number += 1;
        self.events.insert((due.max(self.now()), self.next_number), event);
    }

    /// Returns all scheduled events in order.
    pub(super) fn scheduled(&self) -> impl Iterator<Item = &E> {
        self.events.values()
    }

    /// Removes the next event and advances the time to it.
    pub(super) fn next(&mut self) -> Option<E> {
        let ((due, _), event) = self.events.pop_first()?;
        let nanos = u64::try_from(due.as_nanos()).unwrap_or(u64::MAX);
        self.time.0.store(nanos, Ordering::Relaxed);
        Some(event)
    }
}
