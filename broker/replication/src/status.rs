//! Partition status for operators and metrics.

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
    /// The first offset.
    pub log_start: Offset,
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

/// How far a follower is behind its leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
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
