//! A replica's part in tiered storage. A tiered partition has two starts: clients see the pointer's, and the log has the
//! local one. A replica never accesses the remote store.
//!
//! Invariants:
//! * The local start passes an offset only after a committed pointer has covered or deleted it, and a covered offset only
//!   as `proof` allows.
//! * An offset at or above the pointer's start is never out of range because it is not local.
//! * A compacted log keeps its tombstones and markers until its backup has them.

mod proof;
pub(crate) mod rebuild;
mod repair;
pub(crate) mod retention;
pub(crate) mod upload;

use super::Partition;
use crate::FetchError;
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_metadata::{ClusterState, LossConsent, OffsetSet, TierKind, TierPointer, TierPolicy};
use cairn_storage::{CompactionPause, Log};
use std::sync::Arc;

pub(super) const RESETTING: &str = "the leader's log lacks uploaded records, and it is waiting for the remote store: \
     retry, and run `cairn tier status` if this continues";
pub(super) const RESTORING: &str = "the partition is being restored from the remote store: retry later";

/// What the applied image says about a tiered or backed-up partition.
struct TierState {
    policy: TierPolicy,
    pointer: Option<TierPointer>,
    leader_epoch: LeaderEpoch,
    /// The offsets whose objects are known to be lost.
    lost: OffsetSet,
    proof: Option<proof::Proof>,
    /// Whether a quorum recovery may have lost the pointer or moved it back.
    is_recovered: bool,
    /// Whether consumers may have read records that the log no longer has.
    has_loss: bool,
    consent: Option<LossConsent>,
    /// Set while a restore loads the log from its backup.
    restoring: Option<CompactionPause>,
}

impl TierState {
    fn uploaded_end(&self) -> Offset {
        self.pointer.map_or(Offset::ZERO, |pointer| pointer.end)
    }
}

/// A replica's state in tiered storage. The partition's state lock guards it.
#[derive(Default)]
pub(crate) struct ReplicaTier {
    /// `None` unless the topic is tiered or backed up.
    applied: Option<Box<TierState>>,
    /// See [`Self::set_unrepairable_from`].
    unrepairable_from: Option<Offset>,
}

impl ReplicaTier {
    /// Installs the state from a new image. A proof stays valid while the leader epoch and the lost offsets are unchanged.
    fn apply(&mut self, mut tier: Box<TierState>) {
        let earlier = self
            .applied
            .as_ref()
            .filter(|earlier| earlier.leader_epoch == tier.leader_epoch && earlier.lost == tier.lost);
        tier.proof = earlier.and_then(|earlier| earlier.proof);
        self.applied = Some(tier);
    }

    /// Returns the tier state, unless the objects are only a backup.
    fn tiered(&self) -> Option<&TierState> {
        self.applied.as_deref().filter(|tier| tier.policy.kind == TierKind::Tier)
    }

    /// Whether the partition's start is in its pointer.
    pub(super) fn is_tiered(&self) -> bool {
        self.tiered().is_some()
    }

    /// Returns the start that clients see, and the local start. The state lock keeps the two consistent.
    pub(crate) fn starts(&self, log: &Log) -> (Offset, Offset) {
        let local_start = log.start();
        match self.tiered() {
            Some(TierState { pointer: Some(pointer), .. }) => (pointer.start, local_start),
            // The store may have any earlier record, and consumers must not skip it.
            Some(TierState { is_recovered: true, .. }) => (Offset::ZERO, local_start),
            _ => (local_start, local_start),
        }
    }

    /// Returns how much of a leader's `local_start` is permanently deleted, and not only freed. Without a pointer, the start may
    /// come from a deletion before the topic was tiered.
    pub(super) fn deleted_below(&self, local_start: Offset) -> Offset {
        let pointer = self.tiered().and_then(|tier| tier.pointer);
        pointer.map_or(local_start, |pointer| local_start.min(pointer.start))
    }

    pub(super) fn is_restoring(&self) -> bool {
        self.applied.as_ref().is_some_and(|tier| tier.restoring.is_some())
    }

    /// Returns the pointer, if consumers can read any record from the remote store.
    pub(super) fn prefix(&self) -> Option<TierPointer> {
        self.tiered()?.pointer.filter(|pointer| !pointer.is_empty())
    }

    /// Limits the cleaning floor. A backup that has a value and misses its tombstone would restore the value.
    pub(super) fn limit_floor(&self, floor: Offset) -> Offset {
        let Some(tier) = &self.applied else { return floor };
        // A recovery may have lost the pointer of a backup that the adoption will continue.
        let has_backup = tier.policy.uploads || tier.pointer.is_some() || tier.is_recovered;
        if has_backup { floor.min(tier.uploaded_end()) } else { floor }
    }

    /// Checks a consumer that continues at the local start, `offset`. The log reports that offset as the end of every epoch
    /// that it has forgotten, so only the pointer or the manifest can show that the consumer read lost records.
    pub(super) fn check_forgotten_epoch(
        &self,
        offset: Offset,
        epoch: LeaderEpoch,
        is_leader: bool,
    ) -> Result<(), FetchError> {
        let pointer = self.tiered().filter(|tier| tier.has_loss).and_then(|tier| tier.pointer);
        match pointer.filter(|pointer| pointer.start < offset && Some(epoch) < pointer.last_epoch) {
            None => Ok(()),
            Some(_) if !is_leader => Err(FetchError::NotLeader),
            Some(pointer) if offset < pointer.end => Err(FetchError::Tiered),
            // The caller finds the epoch's real end in the manifest.
            Some(_) => Err(FetchError::Truncated { epoch, end: offset }),
        }
    }

    /// Returns the error for a read below one of the two starts.
    pub(super) fn below_start(&self, log: &Log, offset: Offset, high_watermark: Offset) -> FetchError {
        let (start, local_start) = self.starts(log);
        match self.tiered().filter(|_| offset >= start).map(TierState::uploaded_end) {
            None => FetchError::OutOfRange { offset, start, end: high_watermark },
            Some(end) if offset < end => FetchError::Tiered,
            Some(end) => FetchError::Remote(format!(
                "offsets {end} to {local_start} (exclusive) are neither local nor known to be in the remote store: \
                 retry, and after a quorum recovery run `cairn tier adopt`. If the gap remains, give up all records \
                 before {local_start} with `cairn topic delete-records`"
            )),
        }
    }
}

/// Applies the partition's pointer in `image` and the policy in its settings. Call it before the role changes.
pub(crate) fn apply_image(partition: &Arc<Partition>, image: &ClusterState) {
    let Some(log) = &partition.log else { return };
    let Some(policy) = partition.settings().tier else {
        return partition.freeing.end_tiering(partition);
    };
    let tier = Box::new(TierState {
        policy,
        pointer: image.tiering.pointer(partition.id).copied(),
        leader_epoch: image.partition(partition.id).map(|record| record.leader_epoch).unwrap_or_default(),
        lost: image.tiering.lost_offsets(partition.id),
        proof: None,
        is_recovered: image.tiering.is_recovered,
        has_loss: image.partition(partition.id).is_some_and(|record| !record.loss_events.is_empty()),
        consent: image.tiering.loss_consent(partition.id),
        restoring: image.tiering.is_downloading(partition.id).then(|| log.pause_compaction()),
    });
    // A deletion that bypasses the pointer must finish first, or an upload could bring its records back.
    let becomes_tiered = policy.kind == TierKind::Tier && !partition.tier().is_tiered();
    let _appending = becomes_tiered.then(|| partition.appending.lock());
    let mut state = partition.state.lock();
    state.tier.apply(tier);
    partition.update_floor(&mut state);
    partition.shared.tiers.on_change(partition);
}
