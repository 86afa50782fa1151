//! Decides how much of a tiered log this replica may delete (R9).
//!
//! A pointer shows only that the records were uploaded once. Before it deletes them, the replica therefore requests a
//! proof, which the tier grants after it has found their objects in the store. A proof covers only the requested offsets,
//! and expires. A store that does not respond can give none, and only a nearly full disk or a follower that
//! cannot otherwise join the ISR then goes on without one.

use super::TierState;
use crate::{
    partition::{Partition, Role},
    protocol::tiered_prefix::diverges,
    setup::is_planted,
    stream::tier_schedule::{LocalDeletion, ProofPurpose, ProofRequest},
};
use cairn_base::{clock::Monotonic, ids::Offset};
use cairn_storage::Log;
use std::{ops::Range, sync::Arc};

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

    /// Whether a follower needs no proof to delete `offsets`, which keep it out of the ISR. During an outage producers may be
    /// waiting for it, so it keeps only records that are known to be lost.
    fn may_skip_proof(&self, deletion: LocalDeletion, offsets: Range<Offset>) -> bool {
        matches!(deletion, LocalDeletion::OnlyToCatchUp | LocalDeletion::OnFullDisk)
            && self.lost.first_within(offsets).is_none()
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
    pub(super) fn deletable_towards(
        &self,
        log: &Log,
        wanted: Offset,
        purpose: ProofPurpose,
        is_disk_full: bool,
    ) -> Offset {
        let local_start = log.start();
        let corrupt_end = end_of_corruption(log, wanted);
        let deletion = *self.shared.tiers.local_deletion.lock();
        let state = self.state.lock();
        let Some(tier) = state.tier.tiered() else { return local_start };
        // The leader has freed these batches, so only the store could repair them, and producers are waiting for this follower.
        if let Some(end) = corrupt_end
            && purpose == ProofPurpose::Follow
            && matches!(&state.role, Role::Follower(followed) if followed.state.is_below_min_isr)
            && tier.may_skip_proof(deletion, local_start..end)
        {
            return end;
        }
        let allowed = match deletion {
            LocalDeletion::OnlyToCatchUp | LocalDeletion::Never | LocalDeletion::StoreMissing => {
                return local_start;
            }
            LocalDeletion::OnFullDisk if is_disk_full => {
                tier.lost.first_within(local_start..wanted).unwrap_or(wanted)
            }
            _ if is_planted!(self.shared, LocalDeletionBeforeCommit)
                || is_planted!(self.shared, DeletionWithoutProof) =>
            {
                wanted
            }
            _ => tier.proven_end(self.shared.clock.now(), false).min(wanted).max(local_start),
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
        let deletion = *self.shared.tiers.local_deletion.lock();
        let local = log.start()..log.end();
        let state = self.state.lock();
        let Some((tier, pointer)) = state.tier.tiered().and_then(|tier| Some((tier, tier.pointer?))) else {
            return true;
        };
        let is_proven = deletion == LocalDeletion::WithProof
            && tier.proven_end(self.shared.clock.now(), true) >= local.end;
        let has_uploaded = local.start.max(pointer.start) < local.end.min(pointer.end);
        if !has_uploaded || is_proven || tier.may_skip_proof(deletion, local.clone()) {
            return true;
        }
        let purpose = ProofPurpose::Discard;
        self.shared.tiers.request_proof(
            self.log_id,
            ProofRequest { partition: self.id, leader_epoch: tier.leader_epoch, offsets: local, purpose },
        );
        false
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

/// Returns the offset after the last corrupt one below `limit`.
fn end_of_corruption(log: &Log, limit: Offset) -> Option<Offset> {
    log.first_damaged().filter(|first| *first < limit)?;
    log.damaged_ranges().iter().filter(|range| range.from < limit).map(|range| range.to.min(limit)).max()
}
