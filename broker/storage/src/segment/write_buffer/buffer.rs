//! Write buffers and their memory pool. Each piece taken from a write buffer starts on a block boundary and is padded
//! with zeros to the next one. The next piece therefore rewrites a partial last block with the same leading bytes, as
//! the page cache would.

use cairn_disk::{AlignedBuffer, DiskResult};
use parking_lot::Mutex;
use std::sync::Arc;

/// Reusable buffers. Allocating fresh memory would cost as much as filling the page cache.
pub(super) struct BufferPool {
    buffer_bytes: usize,
    free: Mutex<Vec<AlignedBuffer>>,
}

impl BufferPool {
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

/// A run of file bytes that starts on a block boundary.
pub(super) struct Chunk {
    pub(super) position: u64,
    length: usize,
    buffer: AlignedBuffer,
    pool: Arc<BufferPool>,
}

impl Chunk {
    pub(super) fn bytes(&self) -> &[u8] {
        self.buffer.as_slice().split_at(self.length).0
    }

    /// Returns the bytes, padded with zeros to the end of the last block.
    pub(super) fn blocks(&mut self, block_bytes: usize) -> &[u8] {
        let (blocks, _) = self.buffer.as_mut_slice().split_at_mut(self.length.next_multiple_of(block_bytes));
        blocks.split_at_mut(self.length).1.fill(0);
        blocks
    }

    /// Returns the buffer of a written piece to the pool.
    pub(super) fn recycle(self) {
        self.pool.free.lock().push(self.buffer);
    }

    /// Appends as many bytes as fit and returns their number.
    fn extend(&mut self, bytes: &[u8]) -> usize {
        let (_, room) = self.buffer.as_mut_slice().split_at_mut(self.length);
        let count = room.len().min(bytes.len());
        room.split_at_mut(count).0.copy_from_slice(bytes.split_at(count).0);
        self.length += count;
        count
    }
}

/// Bytes appended to a file that are not written yet.
pub(super) struct WriteBuffer {
    block_bytes: usize,
    end: u64,
    /// The previous piece's bytes in its partial last block.
    partial_block: Vec<u8>,
    filling: Option<Chunk>,
}

impl WriteBuffer {
    /// Creates an empty write buffer at `position`, which must be a block boundary.
    pub(super) fn at(position: u64, block_bytes: usize) -> Self {
        Self { block_bytes, end: position, partial_block: Vec::new(), filling: None }
    }

    /// Appends as many bytes as fit and returns their number.
    pub(super) fn append(
        &mut self,
        pool: &Arc<BufferPool>,
        position: u64,
        bytes: &[u8],
    ) -> DiskResult<usize> {
        assert!(
            position == self.end,
            "an append at byte {position} to a write buffer that ends at {}",
            self.end
        );
        let chunk = match &mut self.filling {
            Some(chunk) => chunk,
            None => {
                let buffer = pool.take(self.block_bytes)?;
                let pool = Arc::clone(pool);
                let position = self.end - self.partial_block.len() as u64;
                let chunk = self.filling.insert(Chunk { position, length: 0, buffer, pool });
                chunk.extend(&self.partial_block);
                chunk
            }
        };
        let count = chunk.extend(bytes);
        self.end += count as u64;
        Ok(count)
    }

    pub(super) fn is_half_full(&self) -> bool {
        self.filling.as_ref().is_some_and(|chunk| 2 * chunk.length >= chunk.buffer.as_slice().len())
    }

    /// Takes the piece to write, or returns `None` if nothing was appended since the last call.
    pub(super) fn take(&mut self) -> Option<Chunk> {
        let chunk = self.filling.take()?;
        chunk.bytes().chunks_exact(self.block_bytes).remainder().clone_into(&mut self.partial_block);
        Some(chunk)
    }
}
