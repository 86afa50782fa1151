//! Limits the bytes that a broker's uploads have in flight, and their average rate. Both limits are first come, first
//! served.
//!
//! `remote-upload-bytes-per-second` spaces out whole objects.

use crate::{context::Context, options::TierOptions};
use cairn_pacing::TokenBucket;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

/// How much unused time an idle broker may spend later.
const BURST_SECONDS: f64 = 1.0;

pub(super) struct Limits {
    in_flight: Semaphore,
    in_flight_max: u32,
    /// `None` without a rate limit.
    bucket: Option<Mutex<TokenBucket>>,
}

impl Limits {
    pub(super) fn new(options: &TierOptions) -> Self {
        let in_flight_max =
            u32::try_from(options.object_bytes * options.objects_in_flight).unwrap_or(u32::MAX);
        let rate = options.upload_bytes_per_second.filter(|rate| *rate > 0).map(|rate| rate as f64);
        Self {
            in_flight: Semaphore::new(in_flight_max as usize),
            in_flight_max,
            bucket: rate
                .map(|rate| Mutex::new(TokenBucket::empty(rate, rate * BURST_SECONDS, Duration::ZERO))),
        }
    }

    /// Waits until `bytes` more may be in flight. They count until the caller drops the result.
    pub(super) async fn reserve(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        self.in_flight
            .acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX).min(self.in_flight_max))
            .await
            .ok()
    }

    /// Waits until the rate allows `bytes` more.
    pub(super) async fn throttle(&self, context: &Context, bytes: u64) {
        let Some(bucket) = &self.bucket else { return };
        let delay = bucket.lock().refill(context.clock.now().0).take(bytes as f64).delay();
        if !delay.is_zero() {
            context.host.sleep(delay).await;
        }
    }
}
