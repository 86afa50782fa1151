//! Repairs corrupt replicas by fetching the damaged ranges from other replicas. `replication` chooses the ranges and
//! their sources.

use cairn_metadata::ClusterState;
use cairn_replication::{RangeSource, Replicas};
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The initial delay before retrying a source that had no data. It doubles each time, because every attempt reads and
/// rewrites the intact part of the segment. A new source is tried immediately.
const RETRY_AFTER: Duration = Duration::from_secs(5);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(600);

/// The task that repairs corrupt replicas.
#[derive(Clone)]
pub struct Healing {
    replicas: Replicas,
    source: Arc<dyn RangeSource + Send + Sync>,
}

impl std::fmt::Debug for Healing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Healing").finish_non_exhaustive()
    }
}

impl Healing {
    /// Creates the task that repairs `replicas` from `source`.
    pub fn new(replicas: Replicas, source: Arc<dyn RangeSource + Send + Sync>) -> Self {
        Self { replicas, source }
    }

    /// Runs until `stop` is cancelled. Sleeps while there is no corruption or no other broker.
    pub async fn run(self, mut images: watch::Receiver<Arc<ClusterState>>, stop: CancellationToken) {
        let mut news = self.replicas.damage_news();
        let mut wait = RETRY_AFTER;
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            let is_alone = image.brokers.len() < 2;
            // Corruption found from here on triggers another round. The first round covers any known at startup.
            news.mark_unchanged();
            let is_left = !is_alone && self.heal(Arc::clone(&image)).await;
            let is_worthwhile = |now: &Arc<ClusterState>| {
                if is_alone { now.brokers.len() > 1 } else { self.replicas.may_heal(&image, now) }
            };
            tokio::select! {
                () = stop.cancelled() => return,
                changed = news.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    wait = RETRY_AFTER;
                }
                is_open = async { images.wait_for(is_worthwhile).await.is_ok() }, if is_alone || is_left => {
                    if !is_open {
                        return;
                    }
                    wait = RETRY_AFTER;
                }
                () = tokio::time::sleep(wait), if is_left => wait = (2 * wait).min(RETRY_AFTER_MAX),
            }
        }
    }

    async fn heal(&self, image: Arc<ClusterState>) -> bool {
        let Self { replicas, source } = self.clone();
        tokio::task::spawn_blocking(move || replicas.heal(&image, &*source)).await.unwrap_or(true)
    }
}

#[cfg(test)]
mod tests;
