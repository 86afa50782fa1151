//! Background maintenance. Each round starts write-back, prepares the journal's next file, writes a checkpoint if one
//! is due, removes files made obsolete by durable frames, and runs one step each of compaction and scrubbing. If
//! nothing changed, a round does nothing and schedules no further round.

pub(crate) mod compact;
pub(crate) mod rate_limiter;
pub(crate) mod scrub;

use crate::{
    CommitDriver, StoreFailure,
    engine::{Engine, NO_SPACE_BACKOFF, PendingDeletion},
    segment::{
        Segment,
        layout::{LOGS_DIRECTORY, LogFile},
    },
    state::LogState,
};
use cairn_base::ids::LogId;
use cairn_disk::{Caching, DiskResult, OpenMode};
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

/// Write-back of a segment starts when this many bytes are pending.
const WRITE_BACK_BYTES: u64 = 1 << 20;
/// Interval between rounds while appends continue.
const BUSY_INTERVAL: Duration = Duration::from_millis(50);

/// State shared between maintenance rounds.
#[derive(Default)]
pub(crate) struct Maintenance {
    /// Held while removing files.
    pub(crate) removing: Mutex<()>,
    /// Logs with enough new data to start write-back.
    written: Mutex<Vec<LogId>>,
}

impl Engine {
    /// Runs one round. Returns the maximum delay until the next one, or `None` if none is needed before the next
    /// append.
    pub(crate) fn maintain(self: &Arc<Self>) -> Option<Duration> {
        match self.round() {
            Ok(next) => next,
            Err(failure) => {
                tracing::debug!(%failure, "skipping maintenance: the directory is fenced");
                None
            }
        }
    }

    fn round(self: &Arc<Self>) -> Result<Option<Duration>, StoreFailure> {
        if let Some(failure) = self.journal.failure() {
            return Err(failure);
        }
        let mut busy = self.write_back().map_err(|error| self.fail(error))?;
        busy |= self.files.write_buffers.maintain(self.clock.now()).map_err(|error| self.fail(error))?;
        let mut out_of_space = false;
        if self.checkpoint_is_due() {
            let written = self.write_checkpoint()?;
            (busy, out_of_space) = (busy || written, !written);
        }
        let mut chunks = self.journal.chunks_due();
        let mut more = true;
        while more && self.journal.wants_prepare() && chunks > 0 {
            chunks -= 1;
            more = self.prepare()?;
        }
        // If the journal still needs a file and preparation cannot continue, the disk is full.
        busy |= more && self.journal.wants_prepare();
        out_of_space |= !more && self.journal.wants_prepare();
        busy |= self.run_pending_deletions().map_err(|error| self.fail(error))?;
        // The journal's writer does not report a frame that found no room. It has tried all frames only once none is in
        // flight.
        busy |= self.driver == CommitDriver::Thread && self.journal.synced() < self.journal.next_sequence();
        self.reserve.restore().map_err(|error| self.fail(error))?;
        let (compaction, scrub) = (self.compact()?, self.scrub());
        let own_delay = if busy { Some(BUSY_INTERVAL) } else { out_of_space.then_some(NO_SPACE_BACKOFF) };
        Ok([own_delay, compaction, scrub].into_iter().flatten().min())
    }

    fn checkpoint_is_due(&self) -> bool {
        self.checkpoint_wanted.swap(false, Ordering::AcqRel) || self.checkpoint_is_urgent()
    }

    /// Returns whether the ring is full or the journal holds too much data that no checkpoint covers.
    pub(crate) fn checkpoint_is_urgent(&self) -> bool {
        self.journal.is_ring_full()
            || self.journal.uncheckpointed_bytes() >= self.options.checkpoint_after_bytes
    }

    /// Called after an append, with the log's state locked. Queues the log for write-back once enough data is pending,
    /// so that the frequent rounds need not scan all logs.
    pub(crate) fn schedule_write_back(&self, log: LogId, state: &mut LogState) {
        let needs_write_back = |active: &Segment| active.bytes - active.written_back >= WRITE_BACK_BYTES;
        if !state.write_back_due && state.segments.last().is_some_and(needs_write_back) {
            state.write_back_due = true;
            self.maintenance.written.lock().push(log);
        }
    }

    /// Starts write-back of recently appended data. Returns whether there was any.
    fn write_back(&self) -> DiskResult<bool> {
        let written = std::mem::take(&mut *self.maintenance.written.lock());
        let mut any = false;
        for log in written {
            let Some(core) = self.logs.read().get(&log).cloned() else { continue };
            let mut waiting = Vec::new();
            let mut state = core.state.lock();
            state.write_back_due = false;
            for segment in &mut state.segments {
                let (from, bytes) = (segment.written_back, segment.bytes - segment.written_back);
                if bytes >= WRITE_BACK_BYTES
                    && let Some(open) = segment.open.upgrade()
                {
                    segment.written_back = segment.bytes;
                    waiting.push((open, from, bytes));
                }
            }
            drop(state);
            for (open, from, bytes) in waiting {
                any = true;
                open.file.start_writeback(from, bytes)?;
            }
        }
        Ok(any)
    }

    /// Removes the files pending deletion whose frames are durable. Returns whether any remain pending.
    fn run_pending_deletions(&self) -> DiskResult<bool> {
        // Another thread may be removing a deleted log. Wait for it, so that the log can be created again after this
        // call.
        if self.pending_deletions.lock().is_empty() && self.deleted.lock().is_empty() {
            return Ok(false);
        }
        let _removing = self.maintenance.removing.lock();
        let synced = self.journal.synced();
        let ready: Vec<PendingDeletion> =
            self.pending_deletions.lock().extract_if(.., |deletion| deletion.sequence < synced).collect();
        let mut removed = BTreeSet::new();
        for PendingDeletion { log, file, .. } in ready {
            // Keep checkpoints away from these files, but release the lock after each removal: producers may be waiting
            // for a checkpoint.
            let _checkpoint_guard = self.checkpoint.lock();
            match file {
                Some(file) => self.remove_unused(log, file)?,
                None => {
                    self.files.remove_log(log)?;
                    removed.insert(log);
                }
            }
        }
        if !removed.is_empty() {
            // One directory sync covers all removed logs, however many partitions a topic had.
            self.files.disk.sync_dir(&self.files.path.join(LOGS_DIRECTORY))?;
            self.deleted.lock().retain(|log, _| !removed.contains(log));
        }
        Ok(!self.pending_deletions.lock().is_empty())
    }

    /// Removes a file unless a segment uses its name again. Locks the log so that no such segment is created
    /// concurrently.
    fn remove_unused(&self, log: LogId, file: LogFile) -> DiskResult<()> {
        let Some(core) = self.logs.read().get(&log).cloned() else { return self.files.remove(log, file) };
        // The last close frees the file's space, which is slow. Keep a handle so that this happens after the log is
        // unlocked.
        let _closed_later =
            self.files.disk.open(&self.files.file(log, file), OpenMode::Read, Caching::Buffered);
        let mut state = core.state.lock();
        let is_used = match file {
            LogFile::Segment(id) | LogFile::Index(id) => {
                state.segment_of_base(id.base).is_some_and(|found| found.id() == id)
            }
            LogFile::Producers(_) => false,
        };
        if !is_used {
            self.files.remove(log, file)?;
            state.dir_changes += 1;
            self.mark_dirty(log, &mut state);
        }
        Ok(())
    }
}
