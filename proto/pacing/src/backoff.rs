//! Exponential backoff.

use std::time::Duration;

/// Delays that double up to a maximum.
///
/// A retry loop copies a constant and calls [`next_delay`](Self::next_delay). A caller that counts its own failures calls
/// [`delay`](Self::delay).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    retries: u32,
}

impl Backoff {
    /// Creates a backoff that starts at `first` and never exceeds `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, retries: 0 }
    }

    /// Returns the delay that follows this many earlier `retries`. For 0, that is the first delay.
    pub fn delay(&self, retries: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(retries)).min(self.max)
    }

    /// Returns the current delay, and doubles the next one.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay(self.retries);
        self.retries = self.retries.saturating_add(1);
        delay
    }

    /// Like [`next_delay`](Self::next_delay), but shortened by up to half, so that callers that failed together do not
    /// retry together. `random` must be in 0..1.
    pub fn next_jittered(&mut self, random: f64) -> Duration {
        let delay = self.next_delay();
        delay - delay.mul_f64(random.clamp(0.0, 1.0) / 2.0)
    }

    /// Restarts from the first delay.
    pub fn reset(&mut self) {
        self.retries = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));

    #[test]
    fn delay_doubles_up_to_the_maximum_and_resets() {
        let mut backoff = BACKOFF;
        let delays: Vec<u128> = (0..8).map(|_| backoff.next_delay().as_millis()).collect();
        assert_eq!(delays, [20, 40, 80, 160, 320, 500, 500, 500]);
        backoff.reset();
        assert_eq!(backoff.next_delay().as_millis(), 20);
    }

    #[test]
    fn delay_saturates_after_many_retries() {
        assert_eq!(BACKOFF.delay(u32::MAX).as_millis(), 500);
        assert_eq!(Backoff::new(Duration::MAX, Duration::MAX).delay(64), Duration::MAX);
    }

    #[test]
    fn jitter_shortens_delay_by_up_to_half() {
        let mut backoff = BACKOFF;
        let delays = [0.0, 0.5, 1.0].map(|random| backoff.next_jittered(random).as_millis());
        assert_eq!(delays, [20, 30, 40]);
    }
}
