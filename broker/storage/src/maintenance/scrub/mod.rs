//! The scrubber rereads every published batch at a limited rate, to find corruption while another replica can still
//! repair it.
//!
//! Invariants:
//! * Corruption is quarantined exactly as a read would do it, and rechecked every few minutes ([`recheck`]).
//! * Each maintenance round reads at most 1 MiB. The scrubber pauses for a long interval after a pass, and does not run
//!   while there is no data.
//! * Pages that were not in memory are released again, so a pass does not evict what clients read.
//! * A pass may stop at any point. After a restart, a new pass begins.

mod reader;
mod recheck;

use super::rate_limiter::RateLimiter;
use crate::{ScrubOptions, ScrubStatus, engine::Engine, load::Work, state::load};
use cairn_base::{
    clock::Monotonic,
    ids::{LogId, Offset},
};
use parking_lot::Mutex;
use reader::ScrubReader;
use recheck::Recheck;
use std::{
    ops::Bound::{Excluded, Unbounded},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// Delays the first pass so that it does not compete with startup.
const FIRST_PASS_AFTER: Duration = Duration::from_secs(10 * 60);
/// Maximum bytes read per round, rounded up to the end of a batch.
const STEP_BYTES: u64 = 1 << 20;

/// The scrubber state of one store.
pub(crate) struct Scrubber {
    state: Mutex<ScrubberState>,
    passes: AtomicU64,
    bytes_read: AtomicU64,
    damage_found: AtomicU64,
}

struct ScrubberState {
    limiter: RateLimiter,
    pass: Option<Pass>,
    next_pass_at: Monotonic,
    recheck: Recheck,
}

/// The position of a pass. All earlier logs are done, and so are the segments of `log` below offset `below`.
#[derive(Default)]
struct Pass {
    log: Option<LogId>,
    below: Offset,
    /// The log's end when the pass reached it. Later segments are left to the next pass, because the log may grow
    /// faster than the scrubber reads.
    end: Offset,
    reader: Option<ScrubReader>,
}

impl Scrubber {
    pub(crate) fn new(options: &ScrubOptions, now: Monotonic) -> Self {
        let first = FIRST_PASS_AFTER.min(options.interval);
        Self {
            state: Mutex::new(ScrubberState {
                limiter: RateLimiter::new(options.bytes_per_second, now),
                pass: None,
                next_pass_at: Monotonic(now.0.saturating_add(first)),
                recheck: Recheck::new(now),
            }),
            passes: AtomicU64::new(0),
            bytes_read: AtomicU64::new(0),
            damage_found: AtomicU64::new(0),
        }
    }

    pub(crate) fn status(&self) -> ScrubStatus {
        ScrubStatus {
            passes: self.passes.load(Ordering::Relaxed),
            bytes_read: self.bytes_read.load(Ordering::Relaxed),
            damage_found: self.damage_found.load(Ordering::Relaxed),
        }
    }

    /// Runs one step of a pass, if one is due. Returns the maximum delay until the next call, or `None` if none is
    /// needed before the next append.
    pub(crate) fn step(&self, engine: &Arc<Engine>) -> Option<Duration> {
        if engine.options.scrub.bytes_per_second == 0
            || !engine.work.has_data_to_scrub()
            || engine.is_closed()
        {
            return None;
        }
        let mut state = self.state.try_lock()?;
        let now = engine.clock.now();
        let ScrubberState { limiter, pass, next_pass_at, recheck } = &mut *state;
        let budget_bytes = limiter.begin_step(engine, now).min(STEP_BYTES);
        // Recheck known corruption first, because a pass may take days.
        if budget_bytes > 0
            && let Some(read_bytes) = recheck.step(engine, now, budget_bytes)
        {
            limiter.end_step(engine, read_bytes);
            self.bytes_read.fetch_add(read_bytes, Ordering::Relaxed);
            return Some(limiter.delay());
        }
        if pass.is_none() {
            if now < *next_pass_at && !engine.work.take_scrub_request() {
                let next_at = recheck.due_at().map_or(*next_pass_at, |at| at.min(*next_pass_at));
                return Some(next_at.since(now).max(limiter.delay()));
            }
            *pass = Some(Pass::default());
        }
        let Some(running) = pass.as_mut().filter(|_| budget_bytes > 0) else { return Some(limiter.delay()) };
        let _slot = engine.journal.monitor().scheduler.wait_for_slot(Work::Cleanup);
        let (read_bytes, is_done) = running.step(engine, budget_bytes, &self.damage_found);
        limiter.end_step(engine, read_bytes);
        self.bytes_read.fetch_add(read_bytes, Ordering::Relaxed);
        if !is_done {
            return Some(limiter.delay());
        }
        *pass = None;
        let interval = engine.options.scrub.interval;
        *next_pass_at = Monotonic(now.0.saturating_add(interval));
        self.passes.fetch_add(1, Ordering::Relaxed);
        // Return in time to recheck any corruption that the pass found.
        Some(interval.min(recheck::RECHECK_INTERVAL))
    }
}

impl Pass {
    /// Continues the pass and counts corrupt ranges in `damage_found`. Returns the bytes read and whether the pass is
    /// complete.
    fn step(&mut self, engine: &Arc<Engine>, budget_bytes: u64, damage_found: &AtomicU64) -> (u64, bool) {
        let mut read_bytes = 0;
        while read_bytes < budget_bytes {
            if self.reader.is_none() {
                self.reader = self.next(engine);
            }
            let Some(reader) = &mut self.reader else { return (read_bytes, true) };
            let result = reader.step(engine, budget_bytes - read_bytes);
            read_bytes += result.bytes;
            damage_found.fetch_add(result.damage_found, Ordering::Relaxed);
            if result.is_done {
                self.reader = None;
            }
        }
        (read_bytes, false)
    }

    /// Returns the next segment to read.
    fn next(&mut self, engine: &Engine) -> Option<ScrubReader> {
        loop {
            let log = self.log.and_then(|log| engine.logs.read().get(&log).map(Arc::clone));
            let offsets = self.below..self.end;
            if let Some((reader, end)) = log.and_then(|core| ScrubReader::first_in(engine, &core, offsets)) {
                self.below = end;
                return Some(reader);
            }
            let after = self.log.map_or(Unbounded, Excluded);
            let logs = engine.logs.read();
            let (log, core) = logs.range((after, Unbounded)).next()?;
            self.log = Some(*log);
            self.below = Offset::ZERO;
            self.end = load(&core.end);
        }
    }
}
