//! Tracks a segment's writes until a checkpoint syncs them, so that it notices a lost write-back.
//!
//! Linux keeps a write-back error in the file's inode, and may evict the inode of a closed file. A later sync then succeeds
//! although the bytes are lost. The cached pages go with the inode, so reading the bytes after the sync shows the loss.
//!
//! Syncing a file before the cache closes it would cost one sync per append once more logs are written than files stay open.

use super::{
    files::OpenSegment,
    scan::{ByteRange, Paging, Walk, WalkError},
    uncached::UncachedFile,
};
use cairn_base::ids::Offset;
use cairn_disk::{DiskError, DiskErrorKind, DiskFile, DiskResult};
use std::{
    ops::Range,
    sync::{Arc, Weak},
};

/// The operation that the errors of [`UnsyncedWrites::verify`] name.
pub(crate) const VERIFY: &str = "verify";

/// Consecutive batches that this process wrote.
struct Write {
    bytes: Range<u64>,
    /// The handle that wrote the first of them. While it is open, a sync reports the loss of any of them.
    handle: Weak<OpenSegment>,
}

impl Write {
    fn was_closed(&self) -> bool {
        self.handle.strong_count() == 0
    }
}

/// The writes to one segment that no checkpoint has synced, in ascending order.
///
/// They exclude the batches that replay finds in place. The journal has no copy of those, so a corrupt one would fence the
/// directory after every restart.
#[derive(Default)]
pub(crate) struct UnsyncedWrites(Vec<Write>);

impl UnsyncedWrites {
    /// Records whole batches that were written through `handle`, which the caller has kept open since.
    pub(crate) fn record(&mut self, bytes: Range<u64>, handle: &Weak<OpenSegment>) {
        match self.0.last_mut() {
            Some(last) if last.bytes.end == bytes.start => last.bytes.end = bytes.end,
            _ => {
                // Only replay needs a second element.
                self.0.reserve_exact(usize::from(self.0.is_empty()));
                self.0.push(Write { bytes, handle: Weak::clone(handle) });
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes back the earlier writes of a checkpoint that failed.
    pub(crate) fn prepend(&mut self, earlier: Self) {
        for write in std::mem::replace(self, earlier).0 {
            self.record(write.bytes, &write.handle);
        }
    }

    /// Forgets the bytes from `position` on.
    pub(crate) fn truncate(&mut self, position: u64) {
        self.0.retain_mut(|write| {
            write.bytes.end = write.bytes.end.min(position);
            !write.bytes.is_empty()
        });
    }

    /// Forgets the writes that the successful sync just before this call has made durable.
    pub(crate) fn record_sync(&mut self) {
        self.0.retain(Write::was_closed);
    }

    /// Records that the bytes were copied to a new file, whose sync cannot report that the old one had lost them.
    pub(crate) fn record_copy(&mut self) {
        self.0.iter_mut().for_each(|write| write.handle = Weak::new());
    }

    /// Reads the batches whose loss a sync may have missed. Call it after the sync. `offsets` are those of the segment.
    ///
    /// It needs no map. The open files' maps may have used up the address space, and appends stop without checkpoints.
    ///
    /// # Errors
    /// `Failed` if a batch is not intact. An error of another kind proves no loss.
    pub(crate) fn verify(&self, file: &Arc<dyn DiskFile>, offsets: &Range<Offset>) -> DiskResult<()> {
        let pages = UncachedFile::new(Arc::clone(file));
        for write in self.0.iter().filter(|write| write.was_closed()) {
            let byte_range = ByteRange {
                position: write.bytes.start,
                offset: offsets.start,
                limit: write.bytes.end,
                trusted_from: u64::MAX,
                gapless: false,
                end: offsets.end,
                paging: Paging::Read,
            };
            let mut walk = Walk::new(&pages, byte_range);
            while let Some(header) = walk.peek_verified().map_err(|error| disk_error(&**file, error))? {
                walk.advance(&header);
            }
        }
        Ok(())
    }
}

fn disk_error(file: &dyn DiskFile, error: WalkError) -> DiskError {
    let (kind, detail) = match error {
        WalkError::Disk(error) => (error.kind, error.detail),
        WalkError::Bad(bad) => (
            DiskErrorKind::Failed,
            format!(
                "the disk has lost a recent write at byte {} ({}); check the disk, then restart the broker",
                bad.position, bad.detail
            ),
        ),
        WalkError::WouldBlock => (DiskErrorKind::NoMemory, "its pages are not in memory".to_string()),
    };
    DiskError { kind, operation: VERIFY, path: file.path().to_path_buf(), detail }
}
