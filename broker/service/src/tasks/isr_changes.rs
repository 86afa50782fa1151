//! Proposes the ISR changes of this broker's leaders to the metadata log and returns the results. `replication` decides
//! on the changes, interprets the results and retries unanswered proposals. This module never abandons one.

use cairn_metadata::ClusterState;
use cairn_quorum::Handle;
use cairn_replication::Replicas;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, task::JoinSet, time::MissedTickBehavior};
use tokio_util::sync::CancellationToken;

/// How often to check for lagging followers when the cluster has other brokers.
const TICK_INTERVAL: Duration = Duration::from_millis(50);

/// The task that proposes ISR changes.
#[derive(Clone, Debug)]
pub struct IsrProposer {
    metadata: Handle,
    replicas: Replicas,
}

impl IsrProposer {
    /// Creates the task for the partitions that this broker leads.
    pub fn new(metadata: Handle, replicas: Replicas) -> Self {
        Self { metadata, replicas }
    }

    /// Runs until `stop` is cancelled. Sleeps while this is the only broker.
    pub async fn run(self, images: watch::Receiver<Arc<ClusterState>>, stop: CancellationToken) {
        let mut isr_events = self.replicas.isr_events();
        let mut images = images;
        let mut proposals = JoinSet::new();
        let mut ticker = tokio::time::interval(TICK_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let has_peers = images.borrow_and_update().brokers.len() > 1;
            tokio::select! {
                () = stop.cancelled() => return,
                changed = isr_events.changed() => if changed.is_err() { return },
                changed = images.changed() => if changed.is_err() { return },
                _ = ticker.tick(), if has_peers => self.tick(&mut proposals).await,
                // Do not rescan: a result that needs a new proposal is signalled separately, and the other changes are
                // still in flight. With thousands of them, a scan per result would dominate the cost.
                Some(_) = proposals.join_next() => continue,
            }
            for change in self.replicas.isr_changes() {
                let Self { metadata, replicas } = self.clone();
                proposals.spawn(async move {
                    let result = metadata.propose(change.command()).await;
                    replicas.on_isr_response(&change, result);
                });
            }
        }
    }

    /// Checks for lagging followers and pending proofs on a blocking thread, because the checks take partition locks.
    async fn tick(&self, proposals: &mut JoinSet<()>) {
        let Self { metadata, replicas } = self.clone();
        let due = tokio::task::spawn_blocking(move || {
            replicas.tick();
            replicas.tick_proofs(metadata.has_quorum_contact())
        });
        // Fails only when the process exits.
        for proof in due.await.unwrap_or_default() {
            let Self { metadata, replicas } = self.clone();
            proposals.spawn(async move {
                let result = metadata.propose(proof.command.clone()).await;
                replicas.on_quorum_proof(&proof, &result);
            });
        }
    }
}
