//! Writes a background job's file from front to back. Each piece is on the disk before the next one is written, so a commit
//! never queues after more than one piece, and a final sync has little left to do.

use crate::engine::Engine;
use cairn_disk::{DiskErrorKind, DiskFile, DiskResult};
use std::sync::Arc;

/// The size of one write.
const PIECE_BYTES: usize = 256 << 10;

/// A buffered writer that allocates space before it writes, and leaves the store's reserve alone.
pub(crate) struct PieceWriter {
    file: Arc<dyn DiskFile>,
    /// Buffered bytes, to be written at position `written`.
    buffer: Vec<u8>,
    written: u64,
    allocated: u64,
}

impl PieceWriter {
    /// Creates a writer for an empty file.
    pub(crate) fn new(file: Arc<dyn DiskFile>) -> Self {
        Self { file, buffer: Vec::new(), written: 0, allocated: 0 }
    }

    /// Returns the position of the next appended byte.
    pub(crate) fn position(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// Appends bytes, and writes the pieces that they complete.
    pub(crate) fn append(&mut self, engine: &Engine, mut bytes: &[u8]) -> DiskResult<()> {
        while let Some((head, rest)) = bytes.split_at_checked(PIECE_BYTES - self.buffer.len()) {
            self.buffer.extend_from_slice(head);
            let position = self.written;
            self.flush(engine)?;
            self.file.start_writeback(position, PIECE_BYTES as u64)?;
            self.file.finish_writeback(position, PIECE_BYTES as u64)?;
            bytes = rest;
        }
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    /// Writes the buffered bytes to the page cache.
    pub(crate) fn flush(&mut self, engine: &Engine) -> DiskResult<()> {
        let end = self.position();
        if end > self.allocated {
            engine.check_reserve()?;
            let missing = end - self.allocated;
            let step = missing.max(engine.files.allocate_bytes.1);
            let allocated = match self.file.allocate(self.allocated, step) {
                // Little may remain to be written, and finishing frees more space than it needs.
                Err(error) if error.kind == DiskErrorKind::NoSpace => {
                    self.file.allocate(self.allocated, missing).map(|()| missing)
                }
                other => other.map(|()| step),
            };
            self.allocated += allocated?;
        }
        self.file.write_at(self.written, &[&self.buffer])?;
        self.written = end;
        self.buffer.clear();
        Ok(())
    }
}
