//! The options and reports of restores, adoptions and verifications. In a report, a topic that the caller may not describe
//! has its id in place of its name.

use cairn_proto::v1;
use std::ops::Range;

/// Options of [`Admin::restore_cluster`](crate::Admin::restore_cluster).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RestoreOptions {
    /// Only report what would be restored.
    pub dry_run: bool,
    /// Restore although objects are missing or corrupt.
    pub accept_data_loss: bool,
    /// Set `retention.ms=-1` on the topics in [`RestoreReport::expired`].
    pub keep_expired: bool,
}

/// Options of [`Admin::adopt_store`](crate::Admin::adopt_store).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct AdoptOptions {
    /// Only report what would change.
    pub dry_run: bool,
    /// Skip the check for another running cluster.
    pub force: bool,
    /// Replace the logs in [`AdoptReport::replaced`], give up [`AdoptReport::abandoned`], and adopt although objects are missing.
    pub accept_data_loss: bool,
}

/// Options of [`Admin::verify_store`](crate::Admin::verify_store).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct VerifyOptions {
    /// The topics to check. If empty, the broker checks all topics and the metadata backup.
    pub topics: Vec<String>,
    /// Check names and sizes, without downloading records.
    pub quick: bool,
}

/// The progress of a call's current step.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupProgress {
    /// What is being counted, such as `topics created`.
    pub step: String,
    /// The count so far.
    pub done: u64,
    /// The count at which the step ends.
    pub total: u64,
}

/// A backup of a cluster's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupSummary {
    /// The cluster that wrote it.
    pub cluster_id: String,
    /// When it was written, in milliseconds since the Unix epoch.
    pub written_ms: i64,
    /// The number of topics, without internal ones.
    pub topics: u64,
    /// The number of users.
    pub users: u64,
    /// The number of ACLs.
    pub acls: u64,
    /// The number of entities with quotas.
    pub quotas: u64,
}

/// What a restore has restored, or would restore.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoreReport {
    /// False after a dry run, and if there are damaged objects and data loss was not accepted.
    pub applied: bool,
    /// The metadata backup.
    pub backup: BackupSummary,
    /// Every partition, including those that start empty.
    pub partitions: Vec<RestoredPartition>,
    /// The objects whose records cannot be restored.
    pub damaged: Vec<DamagedObject>,
    /// Other differences from the source cluster.
    pub notes: Vec<String>,
    /// The topics with records that are older than their `retention.ms`.
    pub expired: Vec<ExpiredTopic>,
}

/// A restored topic with records that are older than its `retention.ms`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExpiredTopic {
    /// The topic's name.
    pub topic: String,
    /// Its limit in the backup.
    pub retention_ms: i64,
    /// Whether all its records are that old.
    pub all_records: bool,
    /// Whether the restore lifts the limit. Otherwise retention deletes those records at once.
    pub kept: bool,
}

/// The restored part of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoredPartition {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: u32,
    /// The restored offsets. The source's later records are lost.
    pub offsets: Range<i64>,
    /// Whether the topic is internal.
    pub internal: bool,
}

/// What an adoption has changed, or would change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AdoptReport {
    /// False after a dry run, and if logs must be replaced or uploads abandoned, and data loss was not accepted.
    pub applied: bool,
    /// The number of partitions of which the store has a newer manifest than the metadata.
    pub partitions: u64,
    /// The logs that the store's copy replaces. They lose any records written since the recovery.
    pub replaced: Vec<ReplacedLog>,
    /// The uploads that only a restore can bring back: later backups of compacted logs, and partitions that the recovered
    /// metadata does not know.
    pub abandoned: Vec<ReplacedLog>,
    /// Names the logs whose leaders have not responded. Those leaders may still accept records that they then discard.
    pub warning: Option<String>,
}

/// A recovered log that lacks records of the store's copy.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplacedLog {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: u32,
    /// The end of the store's copy, where a replaced log continues.
    pub end_offset: i64,
}

/// The result of checking the remote store.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct VerifyReport {
    /// The number of partitions checked.
    pub partitions: u64,
    /// The number of objects with records.
    pub objects: u64,
    /// Their total size.
    pub bytes: u64,
    /// The missing and corrupt objects.
    pub damaged: Vec<DamagedObject>,
}

/// A missing or corrupt object.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DamagedObject {
    /// Its name in the store.
    pub object: String,
    /// Whether it is missing. Otherwise it is corrupt.
    pub missing: bool,
    /// The topic's name. Empty for a metadata backup.
    pub topic: String,
    /// The partition's index.
    pub partition: u32,
    /// The offsets that cannot be read from the store.
    pub offsets: Range<i64>,
}

pub(super) fn summary(summary: v1::BackupSummary) -> BackupSummary {
    let v1::BackupSummary { cluster_id, written_ms, topics, users, acls, quotas } = summary;
    BackupSummary { cluster_id, written_ms, topics, users, acls, quotas }
}

pub(super) fn restore(result: v1::RestoreResult) -> RestoreReport {
    let partition = |v1::RestoredPartition { topic, partition, start_offset, end_offset, internal }| {
        RestoredPartition { topic, partition, offsets: start_offset..end_offset, internal }
    };
    let topic = |v1::ExpiredTopic { topic, retention_ms, all_records, kept }| ExpiredTopic {
        topic,
        retention_ms,
        all_records,
        kept,
    };
    RestoreReport {
        applied: result.applied,
        backup: summary(result.backup.unwrap_or_default()),
        partitions: result.partitions.into_iter().map(partition).collect(),
        damaged: result.damaged.into_iter().map(damaged_object).collect(),
        notes: result.notes,
        expired: result.expired.into_iter().map(topic).collect(),
    }
}

pub(super) fn adopt(
    v1::AdoptResult { applied, partitions, replaced, abandoned }: v1::AdoptResult,
    message: String,
) -> AdoptReport {
    let log = |v1::ReplacedLog { topic, partition, end_offset }| ReplacedLog { topic, partition, end_offset };
    AdoptReport {
        applied,
        partitions,
        replaced: replaced.into_iter().map(log).collect(),
        abandoned: abandoned.into_iter().map(log).collect(),
        warning: (!message.is_empty()).then_some(message),
    }
}

pub(super) fn verify(
    v1::VerifyResult { partitions, objects, bytes, damaged }: v1::VerifyResult,
) -> VerifyReport {
    VerifyReport { partitions, objects, bytes, damaged: damaged.into_iter().map(damaged_object).collect() }
}

fn damaged_object(damaged: v1::DamagedObject) -> DamagedObject {
    let v1::DamagedObject { object, missing, topic, partition, start_offset, end_offset } = damaged;
    DamagedObject { object, missing, topic, partition, offsets: start_offset..end_offset }
}
