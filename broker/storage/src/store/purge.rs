//! Removes, without the usual delays, a store's copies of the records that have left its logs: replaced and deleted files, torn
//! writes and journal frames.

use super::Store;
use crate::{StoreFailure, segment::layout::QUARANTINE_DIRECTORY};

/// A purge that has begun.
#[derive(Clone, Debug)]
pub struct Purge {
    store: Store,
    /// The journal's frames below this sequence may hold the records.
    frames_below: u64,
}

impl Purge {
    /// Whether the journal has been overwritten too.
    pub fn is_complete(&self) -> bool {
        self.store.engine.journal.has_erased(self.frames_below)
    }
}

impl Store {
    /// Purges the records that left the logs before this call. Blocks until their files are removed. Returns `None` if the disk
    /// has no space for a checkpoint.
    ///
    /// # Errors
    /// The directory is fenced.
    pub fn begin_purge(&self) -> Result<Option<Purge>, StoreFailure> {
        let engine = &self.engine;
        if !engine.write_covering_checkpoint()? || engine.journal.is_ring_full() {
            return Ok(None);
        }
        engine.sync()?;
        self.remove_deleted_files()?;
        engine.torn_writes.expire_all();
        engine.torn_writes.remove_expired(&engine.files, &*engine.clock);
        let frames_below = engine.journal.synced();
        engine.journal.request_urgent_erasure(frames_below);
        engine.work.wake();
        Ok(Some(Purge { store: self.clone(), frames_below }))
    }

    /// Whether quarantine has any files, or cannot be listed. Blocks.
    pub fn has_quarantine(&self) -> bool {
        let disk = &*self.engine.files.disk;
        let path = self.engine.files.path.join(QUARANTINE_DIRECTORY);
        disk.exists(&path).unwrap_or(true) && !disk.read_dir(&path).is_ok_and(|entries| entries.is_empty())
    }
}
