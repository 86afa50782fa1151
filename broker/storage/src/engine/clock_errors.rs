//! Tracks how wrong the wall clock was before each jump. Existing timestamps are never changed; code that computes an
//! age first converts the timestamp to the current clock here. Only jumps seen by this process are known.

use std::ops::RangeInclusive;

/// Number of jumps remembered. Timestamps from before older jumps are not corrected.
const JUMPS_MAX: usize = 100;
/// A larger difference between wall-clock and monotonic time means that the wall clock jumped or runs at the wrong
/// rate.
pub(crate) const DRIFT_MAX_MS: u64 = 60_000;

/// A period without a clock jump.
#[derive(Clone, Debug)]
struct SteadyPeriod {
    /// The wall-clock readings during the period.
    readings_ms: RangeInclusive<i64>,
    /// How far the clock was behind during the period: the sum of all later jumps.
    lag_ms: i64,
}

/// The wall clock's past errors, as revealed by its jumps.
#[derive(Clone, Debug, Default)]
pub struct ClockErrors(Vec<SteadyPeriod>);

impl ClockErrors {
    /// Converts a timestamp to the current clock. The result is never earlier than `timestamp_ms`, so a correction never
    /// makes anything older.
    pub fn corrected_ms(&self, timestamp_ms: i64) -> i64 {
        let periods = self.0.iter().filter(|period| period.readings_ms.contains(&timestamp_ms));
        timestamp_ms.saturating_add(periods.map(|period| period.lag_ms).fold(0, i64::max))
    }

    /// Records that the clock ran steadily from `from_ms` to `to_ms` and then jumped by `by_ms` (forward if positive).
    pub(crate) fn record_jump(&mut self, from_ms: i64, to_ms: i64, by_ms: i64) {
        // A negative timestamp means that there is none.
        let from_ms = from_ms.saturating_sub_unsigned(DRIFT_MAX_MS).max(0);
        let readings_ms = from_ms..=to_ms.saturating_add_unsigned(DRIFT_MAX_MS);
        self.0.push(SteadyPeriod { readings_ms, lag_ms: 0 });
        for period in &mut self.0 {
            period.lag_ms = period.lag_ms.saturating_add(by_ms);
        }
        self.0.drain(..self.0.len().saturating_sub(JUMPS_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn correction_sums_later_jumps_and_never_increases_age() {
        let mut errors = ClockErrors::default();
        errors.record_jump(1_000_000, 2_000_000, 5_000_000);
        errors.record_jump(7_000_000, 8_000_000, 300_000);
        let corrected =
            [-1, 900_000, 1_500_000, 7_500_000, 9_000_000].map(|stamp| errors.corrected_ms(stamp));
        assert_eq!(corrected, [-1, 900_000, 6_800_000, 7_800_000, 9_000_000]);
        errors.record_jump(8_300_000, 9_000_000, -6_000_000);
        assert_eq!(errors.corrected_ms(1_500_000), 1_500_000);
        for _ in 0..JUMPS_MAX {
            errors.record_jump(20_000_000, 21_000_000, 1);
        }
        assert_eq!((errors.0.len(), errors.corrected_ms(20_500_000)), (JUMPS_MAX, 20_500_100));
    }
}
