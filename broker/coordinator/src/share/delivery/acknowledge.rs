//! The ways in which a lock ends: an acknowledgement, its owner's departure, or expiry.

use super::{
    Cause, DELAY_MAX, DeadJobs, Death, Delivery, Now, Owner, Settings, Writes,
    deaths::DeadRecords,
    spans::{Due, Span, State, Suspicion},
};
use crate::CoordinatorBug;
use cairn_base::{clock::Monotonic, ids::Offset};
use cairn_pacing::Backoff;
use std::{sync::Arc, time::Duration};

/// What a member says about records that it holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckKind {
    /// They are done.
    Accept,
    /// Deliver them again after this delay, or else after the group's backoff.
    Release(Option<Duration>),
    /// Keep them as dead jobs.
    Reject,
    /// Restart their locks.
    Renew,
    /// The application never saw them: deliver them again, and do not count this delivery.
    Return,
    /// A Kafka client found no records at these offsets.
    Gap,
}

/// An acknowledgement of consecutive offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The first offset.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// What happens to the records.
    pub kind: AckKind,
    /// If set, the acknowledgement applies only to the delivery with this count.
    pub delivery_count: Option<u16>,
}

/// Why acknowledgements were rejected. None of them was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AckError {
    /// The sender does not hold this offset's lock.
    #[error("offset {0} is not locked by this member")]
    NotLocked(Offset),
    /// The request is malformed, or the group's settings forbid it.
    #[error("{0}")]
    Invalid(&'static str),
}

/// Ends deliveries that did not succeed.
pub(super) struct Failures<'a> {
    settings: &'a Settings,
    writes: &'a mut Writes,
    dead: &'a mut DeadRecords,
    dead_jobs: &'a mut Option<Arc<DeadJobs>>,
}

impl Failures<'_> {
    fn release(&mut self, span: &mut Span, delay: Option<Duration>, now: Now) {
        if span.delivery_count >= self.settings.delivery_limit {
            return self.archive(span, Cause::DeliveryLimit);
        }
        let backoff = Backoff::new(self.settings.backoff, DELAY_MAX);
        let delay = delay.unwrap_or_else(|| backoff.delay(span.delivery_count.saturating_sub(1).into()));
        let due = (!delay.is_zero()).then(|| due_after(delay, now));
        span.state = State::Released { write: self.writes.change(), due };
    }

    pub(super) fn archive(&mut self, span: &mut Span, cause: Cause) {
        let write = self.writes.change();
        if self.dead_jobs.is_some() && !self.settings.needs_archiving() {
            return self.keep(span, cause);
        }
        span.state = State::Archiving { write, cause };
        if self.dead_jobs.is_none() && !self.settings.has_dead_letters {
            self.dead.report(span, cause);
        }
    }

    /// Moves records to the dead jobs. With a dead-letter topic, their letters must be durable. Below feature level 6 only
    /// the letters remain.
    pub(super) fn keep(&mut self, span: &mut Span, cause: Cause) {
        if let Some(jobs) = self.dead_jobs.as_mut().map(Arc::make_mut) {
            let has_letter = self.settings.has_dead_letters;
            let death = Death { cause, delivery_count: span.delivery_count, has_letter };
            jobs.dead.insert(span.first..span.end, death);
        }
        self.dead.total += span.records();
        self.dead.report(span, cause);
        span.state = State::Finished;
    }
}

/// The end of a delay, which is cut to [`DELAY_MAX`].
pub(super) fn due_after(delay: Duration, now: Now) -> Due {
    let delay = delay.min(DELAY_MAX);
    let delay_ms = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
    Due { at: Monotonic(now.monotonic.0 + delay), wall_ms: now.wall_ms.saturating_add(delay_ms) }
}

impl Delivery {
    /// Applies all the acknowledgements or none. The caller confirms them once [`Self::is_durable`] holds for the result.
    ///
    /// # Errors
    /// See [`AckError`].
    pub fn acknowledge(&mut self, owner: Owner, acks: &[Ack], now: Now) -> Result<u64, AckError> {
        self.check_form(acks)?;
        acks.iter().try_for_each(|ack| self.check_locked(owner, ack))?;
        let lock_end = Monotonic(now.monotonic.0 + self.settings.lock_duration);
        let (spans, mut failures) = self.spans_and_failures();
        for ack in acks {
            for span in spans.within(ack.first..ack.last.next()) {
                if ack.kind != AckKind::Return {
                    span.suspicion = Suspicion::None;
                }
                match ack.kind {
                    AckKind::Accept | AckKind::Gap => span.state = State::Finished,
                    AckKind::Release(delay) => failures.release(span, delay, now),
                    AckKind::Reject => failures.archive(span, Cause::Rejected),
                    AckKind::Renew => span.lock_end = lock_end,
                    AckKind::Return => {
                        span.state = State::Available;
                        span.delivery_count -= 1;
                    }
                }
            }
        }
        self.spans.compact();
        if acks.iter().all(|ack| matches!(ack.kind, AckKind::Renew | AckKind::Return)) {
            return Ok(0);
        }
        let write = self.writes.change();
        let is_early = self.planted.is(CoordinatorBug::AcceptBeforeDurable)
            && acks.iter().any(|ack| ack.kind == AckKind::Accept);
        Ok(if is_early { 0 } else { write })
    }

    fn check_form(&self, acks: &[Ack]) -> Result<(), AckError> {
        let mut previous = Offset(-1);
        for ack in acks {
            let problem = match ack.kind {
                _ if ack.first <= previous || ack.last < ack.first => {
                    "acknowledged offsets must not be negative, and must ascend without overlap"
                }
                AckKind::Release(Some(delay)) if delay > DELAY_MAX => "a delay may be at most 15 minutes",
                AckKind::Renew if !self.settings.may_renew => {
                    "the group does not allow renewal: set share.renew.acknowledge.enable to true"
                }
                _ => {
                    previous = ack.last;
                    continue;
                }
            };
            return Err(AckError::Invalid(problem));
        }
        Ok(())
    }

    fn check_locked(&self, owner: Owner, ack: &Ack) -> Result<(), AckError> {
        let mut next = ack.first;
        for span in self.spans.after(next) {
            let is_held = span.first <= next
                && span.state == State::Acquired(owner)
                && ack.delivery_count.is_none_or(|count| count == span.delivery_count);
            if !is_held {
                break;
            }
            if span.end > ack.last {
                return Ok(());
            }
            next = span.end;
        }
        Err(AckError::NotLocked(next))
    }

    /// Whether [`Self::release_all`] would release a record.
    pub fn holds_locks(&self, owner: Owner) -> bool {
        self.spans.0.iter().any(|span| span.state == State::Acquired(owner))
    }

    /// Releases all locks of a session that has closed.
    pub fn release_all(&mut self, owner: Owner, now: Now) {
        self.release_where(now, |span| span.state == State::Acquired(owner));
    }

    /// When to call [`Self::expire`].
    pub fn next_deadline(&self) -> Option<Monotonic> {
        let deadline = |span: &Span| match span.state {
            State::Acquired(_) => Some(span.lock_end),
            State::Released { write, due: Some(due) } if self.is_durable(write) => Some(due.at),
            _ => None,
        };
        self.spans.0.iter().filter_map(deadline).min()
    }

    /// Ends the locks and delays whose time has come.
    pub fn expire(&mut self, now: Now) {
        self.end_delays(now);
        self.release_where(now, |span| {
            matches!(span.state, State::Acquired(_)) && span.lock_end <= now.monotonic
        });
    }

    /// Makes released records available, if that is durable and they are due.
    pub(super) fn end_delays(&mut self, now: Now) {
        for span in &mut self.spans.0 {
            if let State::Released { write, due } = span.state
                && write <= self.writes.durable
                && due.is_none_or(|due| due.at <= now.monotonic)
            {
                span.state = State::Available;
            }
        }
    }

    /// Delays the redeliveries below `local_start`, which need the remote store, so that later records pass them. This counts
    /// no delivery. Returns `false`, and changes nothing, if the next new record needs the store too.
    pub fn postpone_below(&mut self, local_start: Offset, delay: Duration, now: Now) -> bool {
        if self.end < local_start {
            return false;
        }
        let later = due_after(delay, now);
        for span in self.spans.within(Offset::ZERO..local_start) {
            match span.state {
                State::Available => span.state = State::Released { write: 0, due: Some(later) },
                // Otherwise each delay that ends meanwhile would stop the partition for another read.
                State::Released { write, due } if due.is_none_or(|due| due.at < later.at) => {
                    span.state = State::Released { write, due: Some(later) };
                }
                _ => {}
            }
        }
        self.spans.compact();
        true
    }

    fn release_where(&mut self, now: Now, is_released: impl Fn(&Span) -> bool) {
        let (spans, mut failures) = self.spans_and_failures();
        for span in spans.0.iter_mut().filter(|span| is_released(span)) {
            span.suspicion = Suspicion::Raised;
            failures.release(span, None, now);
        }
        spans.compact();
    }

    pub(super) fn spans_and_failures(&mut self) -> (&mut super::Spans, Failures<'_>) {
        let Self { spans, settings, writes, dead, dead_jobs, .. } = self;
        (spans, Failures { settings, writes, dead, dead_jobs })
    }
}
