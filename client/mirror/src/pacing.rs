//! The rate limiter and the size limit of transactions. Does no I/O.

use cairn_pacing::TokenBucket;
use std::{num::NonZeroU32, time::Duration};
use tokio::time::Instant;

/// The rate limiter saves up unused time to this much, so that the round trips of a commit do not lower the rate.
const BURST_SECONDS: f64 = 0.5;
/// The most bytes that are sent between two checks of the clock.
const CHUNK_BYTES_MAX: usize = 64 * 1024;
/// A rate-limited mirror sends about this many chunks per second.
const CHUNKS_PER_SECOND: u32 = 20;
/// The size of the first transaction, and of the first after a failure. A link of 32 kbit/s carries it in 16 s.
const TRANSACTION_BYTES_MIN: usize = 64 * 1024;
/// The size limit grows while transactions take less than this, and shrinks when one takes twice as long.
const TRANSACTION_TIME: Duration = Duration::from_secs(3);

/// Limits the bytes per second that a mirror or link copies.
#[derive(Debug)]
pub struct RateLimiter {
    bytes_per_second: Option<NonZeroU32>,
    bucket: Option<TokenBucket>,
    /// The bucket's times count from here.
    started_at: Instant,
}

impl RateLimiter {
    /// Creates a limiter that is ready at `now`. Without a rate, it is always ready.
    pub fn new(bytes_per_second: Option<NonZeroU32>, now: Instant) -> Self {
        let rate = bytes_per_second.map(|rate| f64::from(rate.get()));
        let bucket = rate.map(|rate| TokenBucket::empty(rate, rate * BURST_SECONDS, Duration::ZERO));
        Self { bytes_per_second, bucket, started_at: now }
    }

    /// Returns how many bytes the caller may send before it calls [`charge`](Self::charge).
    pub(crate) fn chunk_bytes(&self) -> usize {
        let chunk =
            self.bytes_per_second.and_then(|rate| usize::try_from(rate.get() / CHUNKS_PER_SECOND).ok());
        chunk.unwrap_or(CHUNK_BYTES_MAX).clamp(1, CHUNK_BYTES_MAX)
    }

    /// Accounts for bytes that were sent.
    pub fn charge(&mut self, bytes: usize, now: Instant) {
        if let Some(bucket) = &mut self.bucket {
            bucket.refill(now - self.started_at).take(bytes as f64);
        }
    }

    /// Returns when the caller may send again.
    pub fn ready_at(&self) -> Instant {
        self.started_at + self.bucket.map_or(Duration::ZERO, |bucket| bucket.ready_at())
    }
}

/// Adapts the size of transactions to the link, so that they commit long before their timeout.
#[derive(Debug)]
pub(crate) struct SizeLimit {
    bytes: usize,
    bytes_max: usize,
}

impl SizeLimit {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes: TRANSACTION_BYTES_MIN.min(bytes_max), bytes_max }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Accounts for a committed transaction.
    pub(crate) fn on_commit(&mut self, bytes: usize, time: Duration) {
        if time > TRANSACTION_TIME * 2 {
            self.bytes = (self.bytes / 2).max(TRANSACTION_BYTES_MIN).min(self.bytes_max);
        } else if time < TRANSACTION_TIME && bytes >= self.bytes {
            self.bytes = self.bytes.saturating_mul(2).min(self.bytes_max);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_holds_after_an_idle_hour_except_for_one_burst() {
        let start = Instant::now() + Duration::from_secs(3600);
        let mut limiter = RateLimiter::new(NonZeroU32::new(1000), start - Duration::from_secs(3600));
        let mut now = start;
        let mut sent = 0;
        while now < start + Duration::from_secs(10) {
            sent += limiter.chunk_bytes();
            limiter.charge(limiter.chunk_bytes(), now);
            now = now.max(limiter.ready_at());
        }
        assert_eq!(sent, 10_500);
    }

    #[test]
    fn size_limit_settles_where_the_link_commits_in_seconds() {
        for (bytes_per_second, expected) in [(4_000, 64 << 10), (100_000, 512 << 10), (1 << 30, 16 << 20)] {
            let mut limit = SizeLimit::new(16 << 20);
            for _ in 0..20 {
                let time = Duration::from_secs(u64::try_from(limit.bytes()).unwrap()) / bytes_per_second;
                limit.on_commit(limit.bytes(), time);
            }
            assert_eq!(limit.bytes(), expected);
        }
    }
}
