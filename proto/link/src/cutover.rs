//! The entries of `verify`, `promote` and `revert`.

use cairn_access::Acl;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The result of comparing one partition with its source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    /// The partition number.
    pub partition: u32,
    /// Both sides have equal committed records below this offset.
    pub offset: i64,
    /// The time of the latest `tombstones_expired` loss that the comparison has accounted for, or 0. After a later one, it
    /// starts again.
    pub tombstones_ms: u64,
    /// Describes the first difference after `offset`, without quoting a record.
    pub mismatch: Option<String>,
}

/// The last step that a cutover has begun.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The source may be fenced, and the copy may be unlinked.
    #[default]
    Promoting,
    /// The copy accepts producers.
    Promoted,
    /// The copy may be read-only again, and its new records are on their way to the source.
    Reverting,
    /// The source has the copy's records, and the copy is read-only.
    Reverted,
    /// The promotion was abandoned, or its revert has kept the offsets equal. The link copies the topic again.
    Resumed,
}

/// A topic's promotion, and its revert.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cutover {
    /// The last step that has begun.
    pub phase: Phase,
    /// The ACLs that a promotion adds to the source. The link does not copy them, and `revert` removes them.
    pub fence: Vec<Acl>,
    /// Whether an abandoned revert may have lifted the fence since the last promotion that added it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_unfenced: bool,
    /// Whether the promotion skipped its checks.
    pub is_forced: bool,
    /// The end of each partition's imported records. Empty in the phase `promoting`.
    pub ends: Vec<i64>,
    /// Whether `ends` may be too low, because a partition had no leader at a forced promotion.
    #[serde(default)]
    pub has_estimated_ends: bool,
    /// When `ends` was stored.
    pub promoted_ms: u64,
    /// The id of the cluster to which `ends` and the revert's positions apply. Another cluster has been restored from it.
    #[serde(default)]
    pub cluster: String,
    /// Set if `promote --force` has abandoned a revert. The source's records below these offsets may be returned ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub returned_ends: Option<Vec<i64>>,
    /// Stored before `revert --replace` deletes the source's topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced: Option<Replaced>,
}

/// What a revert needs to create the source's topic again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replaced {
    /// The number of replicas per partition.
    pub replication_factor: u32,
    /// The topic's own settings.
    pub settings: BTreeMap<String, String>,
}

impl Cutover {
    /// Whether a revert has begun, which the next one continues.
    #[must_use]
    pub fn has_unfinished_revert(&self) -> bool {
        self.phase == Phase::Reverting || self.returned_ends.is_some()
    }

    /// Whether the source may still have ACLs of the fence.
    #[must_use]
    pub fn may_be_fenced(&self) -> bool {
        !self.fence.is_empty() && !matches!(self.phase, Phase::Reverted | Phase::Resumed)
    }
}

/// How far a revert has written one partition to Kafka. It is stored before each request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Returned {
    /// The partition number.
    pub partition: u32,
    /// Kafka's id for the idempotent producer.
    pub producer_id: i64,
    /// That producer's epoch.
    pub producer_epoch: i16,
    /// The sequence number of the next record.
    pub sequence: i32,
    /// The copy's first offset that Kafka is not known to have.
    pub next: i64,
    /// Kafka's offset after the last returned record.
    pub source_end: i64,
    /// The request that may have been sent.
    pub in_flight: Option<InFlight>,
    /// The committed offsets that the revert has passed, in order, each with its offset on Kafka.
    pub translations: Vec<[i64; 2]>,
    /// The copy's first offset whose record has another offset on Kafka.
    pub differs_from: Option<i64>,
}

/// A batch on its way to Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InFlight {
    /// The copy's offset of the first record. The records' offsets are consecutive up to `gap`.
    pub first: i64,
    /// The copy's offset after the last record.
    pub until: i64,
    /// The number of records.
    pub count: i32,
    /// The copy's offset of the first record that does not directly follow its predecessor in the batch.
    pub gap: Option<i64>,
}
