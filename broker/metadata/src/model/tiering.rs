//! The metadata of tiered storage: which objects in the store count, and which of them the cluster may delete.
//!
//! Invariants:
//! * A partition has a pointer only while its topic has a [`TierPolicy`](crate::TierPolicy) of the same kind.
//! * A pointer's start, end and manifest name never fall, except through a quorum recovery. With an operator's consent, a
//!   backup can also be replaced by a shorter one.
//! * A topic that loses its pointers moves to a new leader epoch. That fences commits in flight, and separates the names
//!   of its old objects from those of any later ones.

use crate::{
    Claim, LogReport, LogState, LossConsent, LossReport, OffsetSet, OwnershipChange, Restore, TierLoss,
};
use cairn_base::ids::{ClusterId, LeaderEpoch, Offset, PartitionIndex, StoreId, TopicId, TopicPartition};
use imbl::{OrdMap, ordmap::DiffItem, ordset};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What a partition's objects are for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TierKind {
    /// The objects are the log's prefix, which replicas may delete locally.
    Tier,
    /// The objects are a copy of a log that stays complete on the replicas.
    Backup,
}

/// Names an object within its partition. The order is by epoch, then by sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ObjectId {
    /// The leader epoch of its writer.
    pub epoch: LeaderEpoch,
    /// Rises within an epoch.
    pub sequence: u64,
    /// The cluster that wrote it. A restored cluster also uses the objects of its source.
    pub cluster: ClusterId,
}

/// The committed state of one partition in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TierPointer {
    /// What the objects are for.
    pub kind: TierKind,
    /// The manifest; `None` if the start was raised before the first upload.
    pub manifest: Option<ObjectId>,
    /// The first offset that counts. The manifest may still list earlier ones.
    pub start: Offset,
    /// Where the next upload begins. It is the manifest's end, unless the start has passed that.
    pub end: Offset,
    /// The leader epoch of the record before `end`; `None` if the start has passed the manifest's end.
    pub last_epoch: Option<LeaderEpoch>,
    /// The size of the manifest's batches; 0 once the start has reached the end.
    pub bytes: u64,
    /// The time from which retention measures the age of the oldest object.
    pub oldest_timestamp_ms: Option<i64>,
    /// The latest such time of any object. With it, all objects can expire while the manifest is unreadable.
    pub newest_timestamp_ms: Option<i64>,
}

impl TierPointer {
    /// A pointer without records, at offset 0.
    pub const fn empty(kind: TierKind) -> Self {
        let start = Offset::ZERO;
        let end = Offset::ZERO;
        Self {
            kind,
            manifest: None,
            start,
            end,
            last_epoch: None,
            bytes: 0,
            oldest_timestamp_ms: None,
            newest_timestamp_ms: None,
        }
    }

    /// Whether the store holds no record that counts.
    pub fn is_empty(&self) -> bool {
        self.start >= self.end
    }

    /// What the next commit must build on.
    pub fn base(&self) -> TierBase {
        TierBase { manifest: self.manifest, end: self.end }
    }

    /// Returns the pointer without the records below `start`.
    #[must_use]
    pub fn starting_at(mut self, start: Offset) -> Self {
        if start > self.end {
            self.end = start;
            self.last_epoch = None;
        }
        self.start = self.start.max(start);
        if self.is_empty() {
            self.bytes = 0;
            self.oldest_timestamp_ms = None;
            self.newest_timestamp_ms = None;
        }
        self
    }

    pub(crate) fn is_valid(&self) -> bool {
        (Offset::ZERO..=self.end).contains(&self.start) && (self.manifest.is_some() || self.is_empty())
    }
}

/// The parts of a pointer that a commit compares. A raised start alone does not invalidate an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TierBase {
    /// The pointer's manifest.
    pub manifest: Option<ObjectId>,
    /// The pointer's end.
    pub end: Offset,
}

/// Replaces one partition's pointer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TierCommit {
    /// The affected partition.
    pub partition: TopicPartition,
    /// The leader epoch known to the proposer.
    pub leader_epoch: LeaderEpoch,
    /// The pointer that the proposer built on; `None` if there was none.
    pub base: Option<TierBase>,
    /// The new pointer. The current start stays if it is higher.
    pub pointer: TierPointer,
}

/// Moves one partition's pointer after a quorum recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdoptedPointer {
    /// The change, which any broker may propose.
    pub commit: TierCommit,
    /// Whether the leader's log does not continue the manifest. The partition then gets a new epoch and a loss event.
    pub replaces_log: bool,
}

/// Raises one partition's start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TierStart {
    /// The affected partition.
    pub partition: TopicPartition,
    /// The leader epoch known to the leader.
    pub leader_epoch: LeaderEpoch,
    /// The new start, at most the high watermark.
    pub start: Offset,
}

/// A topic's objects that no pointer will use again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TierCleanup {
    /// Only objects of lower epochs are garbage. `None` for a deleted topic, all of whose objects are.
    pub below_epoch: Option<LeaderEpoch>,
}

impl TierCleanup {
    /// Whether an object that was written in `epoch` is garbage.
    pub fn covers(self, epoch: LeaderEpoch) -> bool {
        self.below_epoch.is_none_or(|below| epoch < below)
    }
}

/// The tiering part of the cluster state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TieringState {
    /// The id in the store's marker object, once a broker has reached the store.
    pub store: Option<StoreId>,
    /// The pointers. Changing one changes neither its topic's record nor the partition epoch.
    #[serde(with = "super::pairs")]
    pub pointers: OrdMap<TopicPartition, TierPointer>,
    /// The partitions with a pointer whose objects are missing or corrupt.
    #[serde(with = "super::pairs", skip_serializing_if = "OrdMap::is_empty")]
    pub lost: OrdMap<TopicPartition, TierLoss>,
    /// The partitions whose logs do not continue their pointers, and those that an adoption will compare with the store.
    #[serde(with = "super::pairs", skip_serializing_if = "OrdMap::is_empty")]
    pub logs: OrdMap<TopicPartition, LogReport>,
    /// Topics that were deleted or lost their pointers, until the controller has removed their objects.
    pub cleanups: OrdMap<TopicId, TierCleanup>,
    /// Whether a quorum recovery may have moved pointers back. Brokers do not change the store until an adoption.
    pub is_recovered: bool,
    /// The newest claim to the store, from feature level 4 on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claim: Option<Claim>,
    /// Whether the cluster has run while another one owned its objects, so that both may have used the same leader epochs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_deposed: bool,
    /// Other clusters whose objects this one uses since a restore, but must not delete.
    pub borrowed: BTreeSet<ClusterId>,
    /// Other clusters whose objects this one has adopted.
    pub adopted: BTreeSet<ClusterId>,
    /// The restore that filled this cluster, if any.
    pub restore: Option<Restore>,
}

impl TieringState {
    /// Whether a broker has reached a store, even if it could only read it for a restore.
    pub fn has_store(&self) -> bool {
        self.store.is_some() || self.restore.is_some()
    }

    /// A partition's committed state in the store.
    pub fn pointer(&self, partition: TopicPartition) -> Option<&TierPointer> {
        self.pointers.get(&partition)
    }

    /// The offsets that count in a partition's pointer, and whose objects are reported as lost.
    pub fn lost_offsets(&self, partition: TopicPartition) -> OffsetSet {
        let Some(loss) = self.lost.get(&partition) else { return OffsetSet::default() };
        let Some(pointer) = self.pointer(partition) else { return OffsetSet::default() };
        loss.offsets.all().within(pointer.start..pointer.end).collect()
    }

    /// Returns the loss that an operator has accepted, so that the partition's log can continue its pointer again.
    pub fn loss_consent(&self, partition: TopicPartition) -> Option<LossConsent> {
        self.logs.get(&partition)?.consent
    }

    /// Whether the cluster waits for `cairn tier adopt`.
    pub fn needs_adoption(&self) -> bool {
        self.is_recovered || !self.borrowed.is_empty()
    }

    /// Whether a restore has yet to download this compacted partition.
    pub fn is_downloading(&self, partition: TopicPartition) -> bool {
        self.restore.as_ref().is_some_and(|restore| restore.pending.contains(&partition))
    }

    /// Whether leaders may write and commit manifests.
    pub fn accepts_commits(&self) -> bool {
        self.store.is_some() && !self.is_recovered
    }

    /// The pointers of one topic, in the order of its partitions.
    pub fn pointers_of(&self, topic: TopicId) -> impl Iterator<Item = (&TopicPartition, &TierPointer)> {
        let at = |index| TopicPartition { topic, partition: PartitionIndex(index) };
        self.pointers.range(at(0)..=at(u32::MAX))
    }

    /// Returns the partitions whose pointers or lost objects have changed, and then those whose download has ended.
    /// Unchanged ones cost almost nothing to skip.
    pub fn changed_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = TopicPartition> {
        let pointers =
            changed_keys(&earlier.pointers, &self.pointers).chain(changed_keys(&earlier.lost, &self.lost));
        let restores = earlier.restore.iter().zip(&self.restore);
        let downloads = restores.flat_map(|(earlier, now)| earlier.pending.diff(&now.pending));
        pointers.chain(downloads.filter_map(|change| match change {
            ordset::DiffItem::Remove(id) => Some(*id),
            ordset::DiffItem::Add(_) => None,
        }))
    }

    /// Whether the policy of a topic may have changed although its settings have not.
    pub fn changes_policies_since(&self, earlier: &Self) -> bool {
        (self.store, self.is_recovered) != (earlier.store, earlier.is_recovered)
    }

    pub(crate) fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

fn changed_keys<'a, V: PartialEq>(
    earlier: &'a OrdMap<TopicPartition, V>,
    now: &'a OrdMap<TopicPartition, V>,
) -> impl Iterator<Item = TopicPartition> {
    earlier.diff(now).map(|change| match change {
        DiffItem::Add(id, _) | DiffItem::Remove(id, _) | DiffItem::Update { new: (id, _), .. } => *id,
    })
}

/// A change of the [`TieringState`] that does not come from a partition's leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum TieringChange {
    /// Records the id of the store's marker. Rejected if another one is recorded.
    SetStore(StoreId),
    /// The controller has removed the objects of a cleanup. Ignored if the topic has a later cleanup.
    FinishCleanup {
        /// The affected topic.
        topic: TopicId,
        /// The cleanup that the controller carried out.
        cleanup: TierCleanup,
    },
    /// Records which objects are lost.
    ReportLosses(Vec<LossReport>),
    /// Records how the logs of these epochs' leaders compare with their pointers. Stale entries are ignored.
    ReportLogs(Vec<(TopicPartition, LeaderEpoch, LogState)>),
    /// After a quorum recovery, moves pointers to manifests that were found in the store. Stale entries are ignored.
    AdoptPointers(Vec<AdoptedPointer>),
    /// Changes which copy of the cluster owns the objects.
    Ownership(OwnershipChange),
    /// Takes ownership of the objects that the cluster uses, after a quorum recovery or a restore.
    Adopt,
}
