//! An open file on Linux. An interrupted or partial read or write is continued. A failed call, especially a sync, is
//! reported once and never retried.

use crate::{
    Caching, DiskError, DiskErrorKind, DiskFile, DiskResult, check_alignment,
    copy_on_write::reserve_first_block,
    map::{FileMap, Writeback, sync_range},
};
use bytes::Bytes;
use parking_lot::Mutex;
use rustix::{
    fs::{FallocateFlags, Mode, OFlags},
    io::{Errno, IoSlice, pwritev, retry_on_intr},
};
use std::{
    fs::File,
    io::ErrorKind,
    num::NonZeroU64,
    ops::Range,
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

/// Direct reads and writes are aligned to at least this.
const BLOCK_BYTES_MIN: usize = 4096;
/// Parts that one vectored write takes (IOV_MAX).
const PARTS_MAX: usize = 1024;
/// Parts that are gathered without an allocation.
const INLINE_PARTS_MAX: usize = 16;
/// A map of a file that may still grow covers at least this much address space (no memory); it doubles from there, so that
/// a segment of 256 MiB outgrows few maps.
const MAP_BYTES_MIN: u64 = 64 << 20;
/// Linux silently shortens `POSIX_FADV_WILLNEED` to the device's largest request or its read-ahead, whichever is greater. So each
/// request of one of these sizes is repeated in smaller ones, in which the kernel skips the pages that it already has or is reading.
const READ_REQUEST_BYTES: [usize; 3] = [1 << 20, 256 << 10, 64 << 10];
/// A prefault waits for a missing page by reading this many bytes from it on.
const WAIT_BYTES: usize = 64 << 10;
/// The range of one page table with 4 KiB pages. A trim keeps a map whose reads lie within this many bytes.
const KEPT_SPAN_BYTES: usize = 2 << 20;

/// A map, and the smallest range that includes all reads of it.
struct UsedMap {
    map: Arc<FileMap>,
    span: Range<usize>,
}

/// A file, its current map, and its known length.
pub(crate) struct OsFile {
    file: File,
    path: PathBuf,
    writable: bool,
    caching: Caching,
    /// Whether the kernel has accepted `O_DIRECT` so far.
    direct: AtomicBool,
    block_bytes: usize,
    map: Mutex<Option<UsedMap>>,
    /// A lower bound for the file length. Raised by querying the kernel, and lowered before a truncation.
    known_length: AtomicU64,
}

impl OsFile {
    /// Takes an opened descriptor. `direct` says whether it was opened with `O_DIRECT`.
    pub(crate) fn new(file: File, path: &Path, writable: bool, caching: Caching, direct: bool) -> Self {
        Self {
            block_bytes: if direct { direct_block_bytes(&file) } else { BLOCK_BYTES_MIN },
            file,
            path: path.to_path_buf(),
            writable,
            caching,
            direct: AtomicBool::new(direct),
            map: Mutex::new(None),
            known_length: AtomicU64::new(0),
        }
    }

    fn error(&self, operation: &'static str, error: Errno) -> DiskError {
        DiskError::from_io(operation, &self.path, &error.into())
    }

    fn invalid_access(&self, operation: &'static str, detail: String) -> DiskError {
        DiskError { kind: DiskErrorKind::Failed, operation, path: self.path.clone(), detail }
    }

    /// Returns a map that covers the range, which must lie within the file. Queries the file length only if the range
    /// extends beyond the known length.
    fn map_covering(&self, position: u64, length: usize) -> DiskResult<(Arc<FileMap>, Range<usize>)> {
        if self.caching == Caching::Direct {
            return Err(self.invalid_access("map", "it is open for direct access".into()));
        }
        let end = position.saturating_add(length as u64);
        let mut known_length = self.known_length.load(Ordering::Acquire);
        if end > known_length {
            known_length = self.len()?;
            self.known_length.store(known_length, Ordering::Release);
        }
        if end > known_length {
            let detail = format!("bytes {position} to {end} are wanted, the file has {known_length}");
            return Err(self.invalid_access("read", detail));
        }
        let out_of_range = || self.invalid_access("map", format!("byte {end} lies beyond the address space"));
        let Ok(end_in_memory) = usize::try_from(end) else { return Err(out_of_range()) };
        let range = end_in_memory - length..end_in_memory;
        let mut slot = self.map.lock();
        if let Some(used) = slot.as_mut().filter(|used| range.end <= used.map.len()) {
            used.span = used.span.start.min(range.start)..used.span.end.max(range.end);
            return Ok((Arc::clone(&used.map), range));
        }
        let covered = map_bytes(known_length, self.writable);
        let Ok(covered) = usize::try_from(covered) else { return Err(out_of_range()) };
        let map = FileMap::new(&self.file, &self.path, covered)?;
        *slot = Some(UsedMap { map: Arc::clone(&map), span: range.clone() });
        Ok((map, range))
    }

    /// Some file systems accept `O_DIRECT` at open and reject it at the first access. Returns whether the caller may
    /// retry through the page cache.
    fn fall_back_to_buffered(&self, error: Errno) -> bool {
        if error != Errno::INVAL || !self.direct.swap(false, Ordering::AcqRel) {
            return false;
        }
        let flags = rustix::fs::fcntl_getfl(&self.file);
        flags.and_then(|flags| rustix::fs::fcntl_setfl(&self.file, flags - OFlags::DIRECT)).is_ok()
    }

    /// Reopens the file for direct writes. Uses the descriptor, because the name may now refer to another file. Returns
    /// `None` on any failure.
    fn reopen_direct(&self) -> Option<Self> {
        let fd_path = self.writable.then(|| format!("/proc/self/fd/{}", self.file.as_raw_fd()))?;
        let reopened =
            rustix::fs::open(fd_path, OFlags::WRONLY | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty())
                .ok()?;
        Some(Self::new(reopened.into(), &self.path, true, Caching::Direct, true))
    }

    /// Whether `mincore` is reliable. It reports every page as resident if the process neither owns the file nor may write it.
    fn is_residency_known(&self) -> bool {
        let is_owned = |status: rustix::fs::Stat| status.st_uid == rustix::process::geteuid().as_raw();
        self.writable || rustix::fs::fstat(&self.file).is_ok_and(is_owned)
    }

    /// Reads the pages of the range that are not in memory, or all of them if that is not known.
    fn read_missing(&self, position: u64, length: usize, is_residency_known: bool) -> DiskResult<()> {
        let (map, mut rest) = self.map_covering(position, length)?;
        let first_missing = |range: Range<usize>| {
            if is_residency_known { map.first_missing(range, &self.path) } else { Ok(Some(range.start)) }
        };
        let mut buffer = Vec::new();
        // Waits with pread, because on Linux 6.1 MADV_POPULATE_READ retries an unreadable page indefinitely. Pages that
        // arrive in the meantime are not copied.
        while !rest.is_empty()
            && let Some(missing) = first_missing(rest.clone())?
        {
            if buffer.is_empty() {
                self.start_read(missing as u64, rest.end - missing);
            }
            rest.start = rest.end.min(missing + WAIT_BYTES);
            buffer.resize(rest.start - missing, 0);
            if self.read_at(missing as u64, &mut buffer)? < buffer.len() {
                return Err(self.invalid_access("read", format!("the file ends before byte {}", rest.start)));
            }
        }
        Ok(())
    }

    /// Writes all parts, consuming them as the kernel accepts them.
    fn write_all(&self, position: u64, mut rest: &mut [IoSlice<'_>]) -> DiskResult<()> {
        let mut position = position;
        IoSlice::advance_slices(&mut rest, 0);
        while !rest.is_empty() {
            let chunk = rest.get(..rest.len().min(PARTS_MAX)).unwrap_or_default();
            match pwritev(&self.file, chunk, position) {
                Ok(0) => {
                    let error = std::io::Error::new(ErrorKind::WriteZero, "the system wrote nothing");
                    return Err(DiskError::from_io("write", &self.path, &error));
                }
                Ok(count) => {
                    position += count as u64;
                    IoSlice::advance_slices(&mut rest, count);
                }
                Err(Errno::INTR) => {}
                Err(error) if self.fall_back_to_buffered(error) => {}
                Err(error) => return Err(self.error("write", error)),
            }
        }
        Ok(())
    }
}

impl DiskFile for OsFile {
    fn path(&self) -> &Path {
        &self.path
    }

    fn len(&self) -> DiskResult<u64> {
        let status = rustix::fs::fstat(&self.file).map_err(|error| self.error("ask the size of", error))?;
        Ok(u64::try_from(status.st_size).unwrap_or(0))
    }

    fn read_at(&self, position: u64, buffer: &mut [u8]) -> DiskResult<usize> {
        if self.caching == Caching::Direct {
            check_alignment("read", &self.path, self.block_bytes, position, buffer)?;
        }
        let mut filled = 0;
        while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            match rustix::io::pread(&self.file, rest, position + filled as u64) {
                Ok(0) => break,
                Ok(count) => {
                    filled += count;
                    // A direct read that ends within a block has met the end of the file; the next would be unaligned.
                    if self.caching == Caching::Direct && !filled.is_multiple_of(self.block_bytes) {
                        break;
                    }
                }
                Err(Errno::INTR) => {}
                Err(error) if self.fall_back_to_buffered(error) => {}
                Err(error) => return Err(self.error("read", error)),
            }
        }
        Ok(filled)
    }

    fn write_at(&self, position: u64, parts: &[&[u8]]) -> DiskResult<()> {
        if self.caching == Caching::Direct {
            for part in parts {
                check_alignment("write", &self.path, self.block_bytes, position, part)?;
            }
        }
        if parts.len() <= INLINE_PARTS_MAX {
            let mut slices = [IoSlice::new(&[]); INLINE_PARTS_MAX];
            for (slice, part) in slices.iter_mut().zip(parts) {
                *slice = IoSlice::new(part);
            }
            return self.write_all(position, &mut slices);
        }
        let mut slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
        self.write_all(position, &mut slices)
    }

    fn write_uncached(&self, position: u64, blocks: &[u8]) -> DiskResult<()> {
        check_alignment("write", &self.path, self.block_bytes, position, blocks)?;
        self.reopen_direct().as_ref().unwrap_or(self).write_all(position, &mut [IoSlice::new(blocks)])
    }

    fn allocate(&self, position: u64, length: u64) -> DiskResult<()> {
        if length == 0 {
            return Ok(());
        }
        let before = self.len()?;
        let allocated =
            retry_on_intr(|| rustix::fs::fallocate(&self.file, FallocateFlags::empty(), position, length));
        match allocated.and_then(|()| reserve_first_block(&self.file, before)) {
            Ok(()) => Ok(()),
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
                let end = position.saturating_add(length);
                if end > before { self.set_len(end) } else { Ok(()) }
            }
            Err(error) => {
                // Some file systems extend a file in steps, so undo a partial allocation. The rejection stands even if
                // the undo fails.
                if self.len().is_ok_and(|length| length > before)
                    && let Err(error) = self.set_len(before)
                {
                    tracing::warn!(%error, "cannot give back a partial allocation");
                }
                Err(self.error("allocate space in", error))
            }
        }
    }

    fn set_len(&self, length: u64) -> DiskResult<()> {
        self.known_length.fetch_min(length, Ordering::AcqRel);
        retry_on_intr(|| rustix::fs::ftruncate(&self.file, length))
            .map_err(|error| self.error("resize", error))
    }

    fn sync_data(&self) -> DiskResult<()> {
        rustix::fs::fdatasync(&self.file).map_err(|error| self.error("sync", error))
    }

    fn start_writeback(&self, position: u64, length: u64) -> DiskResult<()> {
        sync_range(&self.file, &self.path, position..position + length, Writeback::Start)
    }

    fn finish_writeback(&self, position: u64, length: u64) -> DiskResult<()> {
        sync_range(&self.file, &self.path, position..position + length, Writeback::Finish)
    }

    fn block_bytes(&self) -> usize {
        self.block_bytes
    }

    fn slice(&self, position: u64, length: usize) -> DiskResult<Bytes> {
        if length == 0 {
            return Ok(Bytes::new());
        }
        let (map, range) = self.map_covering(position, length)?;
        map.slice(range).ok_or_else(|| self.invalid_access("read", "the range lies beyond its map".into()))
    }

    fn is_resident(&self, position: u64, length: usize) -> DiskResult<bool> {
        if length == 0 {
            return Ok(true);
        }
        let (map, range) = self.map_covering(position, length)?;
        Ok(map.first_missing(range, &self.path)?.is_none())
    }

    fn release(&self, position: u64, length: u64) {
        // This is only advice, so a failure is harmless.
        let _ =
            rustix::fs::fadvise(&self.file, position, NonZeroU64::new(length), rustix::fs::Advice::DontNeed);
    }

    fn trim_map(&self) {
        // Unmapping is slow, so it happens after the lock is released.
        let _trimmed = self.map.lock().take_if(|used| used.span.len() > KEPT_SPAN_BYTES);
    }

    fn start_read(&self, position: u64, length: usize) {
        // An unaligned request would span one page more, which would need a request of its own.
        let skipped = usize::try_from(position % BLOCK_BYTES_MIN as u64).unwrap_or(0);
        let position = position - skipped as u64;
        let length = if length == 0 { 0 } else { length.saturating_add(skipped) };
        let [.., smallest] = READ_REQUEST_BYTES;
        for start in (0..length).step_by(smallest) {
            let bytes = READ_REQUEST_BYTES.into_iter().find(|bytes| start.is_multiple_of(*bytes));
            let bytes = NonZeroU64::new(bytes.unwrap_or(smallest).min(length - start) as u64);
            // After a failure, the read itself fetches the pages.
            let _ =
                rustix::fs::fadvise(&self.file, position + start as u64, bytes, rustix::fs::Advice::WillNeed);
        }
    }

    fn prefault(&self, position: u64, length: usize) -> DiskResult<()> {
        if length == 0 {
            return Ok(());
        }
        self.read_missing(position, length, self.is_residency_known())
    }
}

/// Returns the size of a new map: the file length, or a power of two above it if the file may grow.
fn map_bytes(length: u64, may_grow: bool) -> u64 {
    if !may_grow {
        return length;
    }
    length.saturating_add(1).checked_next_power_of_two().unwrap_or(length).max(MAP_BYTES_MIN)
}

/// Returns the device's direct I/O alignment (statx), at least 4 KiB.
fn direct_block_bytes(file: &File) -> usize {
    use rustix::fs::{AtFlags, StatxFlags, statx};
    let alignment = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN)
        .map_or(0, |status| status.stx_dio_offset_align.max(status.stx_dio_mem_align));
    usize::try_from(alignment).unwrap_or(0).max(BLOCK_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefault_reads_every_page_if_residency_is_unknown() {
        const BYTES: usize = 3 * WAIT_BYTES;
        let file = tempfile::tempfile().expect("a file");
        let reader = file.try_clone().expect("a descriptor");
        let reader = OsFile::new(reader, Path::new("segment"), false, Caching::Buffered, false);
        assert!(reader.is_residency_known(), "this process owns the file");
        file.set_len(BYTES as u64).expect("extended");
        reader.read_missing(0, BYTES, false).expect("readable");

        // The last page stays resident, so only a read finds the missing byte.
        file.set_len(BYTES as u64 - 1).expect("truncated");
        reader.read_missing(0, BYTES, false).expect_err("the file is too short");
    }
}
