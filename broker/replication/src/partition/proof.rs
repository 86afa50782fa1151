//! Holds responses until the leader has proved its leadership, and fails requests while the replica is cut off.
//! `protocol::proof` makes the decisions.

use super::{
    Effects, Partition, Role, State, fail_all,
    leader_role::LeaderRole,
    waiters::{Completion, Outbox, ProofWaiter},
};
use crate::{ProduceError, setup::is_planted, stream::attention::Reason};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerId, LeaderEpoch, TopicPartition},
};
use cairn_metadata::ClusterState;
use std::sync::Arc;

/// Called under the partition's lock when its leader becomes cut off. It must not block or call back.
pub type OnCutOff = Box<dyn Fn() + Send>;

/// A broker's request for a current metadata image, which proves all its leaderships at once.
#[derive(Clone, Debug, PartialEq)]
pub struct QuorumProof {
    /// The partitions on which requests were waiting.
    pub(crate) partitions: Vec<TopicPartition>,
    /// Higher than the probes of those requests, and lower than the probes of later ones.
    pub(crate) probe: u64,
}

impl ProofWaiter {
    fn complete(self, is_proved: bool, outbox: &Arc<Outbox>, effects: &mut Effects) {
        match self {
            Self::Request(done) if is_proved => done(),
            Self::Request(_) => {}
            Self::Rejection(Completion { done, result }) => {
                let result = if is_proved { result } else { Err(ProduceError::NotLeader) };
                outbox.push(Completion { done, result });
                effects.outboxes.push(Arc::clone(outbox));
            }
        }
    }
}

impl LeaderRole {
    pub(super) fn complete_proofs(&mut self, outbox: &Arc<Outbox>, effects: &mut Effects) {
        while let Some(waiter) = self.proofs.pop_proved(&self.state) {
            waiter.complete(true, outbox, effects);
        }
    }

    pub(super) fn fail_proofs(&mut self, outbox: &Arc<Outbox>, effects: &mut Effects) {
        self.proofs.drain().for_each(|waiter| waiter.complete(false, outbox, effects));
    }
}

/// Fails everything that waits on a replica that has just become cut off.
fn cut_off(state: &mut State, effects: &mut Effects, reason: &str) {
    if let Role::Leader(leading) = &mut state.role {
        leading.on_cut_off.iter().for_each(|notify| notify());
        leading.fail_deletes(&crate::DeleteRecordsError::NotLeader, effects);
    }
    fail_all(state, effects, reason);
}

impl Partition {
    /// Starts a proof that this broker leads the partition, in `epoch` if one is given.
    pub(crate) fn prove(self: &Arc<Self>, epoch: Option<LeaderEpoch>, waiter: ProofWaiter) {
        let mut state = self.state.lock();
        let mut effects = Effects::default();
        let State { role, outbox, .. } = &mut *state;
        match (role, &self.log) {
            (Role::Leader(_), _) if is_planted!(self.shared, LeadershipNotProved) => {
                waiter.complete(true, outbox, &mut effects);
            }
            (Role::Leader(leading), Some(log))
                if !self.is_leader_cut_off(leading)
                    && epoch.is_none_or(|sent| sent == leading.state.epoch()) =>
            {
                leading.proofs.push(self.shared.next_number(), log.end(), self.shared.clock.now(), waiter);
                leading.complete_proofs(outbox, &mut effects);
                if leading.proofs.has_pending() {
                    leading.push_records(self, &mut effects);
                    self.shared.attention.push(self, Reason::Proofs);
                }
            }
            _ => waiter.complete(false, outbox, &mut effects),
        }
        drop(state);
        effects.run();
    }

    fn is_connected(&self, follower: BrokerId) -> bool {
        self.shared.sender(follower).is_some()
    }

    /// Fails the proofs that have timed out. Returns whether a remaining one needs the quorum.
    pub(crate) fn tick_proofs(self: &Arc<Self>, now: Monotonic, effects: &mut Effects) -> bool {
        let mut state = self.state.lock();
        let State { role: Role::Leader(leading), outbox, .. } = &mut *state else { return false };
        while let Some(waiter) = leading.proofs.pop_expired(now) {
            waiter.complete(false, outbox, effects);
        }
        if !leading.proofs.has_pending() {
            return false;
        }
        self.shared.attention.push(self, Reason::Proofs);
        leading.proofs.needs_quorum(&leading.state, now, |peer| self.is_connected(peer))
    }

    /// Completes the proofs up to `probe` if the current `image` still has this leader and its epoch.
    pub(crate) fn on_quorum_proof(&self, probe: u64, image: &ClusterState, effects: &mut Effects) {
        if let Some(record) = image.partition(self.id)
            && record.leader == Some(self.shared.broker)
            && let State { role: Role::Leader(leading), outbox, .. } = &mut *self.state.lock()
            && leading.state.epoch() == record.leader_epoch
        {
            leading.proofs.on_confirmed(probe);
            leading.complete_proofs(outbox, effects);
        }
    }

    /// Checks whether this replica is cut off, and then fails the requests that wait on it. Returns whether it is.
    pub(crate) fn check_contact(self: &Arc<Self>, effects: &mut Effects) -> bool {
        let mut state = self.state.lock();
        match &mut state.role {
            Role::Leader(leading) if !self.shared.proofs.lacks_quorum() => leading.proofs.end_check(),
            Role::Leader(leading) => {
                let probe = self.shared.next_number();
                if leading.proofs.check(&leading.state, probe, |peer| self.is_connected(peer)) {
                    cut_off(&mut state, effects, "the leader is cut off from its followers and the quorum");
                } else {
                    leading.push_records(self, effects);
                }
            }
            _ => {}
        }
        let is_cut_off = self.is_role_cut_off(&state.role);
        if is_cut_off {
            state.fetches.take_all(&mut effects.wakes);
        }
        is_cut_off
    }

    /// Fails the requests that wait on this replica, because the broker has stalled.
    pub(crate) fn on_stalled(&self, effects: &mut Effects) {
        cut_off(&mut self.state.lock(), effects, "the broker cannot apply metadata");
    }

    /// Whether the broker has stalled, or this replica reaches neither the quorum nor the replicas that it depends on. Takes no
    /// lock while the broker has quorum contact.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.shared.reconciling.is_stalled()
            || (self.shared.proofs.lacks_quorum() && self.is_role_cut_off(&self.state.lock().role))
    }

    pub(super) fn is_leader_cut_off(&self, leading: &LeaderRole) -> bool {
        leading.proofs.is_cut_off() || self.shared.reconciling.is_stalled()
    }

    fn is_role_cut_off(&self, role: &Role) -> bool {
        self.shared.proofs.lacks_quorum()
            && match role {
                Role::Leader(leading) => leading.proofs.is_cut_off(),
                Role::Follower(followed) => self.shared.receiver(followed.state.leader).is_none(),
                Role::Idle | Role::Resetting(_) | Role::Offline(_) | Role::Deleted => false,
            }
    }

    /// See [`Replicas::watch_cut_off`](crate::Replicas::watch_cut_off).
    pub(crate) fn watch_cut_off(&self, notify: OnCutOff) -> bool {
        let Role::Leader(leading) = &mut self.state.lock().role else { return false };
        leading.on_cut_off = Some(notify);
        true
    }
}
