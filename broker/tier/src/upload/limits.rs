//! Limits the bytes that a broker's uploads have in flight, and their average rate. Both limits are first come, first
//! served.
//!
//! `remote-upload-bytes-per-second` spaces out whole objects.

use crate::{context::Context, options::TierOptions};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

/// How much unused time an idle broker may spend later.
const BURST: Duration = Duration::from_secs(1);

pub(super) struct Limits {
    in_flight: Semaphore,
    in_flight_max: u32,
    /// The monotonic time at which the rate has allowed all bytes so far.
    allowed_at: Mutex<Duration>,
}

impl Limits {
    pub(super) fn new(options: &TierOptions) -> Self {
        let in_flight_max =
            u32::try_from(options.object_bytes * options.objects_in_flight).unwrap_or(u32::MAX);
        Self {
            in_flight: Semaphore::new(in_flight_max as usize),
            in_flight_max,
            allowed_at: Mutex::default(),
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
        let Some(rate) = context.options.upload_bytes_per_second.filter(|rate| *rate > 0) else { return };
        let now = context.clock.now().0;
        let delay = {
            let mut allowed_at = self.allowed_at.lock();
            let cost = Duration::from_micros(bytes.saturating_mul(1_000_000) / rate);
            *allowed_at = (*allowed_at).max(now.saturating_sub(BURST)) + cost;
            allowed_at.saturating_sub(now)
        };
        if !delay.is_zero() {
            context.host.sleep(delay).await;
        }
    }
}
