//! Reads a file once without keeping it cached. Uses a buffer instead of a map, so that pages that were not in memory
//! can be evicted again.

use crate::segment::scan::Pages;
use bytes::Bytes;
use cairn_disk::{DiskFile, DiskResult};
use parking_lot::Mutex;
use std::sync::Arc;

/// A file and the chunk of it that was read last.
pub(super) struct UncachedFile {
    file: Arc<dyn DiskFile>,
    chunk: Mutex<(u64, Bytes)>,
}

impl UncachedFile {
    pub(super) fn new(file: Arc<dyn DiskFile>) -> Self {
        Self { file, chunk: Mutex::default() }
    }

    fn read(&self, position: u64, length: usize) -> DiskResult<Bytes> {
        let mut buffer = vec![0; length];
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
        let (from, chunk) = &*self.chunk.lock();
        let at = position.checked_sub(*from).and_then(|at| usize::try_from(at).ok());
        let range = at.and_then(|at| Some(at..at.checked_add(length)?));
        match range.filter(|range| range.end <= chunk.len()) {
            Some(range) => Ok(chunk.slice(range)),
            None => self.read(position, length),
        }
    }

    fn is_resident(&self, _position: u64, _length: usize) -> DiskResult<bool> {
        Ok(true)
    }

    fn prefault(&self, position: u64, length: usize) -> DiskResult<()> {
        let was_resident = self.file.is_resident(position, length).unwrap_or(true);
        let chunk = self.read(position, length)?;
        if !was_resident {
            self.file.release(position, length as u64);
        }
        *self.chunk.lock() = (position, chunk);
        Ok(())
    }
}
