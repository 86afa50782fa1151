//! Purges the log prefix that a snapshot covers. The Raft core requests the purge as soon as a snapshot arrives from
//! the leader, but the store defers it until the snapshot is on disk. A voter that crashes in between keeps its old log
//! and snapshot.

use super::{Known, LogStore, SPACE_RETRY, offset_of, unwritten};
use crate::raft::codec::types::{LogId, StorageError, next_index};
use cairn_base::ids::Offset;
use cairn_storage::DeletionCause;

impl Known {
    /// The purge point that the Raft core requested, if it has not been applied on disk yet.
    fn uncut(&self) -> Option<LogId> {
        self.purged.filter(|purged| purged.index >= next_index(self.record.purged.as_ref()))
    }
}

impl LogStore {
    /// Records that the Raft core no longer needs the entries up to and including `id`.
    pub(super) fn cut_behind(&self, id: LogId) -> Result<(), StorageError> {
        {
            let mut known = self.inner.known.lock();
            if known.purged.is_some_and(|purged| purged.index >= id.index) {
                return Ok(());
            }
            known.purged = Some(id);
            if next_index(known.last.as_ref()) <= id.index {
                known.last = Some(id);
            }
        }
        self.cut()
    }

    /// Records that a snapshot on disk covers the entries up to and including `last`.
    pub(crate) fn note_snapshot(&self, last: Option<LogId>) -> Result<(), StorageError> {
        {
            let mut known = self.inner.known.lock();
            known.kept = known.kept.max(last);
        }
        self.cut()
    }

    fn cut(&self) -> Result<(), StorageError> {
        let due = {
            let known = self.inner.known.lock();
            known.uncut().filter(|uncut| uncut.index < next_index(known.kept.as_ref()))
        };
        let Some(id) = due else { return Ok(()) };
        self.change_record(|record| record.purged = Some(id)).map_err(unwritten)?;
        let log = &self.inner.parts.log;
        let start = Offset(offset_of(&id).get() + 1).min(log.end());
        log.advance_start(start, DeletionCause::Snapshot).map_err(unwritten)
    }

    /// Waits while some entries exist only in a snapshot that is not yet on disk. Until then this voter must not
    /// acknowledge them or append after them, because recovery could not read past the gap.
    pub(crate) async fn without_gap(&self) {
        let is_gap = |uncut: LogId| offset_of(&uncut) >= self.inner.parts.log.end();
        while self.inner.known.lock().uncut().is_some_and(is_gap) {
            tokio::time::sleep(SPACE_RETRY).await;
        }
    }
}
