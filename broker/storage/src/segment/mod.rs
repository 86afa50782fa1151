//! The in-memory state of one segment. `bytes` is the published length. Below it are whole batches that never change.
//! After it are zeros or, until this process first appends, bytes that no journal frame records, which are then
//! truncated.
//!
//! An append may pad its write with zeros to a multiple of 32 KiB, because the page cache handles large aligned writes with
//! less CPU time. No needed data may therefore lie after the log end. A sync writes the padding too, so small segments,
//! segments that are synced in place, and slow or quiet disks get none.

pub(crate) mod files;
pub(crate) mod hole;
pub(crate) mod index;
pub(crate) mod layout;
mod pages;
mod recent;
pub(crate) mod resync;
pub(crate) mod scan;
pub(crate) mod uncached;
pub(crate) mod unsynced;
pub(crate) mod write_buffer;

use crate::{
    decode::{Cursor, DecodeError, encode_count},
    options::WINDOW_BYTES_MAX,
};
use cairn_base::ids::{LogId, Offset};
use cairn_disk::{DiskErrorKind, DiskResult, read_file};
use cairn_record::BatchHeader;
use files::{OpenSegment, SegmentFiles};
use index::{Index, gaps::Boundary};
use layout::{LogFile, SegmentId};
use recent::RecentBatches;
use std::sync::{Arc, Weak};
use unsynced::UnsyncedWrites;

/// Upper bound on the size of an index file: positions have 32 bits, and there is one 16-byte entry every few KiB.
pub(crate) const INDEX_BYTES_MAX: usize = 256 << 20;
const GAPLESS: u8 = 1;
const TRIM_DUE: u8 = 2;
const COMPACTED: u8 = 4;
const GAP_CHECKSUMS: u8 = 8;
/// Minimum encoded size: base, end, bytes, first append time, flags, index entries on disk, and an empty index tail.
const SEGMENT_BYTES_MIN: usize = 8 + 8 + 8 + 8 + 1 + 4 + 20;

/// One segment of a log.
pub(crate) struct Segment {
    /// Offset of the first batch (after compaction: of the original first batch). The file is named after it.
    pub(crate) base: Offset,
    /// Version of the file that holds the segment.
    pub(crate) version: u32,
    /// The end offset of the last batch.
    pub(crate) end: Offset,
    /// The published length.
    pub(crate) bytes: u64,
    /// When its first batch arrived, by the wall clock.
    pub(crate) first_append_ms: i64,
    /// The latest time at which its first batch may have arrived. Imports count `segment.ms` from it. It is not stored: after
    /// a restart it equals `first_append_ms`, which may roll one segment early.
    pub(crate) opened_ms: i64,
    /// Whether every batch begins at the offset where the previous one ends.
    pub(crate) gapless: bool,
    /// Whether the file may have non-zero data after `bytes`, which must be truncated before the next append.
    pub(crate) trim_due: bool,
    /// The index entries in memory: all of them if `index_complete`, otherwise those after the first `index_on_disk`.
    pub(crate) index: Index,
    /// Whether `index` holds the entries of the index file too.
    pub(crate) index_complete: bool,
    /// Entries in the index file.
    pub(crate) index_on_disk: usize,
    /// Bytes allocated to the file; 0 until it is opened for an append.
    pub(crate) allocated: u64,
    /// Whether the last allocation was on a full disk. What is left of it is only for appends that may use the reserve.
    pub(crate) is_on_reserve: bool,
    /// The end of the last window that an append padded with zeros.
    pub(crate) filled_to: u64,
    /// Published bytes that have been synced.
    pub(crate) synced_bytes: u64,
    pub(crate) writes: UnsyncedWrites,
    /// This process wrote the bytes from this position on through the page cache.
    pub(crate) fresh_from: u64,
    /// The journal frames that this process queued for the segment's batches are below this sequence.
    pub(crate) journaled_below: u64,
    /// Increases with each file that takes this segment's name.
    pub(crate) generation: u32,
    /// The file handle, while the file is open.
    pub(crate) open: Weak<OpenSegment>,
    pub(crate) recent: RecentBatches,
}

impl Segment {
    /// Creates an empty segment.
    pub(crate) fn new(base: Offset, index_interval_bytes: u64, now_ms: i64) -> Self {
        Self {
            base,
            version: 0,
            end: base,
            bytes: 0,
            first_append_ms: now_ms,
            opened_ms: now_ms,
            gapless: true,
            trim_due: false,
            index: Index::new(base, index_interval_bytes),
            index_complete: true,
            index_on_disk: 0,
            allocated: 0,
            is_on_reserve: false,
            filled_to: 0,
            synced_bytes: 0,
            writes: UnsyncedWrites::default(),
            fresh_from: 0,
            journaled_below: 0,
            generation: 0,
            open: Weak::new(),
            recent: RecentBatches::default(),
        }
    }

    /// Returns the file if it is already open.
    pub(crate) fn opened(&self) -> Option<Arc<OpenSegment>> {
        let open = self.open.upgrade()?;
        open.touch();
        Some(open)
    }

    /// Returns the file, opening it if necessary.
    pub(crate) fn file(&mut self, files: &SegmentFiles, log: LogId) -> DiskResult<Arc<OpenSegment>> {
        if let Some(open) = self.opened() {
            return Ok(open);
        }
        let open = files.open_segment(log, self.id())?;
        self.open = Arc::downgrade(&open);
        Ok(open)
    }

    /// Ensures that `bytes` are allocated at the end, growing the file in steps that double within the given range.
    ///
    /// # Errors
    /// An I/O operation failed. Lack of space is retryable and changes nothing.
    pub(crate) fn allocate(
        &mut self,
        step_min: u64,
        step_max: u64,
        open: &OpenSegment,
        bytes: u64,
    ) -> DiskResult<()> {
        if self.trim_due {
            // No journal frame records anything after the published end.
            if open.file.len()? > self.bytes {
                open.file.set_len(self.bytes)?;
            }
            self.trim_due = false;
        }
        self.extend(step_min, step_max, open, bytes)
    }

    /// Like [`Segment::allocate`], for rewriting batches during replay. The space was allocated before, so the file is
    /// not shortened, and if a full step does not fit, only the batch is allocated. Arbitrary data may follow the end;
    /// the next append truncates it.
    ///
    /// # Errors
    /// As [`Segment::allocate`].
    pub(crate) fn allocate_for_replay(
        &mut self,
        files: &SegmentFiles,
        open: &OpenSegment,
        bytes: u64,
    ) -> DiskResult<()> {
        let (step_min, step_max) = files.allocate_bytes;
        match self.extend(step_min, step_max, open, bytes) {
            Err(error) if error.kind == DiskErrorKind::NoSpace => {
                let end = self.bytes.saturating_add(bytes);
                open.file.allocate(self.allocated, end - self.allocated)?;
                self.allocated = end;
                Ok(())
            }
            other => other,
        }
    }

    /// Returns whether appending `bytes` may need more space than the file has.
    pub(crate) fn needs_space(&self, bytes: u64) -> bool {
        self.is_on_reserve || self.allocated == 0 || self.bytes.saturating_add(bytes) > self.allocated
    }

    fn extend(&mut self, step_min: u64, step_max: u64, open: &OpenSegment, bytes: u64) -> DiskResult<()> {
        if self.allocated == 0 {
            self.allocated = open.file.len()?;
        }
        let end = self.bytes.saturating_add(bytes);
        if end <= self.allocated {
            return Ok(());
        }
        let step = self.allocated.clamp(step_min, step_max);
        let wanted = (end - self.allocated).div_ceil(step).saturating_mul(step);
        open.file.allocate(self.allocated, wanted)?;
        self.allocated += wanted;
        Ok(())
    }

    /// Returns the zeros to write after an append of `bytes`, in the same write. They stay within allocated space.
    pub(crate) fn padding(&mut self, bytes: u64, window_bytes: usize) -> &'static [u8] {
        static ZEROS: [u8; WINDOW_BYTES_MAX] = [0; WINDOW_BYTES_MAX];
        let end = self.bytes + bytes;
        let window_bytes = window_bytes as u64;
        // Do not pad a small segment, which may never fill the window.
        if window_bytes == 0 || self.bytes < window_bytes || end <= self.filled_to {
            return &[];
        }
        self.filled_to = end.next_multiple_of(window_bytes).min(self.allocated);
        let padding = usize::try_from(self.filled_to.saturating_sub(end)).unwrap_or(0);
        ZEROS.get(..padding).unwrap_or_default()
    }

    /// Records a batch that was written at the published end.
    pub(crate) fn record_batch(&mut self, header: &BatchHeader, bytes: u64, append_ms: i64) {
        let base = Offset(header.base_offset);
        let end = Offset(header.next_offset());
        assert!(base >= self.end && end > base, "a batch at {base} cannot follow {}", self.end);
        self.gapless &= base == self.end;
        self.index.record(base, self.bytes, header.max_timestamp_ms, append_ms);
        self.recent.record(self.generation, base, self.bytes);
        self.index.record_offsets(self.bytes, base, end);
        self.bytes += bytes;
        self.end = end;
    }

    /// Extends the segment's offset range to `end`, past its last batch.
    pub(crate) fn extend_to(&mut self, end: Offset) {
        self.gapless &= end <= self.end;
        self.end = self.end.max(end);
    }

    /// Returns the segment's end, if it has gaps and [checksums](index::gaps) of them.
    pub(crate) fn end_boundary(&self) -> Option<Boundary> {
        let checksum = self.index.gap_checksum().filter(|_| !self.gapless)?;
        Some(Boundary { position: self.bytes, offset: self.end, checksum })
    }

    /// Returns the id of the segment's file.
    pub(crate) fn id(&self) -> SegmentId {
        SegmentId { base: self.base, version: self.version }
    }

    /// Returns the name of the segment's file.
    pub(crate) fn name(&self) -> LogFile {
        LogFile::Segment(self.id())
    }

    /// Returns the name of the segment's index file.
    pub(crate) fn index_name(&self) -> LogFile {
        LogFile::Index(self.id())
    }

    /// Returns the position in `index` of the first entry that is not in the index file.
    fn index_tail_from(&self) -> usize {
        if self.index_complete { self.index_on_disk } else { 0 }
    }

    /// Loads the index file's entries to complete the in-memory index. Returns `false` if the file is not the expected
    /// one.
    ///
    /// The file may have extra entries if the broker was killed between writing it and writing the checkpoint that
    /// records it. Its first entries are still the same: entries are only ever added to a file, except after a truncation,
    /// whose replay discards the entries that may differ.
    pub(crate) fn load_index(&mut self, files: &SegmentFiles, log: LogId) -> bool {
        let path = files.file(log, self.index_name());
        let Ok(content) = read_file(&*files.disk, &path, INDEX_BYTES_MAX) else { return false };
        let Some(complete) = self.complete_index(&content, files.index_interval_bytes) else { return false };
        self.index = complete;
        self.index_complete = true;
        true
    }

    /// Joins the index file's entries with those of an incomplete index. Returns `None` if the file is not the expected one.
    pub(crate) fn complete_index(&self, file: &[u8], interval_bytes: u64) -> Option<Index> {
        let (mut complete, _) = Index::decode_file(file, self.base, interval_bytes).ok()?;
        (complete.keep_first(self.index_on_disk) && complete.extend_from(&self.index).is_ok())
            .then_some(complete)
    }

    /// Returns the number of index entries that are not in the index file.
    pub(crate) fn index_tail_entries(&self) -> usize {
        self.index.len().saturating_sub(self.index_tail_from())
    }

    /// Appends the segment's encoding for a checkpoint.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.base.get().to_le_bytes());
        out.extend_from_slice(&self.end.get().to_le_bytes());
        out.extend_from_slice(&self.bytes.to_le_bytes());
        out.extend_from_slice(&self.first_append_ms.to_le_bytes());
        let gapless = if self.gapless { GAPLESS } else { 0 };
        let trim_due = if self.trim_due { TRIM_DUE } else { 0 };
        let compacted = if self.version > 0 { COMPACTED } else { 0 };
        let checksums = if self.end_boundary().is_some() { GAP_CHECKSUMS } else { 0 };
        out.push(gapless | trim_due | compacted | checksums);
        if self.version > 0 {
            out.extend_from_slice(&self.version.to_le_bytes());
        }
        out.extend_from_slice(&encode_count(self.index_on_disk));
        self.index.encode_tail(self.index_tail_from(), out);
        if checksums != 0 {
            self.index.encode_gaps(self.index_tail_from(), out);
        }
    }

    /// Decodes a segment at the cursor.
    ///
    /// # Errors
    /// The data ends early or describes an impossible segment.
    pub(crate) fn decode(bytes: &mut Cursor<'_>, index_interval_bytes: u64) -> Result<Self, DecodeError> {
        let before = *bytes;
        let base = Offset(bytes.i64()?);
        let end = Offset(bytes.i64()?);
        let length = bytes.u64()?;
        let first_append_ms = bytes.i64()?;
        let flags = bytes.u8()?;
        let version = if flags & COMPACTED != 0 { bytes.u32()? } else { 0 };
        let index_on_disk = usize::try_from(bytes.u32()?).unwrap_or(usize::MAX);
        if base.get() < 0 || end <= base || length == 0 || i64::try_from(length).is_err() || flags > 15 {
            return Err(before.error("a segment's offsets, length or flags are out of range"));
        }
        let mut segment = Self::new(base, index_interval_bytes, first_append_ms);
        segment.index.decode_tail(bytes)?;
        if flags & GAP_CHECKSUMS != 0 {
            segment.index.decode_gaps(bytes)?;
        } else if flags & GAPLESS != 0 {
            segment.index.set_gapless_to(end);
        } else {
            segment.index.forget_gaps();
        }
        if flags & COMPACTED != 0 && version == 0 {
            return Err(before.error("a compacted segment without a version"));
        }
        Ok(Self {
            version,
            end,
            bytes: length,
            gapless: flags & GAPLESS != 0,
            trim_due: flags & TRIM_DUE != 0,
            index_complete: index_on_disk == 0,
            index_on_disk,
            synced_bytes: length,
            fresh_from: length,
            ..segment
        })
    }

    /// Decodes a list of segments, oldest first.
    ///
    /// # Errors
    /// The data is corrupt or the segments overlap.
    pub(crate) fn decode_all(
        bytes: &mut Cursor<'_>,
        index_interval_bytes: u64,
    ) -> Result<Vec<Segment>, DecodeError> {
        let count = bytes.count(SEGMENT_BYTES_MIN)?;
        let mut segments: Vec<Segment> = Vec::with_capacity(count);
        for _ in 0..count {
            let before = *bytes;
            let segment = Self::decode(bytes, index_interval_bytes)?;
            if segments.last().is_some_and(|last| last.end > segment.base) {
                return Err(before.error("segments overlap"));
            }
            segments.push(segment);
        }
        Ok(segments)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_is_padded_once_and_only_within_allocated_space() {
        let mut segment = Segment::new(Offset(0), 4096, 0);
        let mut append = |bytes: u64| {
            let padding = segment.padding(bytes, 1000).len();
            segment.bytes += bytes;
            padding
        };
        assert_eq!(append(900), 0, "a small segment is not padded");
        assert_eq!(append(300), 0, "the append that first exceeds one window is not padded");
        segment.allocated = 3500;
        let mut append = |bytes: u64| {
            let padding = segment.padding(bytes, 1000).len();
            segment.bytes += bytes;
            (segment.bytes, padding)
        };
        assert_eq!(append(100), (1300, 700));
        assert_eq!(append(700), (2000, 0), "the window was already padded");
        assert_eq!(append(1), (2001, 999));
        assert_eq!(append(1400), (3401, 99), "padding stops at the allocated size");
    }
}
