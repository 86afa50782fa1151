//! The progress of an erasure, which removes a compacted topic's superseded records from every disk and from the remote store
//! (decision 102). It names offsets and brokers, and never a key.

use cairn_base::ids::{
    BrokerEpoch, BrokerId, LeaderEpoch, MetadataIndex, Offset, PartitionEpoch, TopicId, TopicPartition,
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A topic's latest erasure. It stays after its completion, as the proof.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Erasure {
    /// The index of the command that started it.
    pub id: MetadataIndex,
    /// The partitions that are not complete.
    #[serde(with = "super::pairs")]
    pub pending: OrdMap<TopicPartition, PartitionErasure>,
    /// The brokers that have reported files in quarantine, which no erasure changes.
    pub quarantines: BTreeSet<BrokerId>,
}

/// The progress of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionErasure {
    /// The exclusive end of the offsets to compact: the high watermark that the leader reported after the start.
    pub below: Option<Offset>,
    /// The partition epoch in which `steps` were reported. In a later one a broker may have copied the records again.
    pub partition_epoch: PartitionEpoch,
    /// Each broker's last report.
    pub steps: BTreeMap<BrokerId, ErasureStep>,
    /// The leader epoch in which the leader replaced the backup. A later leader may upload from a log that is not compacted.
    pub backup_replaced_in: Option<LeaderEpoch>,
}

impl PartitionErasure {
    /// Returns what a broker has reported in the partition's current epoch.
    pub fn step(&self, broker: BrokerId, current: PartitionEpoch) -> Option<ErasureStep> {
        self.steps.get(&broker).copied().filter(|_| self.partition_epoch == current)
    }
}

/// Where one broker is in the erasure of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErasureStep {
    /// A data directory has failed or is missing, and may hold the records.
    DiskFailed,
    /// The disk has no space for a new segment or a checkpoint.
    DiskFull,
    /// The replica is not in sync.
    CatchingUp,
    /// An open transaction keeps the records from being compacted.
    OpenTransaction,
    /// Compaction cannot read a segment.
    Corrupt,
    /// `cleanup.policy` no longer includes `compact`.
    NotCompacted,
    /// The replica is being compacted.
    Compacting,
    /// The broker removes replaced files or a former replica, and overwrites its journal.
    Purging,
    /// None of the broker's files has the records, except in quarantine.
    Done,
}

/// What a partition's erasure waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ErasureWait {
    /// The leader has not reported the high watermark.
    Leader,
    /// A broker is not done. It has no step before its first report in the current partition epoch.
    Broker(BrokerId, Option<ErasureStep>),
    /// The leader has not replaced the backup.
    Backup,
    /// The controller has not deleted the objects from before tiering was turned off.
    Cleanup,
}

/// A command that starts or advances an erasure. Stale entries are ignored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum ErasureChange {
    /// Starts an erasure of all partitions, in place of the topic's previous one.
    Start {
        /// A compacted topic.
        topic: TopicId,
    },
    /// Reports a broker's progress.
    Report {
        /// The reporting broker.
        broker: BrokerId,
        /// The broker epoch of its current registration.
        epoch: BrokerEpoch,
        /// Whether it has files in quarantine.
        has_quarantine: bool,
        /// One entry per partition.
        reports: Vec<ErasureReport>,
    },
    /// Each partition's leader, in this epoch, has deleted all objects from before its log was compacted for this erasure.
    BackupsReplaced(Vec<(TopicPartition, LeaderEpoch, MetadataIndex)>),
}

/// One broker's progress in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ErasureReport {
    /// The affected partition.
    pub partition: TopicPartition,
    /// The erasure's id.
    pub id: MetadataIndex,
    /// The partition epoch known to the broker.
    pub partition_epoch: PartitionEpoch,
    /// The end of the offsets that `step` refers to. A leader's report sets [`PartitionErasure::below`].
    pub below: Offset,
    /// The broker's progress.
    pub step: ErasureStep,
}
