//! Log compaction: keeps the last record of each key and never changes offsets (KIP-58, KIP-354, KIP-534).
//!
//! A round works on the closed segments below the high watermark:
//!
//! 1. Collect the keys of the uncompacted part in a bounded offset map, or in a scratch file if they exceed it.
//! 2. Rewrite each group of segments that changes into a new file without the superseded records, and sync it.
//! 3. Swap the new file into the log. The next checkpoint records it, and then the old files are removed.
//!
//! The same jobs [erase] the deleted records of any log's first segment.
//!
//! Invariants:
//! * The checkpoint is the commit point. Until a checkpoint lists a new file, recovery uses the old files, which still
//!   exist; afterwards nothing refers to them. Both give the same value for every key, and the journal records neither.
//! * A file is never modified, so the bytes that readers hold stay valid.
//! * Segments are replaced oldest first, so a tombstone is never removed before the records it deletes.
//! * A tombstone is dropped only after its delete horizon, and only below the cleaning floor ([`crate::state::cleaning`]).
//! * Aborted records are dropped, and committed ones lose their transactional attribute. A marker is dropped only below
//!   the cleaning floor, because a replica that still has the records needs it.
//! * Records at or above the last stable offset are not compacted. Neither is the active segment, unless the cleaning target or the
//!   end of a forced compaction lies in it, or it has exceeded the maximum lag: then the round closes it.
//! * Some batches are kept even if they become empty: the last five of each known producer; the first of every leader
//!   epoch, from which a replica learns where the epoch began; and the last of every segment, so that every offset lies
//!   in or before a batch of its segment.
//! * Segments with lost offsets between them are not merged, so the file that covers an offset shows whether it is
//!   readable.
//! * One log of each size class is compacted at a time. The classes alternate steps, at a limited rate.
//! * Without free space nothing is read. A round that ran out of space is not repeated until there is more, or an hour
//!   has passed.

mod backoff;
mod choose;
mod classes;
mod erase;
mod filter;
mod job;
mod offset_map;
mod recent;
mod spill;

use super::rate_limiter::RateLimiter;
use crate::{
    CompactionStatus, CompactorOptions, StoreFailure,
    engine::{Engine, LogCore},
    load::Work,
};
use backoff::Backoff;
use cairn_base::{clock::Monotonic, ids::LogId};
use choose::{Candidate, Decision, decide, floor_wanted};
use classes::{CLASSES, SizeClass, available_memory, class_of};
use erase::decide_erasure;
use job::{Job, Progress};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// A step ends once it has read and written this much.
const STEP_BYTES: u64 = 256 << 10;
/// The least time between two checkpoints while compaction has more work. Each one writes the entries of all logs.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);

/// The compaction state of one store.
pub(crate) struct Compactor {
    /// Logs whose last round found no space.
    backoffs: Mutex<BTreeMap<LogId, Backoff>>,
    state: Mutex<CompactorState>,
    counters: Arc<Counters>,
}

struct CompactorState {
    classes: [SizeClass; CLASSES],
    /// The class that ran the last step.
    current: usize,
    limiter: RateLimiter,
    /// When to check the waiting logs next.
    next_check_at: Monotonic,
    /// The logs that compaction has changed since it last requested a checkpoint.
    changed: BTreeSet<LogId>,
    next_checkpoint_at: Monotonic,
}

impl CompactorState {
    fn jobs(&self) -> impl Iterator<Item = &Job> {
        self.classes.iter().filter_map(|class| class.job.as_ref())
    }

    /// Requests the checkpoint that commits the changes and removes the replaced files, if it is due.
    fn request_checkpoint(&mut self, engine: &Engine, now: Monotonic) {
        if !self.changed.is_empty() && (now >= self.next_checkpoint_at || !self.has_work()) {
            self.next_checkpoint_at = Monotonic(now.0.saturating_add(CHECKPOINT_INTERVAL));
            for log in std::mem::take(&mut self.changed) {
                engine.work.request_checkpoint_of(log);
            }
        }
    }

    fn has_work(&self) -> bool {
        self.classes.iter().any(|class| class.job.is_some() || !class.queue.is_empty())
    }
}

/// Counters since the store was opened.
#[derive(Default)]
struct Counters {
    rounds: AtomicU64,
    bytes_read: AtomicU64,
    bytes_written: AtomicU64,
    bytes_freed: AtomicU64,
    segments_left_alone: AtomicU64,
}

impl Compactor {
    pub(crate) fn new(options: &CompactorOptions, now: Monotonic) -> Self {
        let limiter = RateLimiter::new(options.bytes_per_second, now);
        let state = Mutex::new(CompactorState {
            classes: Default::default(),
            current: 0,
            limiter,
            next_check_at: now,
            changed: BTreeSet::new(),
            next_checkpoint_at: now,
        });
        Self { backoffs: Mutex::default(), state, counters: Arc::default() }
    }

    pub(crate) fn status(&self, engine: &Engine) -> CompactionStatus {
        let Counters { rounds, bytes_read, bytes_written, bytes_freed, segments_left_alone } =
            &*self.counters;
        CompactionStatus {
            rounds: rounds.load(Ordering::Relaxed),
            bytes_read: bytes_read.load(Ordering::Relaxed),
            bytes_written: bytes_written.load(Ordering::Relaxed),
            bytes_freed: bytes_freed.load(Ordering::Relaxed),
            segments_left_alone: segments_left_alone.load(Ordering::Relaxed),
            logs_waiting: engine.work.compaction_candidates().len(),
        }
    }

    /// Runs one compaction step, if one is due. Returns the maximum delay until the next call, or `None` if none is
    /// needed before the next append.
    pub(crate) fn step(&self, engine: &Engine) -> Result<Option<Duration>, StoreFailure> {
        let Some(mut state) = self.state.try_lock() else { return Ok(None) };
        if engine.is_closed() {
            return Ok(None);
        }
        let now = engine.clock.now();
        if engine.work.take_urgent_compaction() || now >= state.next_check_at {
            self.fill_queues(engine, &mut state);
            state.next_check_at = Monotonic(now.0.saturating_add(engine.options.compaction.interval));
        }
        if !state.has_work() {
            state.request_checkpoint(engine, now);
            return Ok(
                (!engine.work.compaction_candidates().is_empty()).then(|| state.next_check_at.since(now))
            );
        }
        let budget_bytes = state.limiter.begin_step(engine, now);
        if budget_bytes > 0 {
            let _slot = engine.journal.monitor().scheduler.wait_for_slot(Work::Cleanup);
            let used_bytes = self.step_next_job(engine, &mut state, budget_bytes.min(STEP_BYTES))?;
            state.limiter.end_step(engine, used_bytes);
        }
        state.request_checkpoint(engine, now);
        Ok(Some(state.limiter.delay()))
    }

    /// Runs a step of the next class that has work. Returns the bytes read and written.
    fn step_next_job(
        &self,
        engine: &Engine,
        state: &mut CompactorState,
        budget_bytes: u64,
    ) -> Result<u64, StoreFailure> {
        let next = (0..CLASSES).find_map(|_| {
            state.current = (state.current + 1) % CLASSES;
            self.take_job(engine, state)
        });
        let Some(mut job) = next else { return Ok(0) };
        let (used_bytes, progress) = job.step(engine, budget_bytes)?;
        if std::mem::take(&mut job.has_replaced) || progress == Progress::Finished {
            state.changed.insert(job.log());
        }
        match progress {
            Progress::Working => {
                if let Some(class) = state.classes.get_mut(state.current) {
                    class.job = Some(job);
                }
            }
            Progress::Finished => {
                self.counters.rounds.fetch_add(1, Ordering::Relaxed);
                self.enqueue_if_due(engine, state, job.log());
            }
            Progress::Surveyed | Progress::Erased => self.enqueue_if_due(engine, state, job.log()),
            Progress::OutOfSpace => self.start_backoff(engine, job.log()),
            Progress::Aborted => {}
        }
        Ok(used_bytes)
    }

    /// Takes the current class's job. Without one, begins a job for the log that has exceeded its maximum lag, or else for the one
    /// with the highest dirty ratio.
    fn take_job(&self, engine: &Engine, state: &mut CompactorState) -> Option<Job> {
        let class = state.classes.get_mut(state.current)?;
        if class.job.is_some() {
            return class.job.take();
        }
        let (_, log) = class.queue.pop()?;
        if let Err(error) = engine.check_reserve() {
            tracing::debug!(%log, %error, "compaction is postponed");
            class.queue.clear();
            return None;
        }
        // The log may have changed while it was queued.
        let now_ms = engine.clock.ages().map(|ages| ages.now_ms);
        let (due, core) = self.find_due(engine, log, now_ms)?;
        self.backoffs.lock().remove(&log);
        let taken = state.jobs().map(|job| job.memory_bytes);
        let memory_bytes = available_memory(engine.options.compaction.memory_bytes, taken);
        Job::begin(engine, &self.counters, core, due, now_ms, memory_bytes)
    }

    /// Examines all waiting logs. This happens once in each interval, however many jobs run in it.
    fn fill_queues(&self, engine: &Engine, state: &mut CompactorState) {
        state.classes.iter_mut().for_each(|class| class.queue.clear());
        let waiting: Vec<LogId> = engine.work.compaction_candidates().iter().copied().collect();
        for log in waiting {
            if state.jobs().all(|job| job.log() != log) {
                self.enqueue_if_due(engine, state, log);
            }
        }
    }

    /// Queues a log that is neither queued nor being compacted, if it is due.
    fn enqueue_if_due(&self, engine: &Engine, state: &mut CompactorState, log: LogId) {
        let now_ms = engine.clock.ages().map(|ages| ages.now_ms);
        let Some((due, core)) = self.find_due(engine, log, now_ms) else { return };
        let log_bytes = core.state.lock().size_bytes();
        if let Some(class) = state.classes.get_mut(class_of(log_bytes)) {
            class.queue.push((due, log));
        }
    }

    /// Returns the work that may begin on a log now.
    fn find_due(
        &self,
        engine: &Engine,
        log: LogId,
        now_ms: Option<i64>,
    ) -> Option<(Candidate, Arc<LogCore>)> {
        let Some(core) = engine.logs.read().get(&log).cloned() else {
            engine.work.compaction_candidates().remove(&log);
            self.backoffs.lock().remove(&log);
            return None;
        };
        if self.is_backing_off(engine, log) {
            return None;
        }
        let Decision::Due(due) = Self::examine(engine, &core, now_ms) else { return None };
        Some((due, core))
    }

    /// Decides whether a log is due and stays among the waiting ones, and publishes the floor that it needs.
    fn examine(engine: &Engine, core: &LogCore, now_ms: Option<i64>) -> Decision {
        let wall_ms = engine.clock.wall_ms();
        let now = engine.clock.now();
        let mut state = core.state.lock();
        let delay =
            state.is_erasure_forced().then_some(Duration::ZERO).or(engine.options.erase_segment_after);
        let erasure = delay.map_or(Decision::Idle, |delay| decide_erasure(&mut state, now, delay));
        // A pause protects live records, which an erasure keeps.
        if matches!(erasure, Decision::Due(_)) || core.is_compaction_paused() {
            return erasure;
        }
        // The cleaning offsets change without the log's lock. Holding this one, no concurrent `schedule_compaction` is lost.
        let mut waiting = engine.work.compaction_candidates();
        let decision = decide(&state, core.cleaning.get(), now_ms, wall_ms);
        if decision == Decision::Idle && erasure == Decision::Idle {
            waiting.remove(&core.id);
        }
        let is_changed = core.cleaning.set_wanted(floor_wanted(&state, now_ms));
        drop((waiting, state));
        if is_changed {
            engine.commits.notify_cleaning(core.id);
        }
        decision
    }

    /// Records that a round ran out of space.
    fn start_backoff(&self, engine: &Engine, log: LogId) {
        let backoff = Backoff { at: engine.clock.now(), free_bytes: Self::free_bytes(engine) };
        self.backoffs.lock().insert(log, backoff);
    }

    fn is_backing_off(&self, engine: &Engine, log: LogId) -> bool {
        let backoff = self.backoffs.lock().get(&log).copied();
        backoff.is_some_and(|backoff| !backoff.may_retry(engine.clock.now(), Self::free_bytes(engine)))
    }

    fn free_bytes(engine: &Engine) -> u64 {
        engine.files.disk.free_bytes(&engine.files.path).unwrap_or(0)
    }
}
