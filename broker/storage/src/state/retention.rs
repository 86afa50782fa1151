//! Chooses the segments that retention deletes. Reads no clock and does no I/O. Only whole segments entirely below the
//! high watermark are chosen (I39), oldest first. A segment's age counts from the arrival of its last batch, whatever the
//! records' timestamps are.

use crate::LogOptions;
use cairn_base::{ages::Ages, ids::Offset};

/// An append time that is further ahead of the wall time was written by a fast clock.
const AHEAD_MAX_MS: i64 = 60_000;

/// Whether a fast clock wrote this append time.
pub(crate) fn is_in_future(append_ms: i64, wall_ms: i64) -> bool {
    append_ms.saturating_sub(wall_ms) > AHEAD_MAX_MS
}

/// The properties of a segment that retention uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentInfo {
    /// The end of its records: the next segment's base.
    pub end: Offset,
    /// Bytes of its records.
    pub bytes: u64,
    /// The greatest timestamp of its records; negative if none has one.
    pub max_timestamp_ms: i64,
    /// When its last batch arrived, by this broker's wall time.
    pub last_append_ms: i64,
}

impl SegmentInfo {
    /// Converts the times to the current clock, which shows `wall_ms` and has run for `steady_ms` without a jump.
    pub(crate) fn correct(&mut self, ages: &Ages, wall_ms: i64, steady_ms: i64) {
        self.max_timestamp_ms = ages.corrected_ms(self.max_timestamp_ms);
        self.last_append_ms = if is_in_future(self.last_append_ms, wall_ms) {
            // The append preceded the jump, because a later one would have begun a new segment. The timestamps cover a jump
            // that was undone between two polls of the clock.
            wall_ms.saturating_sub(steady_ms).max(self.max_timestamp_ms)
        } else {
            ages.corrected_ms(self.last_append_ms)
        };
    }
}

/// Returns the log start offset after deleting segments by size and age, or `None` if all are kept.
///
/// `segments` are in order, the active one last. `now_ms` is `None` while the wall clock is not trusted, which disables
/// deletion by age. By size, the oldest segment is deleted while the log would still hold `retention_bytes` without it.
pub(crate) fn start_after_retention(
    segments: &[SegmentInfo],
    options: &LogOptions,
    high_watermark: Offset,
    now_ms: Option<i64>,
) -> Option<Offset> {
    let active = segments.len().checked_sub(1)?;
    let mut total_bytes = segments.iter().fold(0_u64, |sum, segment| sum.saturating_add(segment.bytes));
    let mut start = None;
    for (index, segment) in segments.iter().enumerate() {
        if segment.end > high_watermark {
            break;
        }
        let is_active = index == active;
        let remaining_bytes = total_bytes.saturating_sub(segment.bytes);
        let too_large = !is_active && options.retention_bytes.is_some_and(|limit| remaining_bytes >= limit);
        let too_old = options
            .retention_ms
            .zip(now_ms)
            .is_some_and(|(limit, now)| now.saturating_sub(segment.last_append_ms) > limit);
        if !too_large && !too_old {
            break;
        }
        total_bytes = remaining_bytes;
        start = Some(segment.end);
    }
    start
}

#[cfg(test)]
mod tests;
