//! Background maintenance, as three jobs that do not wait for each other. If nothing changed, a round of a job does nothing and
//! schedules no further round.

mod compact;
mod rate_limiter;
mod scrub;

use crate::{
    CommitDriver, StoreFailure,
    engine::{Engine, NO_SPACE_BACKOFF, checkpointer::CheckpointStep, deletions::PendingDeletion},
    journal::erase::Erasure,
    segment::layout::{LOGS_DIRECTORY, LogFile},
};
use cairn_base::ids::LogId;
use cairn_disk::{Caching, DiskResult, OpenMode};
use compact::Compactor;
use parking_lot::Mutex;
use scrub::Scrubber;
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// Interval between rounds while appends continue.
const BUSY_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between rounds that wait for a checkpoint.
const CHECKPOINT_POLL: Duration = Duration::from_millis(250);

/// A part of a store's background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaintenanceJob {
    /// Syncs changed logs and writes the checkpoint, which frees journal files.
    Checkpoint,
    /// Prepares the journal's next file, and flushes write buffers.
    Journal,
    /// Removes obsolete files, and runs one step each of compaction, scrubbing and the erasure of journal files.
    Cleanup,
}

impl MaintenanceJob {
    /// All jobs.
    pub const ALL: [Self; 3] = [Self::Checkpoint, Self::Journal, Self::Cleanup];

    /// The name of a thread that runs this job.
    pub fn thread_name(self) -> &'static str {
        match self {
            Self::Checkpoint => "cairn-checkpoint",
            Self::Journal => "cairn-prepare",
            Self::Cleanup => "cairn-cleanup",
        }
    }
}

/// The state that a store keeps between maintenance rounds.
pub(crate) struct Maintenance {
    pub(crate) compactor: Compactor,
    pub(crate) scrubber: Scrubber,
    /// Held while removing files.
    pub(crate) removing: Mutex<()>,
    /// Whether the journal's erasure needed a checkpoint in the last round.
    awaits_checkpoint: AtomicBool,
}

impl Maintenance {
    pub(crate) fn new(engine: &Engine) -> Self {
        let now = engine.clock.now();
        Self {
            compactor: Compactor::new(&engine.options.compaction, now),
            scrubber: Scrubber::new(&engine.options.scrub, now),
            removing: Mutex::default(),
            awaits_checkpoint: AtomicBool::new(false),
        }
    }

    /// Runs one round of a job. Returns the maximum delay until the next one, or `None` if none is needed before the next
    /// append.
    pub(crate) fn run(&self, engine: &Arc<Engine>, job: MaintenanceJob) -> Option<Duration> {
        let round = match (engine.journal.failure(), job) {
            (Some(failure), _) => Err(failure),
            (None, MaintenanceJob::Checkpoint) => checkpoint(engine),
            (None, MaintenanceJob::Journal) => prepare_journal(engine),
            (None, MaintenanceJob::Cleanup) => self.clean_up(engine),
        };
        round.unwrap_or_else(|failure| {
            tracing::debug!(%failure, "skipping maintenance: the directory is fenced");
            None
        })
    }

    fn clean_up(&self, engine: &Arc<Engine>) -> Result<Option<Duration>, StoreFailure> {
        let has_deletions = self.run_pending_deletions(engine).map_err(|error| engine.fail(error))?;
        engine.reserve.restore().map_err(|error| engine.fail(error))?;
        let compaction = self.compactor.step(engine)?;
        let scrub = self.scrubber.step(engine);
        let erasure = self.erase_journal(engine)?;
        let torn_writes = engine.torn_writes.remove_expired(&engine.files, &*engine.clock);
        Ok([has_deletions.then_some(BUSY_INTERVAL), compaction, scrub, erasure, torn_writes]
            .into_iter()
            .flatten()
            .min())
    }

    fn erase_journal(&self, engine: &Engine) -> Result<Option<Duration>, StoreFailure> {
        let erasure = engine.journal.erase()?;
        let was_waiting = self.awaits_checkpoint.swap(erasure == Erasure::NeedsCheckpoint, Ordering::Relaxed);
        Ok(match erasure {
            Erasure::Complete => None,
            Erasure::Continues(delay) => Some(delay),
            Erasure::NeedsCheckpoint => {
                // Only once, because this job wakes too. The checkpoint's job then schedules its own rounds.
                if !was_waiting {
                    engine.work.wake();
                }
                Some(CHECKPOINT_POLL)
            }
        })
    }

    /// Removes the files pending deletion whose frames are durable. Returns whether any remain pending.
    pub(crate) fn run_pending_deletions(&self, engine: &Engine) -> DiskResult<bool> {
        // Another thread may be removing a deleted log. Wait for it, so that the log can be created again after this
        // call.
        if !engine.has_pending_deletions() && !engine.has_deleted_logs() {
            return Ok(false);
        }
        let _removing = self.removing.lock();
        let ready = engine.take_deletions_below(engine.journal.synced());
        let mut removed = BTreeSet::new();
        for PendingDeletion { log, file, .. } in ready {
            // Keep checkpoints away from these files, but release the lock after each removal: producers may be waiting
            // for a checkpoint.
            let _checkpoint_guard = engine.checkpoint.lock();
            match file {
                Some(file) => remove_unused(engine, log, file)?,
                None => {
                    engine.files.remove_log(log)?;
                    removed.insert(log);
                }
            }
        }
        if !removed.is_empty() {
            // One directory sync covers all removed logs, however many partitions a topic had.
            engine.files.disk.sync_dir(&engine.files.path.join(LOGS_DIRECTORY))?;
            // Only after the sync. The id may then be used again, and a crash must not bring the old files back under it.
            engine.forget_deleted_logs(|log| removed.contains(log));
        }
        Ok(engine.has_pending_deletions())
    }
}

fn checkpoint(engine: &Engine) -> Result<Option<Duration>, StoreFailure> {
    let logs = engine.work.take_logs_to_checkpoint();
    if !logs.is_empty() && !engine.checkpoint_logs(logs)? {
        // A pass is retried until it succeeds.
        engine.work.request_checkpoint();
        return Ok(Some(NO_SPACE_BACKOFF));
    }
    let is_committing = has_frames_in_flight(engine);
    Ok(match engine.continue_checkpoint()? {
        CheckpointStep::Staged => Some(Duration::ZERO),
        CheckpointStep::Waiting | CheckpointStep::Written => Some(BUSY_INTERVAL),
        CheckpointStep::Rejected => Some(NO_SPACE_BACKOFF),
        CheckpointStep::Idle if is_committing => Some(BUSY_INTERVAL),
        CheckpointStep::Idle => engine.checkpoint_due_in(),
    })
}

fn prepare_journal(engine: &Engine) -> Result<Option<Duration>, StoreFailure> {
    let is_committing = has_frames_in_flight(engine);
    let has_buffers =
        engine.files.write_buffers.maintain(engine.clock.now()).map_err(|error| engine.fail(error))?;
    let mut chunks = engine.journal.chunks_due();
    let mut has_space = true;
    while has_space && engine.journal.wants_prepare() && chunks > 0 {
        chunks -= 1;
        has_space = engine.prepare()?;
    }
    let wants_file = engine.journal.wants_prepare();
    let is_busy = is_committing || has_buffers || (wants_file && has_space);
    Ok(if is_busy { Some(BUSY_INTERVAL) } else { wants_file.then_some(NO_SPACE_BACKOFF) })
}

/// The journal's writer does not report a frame that found no room. It has tried all frames only once none is in flight.
fn has_frames_in_flight(engine: &Engine) -> bool {
    engine.driver == CommitDriver::Thread && engine.journal.synced() < engine.journal.next_sequence()
}

/// Removes a file unless a segment uses its name again. Locks the log so that no such segment is created
/// concurrently.
fn remove_unused(engine: &Engine, log: LogId, file: LogFile) -> DiskResult<()> {
    let Some(core) = engine.logs.read().get(&log).cloned() else { return engine.files.remove(log, file) };
    // The last close frees the file's space, which is slow. Keep a handle so that this happens after the log is
    // unlocked.
    let _closed_later =
        engine.files.disk.open(&engine.files.file(log, file), OpenMode::Read, Caching::Buffered);
    let mut state = core.state.lock();
    let is_used = match file {
        LogFile::Segment(id) | LogFile::Index(id) => {
            state.segment_of_base(id.base).is_some_and(|found| found.id() == id)
        }
        LogFile::Producers(_) => false,
    };
    if !is_used {
        engine.files.remove(log, file)?;
        state.dir_changes += 1;
        engine.mark_dirty(log, &mut state);
    }
    Ok(())
}
