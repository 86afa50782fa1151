//! Rechecks known corruption every few minutes. A disk error may be transient, but the range that a read hit stays
//! quarantined. If no other broker has a replica, nothing else would notice that the range is readable again.
//!
//! Invariants:
//! * Only corrupt ranges are read, each up to the first batch that is still corrupt. Without corruption, nothing is
//!   read.
//! * Each maintenance round reads at most one range, because a failing disk may be slow to return an error.

use super::reader::ScrubReader;
use crate::{engine::Engine, state::load};
use cairn_base::{
    clock::Monotonic,
    ids::{LogId, Offset},
};
use std::{sync::Arc, time::Duration};

/// Time from the end of one recheck of all corruption to the start of the next.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_secs(5 * 60);
const BEGINNING: (LogId, Offset) = (LogId(0), Offset::ZERO);

/// The progress of the recheck.
pub(super) struct Recheck {
    next_at: Monotonic,
    /// The corrupt ranges of this log from this offset on, and those of all later logs, remain to be checked.
    from: (LogId, Offset),
    reader: Option<ScrubReader>,
    /// Whether the previous recheck encountered any corrupt range.
    found_damage: bool,
}

impl Recheck {
    pub(super) fn new(now: Monotonic) -> Self {
        Self::after(now, false)
    }

    fn after(now: Monotonic, found_damage: bool) -> Self {
        let next_at = Monotonic(now.0.saturating_add(RECHECK_INTERVAL));
        Self { next_at, from: BEGINNING, reader: None, found_damage }
    }

    /// Returns when the next recheck is due, or `None` if the last one found nothing to check.
    pub(super) fn due_at(&self) -> Option<Monotonic> {
        self.found_damage.then_some(self.next_at)
    }

    /// Continues the recheck if it is due. Returns the bytes read, or `None` if there is nothing to read now.
    pub(super) fn step(&mut self, engine: &Arc<Engine>, now: Monotonic, budget_bytes: u64) -> Option<u64> {
        if now < self.next_at {
            return None;
        }
        if self.reader.is_none() {
            self.reader = self.next(engine);
        }
        let Some(reader) = &mut self.reader else {
            *self = Self::after(now, self.from != BEGINNING);
            return None;
        };
        let result = reader.step(engine, budget_bytes);
        if result.is_done {
            self.reader = None;
        }
        Some(result.bytes)
    }

    /// Returns the next corrupt range that lies in a segment.
    fn next(&mut self, engine: &Engine) -> Option<ScrubReader> {
        loop {
            let (log, from) = self.from;
            let logs = engine.logs.read();
            let mut remaining = logs.range(log..).map(|(_, core)| core);
            let damaged = remaining.find(|core| load(&core.first_damaged).get() < i64::MAX).cloned();
            drop(logs);
            let core = damaged?;
            let from = if core.id == log { from } else { Offset::ZERO };
            let range = core.state.lock().damaged.iter().find(|range| range.from >= from).cloned();
            let Some(range) = range else {
                self.from = (LogId(core.id.get() + 1), Offset::ZERO);
                continue;
            };
            self.from = (core.id, range.from.advance(1));
            if let Some(reader) = ScrubReader::for_damaged_range(engine, &core, range) {
                return Some(reader);
            }
        }
    }
}
