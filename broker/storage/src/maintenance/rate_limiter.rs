//! A token bucket for the configured rates of compaction and scrubbing. Below them, the disk's scheduler decides.

use crate::engine::Engine;
use cairn_base::clock::Monotonic;
use cairn_pacing::TokenBucket;
use std::time::Duration;

/// Capacity of the bucket. It bounds one step, however long the idle time was, so that a maintenance round stays short.
const STEP_BYTES_MAX: u64 = 4 << 20;
/// A smaller budget is not worth a step.
const STEP_BYTES_MIN: u64 = 64 << 10;
/// Minimum wait for budget. At a high rate, the exact time would round to zero.
const WAIT_MIN: Duration = Duration::from_millis(1);
/// Maximum wait between two steps.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A token bucket, counted in bytes.
pub(crate) struct RateLimiter {
    /// Goes into debt, because a step always finishes its last batch.
    bucket: TokenBucket,
}

impl RateLimiter {
    /// Creates a full bucket.
    pub(crate) fn new(bytes_per_second: u64, now: Monotonic) -> Self {
        Self { bucket: TokenBucket::full(bytes_per_second.max(1) as f64, STEP_BYTES_MAX as f64, now.0) }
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
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
    fn budget_bytes(&mut self, now: Monotonic) -> u64 {
        let bytes = self.bucket.refill(now.0).available() as u64;
        if bytes < STEP_BYTES_MIN { 0 } else { bytes }
    }

    /// Consumes `bytes` of the budget.
    fn consume(&mut self, bytes: u64) {
        self.bucket.take(bytes as f64);
    }

    /// Returns the time until budget is available.
    pub(crate) fn delay(&self) -> Duration {
        if self.bucket.available() >= STEP_BYTES_MIN as f64 {
            return Duration::ZERO;
        }
        self.bucket.time_until(STEP_BYTES_MIN as f64).clamp(WAIT_MIN, WAIT_MAX)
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
