//! Detects copy-on-write file systems, and turns copy-on-write off where that is possible (btrfs). The storage engine relies
//! on writes into allocated blocks needing no more space; with copy-on-write, every overwrite allocates.

use crate::{DiskError, DiskResult, map::has_shared_extents};
use rustix::{
    fs::{IFlags, Mode, OFlags, fstatfs, ioctl_getflags, ioctl_setflags},
    io::{Errno, pread, pwrite, retry_on_intr},
};
use std::{fs::File, path::Path};

/// `f_type` of `statfs(2)`.
pub(crate) const BTRFS: u32 = 0x9123_683e;
/// File systems on which no attribute makes overwrites safe on a full disk.
const ALWAYS_COPY_ON_WRITE: [(u32, &str); 3] =
    [(0x2fc1_2fc1, "ZFS"), (0xca45_1a4e, "bcachefs"), (0x3434, "NILFS")];
/// `FS_NOCOMP_FL`, which rustix does not name.
const NO_COMPRESSION: IFlags = IFlags::from_bits_retain(0x400);

/// Whether the files that are created in a directory from now on are copy-on-write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyOnWrite {
    /// The file system overwrites in place.
    Never,
    /// New files are overwritten in place. Files that exist already keep their mode.
    Disabled,
    /// The file system with this name copies on every overwrite.
    Always(&'static str),
}

/// See [`Disk::disable_copy_on_write`](crate::Disk::disable_copy_on_write).
pub(crate) fn disable(path: &Path) -> DiskResult<CopyOnWrite> {
    let to_error =
        |error: rustix::io::Errno| DiskError::from_io("disable copy-on-write in", path, &error.into());
    let directory = open(path)?;
    let kind = file_system(&directory);
    if kind != Some(BTRFS) {
        let copying = ALWAYS_COPY_ON_WRITE.iter().find(|(magic, _)| Some(*magic) == kind);
        return Ok(copying.map_or(CopyOnWrite::Never, |(_, name)| CopyOnWrite::Always(name)));
    }
    let flags = ioctl_getflags(&directory).map_err(to_error)?;
    if !flags.contains(IFlags::NOCOW) {
        // btrfs rejects NOCOW while a compression attribute is set, even if the same call clears it.
        let flags = flags - IFlags::COMPRESSED - NO_COMPRESSION;
        ioctl_setflags(&directory, flags).map_err(to_error)?;
        ioctl_setflags(&directory, flags | IFlags::NOCOW).map_err(to_error)?;
    }
    Ok(CopyOnWrite::Disabled)
}

/// See [`Disk::is_copy_on_write`](crate::Disk::is_copy_on_write).
pub(crate) fn is_set(path: &Path) -> bool {
    open(path).is_ok_and(|file| {
        file_system(&file) == Some(BTRFS)
            && ioctl_getflags(&file).is_ok_and(|flags| !flags.contains(IFlags::NOCOW))
    })
}

/// Returns whether a snapshot or a reflink copy holds blocks of a file.
pub(crate) fn shares_blocks(path: &Path) -> bool {
    open(path).is_ok_and(|file| has_shared_extents(&file))
}

/// Commits btrfs's running transaction, which releases the blocks that were freed in it. Does nothing on other file systems.
pub(crate) fn commit(path: &Path) {
    if let Some(directory) = open(path).ok().filter(|directory| file_system(directory) == Some(BTRFS))
        && let Err(error) = rustix::fs::syncfs(&directory)
    {
        // Nothing relies on this sync for durability, and each file still reports its own errors.
        tracing::debug!(%error, "cannot commit the file system to release freed space");
    }
}

/// Reserves space for the first block of a file that had `length` bytes before `fallocate` extended it. btrfs may store a file
/// of less than a block inside its metadata, and `fallocate` does not give that part a block. Rewriting and syncing a byte does.
pub(crate) fn reserve_first_block(file: &File, length: u64) -> rustix::io::Result<()> {
    let is_small = (1..=rustix::param::page_size() as u64).contains(&length);
    if !is_small || file_system(file) != Some(BTRFS) {
        return Ok(());
    }
    let mut byte = [0];
    if retry_on_intr(|| pread(file, &mut byte, 0))? == 1 {
        retry_on_intr(|| pwrite(file, &byte, 0))?;
        // Until the page is written back, each write to it needs space again. A failed sync is never a mere rejection.
        rustix::fs::fdatasync(file).map_err(|error| match error {
            Errno::NOSPC | Errno::DQUOT | Errno::OPNOTSUPP | Errno::NOSYS => Errno::IO,
            other => other,
        })?;
    }
    Ok(())
}

/// Opens a file or directory for reading.
pub(crate) fn open(path: &Path) -> DiskResult<File> {
    let opened = rustix::fs::open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty());
    opened.map(File::from).map_err(|error| DiskError::from_io("open", path, &error.into()))
}

/// Returns the file system's magic number. Its type differs between platforms, and only the low 32 bits count.
pub(crate) fn file_system(file: &File) -> Option<u32> {
    u32::try_from(i128::from(fstatfs(file).ok()?.f_type) & 0xffff_ffff).ok()
}
