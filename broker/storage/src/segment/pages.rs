//! Decides how many bytes a scan reads from disk at a time. The kernel adds no read-ahead of its own.
//!
//! A scan loads up to the next multiple of its window, so that the next scan of a sequential reader starts a whole request.
//!
//! With the device's `read_ahead_kb`, one page fault could queue megabytes before the next commit, and changing that
//! setting needs root. Direct I/O would need a cache of its own.

use crate::load::{DiskMonitor, Work};
use bytes::Bytes;
use cairn_disk::{DiskFile, DiskResult};
use std::ops::Range;

/// The smallest window covers the batches between two index entries, which a lookup needs.
const WINDOW_BYTES_MIN: u64 = 64 << 10;
pub(super) const WINDOW_BYTES_MAX: u64 = 1 << 20;
/// Windows that an idle disk reads while the caller processes the current one.
const READ_AHEAD_WINDOWS: u64 = 2;

/// The source of the bytes that are scanned.
pub(crate) trait Pages {
    /// Returns the current length of the file.
    fn len(&self) -> DiskResult<u64>;
    /// Returns a range that [`Pages::prefault`] has loaded.
    fn slice(&self, position: u64, length: usize) -> DiskResult<Bytes>;
    /// Returns whether a range is in memory.
    fn is_resident(&self, position: u64, length: usize) -> DiskResult<bool>;
    /// Loads a range into memory.
    fn prefault(&self, position: u64, length: usize) -> DiskResult<()>;
    /// May start loading a range.
    fn start_read(&self, _position: u64, _length: usize) {}
}

impl Pages for dyn DiskFile {
    fn len(&self) -> DiskResult<u64> {
        DiskFile::len(self)
    }
    fn slice(&self, position: u64, length: usize) -> DiskResult<Bytes> {
        DiskFile::slice(self, position, length)
    }
    fn is_resident(&self, position: u64, length: usize) -> DiskResult<bool> {
        DiskFile::is_resident(self, position, length)
    }
    fn prefault(&self, position: u64, length: usize) -> DiskResult<()> {
        DiskFile::prefault(self, position, length)
    }
    fn start_read(&self, position: u64, length: usize) {
        DiskFile::start_read(self, position, length);
    }
}

/// A file with a copy of one range. A scan that stays within the range does not map the file.
pub(crate) struct CopiedRange<'a> {
    file: &'a dyn DiskFile,
    start: u64,
    bytes: Bytes,
}

impl<'a> CopiedRange<'a> {
    /// Reads the range. After an error the copy is empty, so the scan uses the file and finds which batches are unreadable.
    pub(crate) fn read(file: &'a dyn DiskFile, range: Range<u64>) -> Self {
        let start = range.start;
        let mut bytes = vec![0; length_of(range)];
        // A read that misses the page cache would start the kernel's read-ahead.
        file.start_read(start, bytes.len());
        let length = file.read_at(start, &mut bytes).unwrap_or(0);
        bytes.truncate(length);
        Self { file, start, bytes: bytes.into() }
    }

    /// Whether nothing could be read.
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns where the copy holds a range of the file, if it holds all of it.
    fn locate(&self, position: u64, length: usize) -> Option<Range<usize>> {
        let start = usize::try_from(position.checked_sub(self.start)?).ok()?;
        Some(start..start.checked_add(length)?).filter(|range| range.end <= self.bytes.len())
    }
}

impl Pages for CopiedRange<'_> {
    fn len(&self) -> DiskResult<u64> {
        DiskFile::len(self.file)
    }
    fn slice(&self, position: u64, length: usize) -> DiskResult<Bytes> {
        match self.locate(position, length) {
            Some(range) => Ok(self.bytes.slice(range)),
            None => DiskFile::slice(self.file, position, length),
        }
    }
    fn is_resident(&self, position: u64, length: usize) -> DiskResult<bool> {
        Ok(self.locate(position, length).is_some() || DiskFile::is_resident(self.file, position, length)?)
    }
    fn prefault(&self, position: u64, length: usize) -> DiskResult<()> {
        match self.locate(position, length) {
            Some(_) => Ok(()),
            None => DiskFile::prefault(self.file, position, length),
        }
    }
}

/// How a scan shares the disk with commits.
#[derive(Clone, Copy)]
pub(crate) enum Pacing<'a> {
    /// Treats the disk as idle.
    Unpaced,
    /// Reads whole windows at once, because live traffic waits for them or the caller paces its own steps.
    Immediate(&'a DiskMonitor),
    /// Waits for a slot before each piece. The caller must hold no lock that an append needs.
    Yielding(&'a DiskMonitor),
}

/// Returns the window for a scan of about `bytes`, which is a power of two.
pub(super) fn window_bytes(bytes: u64) -> u64 {
    1 << bytes.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX).ilog2()
}

/// Returns the length of a range of a file.
pub(super) fn length_of(range: Range<u64>) -> usize {
    usize::try_from(range.end.saturating_sub(range.start)).unwrap_or(usize::MAX)
}

impl Pacing<'_> {
    /// Loads `needed` and the rest of its last window, but nothing from `limit` on. Returns the end of the loaded bytes.
    pub(super) fn load<P: Pages + ?Sized>(
        self,
        file: &P,
        needed: Range<u64>,
        window: u64,
        limit: u64,
    ) -> DiskResult<u64> {
        let piece_bytes = match self {
            Self::Unpaced => u64::MAX,
            Self::Immediate(monitor) | Self::Yielding(monitor) => monitor.piece_bytes(),
        };
        let is_idle = piece_bytes > READ_AHEAD_WINDOWS * WINDOW_BYTES_MAX;
        let is_cold =
            |range: Range<u64>| matches!(file.is_resident(range.start, length_of(range)), Ok(false));
        let read = |from: u64, to: u64| {
            if is_idle && is_cold(from..to) {
                file.start_read(from, length_of(from..limit.min(to + READ_AHEAD_WINDOWS * window)));
            }
            file.prefault(from, length_of(from..to)).map(|()| to)
        };
        let Self::Yielding(monitor) = self else {
            return read(needed.start, needed.end.next_multiple_of(window).min(limit));
        };
        // A batch may be larger than a piece.
        let step = window_bytes(window.min(piece_bytes));
        let mut from = needed.start;
        while from < needed.end.min(limit) {
            let to = (from + 1).next_multiple_of(step).min(limit);
            from = match is_cold(from..to) {
                true => monitor.run_yielding(Work::ColdRead, to - from, || read(from, to))?,
                false => read(from, to)?,
            };
        }
        Ok(from)
    }
}
