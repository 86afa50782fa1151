//! Background work, one round at a time: write-back, the journal's next file, a checkpoint when one is due, the removal of
//! what a durable frame has doomed, a piece of a compaction, a piece of the scrubber's. With nothing changed a round does
//! nothing and asks for no other.

use super::{
    CommitDriver, StoreFailure,
    engine::{Doomed, Engine, REFUSED},
    layout::{LOGS_DIRECTORY, LogFile},
    segment::Segment,
    state::LogState,
};
use crate::{
    disk::{Caching, DiskResult, OpenMode},
    ids::LogId,
};
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

/// Write-back of a segment is asked for when so many bytes of it wait.
const WRITE_BACK_BYTES: u64 = 1 << 20;
/// When to look again while appends go on.
const BUSY: Duration = Duration::from_millis(50);

/// What rounds tell each other.
#[derive(Default)]
pub(super) struct Upkeep {
    /// Held by whoever removes files.
    pub(super) removing: Mutex<()>,
    /// Logs that had much appended to them since their write-back was asked for.
    written: Mutex<Vec<LogId>>,
}

impl Engine {
    /// One round. When to call again at the latest; `None`: not before the next append.
    pub(super) fn maintain(self: &Arc<Self>) -> Option<Duration> {
        match self.round() {
            Ok(next) => next,
            Err(failure) => {
                tracing::debug!(%failure, "no background work in a fenced directory");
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
        // What still wants to be prepared and cannot was refused.
        busy |= more && self.journal.wants_prepare();
        refused |= !more && self.journal.wants_prepare();
        busy |= self.remove_doomed().map_err(|error| self.fail(error))?;
        // The journal's writer tells nobody that a frame has found no place. It has tried all of them once nothing is on its way.
        busy |= self.driver == CommitDriver::Thread && self.journal.synced() < self.journal.next_sequence();
        self.reserve.restore().map_err(|error| self.fail(error))?;
        let (compaction, scrub) = (self.compact()?, self.scrub());
        let own = if busy { Some(BUSY) } else { refused.then_some(REFUSED) };
        Ok([own, compaction, scrub].into_iter().flatten().min())
    }

    fn checkpoint_is_due(&self) -> bool {
        self.checkpoint_wanted.swap(false, Ordering::AcqRel) || self.checkpoint_is_urgent()
    }

    /// Whether the journal holds more than it should.
    pub(super) fn checkpoint_is_urgent(&self) -> bool {
        self.journal.is_ring_full()
            || self.journal.uncheckpointed_bytes() >= self.options.checkpoint_after_bytes
    }

    /// Behind an append to a log whose state is locked: once much of it waits, the next round looks at it. Rounds come often, and
    /// logs are many.
    pub(super) fn note_written(&self, log: LogId, state: &mut LogState) {
        let waits = |active: &Segment| active.bytes - active.written_back >= WRITE_BACK_BYTES;
        if !state.write_back_due && state.segments.last().is_some_and(waits) {
            state.write_back_due = true;
            self.upkeep.written.lock().push(log);
        }
    }

    /// Asks for the write-back of what was appended lately. Whether there was any.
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

    /// Removes what a frame that is durable now has doomed. Whether anything is left to do.
    fn remove_doomed(&self) -> DiskResult<bool> {
        // Another thread may have a deleted log in its hands: it is waited for, so that the log can be created again behind this.
        if self.doomed.lock().is_empty() && self.deleted.lock().is_empty() {
            return Ok(false);
        }
        let _removing = self.upkeep.removing.lock();
        let synced = self.journal.synced();
        let ready: Vec<Doomed> =
            self.doomed.lock().extract_if(.., |doomed| doomed.sequence < synced).collect();
        let mut gone = BTreeSet::new();
        for Doomed { log, file, .. } in ready {
            // No checkpoint looks at these files meanwhile. Behind each of them one can be written: producers may wait for it.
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
            // One sync for all of them, however many partitions a topic had.
            self.files.disk.sync_dir(&self.files.path.join(LOGS_DIRECTORY))?;
            self.deleted.lock().retain(|log, _| !gone.contains(log));
        }
        Ok(!self.doomed.lock().is_empty())
    }

    /// Removes a file, unless a segment goes by its name again. None is made under that name meanwhile: the log is locked.
    fn remove_unused(&self, log: LogId, file: LogFile) -> DiskResult<()> {
        let Some(core) = self.logs.read().get(&log).cloned() else { return self.files.remove(log, file) };
        // The last one to close it gives its space back, which takes longer than the log should be locked.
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
