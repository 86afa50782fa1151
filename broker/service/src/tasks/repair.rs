//! Repairs corrupt replicas by fetching the damaged ranges from other replicas or the remote store. `replication` chooses the
//! ranges and their sources.

use cairn_metadata::ClusterState;
use cairn_pacing::Backoff;
use cairn_replication::{RangeSource, Replicas};
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The delay before retrying a source that had no data. It doubles each time, because every attempt reads and
/// rewrites the intact part of the segment. A new source is tried immediately.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(600));

/// The task that repairs corrupt replicas.
#[derive(Clone)]
pub struct Repair {
    replicas: Replicas,
    source: Arc<dyn RangeSource + Send + Sync>,
}

impl std::fmt::Debug for Repair {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Healing").finish_non_exhaustive()
    }
}

impl Repair {
    /// Creates the task that repairs `replicas` from `source`.
    pub fn new(replicas: Replicas, source: Arc<dyn RangeSource + Send + Sync>) -> Self {
        Self { replicas, source }
    }

    /// Runs until `stop` is cancelled. Sleeps while there is no corruption, or neither another broker nor a store.
    pub async fn run(self, mut images: watch::Receiver<Arc<ClusterState>>, stop: CancellationToken) {
        let mut damage_events = self.replicas.damage_events();
        let mut retries = 0_u32;
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            // Corruption found from here on triggers another round. The first round covers any known at startup.
            damage_events.mark_unchanged();
            let is_alone = image.brokers.len() < 2 && !self.replicas.has_remote_copies();
            let has_damage = !is_alone && self.repair(Arc::clone(&image)).await;
            let should_retry = |latest: &Arc<ClusterState>| {
                if is_alone { latest.brokers.len() > 1 } else { self.replicas.may_repair(&image, latest) }
            };
            tokio::select! {
                () = stop.cancelled() => return,
                changed = damage_events.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    retries = 0;
                }
                is_open = async { images.wait_for(should_retry).await.is_ok() }, if is_alone || has_damage => {
                    if !is_open {
                        return;
                    }
                    retries = 0;
                }
                () = tokio::time::sleep(BACKOFF.delay(retries)), if has_damage => retries = retries.saturating_add(1),
            }
        }
    }

    async fn repair(&self, image: Arc<ClusterState>) -> bool {
        let Self { replicas, source } = self.clone();
        tokio::task::spawn_blocking(move || replicas.repair(&image, &*source)).await.unwrap_or(true)
    }
}

#[cfg(test)]
mod tests;
