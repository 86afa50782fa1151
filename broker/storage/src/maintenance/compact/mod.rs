//! Log compaction: keeps the last record of each key and never changes offsets (KIP-58, KIP-354, KIP-534).
//!
//! A round works on the closed segments below the high watermark:
//!
//! 1. Collect the keys of the uncompacted part in a bounded offset map.
//! 2. Rewrite each group of segments into a new file without the superseded records, and sync it.
//! 3. Swap the new file into the log. The next checkpoint records it, and then the old files are removed.
//!
//! Invariants:
//! * The checkpoint is the commit point. Until a checkpoint lists a new file, recovery uses the old files, which still
//!   exist; afterwards nothing refers to them. Both give the same value for every key, and the journal records neither.
//! * A file is never modified, so the bytes that readers hold stay valid.
//! * Segments are replaced oldest first, so a tombstone is never removed before the records it deletes.
//! * A tombstone is dropped only after its delete horizon, and only below the cleaning floor (`storage/cleaning.rs`).
//! * Records at or above the high watermark or the start of an open transaction are not compacted. Neither is the
//!   active segment, unless the cleaning target lies in it: then the round closes it.
//! * Some batches are kept even if they become empty: the last five of each known producer; the first of every leader
//!   epoch, from which a replica learns where the epoch began; and the last of every segment, so that every offset lies
//!   in or before a batch of its segment.
//! * Segments with lost offsets between them are not merged, so the file that covers an offset shows whether it is
//!   readable.
//! * One log is compacted at a time, one step per maintenance round, at a limited rate.
//! * Without free space nothing is read. A round that ran out of space is not repeated until there is more, or an hour
//!   has passed.

mod choose;
mod fate;
mod job;
mod offset_map;
mod recent;
mod refusal;
mod tombstones;

pub(crate) use tombstones::Tombstones;

use super::rate_limiter::Pace;
use crate::{
    CompactionStatus, CompactorOptions, StoreFailure,
    engine::{Engine, LogCore},
};
use cairn_base::{clock::Monotonic, ids::LogId};
use choose::{Due, Verdict, floor_wanted, verdict};
use job::{Job, Progress};
use parking_lot::Mutex;
use refusal::Refusal;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// The compaction state of one store.
pub(crate) struct Compactor {
    /// Logs that may be due. A log that cannot become due without a call to [`Compactor::note`] is not listed.
    waiting: Mutex<BTreeSet<LogId>>,
    /// Logs whose last round found no space.
    refusals: Mutex<BTreeMap<LogId, Refusal>>,
    work: Mutex<Work>,
    done: Done,
}

struct Work {
    job: Option<Job>,
    pace: Pace,
    /// When to check the waiting logs next.
    look_at: Monotonic,
}

/// Counters since the store was opened.
#[derive(Default)]
struct Done {
    rounds: AtomicU64,
    bytes_read: AtomicU64,
    bytes_written: AtomicU64,
    bytes_freed: AtomicU64,
    segments_left_alone: AtomicU64,
}

impl Compactor {
    pub(crate) fn new(options: &CompactorOptions, now: Monotonic) -> Self {
        let pace = Pace::new(options.bytes_per_second, now);
        let work = Mutex::new(Work { job: None, pace, look_at: now });
        Self { waiting: Mutex::default(), refusals: Mutex::default(), work, done: Done::default() }
    }

    /// Marks a compacted log as possibly due. Call it after adding a segment or changing the log's options, floor or
    /// target.
    pub(crate) fn note(&self, log: LogId) {
        self.waiting.lock().insert(log);
    }

    pub(crate) fn status(&self) -> CompactionStatus {
        let Done { rounds, bytes_read, bytes_written, bytes_freed, segments_left_alone } = &self.done;
        CompactionStatus {
            rounds: rounds.load(Ordering::Relaxed),
            bytes_read: bytes_read.load(Ordering::Relaxed),
            bytes_written: bytes_written.load(Ordering::Relaxed),
            bytes_freed: bytes_freed.load(Ordering::Relaxed),
            segments_left_alone: segments_left_alone.load(Ordering::Relaxed),
            logs_waiting: self.waiting.lock().len(),
        }
    }
}

impl Engine {
    /// Runs one compaction step, if one is due. Returns the maximum delay until the next call, or `None` if none is
    /// needed before the next append.
    pub(crate) fn compact(&self) -> Result<Option<Duration>, StoreFailure> {
        let Some(mut work) = self.compactor.work.try_lock() else { return Ok(None) };
        if self.is_closed() {
            return Ok(None);
        }
        let now = self.clock.now();
        if work.job.is_none() && now >= work.look_at {
            work.job = self.most_due();
            work.look_at = Monotonic(now.0.saturating_add(self.options.compaction.interval));
        }
        let Work { job: running, pace, look_at } = &mut *work;
        let Some(job) = running else {
            return Ok((!self.compactor.waiting.lock().is_empty()).then(|| look_at.since(now)));
        };
        let budget_bytes = pace.budget_bytes(now);
        if budget_bytes > 0 {
            let (used_bytes, progress) = job.step(self, budget_bytes)?;
            pace.use_up(used_bytes);
            if progress != Progress::Working {
                *running = None;
            }
            if progress == Progress::Surveyed {
                *look_at = now;
            }
            if progress == Progress::Finished {
                self.compactor.done.rounds.fetch_add(1, Ordering::Relaxed);
                // Another log may be due, or the rest of this one.
                *look_at = now;
                // The next checkpoint removes the replaced files.
                self.checkpoint_wanted.store(true, Ordering::Release);
            }
        }
        Ok(Some(pace.wait()))
    }

    /// Starts a job for the log that has exceeded its maximum lag, or else for the one with the highest dirty ratio.
    fn most_due(&self) -> Option<Job> {
        let waiting: Vec<LogId> = self.compactor.waiting.lock().iter().copied().collect();
        if waiting.is_empty() {
            return None;
        }
        let now_ms = self.trusted_wall_ms();
        let mut most: Option<(Due, Arc<LogCore>)> = None;
        for log in waiting {
            let Some(core) = self.logs.read().get(&log).cloned() else {
                self.compactor.waiting.lock().remove(&log);
                self.compactor.refusals.lock().remove(&log);
                continue;
            };
            if self.is_refused_still(log) {
                continue;
            }
            if let Verdict::Due(due) = self.examine(&core, now_ms)
                && most.as_ref().is_none_or(|(most, _)| *most < due)
            {
                most = Some((due, core));
            }
        }
        let (due, core) = most?;
        if let Err(error) = self.check_reserve() {
            tracing::debug!(log = %core.id, %error, "compaction is postponed");
            return None;
        }
        self.compactor.refusals.lock().remove(&core.id);
        Job::begin(self, core, due, now_ms)
    }

    /// Decides whether a log is due and stays among the waiting ones, and publishes the floor that it needs.
    fn examine(&self, core: &LogCore, now_ms: Option<i64>) -> Verdict {
        let state = core.state.lock();
        // The marks change without the log's lock. Holding this one, no concurrent [`Compactor::note`] is lost.
        let mut waiting = self.compactor.waiting.lock();
        let verdict = verdict(&state, core.cleaning.get(), now_ms);
        if verdict == Verdict::Idle {
            waiting.remove(&core.id);
        }
        let is_changed = core.cleaning.set_wanted(floor_wanted(&state, now_ms));
        drop((waiting, state));
        if is_changed {
            self.commits.notify_cleaning(core.id);
        }
        verdict
    }

    /// Records that a round ran out of space. The round has already released the space it used.
    fn note_refusal(&self, log: LogId) {
        let refusal = Refusal { at: self.clock.now(), free_bytes: self.free_bytes() };
        self.compactor.refusals.lock().insert(log, refusal);
    }

    fn is_refused_still(&self, log: LogId) -> bool {
        let refusal = self.compactor.refusals.lock().get(&log).copied();
        refusal.is_some_and(|refusal| !refusal.is_over(self.clock.now(), self.free_bytes()))
    }

    fn free_bytes(&self) -> u64 {
        self.files.disk.free_bytes(&self.files.path).unwrap_or(0)
    }
}
