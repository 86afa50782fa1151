//! Measures how long a queue delays its entries. Reads no clock and does no I/O.

use cairn_base::clock::Monotonic;
use std::{ops::AddAssign, time::Duration};

/// A mean in which each delay is weighted by its own length. A stall yields one sample, however many writes it holds up, so a plain
/// mean would hide it among the fast samples around it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DelayMean {
    sum_us: u128,
    sum_of_squares: u128,
}

impl DelayMean {
    /// Adds a sample.
    pub fn record(&mut self, delay: Duration) {
        // A sample of zero must still differ from no sample.
        let delay_us = delay.as_micros().max(1);
        self.sum_us += delay_us;
        self.sum_of_squares += delay_us * delay_us;
    }

    /// Returns the mean in microseconds, or `None` without samples.
    pub fn micros(&self) -> Option<u64> {
        let mean = self.sum_of_squares.checked_div(self.sum_us)?;
        Some(u64::try_from(mean).unwrap_or(u64::MAX))
    }
}

impl AddAssign for DelayMean {
    fn add_assign(&mut self, other: Self) {
        self.sum_us += other.sum_us;
        self.sum_of_squares += other.sum_of_squares;
    }
}

/// Times one entry at a time through a first-in, first-out queue whose positions are of type `P`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DelayProbe<P> {
    /// The exclusive end of the entry that is being timed, and when it was queued.
    outstanding: Option<(P, Monotonic)>,
    finished: DelayMean,
}

impl<P: Copy + Ord> DelayProbe<P> {
    /// Starts to time the entry that ends at `end`. Does nothing, and does not call `now`, while another is being timed.
    pub fn start(&mut self, end: P, now: impl FnOnce() -> Monotonic) {
        self.outstanding.get_or_insert_with(|| (end, now()));
    }

    /// Records that all entries below `position` are complete.
    pub fn advance(&mut self, position: P, now: Monotonic) {
        if let Some((_, started)) = self.outstanding.take_if(|(end, _)| *end <= position) {
            self.finished.record(now.since(started));
        }
    }

    /// Whether an entry is being timed.
    pub fn is_outstanding(&self) -> bool {
        self.outstanding.is_some()
    }

    /// Returns the delays since the last call, including the age of the entry that is still being timed.
    pub fn take(&mut self, now: Monotonic) -> DelayMean {
        let mut delays = std::mem::take(&mut self.finished);
        if let Some((_, started)) = self.outstanding {
            delays.record(now.since(started));
        }
        delays
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    #[test]
    fn fast_samples_do_not_hide_a_stall() {
        let mut delays = DelayMean::default();
        assert_eq!(delays.micros(), None);
        for _ in 0..600 {
            delays.record(Duration::from_millis(1));
        }
        assert_eq!(delays.micros(), Some(1_000));
        delays.record(Duration::from_millis(400));
        assert_eq!(delays.micros(), Some(160_600));
    }

    #[test]
    fn probe_reports_its_age_until_its_entry_is_complete() {
        let mut probe = DelayProbe::<u64>::default();
        probe.start(5, || at(0));
        probe.start(9, || unreachable!("an entry is being timed"));
        probe.advance(4, at(10));
        assert_eq!(probe.take(at(1_000)).micros(), Some(1_000_000));
        probe.advance(5, at(1_500));
        assert_eq!(probe.take(at(2_000)).micros(), Some(1_500_000));
        assert_eq!(probe.take(at(3_000)).micros(), None);
    }
}
