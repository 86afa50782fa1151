//! Appends that bypass the page cache. Filling the cache is the most expensive part of an append, and is useless for a
//! log without readers, such as a follower's. The end of such a log collects in a *write buffer* and is written
//! with large direct I/O writes.
//!
//! Invariants:
//! * A write buffer behaves like dirty pages of its file. A sync writes it first, and a read sees it. A crash loses it,
//!   but the journal holds whatever part was acknowledged.
//! * Few files have a write buffer, and none keeps it for long without appends.
//!
//! Leaders bypass the cache only with `cache-bypass=unread`, because a consumer that starts shortly after its producer
//! would wait for the disk.

mod activity;
mod buffer;
mod file;

pub(crate) use activity::LogActivity;
pub(crate) use file::DirectWriteFile;

use crate::options::WriteBufferOptions;
use buffer::BufferPool;
use cairn_base::clock::Monotonic;
use cairn_disk::{DiskFile as _, DiskResult};
use parking_lot::Mutex;
use std::{path::Path, sync::Arc, time::Duration};

/// A write buffer is closed after this long without an append.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// The files of one store that may have a write buffer.
pub(crate) struct WriteBuffers {
    files_max: usize,
    pool: Arc<BufferPool>,
    leases: Mutex<Vec<Arc<BufferLease>>>,
}

/// A buffer lease: permission for a file to have a write buffer. It is not revoked while a caller holds a reference to
/// it.
pub(crate) struct BufferLease {
    file: Arc<DirectWriteFile>,
    /// Keeps alive the handle through which other code finds the file. A newly opened handle would not see the write
    /// buffer.
    _handle: Arc<dyn Send + Sync>,
    pool: Arc<BufferPool>,
    used_at: Mutex<Monotonic>,
}

impl BufferLease {
    /// Appends to the file's write buffer. The file must have space allocated up to the end of the last block.
    ///
    /// # Errors
    /// An I/O operation failed, now or in an earlier flush of the buffer.
    pub(crate) fn append(&self, position: u64, parts: &[&[u8]]) -> DiskResult<()> {
        self.file.append(&self.pool, position, parts)
    }
}

impl WriteBuffers {
    pub(crate) fn new(options: &WriteBufferOptions) -> Self {
        let pool = Arc::new(BufferPool::new(options.buffer_bytes));
        Self { files_max: options.files_max, pool, leases: Mutex::default() }
    }

    /// Returns the lease for one append to this file, or `None` if other files hold all leases. A file keeps its lease,
    /// because switching between cached and direct writes costs more than either.
    pub(crate) fn lease(
        &self,
        file: &Arc<DirectWriteFile>,
        handle: Arc<dyn Send + Sync>,
        now: Monotonic,
    ) -> Option<Arc<BufferLease>> {
        let mut leases = self.leases.lock();
        if let Some(lease) = leases.iter().find(|lease| Arc::ptr_eq(&lease.file, file)) {
            *lease.used_at.lock() = now;
            return Some(Arc::clone(lease));
        }
        if leases.len() >= self.files_max {
            return None;
        }
        let file = Arc::clone(file);
        let pool = Arc::clone(&self.pool);
        leases.push(Arc::new(BufferLease { file, _handle: handle, pool, used_at: Mutex::new(now) }));
        leases.last().cloned()
    }

    fn files_where(&self, is_wanted: impl Fn(&BufferLease) -> bool) -> Vec<Arc<DirectWriteFile>> {
        self.leases
            .lock()
            .iter()
            .filter(|lease| is_wanted(lease))
            .map(|lease| Arc::clone(&lease.file))
            .collect()
    }

    /// Closes the write buffer of the segment at `path`, so that all appended data is in the file. Call before opening
    /// a segment by name.
    ///
    /// # Errors
    /// A flush of its write buffer has failed.
    pub(crate) fn close_buffer_of(&self, path: &Path) -> DiskResult<()> {
        self.files_where(|lease| lease.file.path() == path).iter().try_for_each(|file| file.close_buffer())
    }

    /// Flushes half-full write buffers, so that appends need not wait for that, and closes idle ones. Returns whether
    /// any leases remain.
    ///
    /// # Errors
    /// A flush of a write buffer has failed, now or earlier on behalf of a reader.
    pub(crate) fn maintain(&self, now: Monotonic) -> DiskResult<bool> {
        let is_idle = |lease: &BufferLease| now.since(*lease.used_at.lock()) >= IDLE_TIMEOUT;
        self.leases.lock().iter().try_for_each(|lease| lease.file.check_failure())?;
        self.files_where(|lease| lease.file.is_half_full())
            .iter()
            .try_for_each(|file| file.flush_buffer())?;
        self.files_where(is_idle).iter().try_for_each(|file| file.close_buffer())?;
        let mut leases = self.leases.lock();
        let is_expired = |lease: &mut Arc<BufferLease>| {
            is_idle(lease) && Arc::get_mut(lease).is_some() && !lease.file.has_buffer()
        };
        // Closing an unlinked file is slow, so do it after releasing the lock.
        let _closed_later: Vec<_> = leases.extract_if(.., is_expired).collect();
        let left = leases.len();
        drop(leases);
        self.pool.shrink_to(2 * left);
        Ok(left > 0)
    }
}
