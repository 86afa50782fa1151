//! The truncations and log start changes in the journal's tail, collected before replay.
//!
//! A segment that a later truncation has already shortened no longer contains the position that an earlier truncation
//! names. Replay therefore skips the earlier one, and the later one finds its position. Likewise, a segment below a
//! later log start need not exist.

use cairn_base::ids::{LogId, Offset};
use std::collections::BTreeMap;

/// The data that frames in the journal's tail remove.
#[derive(Debug, Default)]
pub(crate) struct PendingRemovals {
    /// Each log's truncate frames in order: the sequence, and the lowest end among this frame and all later ones.
    ends: BTreeMap<LogId, Vec<(u64, Offset)>>,
    /// The highest start of each log.
    starts: BTreeMap<LogId, Offset>,
    /// The highest end offset that the tail appends to each segment, keyed by log and segment base.
    segments: BTreeMap<(LogId, Offset), Offset>,
}

impl PendingRemovals {
    /// Records a truncate frame. Frames must be passed in sequence order.
    pub(crate) fn record_truncation(&mut self, log: LogId, sequence: u64, end: Offset) {
        let frames = self.ends.entry(log).or_default();
        for (_, lowest) in frames.iter_mut().rev().take_while(|(_, lowest)| *lowest > end) {
            *lowest = end;
        }
        frames.push((sequence, end));
    }

    /// Records a log-start frame.
    pub(crate) fn record_start(&mut self, log: LogId, start: Offset) {
        let highest = self.starts.entry(log).or_default();
        *highest = start.max(*highest);
    }

    /// Records an append frame.
    pub(crate) fn record_batch(&mut self, log: LogId, segment_base: Offset, end: Offset) {
        let highest = self.segments.entry((log, segment_base)).or_default();
        *highest = end.max(*highest);
    }

    /// Discards the records of a log that was deleted and is being created again with the same id.
    pub(crate) fn forget(&mut self, log: LogId) {
        self.ends.remove(&log);
        self.starts.remove(&log);
        self.segments.retain(|(owner, _), _| *owner != log);
    }

    /// Returns whether everything the tail appends to a segment is below a later log start. Its file may be permanently
    /// gone.
    pub(crate) fn removes_segment(&self, log: LogId, segment_base: Offset) -> bool {
        let end = self.segments.get(&(log, segment_base));
        end.is_some_and(|end| self.is_below_start(log, *end))
    }

    /// Returns whether data ending at `end` is below a log start in the tail. Its segment may be gone.
    pub(crate) fn is_below_start(&self, log: LogId, end: Offset) -> bool {
        self.starts.get(&log).is_some_and(|start| end <= *start)
    }

    /// Returns whether a later truncation undoes what frame `sequence` did at or above `offset`.
    pub(crate) fn is_undone(&self, log: LogId, sequence: u64, offset: Offset) -> bool {
        let Some(frames) = self.ends.get(&log) else { return false };
        let later = frames.partition_point(|(at, _)| *at <= sequence);
        frames.get(later).is_some_and(|(_, lowest)| *lowest <= offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_later_and_lower_truncations_undo_a_frame() {
        let log = LogId(1);
        let mut removals = PendingRemovals::default();
        for (sequence, end) in [(10, 50), (20, 40), (30, 45)] {
            removals.record_truncation(log, sequence, Offset(end));
        }
        for (sequence, offset, undone) in [
            (5, 39, false),
            (5, 40, true),
            (10, 50, true),
            (15, 40, true),
            (20, 40, false),
            (20, 45, true),
            (25, 44, false),
            (30, 99, false),
        ] {
            assert_eq!(
                removals.is_undone(log, sequence, Offset(offset)),
                undone,
                "frame {sequence} at {offset}"
            );
        }
        assert!(!removals.is_undone(LogId(2), 5, Offset(99)));
    }
}
