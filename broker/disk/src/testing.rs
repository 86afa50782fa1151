//! For tests: a disk that calls a hook before it opens, changes or removes a file. The hook can count the operation,
//! fail it, or run other code at exactly that point.

use crate::{
    Caching, CopyOnWrite, DirectoryEntry, DirectoryLock, Disk, DiskFile, DiskResult, OpenMode, SharedDisk,
};
use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// The operation that is about to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskOp {
    /// Opening or creating a file.
    Open(OpenMode),
    /// Allocating blocks of a file.
    Allocate,
    /// Writing to a file.
    Write,
    /// A sync of a file's data.
    Sync,
    /// Removing a file.
    Remove,
    /// A sync of a directory's entries.
    SyncDir,
}

/// Decides what a [`HookedDisk`] does with an operation.
pub(crate) trait Hook: Send + Sync + 'static {
    /// Runs before the operation. An error fails the operation.
    fn before(&self, _operation: DiskOp, _path: &Path) -> DiskResult<()> {
        Ok(())
    }

    /// Returns whether a file's write or sync reports success without running. Write-back is skipped if syncs are.
    fn skips(&self, _operation: DiskOp, _path: &Path) -> bool {
        false
    }
}

impl<F: Fn(DiskOp, &Path) -> DiskResult<()> + Send + Sync + 'static> Hook for F {
    fn before(&self, operation: DiskOp, path: &Path) -> DiskResult<()> {
        self(operation, path)
    }
}

/// A disk with a hook. If the hook returns an error, the call returns it and does nothing.
///
/// [`Disk::together`] runs its calls in order, so that the hook sees a deterministic sequence.
/// [`DiskFile::write_uncached`] becomes an ordinary write.
pub struct HookedDisk {
    inner: SharedDisk,
    hook: Arc<dyn Hook>,
}

impl HookedDisk {
    /// Wraps a disk.
    pub fn shared(
        inner: SharedDisk,
        hook: impl Fn(DiskOp, &Path) -> DiskResult<()> + Send + Sync + 'static,
    ) -> SharedDisk {
        Self::with_hook(inner, hook)
    }

    pub(crate) fn with_hook(inner: SharedDisk, hook: impl Hook) -> SharedDisk {
        Arc::new(Self { inner, hook: Arc::new(hook) })
    }
}

impl Disk for HookedDisk {
    fn create_dir(&self, path: &Path) -> DiskResult<()> {
        self.inner.create_dir(path)
    }
    fn read_dir(&self, path: &Path) -> DiskResult<Vec<DirectoryEntry>> {
        self.inner.read_dir(path)
    }
    fn exists(&self, path: &Path) -> DiskResult<bool> {
        self.inner.exists(path)
    }
    fn open(&self, path: &Path, mode: OpenMode, caching: Caching) -> DiskResult<Arc<dyn DiskFile>> {
        self.hook.before(DiskOp::Open(mode), path)?;
        let inner = self.inner.open(path, mode, caching)?;
        Ok(Arc::new(HookedFile { inner, hook: Arc::clone(&self.hook) }))
    }
    fn rename(&self, from: &Path, to: &Path) -> DiskResult<()> {
        self.inner.rename(from, to)
    }
    fn remove_file(&self, path: &Path) -> DiskResult<()> {
        self.hook.before(DiskOp::Remove, path)?;
        self.inner.remove_file(path)
    }
    fn remove_dir(&self, path: &Path) -> DiskResult<()> {
        self.inner.remove_dir(path)
    }
    fn sync_dir(&self, path: &Path) -> DiskResult<()> {
        self.hook.before(DiskOp::SyncDir, path)?;
        self.inner.sync_dir(path)
    }
    fn free_bytes(&self, path: &Path) -> DiskResult<u64> {
        self.inner.free_bytes(path)
    }
    fn total_bytes(&self, path: &Path) -> DiskResult<u64> {
        self.inner.total_bytes(path)
    }
    fn lock_dir(&self, path: &Path) -> DiskResult<DirectoryLock> {
        self.inner.lock_dir(path)
    }
    fn boot_id(&self) -> Option<String> {
        self.inner.boot_id()
    }
    fn disable_copy_on_write(&self, directory: &Path) -> DiskResult<CopyOnWrite> {
        self.inner.disable_copy_on_write(directory)
    }
    fn is_copy_on_write(&self, file: &Path) -> bool {
        self.inner.is_copy_on_write(file)
    }
    fn shares_blocks(&self, directory: &Path) -> bool {
        self.inner.shares_blocks(directory)
    }
    fn reclaim_space(&self, directory: &Path) {
        self.inner.reclaim_space(directory);
    }
}

struct HookedFile {
    inner: Arc<dyn DiskFile>,
    hook: Arc<dyn Hook>,
}

impl DiskFile for HookedFile {
    fn path(&self) -> &Path {
        self.inner.path()
    }
    fn len(&self) -> DiskResult<u64> {
        self.inner.len()
    }
    fn read_at(&self, position: u64, buffer: &mut [u8]) -> DiskResult<usize> {
        self.inner.read_at(position, buffer)
    }
    fn write_at(&self, position: u64, parts: &[&[u8]]) -> DiskResult<()> {
        self.hook.before(DiskOp::Write, self.path())?;
        if self.hook.skips(DiskOp::Write, self.path()) {
            Ok(())
        } else {
            self.inner.write_at(position, parts)
        }
    }
    fn allocate(&self, position: u64, length: u64) -> DiskResult<()> {
        self.hook.before(DiskOp::Allocate, self.path())?;
        self.inner.allocate(position, length)
    }
    fn set_len(&self, length: u64) -> DiskResult<()> {
        self.inner.set_len(length)
    }
    fn sync_data(&self) -> DiskResult<()> {
        self.hook.before(DiskOp::Sync, self.path())?;
        if self.hook.skips(DiskOp::Sync, self.path()) { Ok(()) } else { self.inner.sync_data() }
    }
    fn start_writeback(&self, position: u64, length: u64) -> DiskResult<()> {
        if self.hook.skips(DiskOp::Sync, self.path()) {
            Ok(())
        } else {
            self.inner.start_writeback(position, length)
        }
    }
    fn block_bytes(&self) -> usize {
        self.inner.block_bytes()
    }
    fn slice(&self, position: u64, length: usize) -> DiskResult<Bytes> {
        self.inner.slice(position, length)
    }
    fn is_resident(&self, position: u64, length: usize) -> DiskResult<bool> {
        self.inner.is_resident(position, length)
    }
    fn prefault(&self, position: u64, length: usize) -> DiskResult<()> {
        self.inner.prefault(position, length)
    }
    fn release(&self, position: u64, length: u64) {
        self.inner.release(position, length);
    }
}

/// The longest stall, so that a wrongly blocked thread fails its test instead of hanging it.
const STALL_MAX: Duration = Duration::from_secs(10);

/// Stalls a disk at a chosen step.
#[derive(Default)]
pub struct Stall {
    state: Mutex<StallState>,
    changed: Condvar,
}

#[derive(Default)]
struct StallState {
    /// The step to stall, and the directory whose files are affected.
    at: Option<(DiskOp, PathBuf)>,
    is_reached: bool,
}

impl Stall {
    /// Wraps a disk so that this `Stall` controls it.
    pub fn disk(self: &Arc<Self>, inner: SharedDisk) -> SharedDisk {
        let stall = Arc::clone(self);
        let hook = move |step, path: &Path| {
            stall.block_if_stalled(step, path);
            Ok(())
        };
        HookedDisk::shared(inner, hook)
    }

    fn block_if_stalled(&self, step: DiskOp, path: &Path) {
        let mut state = self.state.lock();
        while state.at.as_ref().is_some_and(|(at, directory)| *at == step && path.starts_with(directory)) {
            state.is_reached = true;
            self.changed.notify_all();
            if self.changed.wait_for(&mut state, STALL_MAX).timed_out() {
                state.at = None;
            }
        }
    }

    /// Starts stalling `step` for files under `directory`.
    pub fn begin(&self, step: DiskOp, directory: &Path) {
        *self.state.lock() = StallState { at: Some((step, directory.to_path_buf())), is_reached: false };
    }

    /// Waits until a thread is stalled.
    pub fn wait_until_stalled(&self) {
        let mut state = self.state.lock();
        while !state.is_reached {
            let timed_out = self.changed.wait_for(&mut state, STALL_MAX).timed_out();
            assert!(state.is_reached || !timed_out, "no thread reached the stalled step");
        }
    }

    /// Ends the stall. Returns `false` if it had already timed out, because a thread that should have continued was
    /// blocked too.
    pub fn end(&self) -> bool {
        let was_stalled = self.state.lock().at.take().is_some();
        self.changed.notify_all();
        was_stalled
    }
}
