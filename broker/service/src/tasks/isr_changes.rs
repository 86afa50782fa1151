//! Proposes the ISR changes of this broker's leaders to the metadata log, and gets their leadership proofs. `replication` decides
//! on the changes and interprets the results. This module delivers a result for each, and never proposes a change that may still
//! be queued.
//!
//! The controller's commands wait in the same queue, so the changes in flight are limited. The quorum takes a broker's
//! proposals in order, so once a later empty command commits, a change that timed out is either applied or lost.

use cairn_metadata::{ClusterState, Command, Committed, ProposeError, Rejection};
use cairn_quorum::Handle;
use cairn_replication::{Replicas, stream::IsrChange};
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::{sync::watch, task::JoinSet, time::MissedTickBehavior};
use tokio_util::sync::CancellationToken;

/// How often to check for lagging followers when the cluster has other brokers.
const TICK_INTERVAL: Duration = Duration::from_millis(50);
/// The most changes that a broker has in the quorum's queue, where they delay the controller's commands.
const IN_FLIGHT_MAX: usize = 256;

/// Changes that were proposed together, with their results.
type Results = Vec<(IsrChange, Result<Committed, ProposeError>)>;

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
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.run_ticks(images) => {}
            () = self.propose_changes() => {}
        }
    }

    /// Checks for lagging followers and pending proofs on a blocking thread, because the checks take partition locks.
    async fn run_ticks(&self, mut images: watch::Receiver<Arc<ClusterState>>) {
        let mut proofs = JoinSet::new();
        let mut ticker = tokio::time::interval(TICK_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while images.wait_for(|image| image.brokers.len() > 1).await.is_ok() {
            ticker.tick().await;
            let Self { metadata, replicas } = self.clone();
            let due = tokio::task::spawn_blocking(move || {
                replicas.tick();
                replicas.tick_proofs(metadata.has_quorum_contact())
            });
            // Fails only when the process exits.
            if let Ok(Some(proof)) = due.await {
                let Self { metadata, replicas } = self.clone();
                proofs.spawn(async move {
                    let image = metadata.prove_current().await.ok().map(|()| metadata.image());
                    replicas.on_quorum_proof(&proof, image.as_deref());
                });
            }
            while proofs.try_join_next().is_some() {}
        }
    }

    async fn propose_changes(&self) {
        let mut isr_events = self.replicas.isr_events();
        let mut due = VecDeque::new();
        let mut in_flight = JoinSet::<Results>::new();
        let mut room = IN_FLIGHT_MAX;
        loop {
            tokio::select! {
                changed = isr_events.changed() => match changed {
                    Ok(()) => due.extend(self.replicas.isr_changes()),
                    Err(_) => return,
                },
                Some(results) = in_flight.join_next() => {
                    let barrier = || self.metadata.propose(Command::AllocateProducerIds { count: 0 });
                    for (change, result) in wait_until_dequeued(results.unwrap_or_default(), &mut in_flight, barrier).await {
                        self.replicas.on_isr_response(&change, result);
                        room += 1;
                    }
                }
            }
            let changes = self.take_current(&mut due, room);
            if changes.is_empty() {
                continue;
            }
            room -= changes.len();
            let metadata = self.metadata.clone();
            in_flight.spawn(async move {
                let commands: Vec<_> = changes.iter().map(IsrChange::command).collect();
                let results = metadata.propose_all(&commands).await;
                changes.into_iter().zip(results).collect()
            });
        }
    }

    /// Takes up to `count` changes to propose, and rejects the superseded ones before them.
    fn take_current(&self, due: &mut VecDeque<IsrChange>, count: usize) -> Vec<IsrChange> {
        let image = self.metadata.image();
        let mut changes = Vec::new();
        while changes.len() < count
            && let Some(change) = due.pop_front()
        {
            match reject_superseded(&image, &change) {
                Some(rejection) => self.replicas.on_isr_response(&change, Err(rejection.into())),
                None => changes.push(change),
            }
        }
        changes
    }
}

/// Rejects a change if `image` has a newer record, which the leader has not applied yet.
fn reject_superseded(image: &ClusterState, change: &IsrChange) -> Option<Rejection> {
    let IsrChange { partition, partition_epoch: sent, .. } = *change;
    let current = image.partition(partition)?.partition_epoch;
    (current > sent).then_some(Rejection::StalePartitionEpoch { partition, sent, current })
}

/// Holds back `results` while a proposal among them that timed out may still be queued, and adds those that arrive meanwhile. The
/// quorum takes a broker's proposals in order, so none is queued once a later `barrier` has committed.
async fn wait_until_dequeued<F: Future<Output = Result<Committed, ProposeError>>>(
    mut results: Results,
    in_flight: &mut JoinSet<Results>,
    barrier: impl Fn() -> F,
) -> Results {
    if results.iter().any(|(_, result)| matches!(result, Err(ProposeError::Unanswered))) {
        // Each of these errors takes a proposal timeout or a new term.
        while matches!(barrier().await, Err(ProposeError::Unanswered | ProposeError::NoLeader)) {}
        while let Some(more) = in_flight.try_join_next() {
            results.extend(more.unwrap_or_default());
        }
    }
    results
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{PARTITION, epoch, fence, three_brokers};
    use cairn_metadata::Outcome;
    use std::cell::Cell;

    fn change(state: &ClusterState) -> IsrChange {
        let record = state.partition(PARTITION).unwrap();
        let broker = record.leader.unwrap();
        IsrChange {
            partition: PARTITION,
            broker,
            broker_epoch: epoch(state, broker.get()),
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
            isr: Vec::new(),
            resigns: false,
        }
    }

    #[test]
    fn change_of_an_outdated_record_is_not_proposed() {
        let mut state = three_brokers();
        let change = change(&state);
        assert!(reject_superseded(&state, &change).is_none());
        fence(&mut state, 2);
        assert!(reject_superseded(&state, &change).is_some());
    }

    #[tokio::test]
    async fn timed_out_changes_wait_together_until_a_barrier_commits() {
        let state = three_brokers();
        let committed = Ok(Committed { index: state.index, outcome: Outcome::Done });
        let barriers = Cell::new(0);
        let barrier = || async {
            tokio::task::yield_now().await;
            barriers.set(barriers.get() + 1);
            if barriers.get() < 3 { Err(ProposeError::Unanswered) } else { committed.clone() }
        };
        let mut in_flight = JoinSet::new();
        wait_until_dequeued(vec![(change(&state), committed.clone())], &mut in_flight, barrier).await;
        assert_eq!(barriers.get(), 0);

        let timed_out = vec![(change(&state), Err(ProposeError::Unanswered))];
        in_flight.spawn(std::future::ready(timed_out.clone()));
        let results = wait_until_dequeued(timed_out, &mut in_flight, barrier).await;
        assert_eq!((results.len(), barriers.get()), (2, 3));
    }
}
