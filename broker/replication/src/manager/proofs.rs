//! The calls of [`Replicas`] that prove leadership and detect that the broker is cut off (decision 044).

use super::Replicas;
use crate::{
    FetchError,
    partition::{
        Effects,
        proof::{OnCutOff, QuorumProof},
        waiters::{OnProved, ProofWaiter},
    },
    stream::attention::Reason,
};
use cairn_base::ids::{LeaderEpoch, TopicPartition};
use cairn_metadata::ClusterState;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

impl Replicas {
    /// Proves that this broker still led the partition at the time of this call, in `epoch` if one is given. Whatever the
    /// caller reads after this call then includes everything that any leader had committed before it. The proof starts at
    /// once, without a poll of the future.
    ///
    /// # Errors
    /// The errors of a read, or [`FetchError::NotLeader`] if there is no proof within three seconds.
    pub fn prove_leadership(
        &self,
        partition: TopicPartition,
        epoch: Option<LeaderEpoch>,
    ) -> impl Future<Output = Result<(), FetchError>> + use<> {
        let (sender, receiver) = oneshot::channel();
        let started = self.partition(partition).and_then(|partition| {
            partition.read_view(epoch, false)?;
            partition.prove(epoch, ProofWaiter::Request(Box::new(move || drop(sender.send(Ok(()))))));
            Ok(())
        });
        async move {
            started?;
            receiver.await.unwrap_or(Err(FetchError::NotLeader))
        }
    }

    /// Like [`Replicas::prove_leadership`], with a callback.
    pub fn after_proof(&self, partition: TopicPartition, epoch: LeaderEpoch, done: OnProved) {
        if let Some(partition) = self.inner.table.get(partition) {
            partition.prove(Some(epoch), ProofWaiter::Request(done));
        }
    }

    /// Runs the time-driven work of proofs. Call it with [`Replicas::tick`]. The caller must pass a returned request to
    /// [`Replicas::on_quorum_proof`].
    pub fn tick_proofs(&self, has_quorum_contact: bool) -> Option<QuorumProof> {
        let shared = &self.inner.shared;
        let now = shared.clock.now();
        let mut effects = Effects::default();
        if shared.proofs.on_tick(!has_quorum_contact, now) {
            let mut is_cut_off = !has_quorum_contact && shared.receivers().is_empty();
            for partition in self.inner.table.all() {
                is_cut_off |= partition.check_contact(&mut effects);
            }
            match (shared.proofs.is_broker_cut_off.swap(is_cut_off, Ordering::Relaxed), is_cut_off) {
                (false, true) => tracing::warn!(
                    "this broker reaches neither the quorum nor all replicas of its partitions, and rejects the requests that need them"
                ),
                (true, false) => tracing::info!("this broker is no longer cut off from the cluster"),
                _ => {}
            }
        }
        let waiting = self.inner.table.take_queued(Reason::Proofs);
        let mut needs_quorum = false;
        for partition in &waiting {
            needs_quorum |= partition.tick_proofs(now, &mut effects);
        }
        effects.run();
        if !needs_quorum
            || !has_quorum_contact
            || shared.proofs.is_quorum_in_flight.swap(true, Ordering::Relaxed)
        {
            return None;
        }
        let partitions = waiting.iter().map(|partition| partition.id).collect();
        Some(QuorumProof { partitions, probe: shared.next_number() })
    }

    /// Completes a request from [`Replicas::tick_proofs`]. `image` must have everything that the quorum had committed when that
    /// call returned. It is `None` if the caller could not get such an image.
    pub fn on_quorum_proof(&self, proof: &QuorumProof, image: Option<&ClusterState>) {
        let shared = &self.inner.shared;
        if let Some(image) = image
            && image.broker(shared.broker).map(|record| record.epoch)
                == shared.registered_epoch(shared.broker)
        {
            let mut effects = Effects::default();
            for partition in proof.partitions.iter().filter_map(|id| self.inner.table.get(*id)) {
                partition.on_quorum_proof(proof.probe, image, &mut effects);
            }
            effects.run();
        }
        shared.proofs.is_quorum_in_flight.store(false, Ordering::Relaxed);
    }

    /// Whether this broker's replica reaches neither the quorum nor the replicas that it depends on, or the broker has
    /// [stalled](Replicas::set_stalled).
    pub fn is_cut_off(&self, partition: TopicPartition) -> bool {
        let shared = &self.inner.shared;
        (shared.proofs.lacks_quorum() || shared.reconciling.is_stalled())
            && self.inner.table.get(partition).is_some_and(|partition| partition.is_cut_off())
    }

    /// Whether any replica is cut off, or this broker reaches neither the quorum nor any other broker.
    pub fn is_broker_cut_off(&self) -> bool {
        let shared = &self.inner.shared;
        shared.proofs.is_broker_cut_off.load(Ordering::Relaxed) || shared.reconciling.is_stalled()
    }

    /// Registers the function to call whenever this leader becomes cut off. The markers that are in flight then may still be
    /// committed, but [`Replicas::watch_markers`] does not report them. Returns `false` if this broker is not the leader.
    pub fn watch_cut_off(&self, partition: TopicPartition, notify: OnCutOff) -> bool {
        self.inner.table.get(partition).is_some_and(|partition| partition.watch_cut_off(notify))
    }
}
