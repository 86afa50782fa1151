//! Paces the write-back of segments. A sync waits for everything that the disk has accepted, so a burst of write-back stalls
//! every producer. The committer therefore starts a little after each group, in proportion to the group's size.
//!
//! Durability does not depend on this module: a checkpoint syncs the segments.

use std::{collections::VecDeque, ops::Range};

/// Segments are written back in aligned pieces of this size. A piece is complete, so no append dirties it again.
const PIECE_BYTES: u64 = 256 << 10;

/// The ranges of files `F` that wait for write-back. Does no I/O.
#[derive(Default)]
pub(super) struct WriteBack<F> {
    pending: VecDeque<(F, Range<u64>)>,
    /// The bytes that may be started now.
    credit: u64,
}

impl<F: Clone> WriteBack<F> {
    /// Records a batch that was appended to `file` and copied into the journal.
    pub(super) fn record(&mut self, file: &F, position: u64, bytes: u64) {
        let [from, to] = [position, position + bytes].map(|at| at - at % PIECE_BYTES);
        if from < to {
            self.pending.push_back((file.clone(), from..to));
        }
        // Slightly faster than the appends, so that a backlog shrinks.
        self.credit += bytes + bytes / 8;
    }

    /// Returns the next range to write back, if it is due.
    pub(super) fn next_due(&mut self) -> Option<(F, Range<u64>)> {
        let Some((_, range)) = self.pending.front() else {
            self.credit = self.credit.min(PIECE_BYTES);
            return None;
        };
        self.credit = self.credit.checked_sub(range.end - range.start)?;
        self.pending.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_that_fill_together_are_written_back_one_piece_at_a_time() {
        let mut write_back = WriteBack::<usize>::default();
        let mut started = [0; 12];
        let groups = 1000;
        let bytes = 5000;
        for group in 0..groups {
            (0..started.len()).for_each(|log| write_back.record(&log, group * bytes, bytes));
            if let Some((log, range)) = write_back.next_due() {
                assert_eq!(range, started[log]..started[log] + PIECE_BYTES);
                started[log] = range.end;
            }
            assert_eq!(write_back.next_due(), None, "a burst after group {group}");
        }
        assert!(started.iter().all(|end| groups * bytes - end < 2 * PIECE_BYTES), "a backlog: {started:?}");
    }
}
