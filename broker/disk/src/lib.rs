//! The only interface to the file system, and its guarantees after a crash.
//!
//! # The crash contract
//!
//! After a power cut, and as far as nothing below says otherwise, each of these is kept or lost **independently**:
//!
//! 1. Every 4 KiB page written since the last successful [`DiskFile::sync_data`] of that file: an old page, a new page,
//!    never a mixture. A write of several pages may persist any subset of them, in any order.
//! 2. Every change of a file's size and allocation ([`DiskFile::allocate`], [`DiskFile::set_len`], a write beyond the end)
//!    since its last successful sync. Bytes of an allocated range that were never written read as zero.
//! 3. Every creation, rename and removal of a name since the last successful [`Disk::sync_dir`] of the directory that
//!    holds the name. A rename is atomic: the target name leads to the old or to the new file, never to neither.
//!
//! `sync_data` makes the file's bytes, size and allocation durable, **not** its name. `sync_dir` makes the names in one
//! directory durable, **not** the files' contents. A successful sync covers what was written before it was called.
//!
//! A *failed* sync is final: pages written since the last success may be dropped while reads still show them, and a
//! second sync would report success without them. The caller never retries.
//!
//! A process crash (`kill -9`) without a power cut loses nothing that a call reported as done. A volume that
//! disconnects has a power cut of its own, although the host keeps running.
//!
//! # Invariants
//!
//! No call here runs on an async worker. Maps are never exposed: readers get [`Bytes`] that keep their map alive.

mod checksummed_text;
mod copy_on_write;
pub mod dir;
mod error;
#[doc(hidden)]
pub mod fuzz;
mod interceptor;
mod map;
mod mount;
mod os;
mod os_file;
#[cfg(feature = "planted-bugs")]
pub mod planted;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use copy_on_write::CopyOnWrite;
pub use dir::{CleanShutdown, DataDirectory, DirectoryError, DirectoryMeta, LastShutdown, LevelFile};
pub use error::{DiskError, DiskErrorKind, DiskResult};
pub use interceptor::{Interceptor, intercept};
pub use map::AlignedBuffer;
pub use os::OsDisk;

use bytes::Bytes;
use std::{path::Path, sync::Arc};

/// How to open a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// An existing file, for reading.
    Read,
    /// An existing file, for reading and writing.
    ReadWrite,
    /// A new file, for reading and writing; an existing one is an error.
    CreateNew,
    /// For reading and writing; created, or emptied if it exists.
    CreateOrTruncate,
}

/// Whether a file's reads and writes bypass the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caching {
    /// Through the page cache.
    Buffered,
    /// `O_DIRECT` where the file system takes it, else buffered. Offsets, lengths and memory must be multiples of
    /// [`DiskFile::block_bytes`]. Never mixed with buffered access to the same file.
    Direct,
}

/// One name in a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirectoryEntry {
    /// The name itself, without the directory. Names that are not UTF-8 are shown lossily; Cairn makes none.
    pub name: String,
    /// Whether it is a directory.
    pub is_directory: bool,
}

/// An operation that blocks on disk I/O.
pub type DiskCall<'a> = Box<dyn Fn() -> DiskResult<()> + Sync + 'a>;

/// A file system, real or simulated. Paths are absolute or relative to the process, as the caller likes.
pub trait Disk: Send + Sync + 'static {
    /// Creates one directory; its parent must exist. An existing one is left as it is.
    fn create_dir(&self, path: &Path) -> DiskResult<()>;
    /// The names in a directory, sorted.
    fn read_dir(&self, path: &Path) -> DiskResult<Vec<DirectoryEntry>>;
    /// Whether a file or directory of that name exists.
    fn exists(&self, path: &Path) -> DiskResult<bool>;
    /// Opens a file.
    fn open(&self, path: &Path, mode: OpenMode, caching: Caching) -> DiskResult<Arc<dyn DiskFile>>;
    /// Renames a file within the data directory, replacing the target atomically.
    fn rename(&self, from: &Path, to: &Path) -> DiskResult<()>;
    /// Removes a file's name. Slices of its map stay readable.
    fn remove_file(&self, path: &Path) -> DiskResult<()>;
    /// Removes an empty directory.
    fn remove_dir(&self, path: &Path) -> DiskResult<()>;
    /// Makes the entries of a directory durable. Never fails with `NoSpace`, because callers retry after that error.
    fn sync_dir(&self, path: &Path) -> DiskResult<()>;
    /// Bytes that an unprivileged writer could still allocate on this file system.
    fn free_bytes(&self, path: &Path) -> DiskResult<u64>;
    /// The size of this file system in bytes, free or not.
    fn total_bytes(&self, path: &Path) -> DiskResult<u64>;
    /// Locks a directory exclusively through a lock file in it. Fails if another process holds the lock.
    fn lock_dir(&self, path: &Path) -> DiskResult<DirectoryLock>;
    /// Identifies the mounted instance of a directory's file system, whose page cache holds the unsynced writes. The id changes
    /// with a reboot and, if the kernel reveals it, when the volume is mounted again. `None` where unknown.
    fn mount_id(&self, directory: &Path) -> Option<String>;
    /// Turns copy-on-write off for what is created in a directory from now on, if the file system has such a switch.
    fn disable_copy_on_write(&self, _directory: &Path) -> DiskResult<CopyOnWrite> {
        Ok(CopyOnWrite::Never)
    }
    /// Returns whether a file is copy-on-write on a file system that has such a switch; `false` if that cannot be determined.
    fn is_copy_on_write(&self, _file: &Path) -> bool {
        false
    }
    /// Returns whether a snapshot or a reflink copy holds blocks of a file in this directory; `false` if that cannot be
    /// determined.
    fn shares_blocks(&self, _directory: &Path) -> bool {
        false
    }
    /// Makes space that was just freed available, on a file system that holds it back until its next commit.
    fn reclaim_space(&self, _directory: &Path) {}
    /// Runs blocking disk operations: concurrently if that is faster, sequentially if the run must be deterministic.
    /// None is still running on return. After an error, some may not have run.
    fn together(&self, calls: &[DiskCall<'_>]) -> DiskResult<()> {
        calls.iter().try_for_each(|call| call())
    }
}

/// Held while a data directory is in use; releases the lock when dropped.
pub struct DirectoryLock(
    #[allow(dead_code, reason = "held for its drop")] pub Box<dyn std::any::Any + Send + Sync>,
);

impl std::fmt::Debug for DirectoryLock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DirectoryLock")
    }
}

/// An open file. All calls take positions; there is no cursor. Dropping it closes the file, slices of its map live on.
pub trait DiskFile: Send + Sync + 'static {
    /// The path that the file was opened with.
    fn path(&self) -> &Path;
    /// The length in bytes now.
    fn len(&self) -> DiskResult<u64>;
    /// Whether the file is empty.
    fn is_empty(&self) -> DiskResult<bool> {
        Ok(self.len()? == 0)
    }
    /// Reads as many bytes as the file has there, up to the buffer's length; the count read is short only at the end.
    fn read_at(&self, position: u64, buffer: &mut [u8]) -> DiskResult<usize>;
    /// Writes all the parts one after the other from `position`, in as few system calls as it takes.
    /// On an error any subset of the pages may have been written.
    fn write_at(&self, position: u64, parts: &[&[u8]]) -> DiskResult<()>;
    /// Like [`DiskFile::write_at`] on a buffered file, but bypasses the page cache if possible. Reads still see the
    /// data. Position, length and address must be multiples of [`DiskFile::block_bytes`], and no other write to the
    /// file may be in flight.
    fn write_uncached(&self, position: u64, blocks: &[u8]) -> DiskResult<()> {
        check_alignment("write", self.path(), self.block_bytes(), position, blocks)?;
        self.write_at(position, &[blocks])
    }
    /// Allocates `[position, position + length)` and extends the length over it; bytes never written read as zero.
    /// `NoSpace` is a rejection and changes nothing. File systems that cannot preallocate only extend the length.
    fn allocate(&self, position: u64, length: u64) -> DiskResult<()>;
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, length: u64) -> DiskResult<()>;
    /// Makes bytes, size and allocation durable (`fdatasync`).
    fn sync_data(&self) -> DiskResult<()>;
    /// Starts write-back of a range without waiting for it. Gives no guarantee.
    fn start_writeback(&self, position: u64, length: u64) -> DiskResult<()>;
    /// Waits for the write-back that was started in a range. Gives no guarantee. An error is as final as a failed sync,
    /// which would not report it again.
    fn finish_writeback(&self, _position: u64, _length: u64) -> DiskResult<()> {
        Ok(())
    }
    /// The alignment that direct reads and writes need, at least 4096.
    fn block_bytes(&self) -> usize;
    /// Returns bytes of the file, without copying on a real disk. The range must already be written or allocated. While
    /// the slice lives, the range must not be overwritten and the file must not be truncated below its end. Accessing
    /// the slice reads missing pages one at a time, so call [`DiskFile::is_resident`] or [`DiskFile::prefault`] first.
    fn slice(&self, position: u64, length: usize) -> DiskResult<Bytes>;
    /// Whether every page of the range is in memory, so that touching a slice of it does not read the disk.
    fn is_resident(&self, position: u64, length: usize) -> DiskResult<bool>;
    /// Starts reading exactly this range into the page cache, in large requests. Gives no guarantee.
    fn start_read(&self, _position: u64, _length: usize) {}
    /// Reads exactly this range into the page cache (blocking), so that a disk error becomes an error and not a signal.
    fn prefault(&self, position: u64, length: usize) -> DiskResult<()>;
    /// Advises that this range can leave the page cache, so that data read only once frees its memory. Gives no
    /// guarantee, and mapped pages stay.
    fn release(&self, _position: u64, _length: u64) {}
    /// Drops the file's map if reads have covered much of it, which frees its page tables. Slices stay valid, and the last one
    /// unmaps the file. The next read maps it again.
    fn trim_map(&self) {}
}

/// The file in a directory through which its lock is taken.
pub(crate) const LOCK_FILE: &str = "lock";

/// Rejects a direct access whose position, length or address is not block-aligned. Every disk implementation checks
/// this, so that code that works without direct I/O also works with it.
///
/// # Errors
/// `Failed`, with a description of the misalignment.
pub fn check_alignment(
    operation: &'static str,
    path: &Path,
    block_bytes: usize,
    position: u64,
    memory: &[u8],
) -> DiskResult<()> {
    let address = memory.as_ptr().addr();
    let block = block_bytes as u64;
    let length = memory.len();
    // Memory needs only page alignment, so an `AlignedBuffer` always qualifies.
    if position.is_multiple_of(block) && length.is_multiple_of(block_bytes) && address.is_multiple_of(4096) {
        return Ok(());
    }
    let detail = format!(
        "direct access wants multiples of {block_bytes} bytes, not position {position}, {length} bytes at {address:#x}"
    );
    Err(DiskError { kind: DiskErrorKind::Failed, operation, path: path.to_path_buf(), detail })
}

/// A shared handle to a disk.
pub type SharedDisk = Arc<dyn Disk>;

/// Replaces a small file atomically: temporary file, sync, rename, sync of the directory. After a crash the name leads to
/// the whole old or the whole new content.
///
/// # Errors
/// Any of the calls' errors; the old content is then still in place unless the rename was reported as done.
pub fn replace_file(disk: &dyn Disk, directory: &Path, name: &str, content: &[u8]) -> DiskResult<()> {
    replace_files(disk, directory, &[(name, content)])
}

/// Like [`replace_file`] for several files in one directory, with a single directory sync. Each file is replaced
/// independently: after a crash, any of them may have its old content.
///
/// # Errors
/// An I/O error. Some files may already be replaced.
pub(crate) fn replace_files(disk: &dyn Disk, directory: &Path, files: &[(&str, &[u8])]) -> DiskResult<()> {
    let temporary = |name: &str| directory.join(format!("{name}.tmp"));
    let mut written = Vec::with_capacity(files.len());
    for (name, content) in files {
        let file = disk.open(&temporary(name), OpenMode::CreateOrTruncate, Caching::Buffered)?;
        file.write_at(0, &[content])?;
        written.push(file);
    }
    written.iter().try_for_each(|file| file.sync_data())?;
    for (name, _) in files {
        disk.rename(&temporary(name), &directory.join(name))?;
    }
    disk.sync_dir(directory)
}

/// Reads a whole small file, at most `bytes_max`; a longer one is an error that names the file.
///
/// # Errors
/// `NotFound`, a read error, or `TooLarge`.
pub fn read_file(disk: &dyn Disk, path: &Path, bytes_max: usize) -> DiskResult<Vec<u8>> {
    let file = disk.open(path, OpenMode::Read, Caching::Buffered)?;
    let length = usize::try_from(file.len()?).unwrap_or(usize::MAX);
    if length > bytes_max {
        return Err(DiskError::too_large(path, length, bytes_max));
    }
    let mut content = vec![0; length];
    file.start_read(0, length);
    let read = file.read_at(0, &mut content)?;
    content.truncate(read);
    Ok(content)
}
