//! Rechecks known corruption every few minutes. A disk error may be transient, but the range that a read hit stays
//! quarantined. If no other broker has a replica, nothing else would notice that the range is readable again.
//!
//! Invariants:
//! * Only corrupt ranges are read, each up to the first batch that is still corrupt. Without corruption, nothing is
//!   read.
//! * Each maintenance round reads at most one range, because a failing disk may be slow to return an error.

use super::reading::Reading;
use crate::engine::{Engine, load};
use cairn_base::{
    clock::Monotonic,
    ids::{LogId, Offset},
};
use std::{sync::Arc, time::Duration};

/// Time from the end of one recheck of all corruption to the start of the next.
pub(super) const EVERY: Duration = Duration::from_secs(5 * 60);
const BEGINNING: (LogId, Offset) = (LogId(0), Offset::ZERO);

/// The progress of the recheck.
pub(super) struct SecondLook {
    next_at: Monotonic,
    /// The corrupt ranges of this log from this offset on, and those of all later logs, remain to be checked.
    from: (LogId, Offset),
    reading: Option<Reading>,
    /// Whether the previous recheck encountered any corrupt range.
    has_met_any: bool,
}

impl SecondLook {
    pub(super) fn new(now: Monotonic) -> Self {
        Self::after(now, false)
    }

    fn after(now: Monotonic, has_met_any: bool) -> Self {
        let next_at = Monotonic(now.0.saturating_add(EVERY));
        Self { next_at, from: BEGINNING, reading: None, has_met_any }
    }

    /// Returns when the next recheck is due, or `None` if the last one found nothing to check.
    pub(super) fn wanted_at(&self) -> Option<Monotonic> {
        self.has_met_any.then_some(self.next_at)
    }

    /// Continues the recheck if it is due. Returns the bytes read, or `None` if there is nothing to read now.
    pub(super) fn step(&mut self, engine: &Arc<Engine>, now: Monotonic, budget_bytes: u64) -> Option<u64> {
        if now < self.next_at {
            return None;
        }
        if self.reading.is_none() {
            self.reading = self.next(engine);
        }
        let Some(reading) = &mut self.reading else {
            *self = Self::after(now, self.from != BEGINNING);
            return None;
        };
        let piece = reading.step(engine, budget_bytes);
        if piece.is_done {
            self.reading = None;
        }
        Some(piece.bytes)
    }

    /// Returns the next corrupt range that lies in a segment.
    fn next(&mut self, engine: &Engine) -> Option<Reading> {
        loop {
            let (log, from) = self.from;
            let logs = engine.logs.read();
            let mut behind = logs.range(log..).map(|(_, core)| core);
            let damaged = behind.find(|core| load(&core.first_damaged).get() < i64::MAX).cloned();
            drop(logs);
            let core = damaged?;
            let from = if core.id == log { from } else { Offset::ZERO };
            let range = core.state.lock().damaged.iter().find(|range| range.from >= from).cloned();
            let Some(range) = range else {
                self.from = (LogId(core.id.get() + 1), Offset::ZERO);
                continue;
            };
            self.from = (core.id, range.from.advance(1));
            if let Some(reading) = Reading::of_damage(engine, &core, range) {
                return Some(reading);
            }
        }
    }
}
