//! Decides how much of a tiered log this replica may delete (R9).
//!
//! A pointer shows only that the records were uploaded once. Before it deletes them, the replica therefore requests a
//! proof, which the tier grants after it has found their objects in the store. A proof covers only the requested offsets,
//! and expires. A store that does not respond can give none. A full disk then rejects writes, and a follower that cannot
//! continue its leader's log stays out of the ISR, because either may hold the last copy.

use super::{ReplicaTier, TierState};
use crate::{
    partition::Partition,
    setup::is_planted,
    stream::tier_schedule::{ProofPurpose, ProofRequest},
};
use cairn_base::{clock::Monotonic, ids::Offset};
use cairn_storage::Log;
use std::sync::{Arc, atomic::Ordering};

/// The tier's response to a [`ProofRequest`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Proof {
    end: Offset,
    expires: Monotonic,
    is_for_discarding: bool,
}

impl TierState {
    fn proven_end(&self, now: Monotonic, is_for_discarding: bool) -> Offset {
        let is_valid = |proof: &Proof| now < proof.expires && proof.is_for_discarding == is_for_discarding;
        self.proof.filter(is_valid).map_or(Offset::ZERO, |proof| proof.end)
    }
}

impl ReplicaTier {
    /// Returns how far towards `wanted` the local start may rise now, and requests a proof for the rest. A committed pointer
    /// must cover `wanted`.
    pub(super) fn deletable_towards(
        &self,
        partition: &Partition,
        log: &Log,
        wanted: Offset,
        purpose: ProofPurpose,
    ) -> Offset {
        let local_start = log.start();
        let Some(tier) = self.tiered().filter(|_| accepts_proofs(partition)) else { return local_start };
        let allowed = if is_planted!(partition.shared, LocalDeletionBeforeCommit)
            || is_planted!(partition.shared, DeletionWithoutProof)
        {
            wanted
        } else {
            tier.proven_end(partition.shared.clock.now(), false).min(wanted).max(local_start)
        };
        if allowed < wanted {
            let request = ProofRequest {
                partition: partition.id,
                leader_epoch: tier.leader_epoch,
                offsets: local_start..wanted,
                purpose,
            };
            partition.shared.tiers.request_proof(partition.log_id, request);
        }
        allowed
    }

    /// Whether a follower that cannot continue its leader's local log may discard its log.
    pub(in crate::partition) fn may_discard(&self, partition: &Partition, log: &Log) -> bool {
        let local = log.start()..log.end();
        let Some((tier, pointer)) = self.tiered().and_then(|tier| Some((tier, tier.pointer?))) else {
            return true;
        };
        let is_proven =
            accepts_proofs(partition) && tier.proven_end(partition.shared.clock.now(), true) >= local.end;
        let has_uploaded = local.start.max(pointer.start) < local.end.min(pointer.end);
        if !has_uploaded || is_proven {
            return true;
        }
        let purpose = ProofPurpose::Discard;
        partition.shared.tiers.request_proof(
            partition.log_id,
            ProofRequest {
                partition: partition.id,
                leader_epoch: tier.leader_epoch,
                offsets: local,
                purpose,
            },
        );
        false
    }

    /// See [`Replicas::grant_proof`](crate::Replicas::grant_proof).
    pub(crate) fn grant_proof(
        &mut self,
        partition: &Arc<Partition>,
        proven: &ProofRequest,
        expires: Monotonic,
    ) {
        let Some(tier) = self.applied.as_mut().filter(|tier| tier.leader_epoch == proven.leader_epoch) else {
            return;
        };
        let is_for_discarding = proven.purpose == ProofPurpose::Discard;
        tier.proof = Some(Proof { end: proven.offsets.end, expires, is_for_discarding });
        partition.shared.tiers.on_change(partition);
    }
}

fn accepts_proofs(partition: &Partition) -> bool {
    partition.shared.tiers.accepts_proofs.load(Ordering::Relaxed)
}
