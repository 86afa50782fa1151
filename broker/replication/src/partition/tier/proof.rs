//! Decides how much of a tiered log this replica may delete (R9).
//!
//! A pointer shows only that the records were uploaded once. Before it deletes them, the replica therefore requests a
//! proof, which the tier grants after it has found their objects in the store. A proof covers only the requested offsets,
//! and expires. A store that does not respond can give none. A full disk then rejects writes, and a follower that cannot
//! continue its leader's log stays out of the ISR, because either may hold the last copy.

use super::TierState;
use crate::{
    partition::Partition,
    protocol::tiered_prefix::diverges,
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

impl Partition {
    /// Returns the log and the end of its records that a committed pointer covers, if there are any.
    pub(super) fn uploaded_locally(&self) -> Option<(&Log, Offset)> {
        let log = self.log.as_ref()?;
        let state = self.state.lock();
        let pointer = state.tier.tiered()?.pointer?;
        let stable = log.stable_offset(state.high_watermark()?);
        drop(state);
        let end = if is_planted!(self.shared, LocalDeletionBeforeCommit) {
            stable
        } else {
            stable.min(pointer.end)
        };
        // A deletion would hide the divergence from the check at an election.
        (end > log.start() && !diverges(&pointer, log.epoch_before(pointer.end))).then_some((log, end))
    }

    /// Returns how far towards `wanted` the local start may rise now, and requests a proof for the rest. `wanted` must be
    /// within [`Self::uploaded_locally`].
    pub(super) fn deletable_towards(&self, log: &Log, wanted: Offset, purpose: ProofPurpose) -> Offset {
        let local_start = log.start();
        let state = self.state.lock();
        let Some(tier) = state.tier.tiered().filter(|_| self.accepts_proofs()) else { return local_start };
        let allowed = if is_planted!(self.shared, LocalDeletionBeforeCommit)
            || is_planted!(self.shared, DeletionWithoutProof)
        {
            wanted
        } else {
            tier.proven_end(self.shared.clock.now(), false).min(wanted).max(local_start)
        };
        if allowed < wanted {
            let request = ProofRequest {
                partition: self.id,
                leader_epoch: tier.leader_epoch,
                offsets: local_start..wanted,
                purpose,
            };
            self.shared.tiers.request_proof(self.log_id, request);
        }
        allowed
    }

    /// Whether a follower that cannot continue its leader's local log may discard its log.
    pub(in crate::partition) fn may_discard(&self, log: &Log) -> bool {
        let local = log.start()..log.end();
        let state = self.state.lock();
        let Some((tier, pointer)) = state.tier.tiered().and_then(|tier| Some((tier, tier.pointer?))) else {
            return true;
        };
        let is_proven = self.accepts_proofs() && tier.proven_end(self.shared.clock.now(), true) >= local.end;
        let has_uploaded = local.start.max(pointer.start) < local.end.min(pointer.end);
        if !has_uploaded || is_proven {
            return true;
        }
        let purpose = ProofPurpose::Discard;
        self.shared.tiers.request_proof(
            self.log_id,
            ProofRequest { partition: self.id, leader_epoch: tier.leader_epoch, offsets: local, purpose },
        );
        false
    }

    fn accepts_proofs(&self) -> bool {
        self.shared.tiers.accepts_proofs.load(Ordering::Relaxed)
    }

    /// See [`Replicas::grant_proof`](crate::Replicas::grant_proof).
    pub(crate) fn grant_proof(self: &Arc<Self>, proven: &ProofRequest, expires: Monotonic) {
        let mut state = self.state.lock();
        let Some(tier) = state.tier.applied.as_mut().filter(|tier| tier.leader_epoch == proven.leader_epoch)
        else {
            return;
        };
        let is_for_discarding = proven.purpose == ProofPurpose::Discard;
        tier.proof = Some(Proof { end: proven.offsets.end, expires, is_for_discarding });
        self.shared.tiers.on_change(self);
    }
}
