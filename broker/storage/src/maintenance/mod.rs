//! Background maintenance. Each round starts write-back, prepares the journal's next file, writes a checkpoint if one
//! is due, removes files made obsolete by durable frames, and runs one step each of compaction and scrubbing. If
//! nothing changed, a round does nothing and schedules no further round.

pub(crate) mod compact;
pub(crate) mod rate_limiter;
pub(crate) mod scrub;

use crate::{
    CommitDriver, StoreFailure,
    engine::{Doomed, Engine, REFUSED},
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
const BUSY: Duration = Duration::from_millis(50);

/// State shared between maintenance rounds.
#[derive(Default)]
pub(crate) struct Upkeep {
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
        busy |= self.files.tails.maintain(self.clock.now()).map_err(|error| self.fail(error))?;
        let mut refused = false;
        if self.checkpoint_is_due() {
            let written = self.write_checkpoint()?;
            (busy, refused) = (busy || written, !written);
        }
        let mut pieces = self.journal.pieces_due();
        let mut more = true;
        while more && self.journal.wants_prepare() && pieces > 0 {
            pieces -= 1;
            more = self.prepare()?;
        }
        // If the journal still needs a file and preparation cannot continue, the disk is full.
        busy |= more && self.journal.wants_prepare();
        refused |= !more && self.journal.wants_prepare();
        busy |= self.remove_doomed().map_err(|error| self.fail(error))?;
        // The journal's writer does not report a frame that found no room. It has tried all frames only once none is in
        // flight.
        busy |= self.driver == CommitDriver::Thread && self.journal.synced() < self.journal.next_sequence();
        self.reserve.restore().map_err(|error| self.fail(error))?;
        let (compaction, scrub) = (self.compact()?, self.scrub());
        let own = if busy { Some(BUSY) } else { refused.then_some(REFUSED) };
        Ok([own, compaction, scrub].into_iter().flatten().min())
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
    pub(crate) fn note_written(&self, log: LogId, state: &mut LogState) {
        let waits = |active: &Segment| active.bytes - active.written_back >= WRITE_BACK_BYTES;
        if !state.write_back_due && state.segments.last().is_some_and(waits) {
            state.write_back_due = true;
            self.upkeep.written.lock().push(log);
        }
    }

    /// Starts write-back of recently appended data. Returns whether there was any.
    fn write_back(&self) -> DiskResult<bool> {
        let written = std::mem::take(&mut *self.upkeep.written.lock());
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
    fn remove_doomed(&self) -> DiskResult<bool> {
        // Another thread may be removing a deleted log. Wait for it, so that the log can be created again after this
        // call.
        if self.doomed.lock().is_empty() && self.deleted.lock().is_empty() {
            return Ok(false);
        }
        let _removing = self.upkeep.removing.lock();
        let synced = self.journal.synced();
        let ready: Vec<Doomed> =
            self.doomed.lock().extract_if(.., |doomed| doomed.sequence < synced).collect();
        let mut gone = BTreeSet::new();
        for Doomed { log, file, .. } in ready {
            // Keep checkpoints away from these files, but release the lock after each removal: producers may be waiting
            // for a checkpoint.
            let _no_checkpoint = self.checkpoint.lock();
            match file {
                Some(file) => self.remove_unused(log, file)?,
                None => {
                    self.files.remove_log(log)?;
                    gone.insert(log);
                }
            }
        }
        if !gone.is_empty() {
            // One directory sync covers all removed logs, however many partitions a topic had.
            self.files.disk.sync_dir(&self.files.path.join(LOGS_DIRECTORY))?;
            self.deleted.lock().retain(|log, _| !gone.contains(log));
        }
        Ok(!self.doomed.lock().is_empty())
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
            state.names_changed += 1;
            self.touch(log, &mut state);
        }
        Ok(())
    }
}
