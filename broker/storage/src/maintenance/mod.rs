//! Background maintenance. Each round flushes write buffers, prepares the journal's next file, writes a checkpoint if one
//! is due, removes files made obsolete by durable frames, and runs one step each of compaction and scrubbing. If
//! nothing changed, a round does nothing and schedules no further round.

mod compact;
mod rate_limiter;
mod scrub;

use crate::{
    CommitDriver, StoreFailure,
    engine::{Engine, NO_SPACE_BACKOFF, deletions::PendingDeletion},
    segment::layout::{LOGS_DIRECTORY, LogFile},
};
use cairn_base::ids::LogId;
use cairn_disk::{Caching, DiskResult, OpenMode};
use compact::Compactor;
use parking_lot::Mutex;
use scrub::Scrubber;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Interval between rounds while appends continue.
const BUSY_INTERVAL: Duration = Duration::from_millis(50);

/// The state that a store keeps between maintenance rounds.
pub(crate) struct Maintenance {
    pub(crate) compactor: Compactor,
    pub(crate) scrubber: Scrubber,
    /// Held while removing files.
    pub(crate) removing: Mutex<()>,
}

impl Maintenance {
    pub(crate) fn new(engine: &Engine) -> Self {
        let now = engine.clock.now();
        Self {
            compactor: Compactor::new(&engine.options.compaction, now),
            scrubber: Scrubber::new(&engine.options.scrub, now),
            removing: Mutex::default(),
        }
    }

    /// Runs one round. Returns the maximum delay until the next one, or `None` if none is needed before the next
    /// append.
    pub(crate) fn maintain(&self, engine: &Arc<Engine>) -> Option<Duration> {
        match self.round(engine) {
            Ok(next) => next,
            Err(failure) => {
                tracing::debug!(%failure, "skipping maintenance: the directory is fenced");
                None
            }
        }
    }

    fn round(&self, engine: &Arc<Engine>) -> Result<Option<Duration>, StoreFailure> {
        if let Some(failure) = engine.journal.failure() {
            return Err(failure);
        }
        let mut busy =
            engine.files.write_buffers.maintain(engine.clock.now()).map_err(|error| engine.fail(error))?;
        let mut out_of_space = false;
        if engine.work.take_checkpoint_request() || engine.checkpoint_is_urgent() {
            let written = engine.write_checkpoint()?;
            busy = busy || written;
            out_of_space = !written;
        }
        let mut chunks = engine.journal.chunks_due();
        let mut more = true;
        while more && engine.journal.wants_prepare() && chunks > 0 {
            chunks -= 1;
            // Only a blocked writer checkpoints now. Each of its many syncs would wait for a chunk.
            drop(engine.checkpoint.lock());
            more = engine.prepare()?;
        }
        // If the journal still needs a file and preparation cannot continue, the disk is full.
        busy |= more && engine.journal.wants_prepare();
        out_of_space |= !more && engine.journal.wants_prepare();
        busy |= self.run_pending_deletions(engine).map_err(|error| engine.fail(error))?;
        // The journal's writer does not report a frame that found no room. It has tried all frames only once none is in
        // flight.
        busy |=
            engine.driver == CommitDriver::Thread && engine.journal.synced() < engine.journal.next_sequence();
        engine.reserve.restore().map_err(|error| engine.fail(error))?;
        let compaction = self.compactor.step(engine)?;
        let scrub = self.scrubber.step(engine);
        let own_delay = if busy { Some(BUSY_INTERVAL) } else { out_of_space.then_some(NO_SPACE_BACKOFF) };
        Ok([own_delay, compaction, scrub].into_iter().flatten().min())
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
