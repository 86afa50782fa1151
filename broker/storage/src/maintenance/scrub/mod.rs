//! The scrubber rereads every published batch at a limited rate, to find corruption while another replica can still
//! repair it.
//!
//! Invariants:
//! * Corruption is quarantined exactly as a read would do it, and rechecked every few minutes ([`second_look`]).
//! * Each maintenance round reads at most 1 MiB. The scrubber pauses for a long interval after a pass, and does not run
//!   while there is no data.
//! * Pages that were not in memory are released again, so a pass does not evict what clients read.
//! * A pass may stop at any point. After a restart, a new pass begins.

mod passing;
mod reading;
mod second_look;

use super::rate_limiter::Pace;
use crate::{
    ScrubOptions, ScrubStatus,
    engine::{Engine, load},
};
use cairn_base::{
    clock::Monotonic,
    ids::{LogId, Offset},
};
use parking_lot::Mutex;
use reading::Reading;
use second_look::SecondLook;
use std::{
    ops::Bound::{Excluded, Unbounded},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

/// Delays the first pass so that it does not compete with startup.
const FIRST_PASS_AFTER: Duration = Duration::from_secs(10 * 60);
/// Maximum bytes read per round, rounded up to the end of a batch.
const PIECE_BYTES: u64 = 1 << 20;

/// The scrubber state of one store.
pub(crate) struct Scrubber {
    /// Whether any log has a segment.
    has_data: AtomicBool,
    /// Whether recovery found recorded corruption. If so, a pass starts immediately to check whether it is still there.
    is_urgent: AtomicBool,
    work: Mutex<Work>,
    passes: AtomicU64,
    bytes_read: AtomicU64,
    damage_found: AtomicU64,
}

struct Work {
    pace: Pace,
    pass: Option<Pass>,
    next_pass_at: Monotonic,
    second_look: SecondLook,
}

/// The position of a pass. All earlier logs are done, and so are the segments of `log` below offset `below`.
#[derive(Default)]
struct Pass {
    log: Option<LogId>,
    below: Offset,
    /// The log's end when the pass reached it. Later segments are left to the next pass, because the log may grow
    /// faster than the scrubber reads.
    end: Offset,
    reading: Option<Reading>,
}

impl Scrubber {
    pub(crate) fn new(options: &ScrubOptions, now: Monotonic) -> Self {
        let first = FIRST_PASS_AFTER.min(options.interval);
        Self {
            has_data: AtomicBool::new(false),
            is_urgent: AtomicBool::new(false),
            work: Mutex::new(Work {
                pace: Pace::new(options.bytes_per_second, now),
                pass: None,
                next_pass_at: Monotonic(now.0.saturating_add(first)),
                second_look: SecondLook::new(now),
            }),
            passes: AtomicU64::new(0),
            bytes_read: AtomicU64::new(0),
            damage_found: AtomicU64::new(0),
        }
    }

    /// Records that a log has a segment. `is_damaged` is set if recovery found recorded corruption in that log.
    pub(crate) fn note_data(&self, is_damaged: bool) {
        self.has_data.store(true, Ordering::Relaxed);
        if is_damaged {
            self.is_urgent.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn status(&self) -> ScrubStatus {
        ScrubStatus {
            passes: self.passes.load(Ordering::Relaxed),
            bytes_read: self.bytes_read.load(Ordering::Relaxed),
            damage_found: self.damage_found.load(Ordering::Relaxed),
        }
    }
}

impl Engine {
    /// Runs one step of a pass, if one is due. Returns the maximum delay until the next call, or `None` if none is
    /// needed before the next append.
    pub(crate) fn scrub(self: &Arc<Self>) -> Option<Duration> {
        let scrubber = &self.scrubber;
        if self.options.scrub.bytes_per_second == 0
            || !scrubber.has_data.load(Ordering::Relaxed)
            || self.is_closed()
        {
            return None;
        }
        let mut work = scrubber.work.try_lock()?;
        let now = self.clock.now();
        let Work { pace, pass, next_pass_at, second_look } = &mut *work;
        let budget_bytes = pace.budget_bytes(now).min(PIECE_BYTES);
        // Recheck known corruption first, because a pass may take days.
        if budget_bytes > 0
            && let Some(read_bytes) = second_look.step(self, now, budget_bytes)
        {
            pace.use_up(read_bytes);
            scrubber.bytes_read.fetch_add(read_bytes, Ordering::Relaxed);
            return Some(pace.wait());
        }
        if pass.is_none() {
            if now < *next_pass_at && !scrubber.is_urgent.swap(false, Ordering::Relaxed) {
                let next_at = second_look.wanted_at().map_or(*next_pass_at, |at| at.min(*next_pass_at));
                return Some(next_at.since(now).max(pace.wait()));
            }
            *pass = Some(Pass::default());
        }
        let Some(running) = pass.as_mut().filter(|_| budget_bytes > 0) else { return Some(pace.wait()) };
        let (read_bytes, is_done) = running.step(self, budget_bytes);
        pace.use_up(read_bytes);
        scrubber.bytes_read.fetch_add(read_bytes, Ordering::Relaxed);
        if !is_done {
            return Some(pace.wait());
        }
        *pass = None;
        let interval = self.options.scrub.interval;
        *next_pass_at = Monotonic(now.0.saturating_add(interval));
        scrubber.passes.fetch_add(1, Ordering::Relaxed);
        // Return in time to recheck any corruption that the pass found.
        Some(interval.min(second_look::EVERY))
    }
}

impl Pass {
    /// Continues the pass. Returns the bytes read and whether the pass is complete.
    fn step(&mut self, engine: &Arc<Engine>, budget_bytes: u64) -> (u64, bool) {
        let mut read_bytes = 0;
        while read_bytes < budget_bytes {
            if self.reading.is_none() {
                self.reading = self.next(engine);
            }
            let Some(reading) = &mut self.reading else { return (read_bytes, true) };
            let piece = reading.step(engine, budget_bytes - read_bytes);
            read_bytes += piece.bytes;
            engine.scrubber.damage_found.fetch_add(piece.damage_found, Ordering::Relaxed);
            if piece.is_done {
                self.reading = None;
            }
        }
        (read_bytes, false)
    }

    /// Returns the next segment to read.
    fn next(&mut self, engine: &Engine) -> Option<Reading> {
        loop {
            let log = self.log.and_then(|log| engine.logs.read().get(&log).map(Arc::clone));
            let offsets = self.below..self.end;
            if let Some((reading, end)) = log.and_then(|core| Reading::first_in(engine, &core, offsets)) {
                self.below = end;
                return Some(reading);
            }
            let behind = self.log.map_or(Unbounded, Excluded);
            let logs = engine.logs.read();
            let (log, core) = logs.range((behind, Unbounded)).next()?;
            (self.log, self.below, self.end) = (Some(*log), Offset::ZERO, load(&core.end));
        }
    }
}
