//! Memory maps. This is the only file that uses them and the broker's only one with `unsafe` code. A [`FileMap`] is a shared
//! read-only map of a file. Callers never see it, only [`Bytes`] that keep it alive. An [`AlignedBuffer`] is anonymous
//! memory aligned for direct writes.
//!
//! A map may extend beyond the end of the file, but no reference to such a page is ever created. A slice must lie below
//! a file length that the caller has observed, and `DiskFile::slice` forbids truncating or changing its bytes.
//!
//! Accepted risk: if a page is evicted after its prefault and cannot be read back, SIGBUS terminates the process. The
//! same happens if another process truncates a file below a published range.

#![expect(unsafe_code, reason = "memory maps, mincore, sync_file_range and ioctls have no safe interface")]

use crate::{DiskError, DiskResult};
use bytes::Bytes;
use memmap2::{Advice, MmapMut, MmapOptions, MmapRaw};
use std::{fs::File, ops::Range, path::Path, sync::Arc};

/// Pages checked for residency per call: 4 MiB with 4 KiB pages.
const PAGES_PER_CALL: usize = 1024;

/// Buffers of at least this size use huge pages of this size, if the kernel supports them.
const HUGE_PAGE_BYTES: usize = 2 << 20;

/// A shared read-only map of the first bytes of a file.
#[derive(Debug)]
pub(crate) struct FileMap {
    map: MmapRaw,
}

impl FileMap {
    /// Maps `[0, length)` of a file, which may be shorter.
    pub(crate) fn new(file: &File, path: &Path, length: usize) -> DiskResult<Arc<Self>> {
        let map = MmapOptions::new().len(length).map_raw_read_only(file);
        let map = map.map_err(|error| DiskError::from_io("map", path, &error))?;
        // Turns off read-ahead, which can add megabytes to one page fault. The map also works without the advice.
        let _ = map.advise(Advice::Random);
        Ok(Arc::new(Self { map }))
    }

    /// How many bytes the map covers.
    pub(crate) fn len(&self) -> usize {
        self.map.len()
    }

    /// Returns the bytes of a range, or `None` if it extends beyond the map. The caller must have checked that the file
    /// reaches the range's end, and must uphold the contract of `DiskFile::slice` for the range.
    pub(crate) fn slice(self: &Arc<Self>, range: Range<usize>) -> Option<Bytes> {
        if range.start > range.end || range.end > self.map.len() {
            return None;
        }
        Some(Bytes::from_owner(MapSlice { map: Arc::clone(self), range }))
    }

    /// Returns the first position of the range that is not in memory. A page that is still being read, or whose read
    /// failed, is not in memory.
    pub(crate) fn first_missing(&self, range: Range<usize>, path: &Path) -> DiskResult<Option<usize>> {
        let page_bytes = rustix::param::page_size();
        let end = range.end.min(self.map.len());
        let mut start = range.start - range.start % page_bytes;
        let mut pages = [0_u8; PAGES_PER_CALL];
        while start < end {
            let length = (end - start).min(PAGES_PER_CALL * page_bytes);
            let address = self.map.as_ptr().wrapping_add(start).cast_mut();
            // SAFETY: `start` is a multiple of the page size and the map begins on a page, so `address` is page aligned;
            // `start + length <= end <= map.len()`, so the pages belong to the live map; `pages` has one byte for each of
            // the at most PAGES_PER_CALL pages that mincore(2) answers for. It reads no page.
            let result = unsafe { libc::mincore(address.cast(), length, pages.as_mut_ptr()) };
            if result != 0 {
                return Err(DiskError::from_io("ask residency of", path, &std::io::Error::last_os_error()));
            }
            let missing = pages.iter().take(length.div_ceil(page_bytes)).position(|page| page & 1 == 0);
            if let Some(page) = missing {
                return Ok(Some(range.start.max(start + page * page_bytes)));
            }
            start += length;
        }
        Ok(None)
    }
}

/// A step of a range's write-back.
#[derive(Clone, Copy)]
pub(crate) enum Writeback {
    Start,
    Finish,
}

/// Starts write-back of a file range, or waits for it (`sync_file_range`). It is in this file because no safe interface
/// offers the call. Does nothing on a file system that does not support it.
pub(crate) fn sync_range(file: &File, path: &Path, range: Range<u64>, step: Writeback) -> DiskResult<()> {
    use std::os::fd::AsRawFd as _;
    let (Ok(position), Ok(end)) = (i64::try_from(range.start), i64::try_from(range.end)) else {
        return Ok(());
    };
    let flags = match step {
        Writeback::Start => libc::SYNC_FILE_RANGE_WRITE,
        Writeback::Finish => libc::SYNC_FILE_RANGE_WAIT_AFTER,
    };
    // SAFETY: the descriptor is open for as long as `file` is borrowed; the call takes no memory.
    let result = unsafe { libc::sync_file_range(file.as_raw_fd(), position, end - position, flags) };
    if result == 0 {
        return Ok(());
    }
    let error = std::io::Error::last_os_error();
    match error.raw_os_error() {
        Some(libc::ENOSYS | libc::EOPNOTSUPP | libc::ESPIPE | libc::EINTR) => Ok(()),
        _ => Err(DiskError::from_io("write back", path, &error)),
    }
}

/// Extents that one FIEMAP call returns.
const EXTENTS_PER_CALL: u32 = 128;

/// `struct fiemap` of `linux/fiemap.h` without its extents.
#[repr(C)]
#[derive(Default)]
struct ExtentQuery {
    start: u64,
    length: u64,
    _flags: u32,
    found: u32,
    capacity: u32,
    _reserved: u32,
}

/// `struct fiemap_extent`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct Extent {
    start: u64,
    _physical: u64,
    length: u64,
    _reserved: [u64; 2],
    flags: u32,
    _padding: [u32; 3],
}

#[repr(C)]
struct ExtentMap {
    query: ExtentQuery,
    extents: [Extent; EXTENTS_PER_CALL as usize],
}

/// Returns whether another file or a snapshot shares an extent of this file (`FS_IOC_FIEMAP`). It is in this file because no
/// safe interface offers the call. Returns `false` on a file system that does not support it.
pub(crate) fn has_shared_extents(file: &File) -> bool {
    use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
    const FIEMAP: Opcode = opcode::read_write::<ExtentQuery>(b'f', 11);
    const IS_SHARED: u32 = 0x2000;
    let mut start = 0;
    loop {
        let query =
            ExtentQuery { start, length: u64::MAX, capacity: EXTENTS_PER_CALL, ..ExtentQuery::default() };
        let mut map = ExtentMap { query, extents: [Extent::default(); EXTENTS_PER_CALL as usize] };
        // SAFETY: `ExtentMap` has the layout that FS_IOC_FIEMAP expects, and any bytes are a valid value of it.
        let call = unsafe { Updater::<FIEMAP, ExtentMap>::new(&mut map) };
        // SAFETY: the kernel writes the query and at most `capacity` extents, for which `map` has room.
        if unsafe { ioctl(file, call) }.is_err() {
            return false;
        }
        let found = map.extents.get(..map.query.found as usize).unwrap_or_default();
        if found.iter().any(|extent| extent.flags & IS_SHARED != 0) {
            return true;
        }
        let Some(last) = found.last().filter(|_| map.query.found == EXTENTS_PER_CALL) else { return false };
        start = last.start.saturating_add(last.length);
    }
}

/// Returns the UUID of the btrfs file system that holds a file (`BTRFS_IOC_FS_INFO`).
pub(crate) fn btrfs_uuid(file: &File) -> Option<uuid::Uuid> {
    use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
    /// `btrfs_ioctl_fs_info_args`, which has the UUID after two 64-bit numbers.
    type Info = [u8; 1024];
    const FS_INFO: Opcode = opcode::read::<Info>(0x94, 31);
    let mut info: Info = [0; 1024];
    // SAFETY: `Info` has the size that BTRFS_IOC_FS_INFO expects, and any bytes are a valid value of it.
    let call = unsafe { Updater::<FS_INFO, Info>::new(&mut info) };
    // SAFETY: the kernel accesses only `info`.
    unsafe { ioctl(file, call) }.ok()?;
    uuid::Uuid::from_slice(info.get(16..32)?).ok()
}

/// A range of a map, and what keeps the map alive behind a `Bytes`.
struct MapSlice {
    map: Arc<FileMap>,
    range: Range<usize>,
}

impl AsRef<[u8]> for MapSlice {
    fn as_ref(&self) -> &[u8] {
        let start = self.map.map.as_ptr().wrapping_add(self.range.start);
        // SAFETY: `FileMap::slice` checked that the range lies within the map, which `self.map` keeps alive as long as the
        // reference; a map's address is not null and bytes need no alignment. The range lies below the file's length, and
        // its bytes neither change nor are truncated while the slice lives (the contract of `DiskFile::slice`).
        unsafe { std::slice::from_raw_parts(start, self.range.len()) }
    }
}

/// Page-aligned anonymous memory, as direct reads and writes require.
#[derive(Debug)]
pub struct AlignedBuffer {
    map: MmapMut,
}

impl AlignedBuffer {
    /// Allocates `bytes` of zeroed memory, at least one byte.
    ///
    /// # Errors
    /// The system is out of memory.
    pub fn new(bytes: usize) -> DiskResult<Self> {
        let map = MmapMut::map_anon(bytes.max(1));
        let map =
            map.map_err(|error| DiskError::from_io("allocate", Path::new("anonymous memory"), &error))?;
        if bytes >= HUGE_PAGE_BYTES {
            // A direct write pins each page, so a few huge pages are much cheaper. Kernels without them still work.
            let _ = map.advise(Advice::HugePage);
        }
        Ok(Self { map })
    }

    /// Returns the buffer's contents.
    pub fn as_slice(&self) -> &[u8] {
        &self.map
    }

    /// Returns the buffer's contents for writing.
    pub fn as_mut_slice(&mut self) -> &mut [u8] {
        &mut self.map
    }
}
