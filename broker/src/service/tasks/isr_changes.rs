//! Proposes the ISR changes of this broker's leaders to the metadata log and returns the results. `replication` decides
//! on the changes, interprets the results and retries unanswered proposals. This module never abandons one.

use cairn_metadata::ClusterState;
use cairn_quorum::Handle;
use cairn_replication::Replicas;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, task::JoinSet, time::MissedTickBehavior};
use tokio_util::sync::CancellationToken;

/// How often to check for lagging followers when the cluster has other brokers.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The task that proposes ISR changes.
#[derive(Clone, Debug)]
pub struct IsrChanges {
    metadata: Handle,
    replicas: Replicas,
}

impl IsrChanges {
    /// Creates the task for the partitions that this broker leads.
    pub fn new(metadata: Handle, replicas: Replicas) -> Self {
        Self { metadata, replicas }
    }

    /// Runs until `stop` is cancelled. Sleeps while this is the only broker.
    pub async fn run(self, images: watch::Receiver<Arc<ClusterState>>, stop: CancellationToken) {
        let mut news = self.replicas.isr_news();
        let mut images = images;
        let mut proposals = JoinSet::new();
        let mut look = tokio::time::interval(LOOK_EVERY);
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let has_company = images.borrow_and_update().brokers.len() > 1;
            tokio::select! {
                () = stop.cancelled() => return,
                changed = news.changed() => if changed.is_err() { return },
                changed = images.changed() => if changed.is_err() { return },
                _ = look.tick(), if has_company => self.look().await,
                // Do not rescan: a result that needs a new proposal is signalled separately, and the other changes are
                // still in flight. With thousands of them, a scan per result would dominate the cost.
                Some(_) = proposals.join_next() => continue,
            }
            for change in self.replicas.isr_changes() {
                let Self { metadata, replicas } = self.clone();
                proposals.spawn(async move {
                    let answer = metadata.propose(change.command()).await;
                    replicas.isr_answered(&change, answer);
                });
            }
        }
    }
    /// Checks for lagging followers on a blocking thread, because the check takes partition locks.
    async fn look(&self) {
        let replicas = self.replicas.clone();
        // Fails only when the process exits.
        let _ = tokio::task::spawn_blocking(move || replicas.tick()).await;
    }
}
