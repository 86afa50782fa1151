//! For tests: a disk that calls a hook before it opens, changes or removes a file. The hook can count the operation,
//! fail it, or run other code at exactly that point.

use crate::{Caching, DirectoryEntry, DirectoryLock, Disk, DiskFile, DiskResult, OpenMode, SharedDisk};
use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// The operation that is about to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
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
    SyncNames,
}

type Ask = dyn Fn(Step, &Path) -> DiskResult<()> + Send + Sync;

/// A disk with a hook. If the hook returns an error, the call returns it and does nothing.
pub struct AskingDisk {
    inner: SharedDisk,
    ask: Arc<Ask>,
}

impl AskingDisk {
    /// Wraps a disk.
    pub fn shared(
        inner: SharedDisk,
        ask: impl Fn(Step, &Path) -> DiskResult<()> + Send + Sync + 'static,
    ) -> SharedDisk {
        Arc::new(Self { inner, ask: Arc::new(ask) })
    }
}

impl Disk for AskingDisk {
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
        (self.ask)(Step::Open(mode), path)?;
        let inner = self.inner.open(path, mode, caching)?;
        Ok(Arc::new(AskingFile { inner, ask: Arc::clone(&self.ask) }))
    }
    fn rename(&self, from: &Path, to: &Path) -> DiskResult<()> {
        self.inner.rename(from, to)
    }
    fn remove_file(&self, path: &Path) -> DiskResult<()> {
        (self.ask)(Step::Remove, path)?;
        self.inner.remove_file(path)
    }
    fn remove_dir(&self, path: &Path) -> DiskResult<()> {
        self.inner.remove_dir(path)
    }
    fn sync_dir(&self, path: &Path) -> DiskResult<()> {
        (self.ask)(Step::SyncNames, path)?;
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
}

struct AskingFile {
    inner: Arc<dyn DiskFile>,
    ask: Arc<Ask>,
}

impl DiskFile for AskingFile {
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
        (self.ask)(Step::Write, self.path())?;
        self.inner.write_at(position, parts)
    }
    fn allocate(&self, position: u64, length: u64) -> DiskResult<()> {
        (self.ask)(Step::Allocate, self.path())?;
        self.inner.allocate(position, length)
    }
    fn set_len(&self, length: u64) -> DiskResult<()> {
        self.inner.set_len(length)
    }
    fn sync_data(&self) -> DiskResult<()> {
        (self.ask)(Step::Sync, self.path())?;
        self.inner.sync_data()
    }
    fn start_writeback(&self, position: u64, length: u64) -> DiskResult<()> {
        self.inner.start_writeback(position, length)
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
}

/// The longest stall, so that a wrongly blocked thread fails its test instead of hanging it.
const STALL_MAX: Duration = Duration::from_secs(10);

/// Stalls a disk at a chosen step.
#[derive(Default)]
pub struct Stall {
    hangs: Mutex<Hangs>,
    changed: Condvar,
}

#[derive(Default)]
struct Hangs {
    /// The step to stall, and the directory whose files are affected.
    at: Option<(Step, PathBuf)>,
    is_met: bool,
}

impl Stall {
    /// Wraps a disk so that this `Stall` controls it.
    pub fn disk(self: &Arc<Self>, inner: SharedDisk) -> SharedDisk {
        let stall = Arc::clone(self);
        let ask = move |step, path: &Path| {
            stall.meet(step, path);
            Ok(())
        };
        AskingDisk::shared(inner, ask)
    }

    fn meet(&self, step: Step, path: &Path) {
        let mut hangs = self.hangs.lock();
        while hangs.at.as_ref().is_some_and(|(at, below)| *at == step && path.starts_with(below)) {
            hangs.is_met = true;
            self.changed.notify_all();
            if self.changed.wait_for(&mut hangs, STALL_MAX).timed_out() {
                hangs.at = None;
            }
        }
    }

    /// Starts stalling `step` for files under `below`.
    pub fn begin(&self, step: Step, below: &Path) {
        *self.hangs.lock() = Hangs { at: Some((step, below.to_path_buf())), is_met: false };
    }

    /// Waits until a thread is stalled.
    pub fn wait_until_met(&self) {
        let mut hangs = self.hangs.lock();
        while !hangs.is_met {
            let is_late = self.changed.wait_for(&mut hangs, STALL_MAX).timed_out();
            assert!(hangs.is_met || !is_late, "no thread reached the stalled step");
        }
    }

    /// Ends the stall. Returns `false` if it had already timed out, because a thread that should have continued was
    /// blocked too.
    pub fn end(&self) -> bool {
        let still_hung = self.hangs.lock().at.take().is_some();
        self.changed.notify_all();
        still_hung
    }
}
