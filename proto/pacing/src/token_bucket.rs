//! A token bucket that can go into debt.

use std::time::Duration;

/// A token bucket. [`take`](Self::take) always succeeds, because callers often learn a cost only after the work. They then
/// wait until the debt is paid.
///
/// Only [`refill`](Self::refill) advances the time. Times count from any fixed instant.
#[derive(Clone, Copy, Debug)]
pub struct TokenBucket {
    /// Tokens per second.
    rate: f64,
    capacity: f64,
    /// The tokens that are missing from a full bucket. Never negative. The part above `capacity` is debt.
    used: f64,
    refilled_at: Duration,
}

impl TokenBucket {
    /// Creates a full bucket that earns `rate` tokens per second.
    pub const fn full(rate: f64, capacity: f64, now: Duration) -> Self {
        Self { rate, capacity, used: 0.0, refilled_at: now }
    }

    /// Creates an empty bucket that earns `rate` tokens per second.
    pub const fn empty(rate: f64, capacity: f64, now: Duration) -> Self {
        Self { rate, capacity, used: capacity, refilled_at: now }
    }

    /// Adds the tokens that were earned since the last refill. Ignores a time before that refill.
    pub fn refill(&mut self, now: Duration) -> &mut Self {
        let earned = now.saturating_sub(self.refilled_at).as_secs_f64() * self.rate;
        self.refilled_at = self.refilled_at.max(now);
        self.take(-earned)
    }

    /// Takes `tokens`, or returns them to the bucket if the number is negative.
    pub fn take(&mut self, tokens: f64) -> &mut Self {
        self.used = (self.used + tokens).max(0.0);
        self
    }

    /// Returns the available tokens, which are negative while the bucket is in debt.
    pub fn available(&self) -> f64 {
        self.capacity - self.used
    }

    /// Returns the tokens that are missing from a full bucket, including its debt.
    pub fn used(&self) -> f64 {
        self.used
    }

    /// Returns the time from the last refill until `tokens` are available. They must not exceed the capacity.
    pub fn time_until(&self, tokens: f64) -> Duration {
        let missing = tokens - self.available();
        if missing <= 0.0 {
            return Duration::ZERO;
        }
        Duration::try_from_secs_f64(missing / self.rate).unwrap_or(Duration::MAX)
    }

    /// Returns the time from the last refill until the debt is paid.
    pub fn delay(&self) -> Duration {
        self.time_until(0.0)
    }

    /// Returns when the debt is paid. Without debt, that is the time of the last refill.
    pub fn ready_at(&self) -> Duration {
        self.refilled_at.saturating_add(self.delay())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn debt_is_paid_at_the_rate() {
        let mut bucket = TokenBucket::full(100.0, 50.0, SECOND);
        assert_eq!(bucket.take(50.0).delay(), Duration::ZERO);
        assert_eq!(bucket.take(300.0).delay(), 3 * SECOND);
        assert_eq!(bucket.refill(2 * SECOND).delay(), 2 * SECOND);
        assert_eq!(bucket.ready_at(), 4 * SECOND);
        assert_eq!(bucket.time_until(50.0), SECOND * 5 / 2);
    }

    #[test]
    fn idle_time_and_refunds_fill_the_bucket_only_to_its_capacity() {
        let mut bucket = TokenBucket::empty(100.0, 50.0, Duration::ZERO);
        assert_eq!(bucket.available(), 0.0);
        assert_eq!(bucket.refill(3600 * SECOND).available(), 50.0);
        assert_eq!(bucket.take(10.0).take(-20.0).available(), 50.0);
    }

    #[test]
    fn earlier_time_earns_nothing_twice() {
        let mut bucket = TokenBucket::empty(1.0, 50.0, 10 * SECOND);
        assert_eq!(bucket.refill(5 * SECOND).refill(11 * SECOND).available(), 1.0);
    }

    #[test]
    fn zero_rate_never_pays_a_debt() {
        let mut bucket = TokenBucket::empty(0.0, 0.0, SECOND);
        assert_eq!(bucket.delay(), Duration::ZERO);
        assert_eq!(bucket.take(1.0).ready_at(), Duration::MAX);
    }
}
