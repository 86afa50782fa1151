//! The values that the broker reads from its components at scrape time.

#![expect(missing_docs, reason = "the catalog describes the metric of each field")]

use super::{ApiTotals, ProcessUsage};
use cairn_base::{budget::Usage, histogram::Distribution, ids::BrokerId};
use cairn_replication::{DiskLoad, FollowerLag, SyncStats, Traffic};
use std::{collections::BTreeMap, time::Duration};

/// The state of the broker and its replicas.
#[derive(Debug, Default)]
pub struct Scrape {
    /// Whether the broker is serving requests.
    pub ready: bool,
    /// Whether the data directory accepts appends.
    pub directory_healthy: bool,
    /// Whether the broker is in contact with the metadata quorum.
    pub has_quorum_contact: bool,
    /// Milliseconds since startup.
    pub uptime_ms: u64,
    /// Index of the newest applied metadata command.
    pub metadata_index: u64,
    /// Space left on the data directory's file system.
    pub free_bytes: u64,
    /// Bytes of all logs.
    pub log_bytes: u64,
    /// Journal bytes that no checkpoint covers.
    pub journal_uncheckpointed_bytes: u64,
    /// Bytes of batches in memory.
    pub request_memory_bytes: u64,
    /// Completed compaction rounds.
    pub compaction_rounds: u64,
    /// Bytes that compaction has read.
    pub compaction_read_bytes: u64,
    /// Bytes that compaction has written.
    pub compaction_written_bytes: u64,
    /// Bytes that compaction has freed.
    pub compaction_freed_bytes: u64,
    /// Segments that compaction skipped because they are damaged.
    pub compaction_segments_skipped: u64,
    /// Partitions that may be due for compaction.
    pub compaction_waiting: u64,
    /// Completed scrub passes over all records.
    pub scrub_passes: u64,
    /// Bytes that the scrubber has read.
    pub scrub_read_bytes: u64,
    /// Damaged record ranges that this broker currently cannot serve.
    pub damaged_ranges: u64,
    /// Elections that may have lost acknowledged records, over all existing topics.
    pub loss_events: u64,
    /// One entry for each partition that exists.
    pub partitions: Vec<PartitionScrape>,
}

/// One partition at a scrape.
#[derive(Debug)]
pub struct PartitionScrape {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: u32,
    /// First offset.
    pub log_start_offset: i64,
    /// Exclusive end of what consumers may read.
    pub high_watermark: i64,
    /// Exclusive end of the log.
    pub log_end_offset: i64,
    /// Bytes of the log.
    pub size_bytes: u64,
}

/// One broker's use of the remote store. The catalog describes the values.
#[derive(Debug, Default)]
pub struct TierValues {
    /// `None` if neither the broker nor its cluster has a store. The scrape then has no sample of these metrics.
    pub condition: Option<&'static str>,
    pub needs_adoption: bool,
    pub upload_lag: Duration,
    pub backup_lag: Option<Duration>,
    pub is_backup_stale: bool,
    pub stored_bytes: u64,
    pub pending_records: u64,
    pub durations: Vec<(&'static str, Distribution)>,
    pub errors: Vec<(&'static str, u64)>,
    pub uploaded_bytes: u64,
    pub downloaded_bytes: u64,
    pub corrupt_reads: u64,
    pub cache_bytes: u64,
    pub cache_bytes_max: u64,
    pub cache_hits: u64,
    pub cache_misses: u64,
}

/// The transactions that a broker coordinates, and those that are open in the partitions that it leads.
#[derive(Debug, Default)]
pub struct TransactionValues {
    pub counts: cairn_coordinator::transaction::TransactionCounts,
    pub oldest_open: Duration,
    /// The offsets between the last stable offsets and the high watermarks.
    pub unstable_records: i64,
}

/// Everything that one scrape reports, other than the counters in [`Metrics`](super::Metrics).
#[derive(Debug, Default)]
pub struct Snapshot {
    pub scrape: Scrape,
    /// Leaves out the series of individual partitions.
    pub omit_partitions: bool,
    pub broker: BrokerId,
    pub cluster_id: String,
    pub cluster: ClusterValues,
    pub is_controller: bool,
    pub leader_partitions: usize,
    pub transactions: TransactionValues,
    /// `None` unless this broker leads the schema registry and has loaded it.
    pub schemas: Option<cairn_coordinator::schemas::Counts>,
    pub tier: TierValues,
    pub changes: PartitionChanges,
    pub followers: BTreeMap<BrokerId, FollowerLag>,
    pub produced_records: u64,
    pub syncs: SyncStats,
    /// Each data directory's path and recent load.
    pub disk_loads: Vec<(String, DiskLoad)>,
    pub directory_size_bytes: u64,
    /// The machine's clock minus the broker's wall time.
    pub clock_offset_ms: i64,
    pub is_age_deletion_delayed: bool,
    pub requests: Vec<ApiTotals>,
    /// The open connections for each name and version of a client library.
    pub libraries: Vec<([String; 2], usize)>,
    pub topics: Limited<TopicValues>,
    pub groups: Limited<GroupValues>,
    pub lags: Limited<LagValues>,
    pub queues: Limited<GroupValues>,
    pub queue_topics: Limited<QueueValues>,
    /// Each certificate file with its expiry in seconds since the Unix epoch.
    pub certificates: BTreeMap<String, i64>,
    pub budgets: Vec<Usage>,
    /// `None` if `/proc` cannot be read.
    pub process: Option<ProcessUsage>,
    /// Time from the Unix epoch to the broker's startup.
    pub start_time: Duration,
}

/// The state of the whole cluster, according to this broker's metadata.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ClusterValues {
    pub brokers: Vec<(BrokerId, BrokerState)>,
    pub demoted: Vec<BrokerId>,
    pub topics: usize,
    pub partitions: usize,
    pub offline: usize,
    pub under_min_isr: usize,
    /// The next three are observed, so they also change without a quorum.
    pub unwritable: usize,
    pub unreadable: usize,
    pub unreachable_brokers: usize,
    pub under_replicated: usize,
    pub reassigning: usize,
    pub not_on_preferred_leader: usize,
    pub controller: Option<BrokerId>,
    pub term: u64,
    pub voters: usize,
    pub feature_level: u32,
    pub is_rebalancing: bool,
    /// Known only to the controller.
    pub recommended_brokers: Option<u32>,
}

/// Each registered broker is in exactly one of these states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerState {
    Live,
    ShuttingDown,
    Fenced,
}

/// Changes of the partitions that this broker led once the change was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionChanges {
    pub elections: usize,
    pub isr_shrinks: usize,
    pub isr_expands: usize,
}

/// A topic that has replicas on this broker.
#[derive(Debug, Default)]
pub struct TopicValues {
    pub topic: String,
    pub traffic: Traffic,
    pub size_bytes: u64,
}

/// A group that this broker coordinates.
#[derive(Debug, Default)]
pub struct GroupValues {
    pub group: String,
    pub members: usize,
    pub rebalances: u64,
}

/// One group's lag in one topic. A value is `None` if it is known for no partition.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LagValues {
    pub group: String,
    pub topic: String,
    pub records: Option<u64>,
    pub age: Option<Duration>,
    pub unknown_partitions: usize,
    pub offsets_beyond_end: usize,
}

/// One queue's records in one topic. A value is `None` if it is known for no partition.
#[derive(Debug, Default)]
pub struct QueueValues {
    pub group: String,
    pub topic: String,
    pub waiting: Option<u64>,
    pub age: Option<Duration>,
    pub unknown_partitions: u64,
    pub unfinished: u64,
    pub highest_delivery_count: u64,
    pub pending_dead_letters: u64,
    pub dead_jobs: u64,
    pub full_partitions: u64,
    pub dead: u64,
    pub lost: u64,
}

/// The most label sets that a metric with topic or group names has on one broker.
pub(super) const LABEL_SETS_MAX: usize = 10_000;

/// At most [`LABEL_SETS_MAX`] entries, and the number of those that did not fit.
#[derive(Debug, Default)]
pub struct Limited<T> {
    pub(super) kept: Vec<T>,
    pub(super) omitted: usize,
}

impl<T> Limited<T> {
    /// Keeps the entries with the greatest `rank`, and of those with equal rank the earlier ones.
    pub fn new<K: Ord>(mut entries: Vec<T>, rank: impl Fn(&T) -> K) -> Self {
        let omitted = entries.len().saturating_sub(LABEL_SETS_MAX);
        if omitted > 0 {
            entries.sort_by_key(|entry| std::cmp::Reverse(rank(entry)));
            entries.truncate(LABEL_SETS_MAX);
        }
        Self { kept: entries, omitted }
    }

    /// Also counts entries that the caller has left out.
    #[must_use]
    pub fn and_omitted(self, count: usize) -> Self {
        Self { omitted: self.omitted + count, ..self }
    }
}
