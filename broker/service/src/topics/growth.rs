//! Keeps concurrent requests to this broker within `partitions-max`, whose check sees only the partitions that are applied.
//! Changes that fit together run concurrently. Any other waits for those in flight, and then runs alone. Brokers do not
//! coordinate: the limit is each broker's own setting, so the metadata state machine cannot apply it.

use super::Topics;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};

/// More than the highest `partitions-max`.
const PERMITS: u32 = 1 << 24;

/// Counts the partitions that this broker has proposed and not yet applied. Each holds one permit.
#[derive(Clone, Debug)]
pub struct PendingPartitions(Arc<Semaphore>);

impl Default for PendingPartitions {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(PERMITS as usize)))
    }
}

impl Topics {
    /// Waits until a check of `added` partitions against the applied image is conclusive. The caller then makes that check, and
    /// holds the result until its change is applied. The semaphore is never closed, so the result is never `None`.
    pub(crate) async fn reserve_partitions(&self, added: u32) -> Option<SemaphorePermit<'_>> {
        let PendingPartitions(permits) = &self.pending_partitions;
        let shared = permits.acquire_many(added.min(PERMITS)).await.ok();
        // Read before the image, so that a change that completes in between is counted twice rather than not at all.
        let pending = PERMITS as usize - permits.available_permits();
        if self.base.image().partition_count + pending <= self.base.limits().partitions_max as usize {
            return shared;
        }
        drop(shared);
        permits.acquire_many(PERMITS).await.ok()
    }
}
