//! The age of stored batches, which travels with every copy of them. Retention counts from when a record arrived at a broker,
//! because a producer's timestamp can be anything.

/// When the batches of one segment arrived, in milliseconds since 1970 by the clock of the broker that has read them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Arrival {
    /// The first offset of the segment, or 0 if it is not known. A copy begins a segment there too, so that both expire together.
    pub segment_base: i64,
    /// When the segment's first batch arrived.
    pub first_ms: i64,
    /// No batch of the segment had arrived later than this.
    pub last_ms: i64,
    /// When the broker read the batches. It lets the receiver notice that this clock is behind its own.
    pub read_ms: i64,
}

impl Arrival {
    /// Describes a segment.
    #[must_use]
    pub const fn new(segment_base: i64, first_ms: i64, last_ms: i64, read_ms: i64) -> Self {
        Self { segment_base, first_ms, last_ms, read_ms }
    }

    /// Converts the times to a clock that shows `now_ms`. If the clocks differ, the result is the later of the two
    /// possibilities, but never in the future.
    #[must_use]
    pub fn received_at(self, now_ms: i64) -> Self {
        let behind_ms = now_ms.saturating_sub(self.read_ms).max(0);
        let convert = |time_ms: i64| time_ms.saturating_add(behind_ms).max(0).min(now_ms);
        let last_ms = convert(self.last_ms);
        Self { first_ms: convert(self.first_ms).min(last_ms), last_ms, read_ms: now_ms, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn difference_between_clocks_never_makes_batches_older() {
        let received = |now_ms| {
            let arrival = Arrival::new(7, 100, 400, 1_000).received_at(now_ms);
            [arrival.first_ms, arrival.last_ms]
        };
        assert_eq!(received(1_000), [100, 400]);
        assert_eq!(received(6_000), [5_100, 5_400], "the sender's clock may be slow");
        assert_eq!(received(500), [100, 400], "the receiver's clock may be slow");
        assert_eq!(received(300), [100, 300]);
    }
}
