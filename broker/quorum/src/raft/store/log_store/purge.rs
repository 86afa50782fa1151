//! Purges the log prefix that a snapshot covers. The Raft core requests the purge as soon as a snapshot arrives from
//! the leader, but the store defers it until the snapshot is on disk. A voter that crashes in between keeps its old log
//! and snapshot.

use super::{LogStore, LogStoreState, SPACE_RETRY, offset_of, write_error};
use crate::raft::codec::types::{LogId, StorageError, next_index};
use cairn_base::ids::Offset;
use cairn_storage::DeletionCause;

impl LogStoreState {
    /// The purge point that the Raft core requested, if it has not been applied on disk yet.
    fn pending_purge(&self) -> Option<LogId> {
        self.purged.filter(|purged| purged.index >= next_index(self.record.purged.as_ref()))
    }
}

impl LogStore {
    /// Records that the Raft core no longer needs the entries up to and including `id`.
    pub(super) fn request_purge(&self, id: LogId) -> Result<(), StorageError> {
        {
            let mut state = self.inner.state.lock();
            if state.purged.is_some_and(|purged| purged.index >= id.index) {
                return Ok(());
            }
            state.purged = Some(id);
            if next_index(state.last.as_ref()) <= id.index {
                state.last = Some(id);
            }
        }
        self.purge_if_covered()
    }

    /// Records that a snapshot on disk covers the entries up to and including `last`.
    pub(crate) fn record_snapshot(&self, last: Option<LogId>) -> Result<(), StorageError> {
        {
            let mut state = self.inner.state.lock();
            state.snapshot_last = state.snapshot_last.max(last);
        }
        self.purge_if_covered()
    }

    fn purge_if_covered(&self) -> Result<(), StorageError> {
        let due = {
            let state = self.inner.state.lock();
            state
                .pending_purge()
                .filter(|pending_purge| pending_purge.index < next_index(state.snapshot_last.as_ref()))
        };
        let Some(id) = due else { return Ok(()) };
        // Record the purge first. Otherwise a crash could leave the Raft core expecting entries that the log has deleted.
        self.update_record(|record| record.purged = Some(id)).map_err(write_error)?;
        let log = &self.inner.parts.log;
        let start = Offset(offset_of(&id).get() + 1).min(log.end());
        log.advance_start(start, DeletionCause::Snapshot).map_err(write_error)
    }

    /// Waits while some entries exist only in a snapshot that is not yet on disk. Until then this voter must not
    /// acknowledge them or append after them, because recovery could not read past the gap.
    pub(crate) async fn wait_for_snapshot(&self) {
        let is_gap = |pending_purge: LogId| offset_of(&pending_purge) >= self.inner.parts.log.end();
        while self.inner.state.lock().pending_purge().is_some_and(is_gap) {
            tokio::time::sleep(SPACE_RETRY).await;
        }
    }
}
