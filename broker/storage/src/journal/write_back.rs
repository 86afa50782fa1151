//! Paces the write-back of segments. A sync waits for everything that the disk has accepted, so a burst of write-back stalls
//! every producer. The committer therefore starts a little after each group, in proportion to the group's size.
//!
//! Durability does not depend on this module: a checkpoint syncs the segments.
//!
//! A threshold for each log would not do, because partitions under one load reach it together.

use cairn_base::clock::Monotonic;
use std::{collections::VecDeque, ops::Range, time::Duration};

/// Segments are written back in aligned pieces of at most this size. A piece is complete, so no append dirties it again.
const PIECE_BYTES: u64 = 256 << 10;
/// The kernel writes the incomplete pieces of all logs in one burst about every 30 s. Pieces are therefore halved, up to
/// [`HALVINGS_MAX`] times, as long as there are at most this many per second. A disk with a long latency gets fewer, because
/// the kernel blocks the committer while too many are in flight.
const PIECES_PER_SECOND: u64 = 512;
const HALVINGS_MAX: u32 = 3;

/// The ranges of files `F` that wait for write-back. Does no I/O.
#[derive(Default)]
pub(super) struct WriteBack<F> {
    pending: VecDeque<(F, Range<u64>)>,
    /// The bytes that may be started now.
    credit: u64,
    halvings: u32,
    has_slow_appends: bool,
    /// When the size of a piece was last chosen, and the bytes recorded since.
    sized_at: Monotonic,
    recorded_bytes: u64,
}

impl<F: Clone> WriteBack<F> {
    /// Records a batch that was appended to `file` and copied into the journal.
    pub(super) fn record(&mut self, file: &F, position: u64, bytes: u64) {
        self.recorded_bytes += bytes;
        let [from, to] = [position, position + bytes].map(|at| at - at % self.piece_bytes());
        if from < to {
            self.pending.push_back((file.clone(), from..to));
        }
        // Slightly faster than the appends, so that a backlog shrinks.
        self.credit += bytes + bytes / 8;
    }

    /// Chooses the size of the next pieces from the rate of appends and the disk's latency, about once a second.
    pub(super) fn resize_pieces(&mut self, latency_factor: u64, now: Monotonic) {
        let elapsed = now.since(self.sized_at);
        if elapsed >= Duration::from_secs(1) {
            let rate = std::mem::take(&mut self.recorded_bytes) / elapsed.as_secs();
            let halvings = |pieces: u64| (PIECE_BYTES / (rate / pieces).clamp(1, PIECE_BYTES)).ilog2();
            self.halvings = halvings(PIECES_PER_SECOND / latency_factor.max(1)).min(HALVINGS_MAX);
            self.has_slow_appends = halvings(PIECES_PER_SECOND) > 0;
            self.sized_at = now;
        }
    }

    /// Whether appends arrive at less than about 64 MiB/s.
    pub(super) fn has_slow_appends(&self) -> bool {
        self.has_slow_appends
    }

    fn piece_bytes(&self) -> u64 {
        PIECE_BYTES >> self.halvings
    }

    /// Returns the next range to write back, if it is due.
    pub(super) fn next_due(&mut self) -> Option<(F, Range<u64>)> {
        let Some((_, range)) = self.pending.front() else {
            self.credit = self.credit.min(self.piece_bytes());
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
    fn pieces_follow_the_rate_of_appends_and_the_latency() {
        let mut write_back = WriteBack::<usize>::default();
        let steps = [(1, 1, 32), (500, 1, 256), (25, 1, 64), (0, 1, 32), (3, 25, 256)];
        for (second, (megabytes, latency_factor, piece_kib)) in (1..).zip(steps) {
            write_back.record(&0, 0, megabytes * 1_000_000);
            write_back.resize_pieces(latency_factor, Monotonic(Duration::from_secs(second)));
            assert_eq!(write_back.piece_bytes(), piece_kib << 10, "{megabytes} MB/s");
        }
    }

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
