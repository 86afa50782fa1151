//! Partition status for operators, metrics and the uploader.

use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_metadata::BrokerSet;
use cairn_storage::{DirectoryStatus, StoreStatus};
use std::time::Duration;

/// The status of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionStatus {
    /// Whether this broker leads it.
    pub leading: bool,
    /// The current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The replicas that a leader waits for before it commits: the ISR and the proposed members. Empty on other
    /// brokers.
    pub maximal_isr: BrokerSet,
    /// The first offset that clients can read.
    pub log_start: Offset,
    /// The first offset on this broker's disk. It differs from `log_start` only in a tiered partition.
    pub local_start: Offset,
    /// The exclusive end of what is committed.
    pub high_watermark: Offset,
    /// The exclusive end of what is synced.
    pub durable_end: Offset,
    /// The exclusive end of the log.
    pub log_end: Offset,
    /// Total size of the segments.
    pub size_bytes: u64,
    /// Problems, each with advice. Empty when healthy.
    pub problems: Vec<String>,
}

/// What a leader has to upload from a given offset on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backlog {
    /// The current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The first offset on this broker's disk.
    pub local_start: Offset,
    /// The end of what may be uploaded: records that are committed, synced, and in no open transaction.
    pub end: Offset,
    /// The exclusive end of the log.
    pub log_end: Offset,
    /// The approximate size from the given offset to `end`. It is 0 only if there is nothing to upload.
    pub bytes: u64,
    /// The approximate size from the given offset to `log_end`.
    pub unuploaded_bytes: u64,
    /// Total size of the segments.
    pub local_bytes: u64,
    /// No record that waits was appended before this wall-clock time. `None` if none waits.
    pub oldest_append_ms: Option<i64>,
    /// The leader epoch of the record before the given offset, if that record is local.
    pub epoch_before: Option<LeaderEpoch>,
    /// The start that total retention would give the partition if it had only its local segments, if that start is higher.
    pub expired_below: Option<Offset>,
    /// Whether the disk is nearly full, and an upload would let the broker free space.
    pub is_disk_low: bool,
    /// Whether the log has corrupt batches.
    pub is_damaged: bool,
}

/// How far a follower is behind its leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FollowerLag {
    /// Records in the leader's log that the follower has not replicated.
    pub records: u64,
    /// The time since the follower last had the leader's whole log. Zero if it has it now.
    pub time: Duration,
}

/// A summary of all partitions on this broker.
#[derive(Clone, Debug)]
pub struct ReplicasStatus {
    /// Partitions with a replica here.
    pub partitions: usize,
    /// How many of them this broker leads.
    pub leading: usize,
    /// Requests queued on the append workers.
    pub worker_requests: usize,
    /// Batches that are appended and not yet acknowledged.
    pub parked_acks: usize,
    /// Set once all directories are fenced, and names a file. Reads continue, and writes are rejected until a restart.
    pub failure: Option<String>,
    /// Problems of individual logs, each with advice.
    pub problems: Vec<String>,
    /// The statistics of all stores together.
    pub store: StoreStatus,
    /// Each data directory, in the configured order.
    pub directories: Vec<DirectoryStatus>,
}
