//! A segment's file together with its write buffer. Reading buffered bytes, or changing the file in any other way,
//! first closes the buffer by writing it to the page cache. Cached and direct writes are therefore never in flight
//! together, and no byte that a reader holds is rewritten.
//!
//! A failed flush of the buffer is permanent: every later write and sync fails too. The buffered data is then read from
//! memory.
//!
//! A file without a write buffer may have [staged](super::staged) bytes instead.

use super::{
    buffer::{BufferPool, Chunk, WriteBuffer},
    staged::Staged,
};
use crate::options::{Planted, StoreBug};
use bytes::Bytes;
use cairn_disk::{DiskError, DiskErrorKind, DiskFile, DiskResult};
use parking_lot::Mutex;
use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

const NO_BUFFER: u64 = u64::MAX;

/// A file that may have a write buffer or staged bytes. Without either, the overhead is two atomic loads.
pub(crate) struct DirectWriteFile {
    file: Arc<dyn DiskFile>,
    /// Held while a write buffer is opened, flushed or closed. Locked before `write_buffer`.
    writing: Mutex<Option<Failure>>,
    /// Never held during disk I/O, so appends continue while a piece is written.
    write_buffer: Mutex<Option<WriteBuffer>>,
    /// Bytes below this position are in the file and will not be rewritten. Changed only under `writing`.
    buffered_from: AtomicU64,
    staged: Staged,
    planted: Planted,
}

struct Failure {
    error: DiskError,
    /// All data from `buffered_from` on, in order.
    chunks: Vec<Chunk>,
}

impl DirectWriteFile {
    pub(crate) fn new(file: Arc<dyn DiskFile>, planted: Planted) -> Self {
        Self {
            file,
            writing: Mutex::new(None),
            write_buffer: Mutex::new(None),
            buffered_from: AtomicU64::new(NO_BUFFER),
            staged: Staged::new(),
            planted,
        }
    }

    pub(crate) fn has_buffer(&self) -> bool {
        self.buffered_from.load(Ordering::Acquire) != NO_BUFFER
    }

    pub(super) fn has_staged(&self) -> bool {
        !self.staged.is_empty()
    }

    /// Appends without disk I/O, or returns `false`. Must not overlap with another append.
    pub(super) fn stage(&self, position: u64, parts: &[&[u8]], padding: &'static [u8]) -> bool {
        !self.has_buffer() && self.staged.push(position, parts, padding)
    }

    /// Writes the staged bytes to the page cache.
    pub(super) fn write_staged(&self) -> DiskResult<()> {
        self.staged.write(&*self.file)
    }

    /// Returns the error of a failed flush. Does not wait for a flush in flight.
    pub(super) fn check_failure(&self) -> DiskResult<()> {
        self.writing.try_lock().map_or(Ok(()), |failure| check(&failure))
    }

    pub(super) fn is_half_full(&self) -> bool {
        self.write_buffer.lock().as_ref().is_some_and(WriteBuffer::is_half_full)
    }

    /// Appends to the write buffer. Calls must not overlap, and `position` must be the end of the data written so far.
    pub(super) fn append(
        &self,
        pool: &Arc<BufferPool>,
        mut position: u64,
        parts: &[&[u8]],
    ) -> DiskResult<()> {
        self.write_staged()?;
        for mut rest in parts.iter().copied() {
            while !rest.is_empty() {
                let taken = self
                    .write_buffer
                    .lock()
                    .as_mut()
                    .map(|write_buffer| write_buffer.append(pool, position, rest));
                let count = match taken.transpose()? {
                    None => self.start_buffer(position, rest)?,
                    Some(0) => self.flush_buffer().map(|()| 0)?,
                    Some(count) => count,
                };
                position += count as u64;
                rest = rest.split_at(count).1;
            }
        }
        Ok(())
    }

    /// Opens a write buffer, which must begin on a block boundary. Writes any bytes before the boundary through the
    /// page cache instead, and returns their number.
    fn start_buffer(&self, position: u64, bytes: &[u8]) -> DiskResult<usize> {
        let failure = self.writing.lock();
        check(&failure)?;
        let block_bytes = self.file.block_bytes();
        let count = count_below(position.next_multiple_of(block_bytes as u64), position, bytes.len());
        if count > 0 {
            self.file.write_at(position, &[bytes.split_at(count).0])?;
        } else {
            self.buffered_from.store(position, Ordering::Release);
            *self.write_buffer.lock() = Some(WriteBuffer::at(position, block_bytes));
        }
        Ok(count)
    }

    /// Writes the buffered bytes with direct I/O. The write buffer stays open.
    pub(crate) fn flush_buffer(&self) -> DiskResult<()> {
        let mut failure = self.writing.lock();
        check(&failure)?;
        let Some(mut chunk) = self.write_buffer.lock().as_mut().and_then(WriteBuffer::take) else {
            return Ok(());
        };
        let block_bytes = self.file.block_bytes();
        let end = chunk.position + chunk.bytes().len() as u64;
        let written = self.file.write_uncached(chunk.position, chunk.blocks(block_bytes));
        self.after_write(&mut failure, chunk, written)?;
        // Only after the write, because readers take everything below this position from the file without a lock.
        self.buffered_from.store(end - end % block_bytes as u64, Ordering::Release);
        Ok(())
    }

    /// Writes the buffered bytes to the page cache and closes the buffer.
    pub(super) fn close_buffer(&self) -> DiskResult<()> {
        if !self.has_buffer() {
            return Ok(());
        }
        let mut failure = self.writing.lock();
        check(&failure)?;
        let write_buffer = self.write_buffer.lock().take();
        if let Some(chunk) = write_buffer.and_then(|mut write_buffer| write_buffer.take()) {
            let written = self.file.write_at(chunk.position, &[chunk.bytes()]);
            self.after_write(&mut failure, chunk, written)?;
        }
        self.buffered_from.store(NO_BUFFER, Ordering::Release);
        Ok(())
    }

    fn after_write(
        &self,
        failure: &mut Option<Failure>,
        chunk: Chunk,
        written: DiskResult<()>,
    ) -> DiskResult<()> {
        match written {
            Ok(()) => chunk.recycle(),
            Err(error) => {
                let later = self.write_buffer.lock().take().and_then(|mut write_buffer| write_buffer.take());
                // Report a permanent failure, because a caller would treat lack of space as retryable.
                let error = DiskError { kind: DiskErrorKind::Failed, ..error };
                *failure = Some(Failure { error, chunks: [chunk].into_iter().chain(later).collect() });
            }
        }
        check(failure)
    }

    /// Returns how many bytes of the range lie before the write buffer.
    fn bytes_before_buffer(&self, position: u64, length: usize) -> usize {
        count_below(self.buffered_from.load(Ordering::Acquire), position, length)
    }

    /// Closes the write buffer if the range overlaps it. Returns how much of the range is in the file: all of it,
    /// unless a write failed.
    fn make_readable(&self, position: u64, length: usize) -> usize {
        let is_in_file = self.bytes_before_buffer(position, length) == length || self.close_buffer().is_ok();
        if is_in_file { length } else { self.bytes_before_buffer(position, length) }
    }

    /// Fills `buffer` from the data whose write failed, starting at `position`. Returns the number of bytes copied.
    fn read_failed(&self, position: u64, buffer: &mut [u8]) -> usize {
        let mut filled = 0;
        for chunk in self.writing.lock().iter().flat_map(|failure| &failure.chunks) {
            let skipped = count_below(position + filled as u64, chunk.position, chunk.bytes().len());
            let bytes = chunk.bytes().split_at(skipped).1;
            let room = buffer.split_at_mut(filled).1;
            let count = bytes.len().min(room.len());
            room.split_at_mut(count).0.copy_from_slice(bytes.split_at(count).0);
            filled += count;
        }
        filled
    }
}

fn check(failure: &Option<Failure>) -> DiskResult<()> {
    failure.as_ref().map_or(Ok(()), |failure| Err(failure.error.clone()))
}

/// Returns how many bytes of a range lie below `limit`.
fn count_below(limit: u64, position: u64, length: usize) -> usize {
    usize::try_from(limit.saturating_sub(position)).map_or(length, |count| count.min(length))
}

impl DiskFile for DirectWriteFile {
    fn path(&self) -> &Path {
        self.file.path()
    }

    fn len(&self) -> DiskResult<u64> {
        self.file.len()
    }

    fn read_at(&self, position: u64, buffer: &mut [u8]) -> DiskResult<usize> {
        if let Some((before, staged)) = self.staged.copy(position, buffer.len()) {
            let count = self.file.read_at(position, buffer)?;
            buffer.split_at_mut(before).1.split_at_mut(staged.len()).0.copy_from_slice(&staged);
            return Ok(count);
        }
        let (in_file, failed) = buffer.split_at_mut(self.make_readable(position, buffer.len()));
        let count = self.file.read_at(position, in_file)?;
        let has_unwritten = count == in_file.len() && !failed.is_empty();
        Ok(if has_unwritten { count + self.read_failed(position + count as u64, failed) } else { count })
    }

    fn write_at(&self, position: u64, parts: &[&[u8]]) -> DiskResult<()> {
        self.write_staged()?;
        self.close_buffer()?;
        self.file.write_at(position, parts)
    }

    fn allocate(&self, position: u64, length: u64) -> DiskResult<()> {
        // The kernel blocks writes to the file meanwhile, so leave none to the committer.
        self.write_staged()?;
        self.file.allocate(position, length)
    }

    fn set_len(&self, length: u64) -> DiskResult<()> {
        self.write_staged()?;
        self.close_buffer()?;
        self.file.set_len(length)
    }

    fn sync_data(&self) -> DiskResult<()> {
        self.write_staged()?;
        if !self.planted.is(StoreBug::WriteBufferNotSynced) {
            self.flush_buffer()?;
        }
        self.file.sync_data()
    }

    fn start_writeback(&self, position: u64, length: u64) -> DiskResult<()> {
        self.file.start_writeback(position, length)
    }

    fn finish_writeback(&self, position: u64, length: u64) -> DiskResult<()> {
        self.file.finish_writeback(position, length)
    }

    fn block_bytes(&self) -> usize {
        self.file.block_bytes()
    }

    fn slice(&self, position: u64, length: usize) -> DiskResult<Bytes> {
        if let Some((before, mut staged)) = self.staged.copy(position, length) {
            staged.resize(length - before, 0);
            if before > 0 {
                staged = [&*self.file.slice(position, before)?, &*staged].concat();
            }
            return Ok(staged.into());
        }
        if self.make_readable(position, length) == length {
            return self.file.slice(position, length);
        }
        let mut copy = vec![0; length];
        self.read_at(position, &mut copy)?;
        Ok(copy.into())
    }

    fn is_resident(&self, position: u64, length: usize) -> DiskResult<bool> {
        let length = count_below(self.staged.start(), position, length);
        Ok(self.bytes_before_buffer(position, length) == length && self.file.is_resident(position, length)?)
    }

    fn start_read(&self, position: u64, length: usize) {
        self.file.start_read(position, self.bytes_before_buffer(position, length));
    }

    fn prefault(&self, position: u64, length: usize) -> DiskResult<()> {
        self.file.prefault(position, self.make_readable(position, length))
    }

    fn release(&self, position: u64, length: u64) {
        self.file.release(position, length);
    }

    fn trim_map(&self) {
        self.file.trim_map();
    }
}
