//! What tiered storage needs from a log: ranges of batches with the state that describes them, and the sizes and ages of
//! segments. Storage does not know what has been uploaded, so the caller passes the offsets.

use super::{Log, start::RECENT_PRODUCERS_MAX};
use crate::{AbortedTransaction, ReadError, Residency, segment::Segment};
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset};
use std::ops::Range;

/// Consecutive batches, and everything that a reader needs to use them without the log.
#[derive(Clone, Debug, Default)]
pub struct UploadRange {
    /// Whole, verified batches. The first may begin below the requested offset. Empty if there is nothing to read.
    pub runs: Vec<Bytes>,
    /// The end of the last batch, or the requested offset.
    pub end: Offset,
    /// The leader epochs of the batches, each with its first offset in the range.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// The aborted transactions that overlap the range, including those whose markers follow it.
    pub aborted: Vec<AbortedTransaction>,
    /// The producer snapshot for a [`Log::reset`] to `end`.
    pub producers: Bytes,
    /// No batch of the range arrived later than this, by the wall clock.
    pub last_append_ms: i64,
}

/// The size and age of one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentSummary {
    /// The end of its records.
    pub end: Offset,
    /// The size of its batches.
    pub bytes: u64,
    /// When its last batch was appended, by the wall clock.
    pub last_append_ms: i64,
}

impl Log {
    /// Reads at most `bytes_max` of the batches at `offsets`, but at least one. `offsets` must end at or below the last
    /// stable offset. May block.
    ///
    /// # Errors
    /// The first batch cannot be read, or corruption hides the outcome of a transaction.
    pub fn read_upload(&self, offsets: Range<Offset>, bytes_max: usize) -> Result<UploadRange, ReadError> {
        let from = offsets.start;
        loop {
            // Before the read. Compaction may meanwhile drop the index entries of aborted records that the read returns.
            let version = self.aborted_version();
            let (runs, end) = self.read_runs(offsets.clone(), bytes_max)?;
            if runs.is_empty() {
                return Ok(UploadRange { end, ..UploadRange::default() });
            }
            let Some(aborted) = self.aborted(from..end, version, Residency::MayBlock)? else { continue };
            let state = self.core.state.lock();
            let holding = state.segments.iter().filter(|segment| from < segment.end && segment.base < end);
            let last_append_ms =
                holding.map(|segment| self.engine.clock.corrected_ms(segment.index.last_append_ms())).max();
            // A deletion or a truncation has taken the range's epochs with it.
            let is_intact = state.start <= from && state.segments.last().is_some_and(|last| end <= last.end);
            let Some(last_append_ms) = last_append_ms.filter(|_| is_intact) else { continue };
            let first = state.epochs.epoch_at(from).map(|epoch| (epoch, from));
            let later = state.epochs.entries().iter().filter(|entry| from < entry.start && entry.start < end);
            let epochs = first.into_iter().chain(later.map(|entry| (entry.epoch, entry.start))).collect();
            let producers =
                self.snapshot_at(state.producers.for_log_restored_to(end, RECENT_PRODUCERS_MAX), end);
            return Ok(UploadRange { runs, end, epochs, aborted, producers, last_append_ms });
        }
    }

    fn read_runs(&self, offsets: Range<Offset>, bytes_max: usize) -> Result<(Vec<Bytes>, Offset), ReadError> {
        let mut runs = Vec::new();
        let mut end = offsets.start;
        let mut room = bytes_max.max(1);
        while room > 0 {
            match self.read(end, offsets.end, room, Residency::MayBlock) {
                Ok(run) if !run.bytes.is_empty() && (runs.is_empty() || run.bytes.len() <= room) => {
                    end = run.next_offset;
                    room = room.saturating_sub(run.bytes.len());
                    runs.push(run.bytes);
                }
                Err(error) if runs.is_empty() => return Err(error),
                // After an error, the next range begins with the unreadable batch and reports it.
                Ok(_) | Err(_) => break,
            }
        }
        Ok((runs, end))
    }

    /// Estimates the size of the batches at `offsets`, without I/O. Returns 0 only if the log has none of these offsets.
    pub fn estimate_bytes(&self, offsets: Range<Offset>) -> u64 {
        let state = self.core.state.lock();
        let from = offsets.start.max(state.start);
        let to = offsets.end.min(state.end);
        let bytes = |segment: &Segment| {
            estimate_position(segment, to).saturating_sub(estimate_position(segment, from))
        };
        if from < to { state.segments.iter().map(bytes).sum::<u64>().max(1) } else { 0 }
    }

    /// Returns the time of the first append to the segment that holds or follows `offset`.
    pub fn segment_started_ms(&self, offset: Offset) -> Option<i64> {
        let state = self.core.state.lock();
        let segment = state.segments.get(state.segment_index(offset)?)?;
        Some(self.engine.clock.corrected_ms(segment.first_append_ms))
    }

    /// Returns the segments that a log start of `bound` would delete, oldest first.
    pub fn segments_below(&self, bound: Offset) -> Vec<SegmentSummary> {
        let summary = |segment: &Segment| SegmentSummary {
            end: segment.end,
            bytes: segment.bytes,
            last_append_ms: segment.index.last_append_ms(),
        };
        let state = self.core.state.lock();
        state
            .segments
            .iter()
            .filter(|segment| state.start < segment.end && segment.end <= bound)
            .map(summary)
            .collect()
    }

    /// Makes the next append begin a new segment, if the active one has records below `offset`.
    pub fn roll_if_active_below(&self, offset: Offset) {
        let _write_guard = self.core.write_lock.lock();
        let mut state = self.core.state.lock();
        if state.segments.last().is_some_and(|active| active.base < offset && active.bytes > 0) {
            state.roll_due = true;
        }
    }
}

/// Interpolates between the index entries around `offset`. A sealed segment may have none in memory.
fn estimate_position(segment: &Segment, offset: Offset) -> u64 {
    if offset >= segment.end {
        return segment.bytes;
    }
    let (low_offset, low) = segment.index.lookup(offset);
    let (high_offset, high) = segment.index.first_after(low).unwrap_or((segment.end, segment.bytes));
    let records_to = |to: Offset| u64::try_from(to.get() - low_offset.get()).unwrap_or(0);
    low + high.saturating_sub(low).saturating_mul(records_to(offset)) / records_to(high_offset).max(1)
}
