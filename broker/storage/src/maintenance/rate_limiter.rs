//! A token bucket for the configured rates of compaction and scrubbing. Below them, the disk's scheduler decides.

use crate::engine::Engine;
use cairn_base::clock::Monotonic;
use std::time::Duration;

/// Capacity of the bucket. It bounds one step, however long the idle time was, so that a maintenance round stays short.
const STEP_BYTES_MAX: u64 = 4 << 20;
/// A smaller budget is not worth a step.
const STEP_BYTES_MIN: u64 = 64 << 10;
/// Maximum wait between two steps.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A token bucket, counted in bytes.
pub(crate) struct RateLimiter {
    bytes_per_second: u64,
    at: Monotonic,
    bytes: u64,
    /// Bytes used beyond the budget, because a step always finishes its last batch.
    owed_bytes: u64,
}

impl RateLimiter {
    /// Creates a full bucket.
    pub(crate) fn new(bytes_per_second: u64, now: Monotonic) -> Self {
        Self { bytes_per_second: bytes_per_second.max(1), at: now, bytes: STEP_BYTES_MAX, owed_bytes: 0 }
    }

    /// Returns the bytes for a step that starts now. 0 means that the caller must wait.
    pub(crate) fn begin_step(&mut self, engine: &Engine, now: Monotonic) -> u64 {
        self.budget_bytes(now).min(engine.journal.monitor().piece_bytes())
    }

    /// Records that this step used `bytes`.
    pub(crate) fn end_step(&mut self, engine: &Engine, bytes: u64) {
        engine.journal.monitor().record_transfer(bytes);
        self.consume(bytes);
    }

    /// Returns the bytes that the rate allows now.
    fn budget_bytes(&mut self, now: Monotonic) -> u64 {
        let nanos = now.since(self.at).as_nanos();
        let earned = nanos.saturating_mul(u128::from(self.bytes_per_second)) / 1_000_000_000;
        let earned = u64::try_from(earned).unwrap_or(u64::MAX);
        // If the elapsed time earned nothing, let it keep accumulating.
        if earned > 0 {
            self.at = now;
        }
        let paid = earned.min(self.owed_bytes);
        self.owed_bytes -= paid;
        self.bytes = self.bytes.saturating_add(earned - paid).min(STEP_BYTES_MAX);
        if self.owed_bytes > 0 || self.bytes < STEP_BYTES_MIN { 0 } else { self.bytes }
    }

    /// Consumes `bytes` of the budget.
    fn consume(&mut self, bytes: u64) {
        self.owed_bytes = self.owed_bytes.saturating_add(bytes.saturating_sub(self.bytes));
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    /// Returns the time until budget is available.
    pub(crate) fn delay(&self) -> Duration {
        let missing = self.owed_bytes.saturating_add(STEP_BYTES_MIN.saturating_sub(self.bytes));
        let millis = missing.saturating_mul(1_000).div_ceil(self.bytes_per_second);
        Duration::from_millis(millis).min(WAIT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATE: u64 = 1 << 20;

    fn at(seconds: f64) -> Monotonic {
        Monotonic(Duration::from_secs_f64(seconds))
    }

    #[test]
    fn average_throughput_matches_the_rate() {
        let mut limiter = RateLimiter::new(RATE, at(0.0));
        let mut used = 0;
        for step in 0..10_000_u32 {
            let budget = limiter.budget_bytes(at(f64::from(step) / 100.0));
            // A batch occasionally exceeds the budget.
            let bytes = if budget > 0 { budget + u64::from(step % 7) * 10_000 } else { 0 };
            limiter.consume(bytes);
            used += bytes;
        }
        let allowed = 100 * RATE + STEP_BYTES_MAX + 70_000;
        assert!(used <= allowed && used > 99 * RATE, "{used} of {allowed}");
    }

    #[test]
    fn wait_reports_the_time_until_budget_is_available() {
        let mut limiter = RateLimiter::new(RATE, at(0.0));
        assert_eq!((limiter.budget_bytes(at(0.0)), limiter.delay()), (STEP_BYTES_MAX, Duration::ZERO));
        limiter.consume(STEP_BYTES_MAX + RATE / 2);
        assert_eq!(limiter.budget_bytes(at(0.1)), 0);
        assert!(limiter.delay() > Duration::from_millis(400) && limiter.delay() < Duration::from_millis(500));
        assert!(limiter.budget_bytes(at(0.7)) > 0);
    }
}
