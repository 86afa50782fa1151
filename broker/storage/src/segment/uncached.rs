//! Reads a file once without keeping it cached. Uses a buffer instead of a map, so that pages that were not in memory
//! can be evicted again.

use super::scan::Pages;
use bytes::Bytes;
use cairn_disk::{DiskFile, DiskResult};
use parking_lot::Mutex;
use std::sync::Arc;

/// A file and the chunk of it that was read last.
pub(crate) struct UncachedFile {
    file: Arc<dyn DiskFile>,
    chunk: Mutex<(u64, Bytes)>,
}

impl UncachedFile {
    pub(crate) fn new(file: Arc<dyn DiskFile>) -> Self {
        Self { file, chunk: Mutex::default() }
    }

    /// Returns the part of the chunk that starts at `position`, which may be empty.
    fn chunk_from(&self, position: u64) -> Bytes {
        let (from, chunk) = &*self.chunk.lock();
        let at = position.checked_sub(*from).and_then(|at| usize::try_from(at).ok());
        at.filter(|at| *at < chunk.len()).map(|at| chunk.slice(at..)).unwrap_or_default()
    }

    fn read(&self, position: u64, length: usize) -> DiskResult<Bytes> {
        let mut buffer = vec![0; length];
        // A read that misses the page cache would start the kernel's read-ahead.
        self.file.start_read(position, length);
        let read = self.file.read_at(position, &mut buffer)?;
        if read < length {
            // The map returns a descriptive error for a range past the end of the file.
            return self.file.slice(position, length);
        }
        Ok(buffer.into())
    }
}

impl Pages for UncachedFile {
    fn len(&self) -> DiskResult<u64> {
        self.file.len()
    }

    fn slice(&self, position: u64, length: usize) -> DiskResult<Bytes> {
        let chunk = self.chunk_from(position);
        if length <= chunk.len() { Ok(chunk.slice(..length)) } else { self.read(position, length) }
    }

    fn is_resident(&self, _position: u64, _length: usize) -> DiskResult<bool> {
        Ok(true)
    }

    fn prefault(&self, position: u64, length: usize) -> DiskResult<()> {
        // The chunk's pages may have been released, so reading them again would need the disk.
        let kept = self.chunk_from(position);
        if length <= kept.len() {
            return Ok(());
        }
        let from = position + kept.len() as u64;
        let missing = length - kept.len();
        let was_resident = self.file.is_resident(from, missing).unwrap_or(true);
        let added = self.read(from, missing)?;
        if !was_resident {
            self.file.release(from, missing as u64);
        }
        *self.chunk.lock() = (position, [kept, added].concat().into());
        Ok(())
    }
}
