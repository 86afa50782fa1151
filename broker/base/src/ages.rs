//! The view of time that all deletion and expiry by age uses.

use std::time::Duration;

/// Timestamps that a slow clock wrote, and how slow that clock turned out to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Correction {
    /// The first affected timestamp.
    pub from_ms: i64,
    /// The last affected timestamp.
    pub to_ms: i64,
    /// How far the clock was behind.
    pub lag_ms: i64,
}

/// Computes ages that err on the young side. [`Clock::ages`](crate::clock::Clock::ages) returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ages {
    /// A time that is known to have passed. It may be earlier than the wall time, so never store it as a timestamp.
    pub now_ms: i64,
    /// How much later the clocks' time is, while their forward jump awaits confirmation.
    pub unconfirmed_ms: i64,
    /// How long the wall time has advanced without a jump or a suspension.
    pub steady_for: Duration,
    /// The wall time's forward jumps, oldest first.
    pub corrections: Vec<Correction>,
}

impl Ages {
    /// Converts a stored timestamp to the current clock. The result is never earlier than `timestamp_ms`.
    pub fn corrected_ms(&self, timestamp_ms: i64) -> i64 {
        self.corrections.iter().fold(timestamp_ms, |time_ms, correction| {
            // A negative timestamp means that there is none.
            if (correction.from_ms.max(0)..=correction.to_ms).contains(&time_ms) {
                time_ms.saturating_add(correction.lag_ms.max(0))
            } else {
                time_ms
            }
        })
    }

    /// Returns the time that decides whether something is older than `limit_ms`. A jump no longer matters once the clock has
    /// run steadily for that long, because whatever preceded the jump is then old enough.
    pub fn now_ms_for_limit(&self, limit_ms: i64) -> i64 {
        let is_outlasted = self.steady_for > Duration::from_millis(limit_ms.unsigned_abs());
        self.now_ms.saturating_add(if is_outlasted { self.unconfirmed_ms } else { 0 })
    }

    /// Returns the age of a stored timestamp, which is negative if that time is not known to have passed.
    pub fn age_ms(&self, timestamp_ms: i64) -> i64 {
        self.now_ms.saturating_sub(self.corrected_ms(timestamp_ms))
    }
}
