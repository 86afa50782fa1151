//! Separates a record that keeps failing from its neighbors. A worker that crashes fails every record that it holds, so
//! records that are always delivered together would all reach the limit.
//!
//! A record is *suspect* if its last delivery ended without an acknowledgement, or if it had failed before the state was
//! loaded.
//! * A redelivery is *alone* in its fetch if it is the last attempt, or if the record is suspect and has failed twice.
//! * Such a record is also *exclusive*: its session gets no other record until it is acknowledged.
//! * A last attempt is delayed, by a different time on each broker. Otherwise a restarted worker would get
//!   one from every leader at once.
//!
//! A good record reaches the limit only by sharing every crash of a bad one, so keeping last attempts apart suffices. With
//! several bad records a good one can still die: the delays separate leaders only for short jobs, and a last attempt can
//! reach a session that already holds records.

use super::{
    Delivery, Now, Owner,
    acknowledge::due_after,
    spans::{Span, State, Suspicion},
};
use crate::CoordinatorBug;
use std::time::Duration;

/// One failure is usually a restart of the worker, which should not slow its records down.
const ALONE_AFTER_FAILURES: u16 = 2;
/// The longest time between the last attempts of two consecutive brokers.
const DELAY_STEP_MAX: Duration = Duration::from_secs(3);
/// In a larger cluster, brokers share their delays.
const DELAY_STEPS: usize = 8;

/// Returns [`Settings::last_attempt_delay`](super::Settings::last_attempt_delay) for the leader with this index among
/// the cluster's brokers.
pub fn last_attempt_delay(broker_index: usize, lock_duration: Duration) -> Duration {
    let steps = u32::try_from(broker_index % DELAY_STEPS).unwrap_or(0);
    DELAY_STEP_MAX.min(lock_duration / 2) * steps
}

/// Decides which redeliveries are alone.
#[derive(Clone, Copy)]
pub(super) struct Narrowing {
    delivery_limit: u16,
    is_enabled: bool,
}

impl Narrowing {
    /// Whether the next delivery of these available records must be alone.
    pub(super) fn is_alone(self, span: &Span) -> bool {
        self.is_alone_after(span.delivery_count, span.suspicion)
    }

    fn is_alone_after(self, failures: u16, suspicion: Suspicion) -> bool {
        self.is_last_after(failures)
            || (self.is_enabled && suspicion != Suspicion::None && failures >= ALONE_AFTER_FAILURES)
    }

    /// A first delivery is never narrowed, even with a limit of 1.
    pub(super) fn is_last_after(self, failures: u16) -> bool {
        self.is_enabled && failures > 0 && failures.saturating_add(1) >= self.delivery_limit
    }
}

impl Delivery {
    pub(super) fn narrowing(&self) -> Narrowing {
        Narrowing {
            delivery_limit: self.settings.delivery_limit,
            is_enabled: !self.planted.is(CoordinatorBug::RedeliveriesNotNarrowed),
        }
    }

    /// The available records to deliver first. Those that must be alone go in the order of their delivery counts, so the
    /// neighbors of a bad record do not wait until it is dead.
    pub(super) fn next_redelivery(&self) -> Option<&Span> {
        let narrowing = self.narrowing();
        let available = || self.spans.0.iter().filter(|span| span.state == State::Available);
        let first = available().next()?;
        if !narrowing.is_alone(first) {
            return Some(first);
        }
        available().filter(|span| narrowing.is_alone(span)).min_by_key(|span| span.delivery_count)
    }

    /// Whether the record at [`Self::next_read`] must be the only one of its fetch, over all partitions.
    pub fn is_next_alone(&self) -> bool {
        self.next_redelivery().is_some_and(|span| self.narrowing().is_alone(span))
    }

    /// Whether the owner holds an exclusive record. A renewal ends that, so a long job does not stop the others.
    pub fn holds_exclusive(&self, owner: Owner) -> bool {
        let narrowing = self.narrowing();
        self.spans.0.iter().any(|span| {
            span.state == State::Acquired(owner)
                && span.suspicion != Suspicion::None
                && narrowing.is_alone_after(span.delivery_count - 1, span.suspicion)
        })
    }

    /// Starts the delay of each last attempt, once. Call it when a worker requests records: a delay from the
    /// time of the crash could pass before the worker has restarted.
    pub fn delay_last_attempts(&mut self, now: Now) {
        let narrowing = self.narrowing();
        let delay = self.settings.last_attempt_delay;
        if delay.is_zero() {
            return;
        }
        for span in &mut self.spans.0 {
            if span.state == State::Available
                && span.suspicion != Suspicion::Delayed
                && narrowing.is_last_after(span.delivery_count)
            {
                span.state = State::Released { write: 0, due: Some(due_after(delay, now)) };
                span.suspicion = Suspicion::Delayed;
            }
        }
    }
}
