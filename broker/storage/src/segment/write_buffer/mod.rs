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
//!
//! Small appends through the page cache wait in memory too, but only for their commit group: see [`staged`].

mod activity;
mod buffer;
mod file;
mod staged;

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
/// The most files with staged bytes. Their writes delay the commit group, so further appends write in their own threads.
const STAGED_FILES_MAX: usize = 64;

/// Keeps alive the handle through which other code finds a file. A newly opened handle would not see its bytes in memory.
type Handle = Arc<dyn Send + Sync>;

/// The files of one store that may have a write buffer.
pub(crate) struct WriteBuffers {
    files_max: usize,
    pool: Arc<BufferPool>,
    leases: Mutex<Vec<Arc<BufferLease>>>,
    pub(crate) staged: Arc<StagedFiles>,
}

/// The files of one store that have staged bytes. The lock is never held during disk I/O.
#[derive(Default)]
pub(crate) struct StagedFiles(Mutex<Vec<(Arc<DirectWriteFile>, Handle)>>);

impl StagedFiles {
    /// Appends to a file's staged bytes, without disk I/O. Returns `false` if there is no room, or the file has a write buffer.
    /// The file must have space allocated for `parts` and `padding`.
    pub(crate) fn stage(
        &self,
        file: &Arc<DirectWriteFile>,
        handle: Handle,
        position: u64,
        parts: &[&[u8]],
        padding: &'static [u8],
    ) -> bool {
        let mut files = self.0.lock();
        let is_listed = files.iter().any(|(listed, _)| Arc::ptr_eq(listed, file));
        let is_staged = (is_listed || files.len() < STAGED_FILES_MAX) && file.stage(position, parts, padding);
        if is_staged && !is_listed {
            files.push((Arc::clone(file), handle));
        }
        is_staged
    }

    /// Writes the bytes that the wanted files staged before this call.
    ///
    /// # Errors
    /// A write of staged bytes has failed, now or earlier.
    pub(crate) fn write(&self, is_wanted: impl Fn(&Path) -> bool) -> DiskResult<()> {
        // The files stay listed meanwhile, so that a concurrent call waits for their writes.
        let wanted: Vec<_> =
            self.0.lock().iter().filter(|(file, _)| is_wanted(file.path())).cloned().collect();
        wanted.iter().try_for_each(|(file, _)| file.write_staged())?;
        // Closing an unlinked file is slow, so do it after releasing the lock.
        let _closed_later: Vec<_> = self.0.lock().extract_if(.., |(file, _)| !file.has_staged()).collect();
        Ok(())
    }
}

/// A buffer lease: permission for a file to have a write buffer. It is not revoked while a caller holds a reference to
/// it.
pub(crate) struct BufferLease {
    file: Arc<DirectWriteFile>,
    _handle: Handle,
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
        Self { files_max: options.files_max, pool, leases: Mutex::default(), staged: Arc::default() }
    }

    /// Returns the lease for one append to this file, or `None` if other files hold all leases. A file keeps its lease,
    /// because switching between cached and direct writes costs more than either.
    pub(crate) fn lease(
        &self,
        file: &Arc<DirectWriteFile>,
        handle: Handle,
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

    /// Writes the staged bytes of the segment at `path` and closes its write buffer, so that all appended data is in the file.
    /// Call before opening a segment by name.
    ///
    /// # Errors
    /// One of these writes has failed, now or earlier.
    pub(crate) fn close_buffer_of(&self, path: &Path) -> DiskResult<()> {
        self.staged.write(|staged| staged == path)?;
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
