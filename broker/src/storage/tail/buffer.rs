//! The memory of tails. What is taken out of a tail begins on a block and is filled up to one with zeros, so the last block is
//! written again with the next piece: with the same bytes in front, as the page cache would.

use crate::disk::{AlignedBuffer, DiskResult};
use parking_lot::Mutex;
use std::sync::Arc;

/// Buffers that are used again: new memory costs what the page cache does.
pub(super) struct Pool {
    buffer_bytes: usize,
    free: Mutex<Vec<AlignedBuffer>>,
}

impl Pool {
    pub(super) fn new(buffer_bytes: usize) -> Self {
        Self { buffer_bytes, free: Mutex::default() }
    }

    fn take(&self, block_bytes: usize) -> DiskResult<AlignedBuffer> {
        let free = self.free.lock().pop();
        free.map_or_else(|| AlignedBuffer::new(self.buffer_bytes.max(1).next_multiple_of(block_bytes)), Ok)
    }

    pub(super) fn shrink_to(&self, buffers_max: usize) {
        self.free.lock().truncate(buffers_max);
    }
}

/// Bytes of a file from the beginning of a block on.
pub(super) struct Piece {
    pub(super) position: u64,
    length: usize,
    buffer: AlignedBuffer,
    pool: Arc<Pool>,
}

impl Piece {
    pub(super) fn bytes(&self) -> &[u8] {
        self.buffer.as_slice().split_at(self.length).0
    }

    /// With zeros up to the end of the last block.
    pub(super) fn blocks(&mut self, block_bytes: usize) -> &[u8] {
        let (blocks, _) = self.buffer.as_mut_slice().split_at_mut(self.length.next_multiple_of(block_bytes));
        blocks.split_at_mut(self.length).1.fill(0);
        blocks
    }

    /// It is written: its memory serves another one.
    pub(super) fn recycle(self) {
        self.pool.free.lock().push(self.buffer);
    }

    /// Takes as many as there is room for, and says how many.
    fn extend(&mut self, bytes: &[u8]) -> usize {
        let (_, room) = self.buffer.as_mut_slice().split_at_mut(self.length);
        let count = room.len().min(bytes.len());
        room.split_at_mut(count).0.copy_from_slice(bytes.split_at(count).0);
        self.length += count;
        count
    }
}

/// What was appended to a file and is still to be written.
pub(super) struct Tail {
    block_bytes: usize,
    end: u64,
    /// What the last piece had of a block that it did not fill.
    begun_block: Vec<u8>,
    filling: Option<Piece>,
}

impl Tail {
    /// An empty one, at the beginning of a block.
    pub(super) fn at(position: u64, block_bytes: usize) -> Self {
        Self { block_bytes, end: position, begun_block: Vec::new(), filling: None }
    }

    /// Takes as many bytes as there is room for, and says how many.
    pub(super) fn append(&mut self, pool: &Arc<Pool>, position: u64, bytes: &[u8]) -> DiskResult<usize> {
        assert!(position == self.end, "an append at byte {position} to a tail that ends at {}", self.end);
        let piece = match &mut self.filling {
            Some(piece) => piece,
            None => {
                let (buffer, pool) = (pool.take(self.block_bytes)?, Arc::clone(pool));
                let position = self.end - self.begun_block.len() as u64;
                let piece = self.filling.insert(Piece { position, length: 0, buffer, pool });
                piece.extend(&self.begun_block);
                piece
            }
        };
        let count = piece.extend(bytes);
        self.end += count as u64;
        Ok(count)
    }

    pub(super) fn is_half_full(&self) -> bool {
        self.filling.as_ref().is_some_and(|piece| 2 * piece.length >= piece.buffer.as_slice().len())
    }

    /// What is to be written; `None`: nothing was appended since the last time.
    pub(super) fn take(&mut self) -> Option<Piece> {
        let piece = self.filling.take()?;
        piece.bytes().chunks_exact(self.block_bytes).remainder().clone_into(&mut self.begun_block);
        Some(piece)
    }
}
