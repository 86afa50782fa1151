//! The sparse index of one segment: where to start scanning for an offset or a timestamp. A lookup always points at or
//! before the requested batch, so a missing entry costs time but never changes the result.
//!
//! An index is the greatest timestamp (8), the last append time (8), a count (4) and the entries. Each entry is a batch's
//! offset relative to the segment's base (4), its byte position (4) and the greatest timestamp before it (8).
//!
//! An index file is `CIDX`, a version (1), the segment's base offset (8), the number of segment bytes covered (8), the
//! index, and a CRC-32 of all preceding bytes (4). Version 2 needs feature level 6, and has each entry's [checksum](gaps) (4) before
//! the CRC. It is written only if one of them is not 0.

pub(crate) mod gaps;

use crate::decode::{Cursor, DecodeError, append_checksum, encode_count, verify_checksum};
use cairn_base::ids::Offset;
use gaps::Gaps;

/// Encoded size of one entry.
pub(crate) const ENTRY_BYTES: usize = 16;
const FILE_MAGIC: [u8; 4] = *b"CIDX";
const FILE_VERSION: u8 = 1;
const FILE_VERSION_WITH_GAPS: u8 = 2;
/// The greatest timestamp when there are no records.
const NO_TIMESTAMP_MS: i64 = -1;

/// An indexed batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndexEntry {
    /// Base offset of the batch, relative to the segment's.
    relative_offset: u32,
    /// Byte position of the batch in the segment.
    position: u32,
    /// The greatest timestamp of the batches **before** it in the segment.
    max_timestamp_before_ms: i64,
}

/// The index of one segment, and the timestamps that retention needs. An empty index allocates no memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Index {
    base: Offset,
    interval_bytes: u64,
    entries: Vec<IndexEntry>,
    max_timestamp_ms: i64,
    last_append_ms: i64,
    /// `None` if the gaps of some batches are unknown.
    gaps: Option<Gaps>,
}

impl Index {
    /// Creates the index of an empty segment, with at most one entry per `interval_bytes`.
    pub(crate) fn new(base: Offset, interval_bytes: u64) -> Self {
        let max_timestamp_ms = NO_TIMESTAMP_MS;
        let last_append_ms = NO_TIMESTAMP_MS;
        let gaps = Some(Gaps::none(base));
        Self { base, interval_bytes, entries: Vec::new(), max_timestamp_ms, last_append_ms, gaps }
    }

    /// Records the batch written at `position`. Batches must be recorded in position order; recording the last indexed
    /// one again changes nothing. Batches whose relative offset or position exceeds 32 bits are not indexed and are
    /// found by scanning.
    pub(crate) fn record(
        &mut self,
        base_offset: Offset,
        position: u64,
        max_timestamp_ms: i64,
        append_ms: i64,
    ) {
        let last_position = self.entries.last().map_or(0, |entry| u64::from(entry.position));
        if position >= last_position.saturating_add(self.interval_bytes.max(1)) {
            let relative = u32::try_from(base_offset.get().saturating_sub(self.base.get()));
            if let (Ok(relative_offset), Ok(position)) = (relative, u32::try_from(position)) {
                let max_timestamp_before_ms = self.max_timestamp_ms;
                self.entries.push(IndexEntry { relative_offset, position, max_timestamp_before_ms });
            }
        }
        self.max_timestamp_ms = self.max_timestamp_ms.max(max_timestamp_ms);
        self.last_append_ms = self.last_append_ms.max(append_ms);
    }

    /// Records that unreadable batches follow, whose timestamps are at most `timestamp_ms`.
    pub(crate) fn raise_max_timestamp(&mut self, timestamp_ms: i64) {
        self.max_timestamp_ms = self.max_timestamp_ms.max(timestamp_ms);
    }

    /// Adds an entry at `position` regardless of the index interval, because a scan cannot cross the bytes before it.
    pub(crate) fn force_entry(&mut self, base_offset: Offset, position: u64) {
        let interval_bytes = std::mem::replace(&mut self.interval_bytes, 1);
        self.record(base_offset, position, NO_TIMESTAMP_MS, NO_TIMESTAMP_MS);
        self.interval_bytes = interval_bytes;
    }

    /// The position of a batch at or before the one that holds `offset`, from which to walk forward.
    #[cfg(test)]
    pub(crate) fn position_for_offset(&self, offset: Offset) -> u64 {
        let wanted = offset.get().saturating_sub(self.base.get());
        self.last_entry(|entry| i64::from(entry.relative_offset) <= wanted)
    }

    /// The position of a batch at or before the first one with a timestamp of at least `timestamp_ms`.
    #[cfg(test)]
    pub(crate) fn position_for_timestamp(&self, timestamp_ms: i64) -> u64 {
        self.last_entry(|entry| entry.max_timestamp_before_ms < timestamp_ms)
    }

    /// Base offset and position of a batch at or before the one that holds `offset`, from which to walk forward.
    pub(crate) fn lookup(&self, offset: Offset) -> (Offset, u64) {
        let wanted = offset.get().saturating_sub(self.base.get());
        self.last_batch(|entry| i64::from(entry.relative_offset) <= wanted)
    }

    /// Base offset and position of a batch at or before the first one with a timestamp of at least `timestamp_ms`.
    pub(crate) fn lookup_timestamp(&self, timestamp_ms: i64) -> (Offset, u64) {
        self.last_batch(|entry| entry.max_timestamp_before_ms < timestamp_ms)
    }

    /// Returns the first indexed batch after `position`, where a scan can resume if the bytes at `position` are
    /// unreadable.
    pub(crate) fn first_after(&self, position: u64) -> Option<(Offset, u64)> {
        let next_index = self.entries.partition_point(|entry| u64::from(entry.position) <= position);
        self.entries.get(next_index).map(|entry| self.location_of(entry))
    }

    /// Returns the greatest timestamp before the batch with this base offset, if that batch has an entry.
    pub(crate) fn max_timestamp_before(&self, base_offset: Offset) -> Option<i64> {
        let index =
            self.entries.binary_search_by_key(&base_offset, |entry| self.location_of(entry).0).ok()?;
        self.entries.get(index).map(|entry| entry.max_timestamp_before_ms)
    }

    fn last_batch(&self, predicate: impl Fn(&IndexEntry) -> bool) -> (Offset, u64) {
        let next_index = self.entries.partition_point(predicate);
        let found = next_index.checked_sub(1).and_then(|index| self.entries.get(index));
        found.map_or((self.base, 0), |entry| self.location_of(entry))
    }

    fn location_of(&self, entry: &IndexEntry) -> (Offset, u64) {
        (self.base.advance(i64::from(entry.relative_offset)), u64::from(entry.position))
    }

    #[cfg(test)]
    fn last_entry(&self, predicate: impl Fn(&IndexEntry) -> bool) -> u64 {
        let next_index = self.entries.partition_point(predicate);
        let found = next_index.checked_sub(1).and_then(|index| self.entries.get(index));
        found.map_or(0, |entry| u64::from(entry.position))
    }

    /// Returns the greatest timestamp of all recorded batches; negative if there is none.
    pub(crate) fn max_timestamp_ms(&self) -> i64 {
        self.max_timestamp_ms
    }

    /// Returns a time by which all batches had arrived; negative if there is none.
    pub(crate) fn last_append_ms(&self) -> i64 {
        self.last_append_ms
    }

    /// Returns the number of entries.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Truncates the index to `end_position`. Returns the position from which the caller must record the batches again,
    /// up to that end, because the greatest timestamp after the last entry is otherwise unknown.
    pub(crate) fn truncate(&mut self, end_position: u64) -> u64 {
        while self.entries.pop_if(|entry| u64::from(entry.position) >= end_position).is_some() {}
        self.rewind_gaps();
        self.max_timestamp_ms =
            self.entries.last().map_or(NO_TIMESTAMP_MS, |entry| entry.max_timestamp_before_ms);
        self.entries.last().map_or(0, |entry| u64::from(entry.position))
    }

    /// Appends the timestamps and the entries from index `from` on: the part that a checkpoint stores in addition to
    /// the index file. Adds no checksum.
    pub(crate) fn encode_tail(&self, from: usize, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.max_timestamp_ms.to_le_bytes());
        out.extend_from_slice(&self.last_append_ms.to_le_bytes());
        let tail = self.entries.get(from..).unwrap_or_default();
        out.extend_from_slice(&encode_count(tail.len()));
        for entry in tail {
            out.extend_from_slice(&entry.relative_offset.to_le_bytes());
            out.extend_from_slice(&entry.position.to_le_bytes());
            out.extend_from_slice(&entry.max_timestamp_before_ms.to_le_bytes());
        }
    }

    /// Decodes what [`Index::encode_tail`] wrote, appends the entries to this index and replaces its timestamps.
    ///
    /// # Errors
    /// The data ends early, or offsets, positions or timestamps are out of order. The index may then hold part of the
    /// tail.
    pub(crate) fn decode_tail(&mut self, bytes: &mut Cursor<'_>) -> Result<(), DecodeError> {
        let times = *bytes;
        self.max_timestamp_ms = bytes.i64()?;
        self.last_append_ms = bytes.i64()?;
        let count = bytes.count(ENTRY_BYTES)?;
        self.entries.reserve_exact(count);
        for _ in 0..count {
            let before = *bytes;
            let entry = IndexEntry {
                relative_offset: bytes.u32()?,
                position: bytes.u32()?,
                max_timestamp_before_ms: bytes.i64()?,
            };
            let follows = self.entries.last().is_none_or(|last| {
                last.relative_offset < entry.relative_offset
                    && last.position < entry.position
                    && last.max_timestamp_before_ms <= entry.max_timestamp_before_ms
            });
            if !follows {
                return Err(before.error("index entries do not increase"));
            }
            self.entries.push(entry);
        }
        if self.entries.last().is_some_and(|last| last.max_timestamp_before_ms > self.max_timestamp_ms) {
            return Err(times.error("an index entry has a timestamp above the segment's greatest"));
        }
        Ok(())
    }

    /// Keeps only the first `entries` entries. Returns `false` if there are fewer.
    pub(crate) fn keep_first(&mut self, entries: usize) -> bool {
        let has_enough = self.entries.len() >= entries;
        self.entries.truncate(entries);
        has_enough
    }

    /// Appends the entries of an index that continues this one.
    ///
    /// # Errors
    /// `tail` does not continue this index, which may then hold part of it.
    pub(crate) fn extend_from(&mut self, tail: &Index) -> Result<(), DecodeError> {
        self.extend_gaps(tail);
        let mut encoded = Vec::new();
        tail.encode_tail(0, &mut encoded);
        let mut bytes = Cursor::new(&encoded);
        self.decode_tail(&mut bytes)
    }

    /// Returns the batch indexed at exactly this position, or else the segment's first batch.
    pub(crate) fn lookup_position(&self, position: u64) -> (Offset, u64) {
        let found = self.entries.iter().rev().find(|entry| u64::from(entry.position) == position);
        found.map_or((self.base, 0), |entry| self.location_of(entry))
    }

    /// Returns an empty index for the same segment. It keeps the append time, which the batches do not show.
    pub(crate) fn emptied(&self) -> Self {
        Self { last_append_ms: self.last_append_ms, ..Self::new(self.base, self.interval_bytes) }
    }

    /// Returns this index without its entries: the part that stays in memory for a sealed segment.
    pub(crate) fn without_entries(&self) -> Self {
        let mut index = Self::new(self.base, self.interval_bytes);
        index.max_timestamp_ms = self.max_timestamp_ms;
        index.last_append_ms = self.last_append_ms;
        index.gaps = self.gaps.as_ref().map(Gaps::without_entries);
        index
    }

    /// Encodes the complete index file for a segment of `segment_bytes` bytes.
    pub(crate) fn encode_file(&self, segment_bytes: u64) -> Vec<u8> {
        let mut out = Vec::with_capacity(64 + self.entries.len() * ENTRY_BYTES);
        out.extend_from_slice(&FILE_MAGIC);
        let has_gaps = self.has_entry_checksums();
        out.push(if has_gaps { FILE_VERSION_WITH_GAPS } else { FILE_VERSION });
        out.extend_from_slice(&self.base.get().to_le_bytes());
        out.extend_from_slice(&segment_bytes.to_le_bytes());
        self.encode_tail(0, &mut out);
        if has_gaps {
            self.encode_entry_checksums(0, &mut out);
        }
        append_checksum(out)
    }

    /// Decodes a complete index file. Returns the index and the segment size it was written for.
    ///
    /// # Errors
    /// The file is corrupt, has another version or belongs to another segment. The index can be rebuilt from the
    /// batches.
    pub(crate) fn decode_file(
        file: &[u8],
        base: Offset,
        interval_bytes: u64,
    ) -> Result<(Self, u64), DecodeError> {
        let mut bytes = Cursor::new(verify_checksum(file)?);
        if bytes.array()? != FILE_MAGIC {
            return Err(bytes.error("this is not an index"));
        }
        let version = bytes.u8()?;
        if !matches!(version, FILE_VERSION | FILE_VERSION_WITH_GAPS) {
            return Err(bytes.error("unsupported index version"));
        }
        if bytes.i64()? != base.get() {
            return Err(bytes.error("the index belongs to another segment"));
        }
        let segment_bytes = bytes.u64()?;
        let mut index = Self::new(base, interval_bytes);
        index.decode_tail(&mut bytes)?;
        if version == FILE_VERSION_WITH_GAPS {
            index.decode_entry_checksums(&mut bytes)?;
            if !index.has_entry_checksums() {
                return Err(bytes.error("an index of version 2 has no checksum"));
            }
        }
        if index.entries.last().is_some_and(|last| u64::from(last.position) >= segment_bytes) {
            return Err(bytes.error("an index entry lies beyond the segment's end"));
        }
        bytes.finish()?;
        Ok((index, segment_bytes))
    }
}

#[cfg(test)]
mod tests;
