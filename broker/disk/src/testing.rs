//! For tests: a disk that calls a hook before it opens, changes or removes a file. The hook can count the operation,
//! fail it, or run other code at exactly that point.

use crate::{Caching, Disk, DiskFile, DiskResult, Interceptor, OpenMode, SharedDisk, intercept};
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
pub struct HookedDisk {
    hook: Box<dyn Hook>,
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
        intercept(inner, Self { hook: Box::new(hook) })
    }
}

impl Interceptor for HookedDisk {
    fn open(
        &self,
        disk: &dyn Disk,
        path: &Path,
        mode: OpenMode,
        caching: Caching,
    ) -> DiskResult<Arc<dyn DiskFile>> {
        self.hook.before(DiskOp::Open(mode), path)?;
        disk.open(path, mode, caching)
    }
    fn remove_file(&self, disk: &dyn Disk, path: &Path) -> DiskResult<()> {
        self.hook.before(DiskOp::Remove, path)?;
        disk.remove_file(path)
    }
    fn sync_dir(&self, disk: &dyn Disk, path: &Path) -> DiskResult<()> {
        self.hook.before(DiskOp::SyncDir, path)?;
        disk.sync_dir(path)
    }
    fn write_at(&self, file: &dyn DiskFile, position: u64, parts: &[&[u8]]) -> DiskResult<()> {
        self.hook.before(DiskOp::Write, file.path())?;
        if self.hook.skips(DiskOp::Write, file.path()) { Ok(()) } else { file.write_at(position, parts) }
    }
    fn allocate(&self, file: &dyn DiskFile, position: u64, length: u64) -> DiskResult<()> {
        self.hook.before(DiskOp::Allocate, file.path())?;
        file.allocate(position, length)
    }
    fn sync_data(&self, file: &dyn DiskFile) -> DiskResult<()> {
        self.hook.before(DiskOp::Sync, file.path())?;
        if self.hook.skips(DiskOp::Sync, file.path()) { Ok(()) } else { file.sync_data() }
    }
    fn start_writeback(&self, file: &dyn DiskFile, position: u64, length: u64) -> DiskResult<()> {
        if self.hook.skips(DiskOp::Sync, file.path()) {
            Ok(())
        } else {
            file.start_writeback(position, length)
        }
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
