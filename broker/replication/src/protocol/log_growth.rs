//! Lets a follower catch up faster than its leader's log grows. Does no I/O.
//!
//! Catch-up yields to live traffic: it has few bytes in flight, and pauses on both disks. Its rate does not depend on what producers
//! write to the partition, and if they wrote more, the follower would never reach the log end. So pushes do not yield for as many
//! offsets as the log grows by. Every push that yields then reduces the lag. An operator's rate limits apply to all pushes.

use cairn_base::ids::Offset;

/// Growth beyond this many pushes becomes an ordinary backlog. A stream that a throttle or a stall has held back would otherwise
/// copy its whole lag without yielding.
const COVERED_PUSHES_MAX: i64 = 256;

/// The growth of the leader's log during one replication stream.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogGrowth {
    /// The highest end of the leader's log so far. `None` before the first push, whose lag is not growth.
    leader_end: Option<Offset>,
    /// The offsets of growth that no push has matched.
    unmatched_offsets: i64,
    /// The number of offsets in the last push that had any, which predicts the next one.
    push_offsets: i64,
}

impl LogGrowth {
    /// Records the end of the leader's log. Call it before each push.
    pub(crate) fn record_end(&mut self, end: Offset) {
        let known = self.leader_end.unwrap_or(end);
        let unmatched = self.unmatched_offsets + (end.get() - known.get()).max(0);
        self.unmatched_offsets = unmatched.min(self.push_offsets.max(1).saturating_mul(COVERED_PUSHES_MAX));
        self.leader_end = Some(known.max(end));
    }

    /// Whether the next push only matches the log's growth, and so must not yield.
    pub(crate) fn covers_next_push(&self) -> bool {
        self.unmatched_offsets >= self.push_offsets.max(1)
    }

    /// Records a push of the offsets `from..next_offset`.
    pub(crate) fn record_push(&mut self, from: Offset, next_offset: Offset) {
        let offsets = next_offset.get() - from.get();
        if offsets <= 0 {
            return;
        }
        if self.covers_next_push() {
            // A push across a gap of a compacted log must not cancel later growth.
            self.unmatched_offsets = (self.unmatched_offsets - offsets).max(0);
        }
        self.push_offsets = offsets;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PUSH_OFFSETS: i64 = 100;

    /// A follower's stream.
    #[derive(Default)]
    struct Fixture {
        growth: LogGrowth,
        cursor: i64,
        end: i64,
    }

    impl Fixture {
        /// Pushes at most `offsets`, and returns whether the push yielded.
        fn push(&mut self, offsets: i64) -> bool {
            self.growth.record_end(Offset(self.end));
            let yields = !self.growth.covers_next_push();
            let next_offset = self.end.min(self.cursor + offsets);
            self.growth.record_push(Offset(self.cursor), Offset(next_offset));
            self.cursor = next_offset;
            yields
        }
    }

    #[test]
    fn follower_catches_up_although_the_log_outgrows_the_pushes_that_yield() {
        for growth_during_pause in [0, 1, 99, 100, 1_000] {
            let mut stream = Fixture { end: 50 * PUSH_OFFSETS, ..Fixture::default() };
            let mut pauses = 0;
            while stream.end - stream.cursor > PUSH_OFFSETS {
                if stream.push(PUSH_OFFSETS) {
                    stream.end += growth_during_pause;
                    pauses += 1;
                }
                assert!(pauses <= 50, "{growth_during_pause}: the lag is {}", stream.end - stream.cursor);
            }
            assert!(pauses >= 49, "{growth_during_pause}: only {pauses} pushes of the backlog yielded");
        }
    }

    #[test]
    fn time_in_sync_does_not_cover_a_later_backlog() {
        let mut stream = Fixture::default();
        for offsets in [7, 100, 1, 60].into_iter().cycle().take(1_000) {
            stream.end += offsets;
            stream.push(PUSH_OFFSETS);
        }
        assert!(stream.growth.unmatched_offsets <= 2 * PUSH_OFFSETS, "{:?}", stream.growth);
    }

    #[test]
    fn backlog_of_a_stalled_stream_yields() {
        let mut stream = Fixture { end: PUSH_OFFSETS, ..Fixture::default() };
        stream.push(PUSH_OFFSETS);
        stream.end += 1_000 * PUSH_OFFSETS;
        let covered: i64 = (0..1_000).map(|_| i64::from(!stream.push(PUSH_OFFSETS))).sum();
        assert_eq!(covered, COVERED_PUSHES_MAX);
    }

    #[test]
    fn gap_in_the_log_does_not_cancel_later_growth() {
        let mut stream = Fixture { end: 1_000_000, ..Fixture::default() };
        assert!(stream.push(PUSH_OFFSETS));
        stream.end += PUSH_OFFSETS;
        assert!(!stream.push(500_000));
        assert!(stream.push(PUSH_OFFSETS));
        stream.end += PUSH_OFFSETS;
        assert!(!stream.push(PUSH_OFFSETS));
    }
}
