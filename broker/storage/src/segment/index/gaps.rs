//! Checksums of the offset gaps in a segment. A batch's own checksum omits its base offset, so a flipped bit can move it within the
//! gaps beside it. The index therefore keeps a running CRC-32 of the position and size of each gap, and that CRC's value at each
//! entry. A scan of the headers between two entries then shows whether a batch there has moved.
//!
//! The gap before an indexed batch is left out, because the entry has that batch's offset. A segment without gaps has only zeros,
//! so it stores nothing, and can still get its first gap later.

use super::Index;
use crate::decode::{Cursor, DecodeError};
use cairn_base::ids::Offset;

/// The running checksum of one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Gaps {
    checksum: u32,
    /// The end of the last batch. A truncation or a compaction may leave the segment's own end after it.
    end: Offset,
    /// The checksum at each entry. Those that are missing at the end are 0.
    at_entries: Vec<u32>,
}

impl Gaps {
    /// Returns the checksum of contiguous batches that end at `end`.
    pub(super) fn none(end: Offset) -> Self {
        Self { checksum: 0, end, at_entries: Vec::new() }
    }

    /// Returns the checksum for an index that has dropped its entries.
    pub(super) fn without_entries(&self) -> Self {
        Self { at_entries: Vec::new(), ..*self }
    }

    fn at_entry(&self, entry: usize) -> u32 {
        self.at_entries.get(entry).copied().unwrap_or(0)
    }
}

/// A batch boundary, and the checksum of the gaps before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Boundary {
    pub(crate) position: u64,
    pub(crate) offset: Offset,
    pub(crate) checksum: u32,
}

/// The batches between two adjacent boundaries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Interval {
    pub(crate) from: Boundary,
    pub(crate) to: Boundary,
}

/// Returns the checksum after a batch at `position` that begins at `base`, where the previous one ended at `previous_end`.
pub(crate) fn add_gap(checksum: u32, position: u64, previous_end: Offset, base: Offset) -> u32 {
    if base == previous_end {
        return checksum;
    }
    let mut hasher = crc32fast::Hasher::new_with_initial(checksum);
    hasher.update(&position.to_le_bytes());
    hasher.update(&base.get().wrapping_sub(previous_end.get()).to_le_bytes());
    hasher.finalize()
}

impl Index {
    /// Records the offsets of the batch that was just passed to [`Index::record`].
    pub(crate) fn record_offsets(&mut self, position: u64, base: Offset, end: Offset) {
        let Some(gaps) = &mut self.gaps else { return };
        if self.entries.last().is_none_or(|entry| u64::from(entry.position) != position) {
            gaps.checksum = add_gap(gaps.checksum, position, gaps.end, base);
        } else if gaps.checksum != 0 {
            gaps.at_entries.resize(self.entries.len() - 1, 0);
            gaps.at_entries.push(gaps.checksum);
        }
        gaps.end = end;
    }

    /// Permanently drops the checksums, because some batches are unknown or the feature level cannot store them.
    pub(crate) fn forget_gaps(&mut self) {
        self.gaps = None;
    }

    /// Returns the checksum of all gaps, if the index has recorded them all.
    pub(crate) fn gap_checksum(&self) -> Option<u32> {
        self.gaps.as_ref().map(|gaps| gaps.checksum)
    }

    /// Returns the boundary of the entry with this number.
    pub(crate) fn boundary(&self, entry: usize) -> Option<Boundary> {
        let (offset, position) = self.location_of(self.entries.get(entry)?);
        Some(Boundary { position, offset, checksum: self.gaps.as_ref()?.at_entry(entry) })
    }

    /// Returns the interval that holds `position`, or `None` without checksums. It ends at `end` at the latest. The index must have
    /// every entry between the one before `position` and `end`.
    pub(crate) fn interval_at(&self, position: u64, end: Boundary) -> Option<Interval> {
        self.gaps.as_ref()?;
        let next = self.entries.partition_point(|entry| u64::from(entry.position) <= position);
        let start = Boundary { position: 0, offset: self.base, checksum: 0 };
        let from = next.checked_sub(1).and_then(|entry| self.boundary(entry)).unwrap_or(start);
        let to = self.boundary(next).filter(|next| next.position < end.position).unwrap_or(end);
        Some(Interval { from, to })
    }

    /// Returns the checksums to their state at the last entry, after later entries were removed.
    pub(super) fn rewind_gaps(&mut self) {
        let last = self.entries.len().checked_sub(1).and_then(|entry| self.boundary(entry));
        let Some(gaps) = &mut self.gaps else { return };
        gaps.at_entries.truncate(self.entries.len());
        gaps.checksum = last.map_or(0, |last| last.checksum);
        gaps.end = last.map_or(self.base, |last| last.offset);
    }

    /// Continues the checksums with those of `tail`, before its entries are added.
    pub(super) fn extend_gaps(&mut self, tail: &Index) {
        self.gaps = self.gaps.take().zip(tail.gaps.as_ref()).map(|(gaps, tail)| {
            let mut at_entries = gaps.at_entries;
            at_entries.truncate(self.entries.len());
            if !tail.at_entries.is_empty() {
                at_entries.resize(self.entries.len(), 0);
                at_entries.extend(&tail.at_entries);
            }
            Gaps { at_entries, ..*tail }
        });
    }

    /// Whether a gap precedes any entry.
    pub(super) fn has_entry_checksums(&self) -> bool {
        self.gaps.as_ref().is_some_and(|gaps| gaps.at_entries.iter().any(|checksum| *checksum != 0))
    }

    /// Appends the checksums of the entries from number `from` on.
    pub(super) fn encode_entry_checksums(&self, from: usize, out: &mut Vec<u8>) {
        if let Some(gaps) = &self.gaps {
            (from..self.entries.len())
                .for_each(|entry| out.extend_from_slice(&gaps.at_entry(entry).to_le_bytes()));
        }
    }

    /// Decodes the checksums of all entries.
    pub(super) fn decode_entry_checksums(&mut self, bytes: &mut Cursor<'_>) -> Result<(), DecodeError> {
        let at_entries = self.entries.iter().map(|_| bytes.u32()).collect::<Result<_, _>>()?;
        self.gaps = Some(Gaps { at_entries, ..Gaps::none(self.base) });
        Ok(())
    }

    /// Appends what a checkpoint stores after [`Index::encode_tail`], if the index has checksums.
    pub(crate) fn encode_gaps(&self, from: usize, out: &mut Vec<u8>) {
        self.encode_entry_checksums(from, out);
        if let Some(gaps) = &self.gaps {
            out.extend_from_slice(&gaps.checksum.to_le_bytes());
            out.extend_from_slice(&gaps.end.get().to_le_bytes());
        }
    }

    /// Decodes what [`Index::encode_gaps`] wrote.
    ///
    /// # Errors
    /// The data ends early.
    pub(crate) fn decode_gaps(&mut self, bytes: &mut Cursor<'_>) -> Result<(), DecodeError> {
        self.decode_entry_checksums(bytes)?;
        if let Some(gaps) = &mut self.gaps {
            gaps.checksum = bytes.u32()?;
            gaps.end = Offset(bytes.i64()?);
        }
        Ok(())
    }

    /// Records that the segment's batches are contiguous up to `end`.
    pub(crate) fn set_gapless_to(&mut self, end: Offset) {
        self.gaps = Some(Gaps::none(end));
    }
}
