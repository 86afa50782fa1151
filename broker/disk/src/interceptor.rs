//! A disk wrapper that lets an [`Interceptor`] replace some operations, and forwards the others.

use crate::{
    Caching, CopyOnWrite, DirectoryEntry, DirectoryLock, Disk, DiskFile, DiskResult, OpenMode, SharedDisk,
};
use bytes::Bytes;
use std::{path::Path, sync::Arc};

/// Replaces operations of a disk and of its files. Each method receives the wrapped disk or file, and calls it by default.
pub trait Interceptor: Send + Sync + 'static {
    /// Replaces [`Disk::read_dir`].
    fn read_dir(&self, disk: &dyn Disk, path: &Path) -> DiskResult<Vec<DirectoryEntry>> {
        disk.read_dir(path)
    }
    /// Replaces [`Disk::open`].
    fn open(
        &self,
        disk: &dyn Disk,
        path: &Path,
        mode: OpenMode,
        caching: Caching,
    ) -> DiskResult<Arc<dyn DiskFile>> {
        disk.open(path, mode, caching)
    }
    /// Replaces [`Disk::remove_file`].
    fn remove_file(&self, disk: &dyn Disk, path: &Path) -> DiskResult<()> {
        disk.remove_file(path)
    }
    /// Replaces [`Disk::sync_dir`].
    fn sync_dir(&self, disk: &dyn Disk, path: &Path) -> DiskResult<()> {
        disk.sync_dir(path)
    }
    /// Replaces [`DiskFile::read_at`].
    fn read_at(&self, file: &dyn DiskFile, position: u64, buffer: &mut [u8]) -> DiskResult<usize> {
        file.read_at(position, buffer)
    }
    /// Replaces [`DiskFile::prefault`].
    fn prefault(&self, file: &dyn DiskFile, position: u64, length: usize) -> DiskResult<()> {
        file.prefault(position, length)
    }
    /// Replaces [`DiskFile::write_at`].
    fn write_at(&self, file: &dyn DiskFile, position: u64, parts: &[&[u8]]) -> DiskResult<()> {
        file.write_at(position, parts)
    }
    /// Replaces [`DiskFile::allocate`].
    fn allocate(&self, file: &dyn DiskFile, position: u64, length: u64) -> DiskResult<()> {
        file.allocate(position, length)
    }
    /// Replaces [`DiskFile::sync_data`].
    fn sync_data(&self, file: &dyn DiskFile) -> DiskResult<()> {
        file.sync_data()
    }
    /// Replaces [`DiskFile::start_writeback`].
    fn start_writeback(&self, file: &dyn DiskFile, position: u64, length: u64) -> DiskResult<()> {
        file.start_writeback(position, length)
    }
}

/// Wraps a disk and every file that is opened through it.
///
/// [`Disk::together`] runs its calls in order, so that the interceptor sees a deterministic sequence, and
/// [`DiskFile::write_uncached`] becomes an ordinary write. Both cost throughput, so do not wrap a store's disk outside tests.
pub fn intercept(inner: SharedDisk, interceptor: impl Interceptor) -> SharedDisk {
    Arc::new(InterceptedDisk { inner, interceptor: Arc::new(interceptor) })
}

struct InterceptedDisk {
    inner: SharedDisk,
    interceptor: Arc<dyn Interceptor>,
}

impl Disk for InterceptedDisk {
    fn create_dir(&self, path: &Path) -> DiskResult<()> {
        self.inner.create_dir(path)
    }
    fn read_dir(&self, path: &Path) -> DiskResult<Vec<DirectoryEntry>> {
        self.interceptor.read_dir(&*self.inner, path)
    }
    fn exists(&self, path: &Path) -> DiskResult<bool> {
        self.inner.exists(path)
    }
    fn open(&self, path: &Path, mode: OpenMode, caching: Caching) -> DiskResult<Arc<dyn DiskFile>> {
        let inner = self.interceptor.open(&*self.inner, path, mode, caching)?;
        Ok(Arc::new(InterceptedFile { inner, interceptor: Arc::clone(&self.interceptor) }))
    }
    fn rename(&self, from: &Path, to: &Path) -> DiskResult<()> {
        self.inner.rename(from, to)
    }
    fn remove_file(&self, path: &Path) -> DiskResult<()> {
        self.interceptor.remove_file(&*self.inner, path)
    }
    fn remove_dir(&self, path: &Path) -> DiskResult<()> {
        self.inner.remove_dir(path)
    }
    fn sync_dir(&self, path: &Path) -> DiskResult<()> {
        self.interceptor.sync_dir(&*self.inner, path)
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
    fn mount_id(&self, directory: &Path) -> Option<String> {
        self.inner.mount_id(directory)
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

struct InterceptedFile {
    inner: Arc<dyn DiskFile>,
    interceptor: Arc<dyn Interceptor>,
}

impl DiskFile for InterceptedFile {
    fn path(&self) -> &Path {
        self.inner.path()
    }
    fn len(&self) -> DiskResult<u64> {
        self.inner.len()
    }
    fn read_at(&self, position: u64, buffer: &mut [u8]) -> DiskResult<usize> {
        self.interceptor.read_at(&*self.inner, position, buffer)
    }
    fn write_at(&self, position: u64, parts: &[&[u8]]) -> DiskResult<()> {
        self.interceptor.write_at(&*self.inner, position, parts)
    }
    fn allocate(&self, position: u64, length: u64) -> DiskResult<()> {
        self.interceptor.allocate(&*self.inner, position, length)
    }
    fn set_len(&self, length: u64) -> DiskResult<()> {
        self.inner.set_len(length)
    }
    fn sync_data(&self) -> DiskResult<()> {
        self.interceptor.sync_data(&*self.inner)
    }
    fn start_writeback(&self, position: u64, length: u64) -> DiskResult<()> {
        self.interceptor.start_writeback(&*self.inner, position, length)
    }
    fn finish_writeback(&self, position: u64, length: u64) -> DiskResult<()> {
        self.inner.finish_writeback(position, length)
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
    fn start_read(&self, position: u64, length: usize) {
        self.inner.start_read(position, length);
    }
    fn prefault(&self, position: u64, length: usize) -> DiskResult<()> {
        self.interceptor.prefault(&*self.inner, position, length)
    }
    fn release(&self, position: u64, length: u64) {
        self.inner.release(position, length);
    }
    fn trim_map(&self) {
        self.inner.trim_map();
    }
}
