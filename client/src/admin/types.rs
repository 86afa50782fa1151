//! Request and response types of the admin API, independent of the protobuf types.

use std::collections::BTreeMap;

/// A topic to create.
///
/// ```no_run
/// use cairn_client::{AdminError, NewTopic};
///
/// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
/// let topic = NewTopic::named("prices").partitions(4).config("cleanup.policy", "compact");
/// match admin.create_topic(topic).await {
///     Ok(_) | Err(AdminError::TopicExists { .. }) => {}
///     Err(error) => return Err(error.into()),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "this has no effect until it is passed to `create_topic`"]
pub struct NewTopic {
    pub(super) name: String,
    pub(super) partitions: Option<u32>,
    pub(super) replication_factor: Option<u32>,
    pub(super) configs: BTreeMap<String, String>,
    pub(super) validate_only: bool,
}

impl NewTopic {
    /// Describes a topic with this name and the broker's default settings.
    pub fn named(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            partitions: None,
            replication_factor: None,
            configs: BTreeMap::new(),
            validate_only: false,
        }
    }

    /// Sets the number of partitions.
    pub fn partitions(mut self, partitions: u32) -> Self {
        self.partitions = Some(partitions);
        self
    }

    /// Sets the number of replicas per partition.
    pub fn replication_factor(mut self, replication_factor: u32) -> Self {
        self.replication_factor = Some(replication_factor);
        self
    }

    /// Sets one configuration entry. Names are Kafka's, such as `retention.ms`.
    pub fn config(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.configs.insert(name.into(), value.into());
        self
    }

    /// Validates the request without creating the topic.
    pub fn validate_only(mut self) -> Self {
        self.validate_only = true;
        self
    }
}

/// A newly created topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    /// The topic id, as a hyphenated UUID.
    pub topic_id: String,
    /// The number of partitions.
    pub partitions: u32,
    /// The number of replicas per partition.
    pub replication_factor: u32,
}

/// A set of changes to a topic, applied atomically.
///
/// ```no_run
/// use cairn_client::TopicAlteration;
///
/// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
/// let alteration = TopicAlteration::of("orders").partitions(8).config("max.message.bytes", "4194304");
/// admin.alter_topic(alteration).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "this has no effect until it is passed to `alter_topic`"]
pub struct TopicAlteration {
    pub(super) name: String,
    pub(super) partitions: Option<u32>,
    pub(super) set: BTreeMap<String, String>,
    pub(super) reset: Vec<String>,
}

impl TopicAlteration {
    /// Starts an empty set of changes to this topic.
    pub fn of(name: impl Into<String>) -> Self {
        Self { name: name.into(), partitions: None, set: BTreeMap::new(), reset: Vec::new() }
    }

    /// Sets the new total number of partitions. Keys may then map to different partitions.
    pub fn partitions(mut self, partitions: u32) -> Self {
        self.partitions = Some(partitions);
        self
    }

    /// Sets one configuration entry.
    pub fn config(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.set.insert(name.into(), value.into());
        self
    }

    /// Resets one configuration entry to its default.
    pub fn reset_config(mut self, name: impl Into<String>) -> Self {
        self.reset.push(name.into());
        self
    }
}

/// The name, id and size of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicSummary {
    /// The topic name.
    pub name: String,
    /// The topic id, as a hyphenated UUID.
    pub topic_id: String,
    /// The number of partitions.
    pub partitions: u32,
    /// The number of replicas per partition.
    pub replication_factor: u32,
    /// Whether this is an internal topic, managed by the brokers.
    pub internal: bool,
}

/// Where a configuration value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    /// The built-in default.
    Default,
    /// The broker's configuration.
    Broker,
    /// An override for this topic.
    Topic,
}

/// One configuration entry of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    /// The entry's name, as in Kafka.
    pub name: String,
    /// The value in effect.
    pub value: String,
    /// The built-in default.
    pub default_value: String,
    /// Where the value comes from.
    pub source: ConfigSource,
    /// A description of the entry, with its unit and range.
    pub documentation: String,
}

/// One partition of a described topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionDescription {
    /// The partition number.
    pub partition: u32,
    /// The leader, if there is one.
    pub leader: Option<u32>,
    /// Increases with every leader change.
    pub leader_epoch: i32,
    /// Increases with every change to the partition's metadata.
    pub partition_epoch: i32,
    /// The brokers that hold a replica.
    pub replicas: Vec<u32>,
    /// The in-sync replicas.
    pub isr: Vec<u32>,
    /// The eligible leader replicas: replicas outside the ISR that can safely be elected.
    pub elr: Vec<u32>,
    /// The oldest offset, if the responding broker knows it.
    pub log_start_offset: Option<i64>,
    /// The offset after the last record that consumers can read, if known.
    pub high_watermark: Option<i64>,
    /// The offset after the last record in the log, if known.
    pub log_end_offset: Option<i64>,
    /// The size of the log in bytes.
    pub size_bytes: u64,
    /// The replicas that an ongoing reassignment adds.
    pub adding: Vec<u32>,
    /// The replicas that an ongoing reassignment removes.
    pub removing: Vec<u32>,
    /// Elections that may have lost acknowledged records, oldest first.
    pub loss_events: Vec<LossEvent>,
    /// Why the partition is degraded and how to fix it. Empty if it is healthy.
    pub problems: Vec<String>,
    /// Whether the leader waits for the remote store, or has diverged from its backup. `None` from a broker of 0.3.0.
    pub blocked_by_store: Option<bool>,
}

/// An election that may have lost acknowledged records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LossEvent {
    /// The leader epoch that the election started.
    pub leader_epoch: i32,
    /// The id of the elected broker.
    pub replica: u32,
    /// Why records may be missing.
    pub cause: String,
}

/// A topic with its configuration and partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDescription {
    /// The topic's name, id, partition count and replication factor.
    pub summary: TopicSummary,
    /// The configuration entries, sorted by name.
    pub configs: Vec<ConfigEntry>,
    /// The partitions, sorted by number.
    pub partitions: Vec<PartitionDescription>,
}

/// The offset to look up in a partition.
///
/// ```no_run
/// use cairn_client::OffsetAt;
///
/// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
/// for end in admin.list_offsets("orders", &[0, 1], OffsetAt::Latest).await? {
///     println!("partition {} ends at {:?}", end.partition, end.offset);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetAt {
    /// The offset of the oldest record.
    Earliest,
    /// The high watermark: the offset after the newest replicated record, which may belong to an open transaction.
    Latest,
    /// The offset of the first record at or after this timestamp, in milliseconds since the Unix epoch.
    Timestamp(i64),
    /// The offset of the record with the highest timestamp.
    MaxTimestamp,
    /// The offset after the last record of this leader epoch, or of the highest earlier epoch.
    EpochEnd(i32),
}

/// The result of an offset lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionOffset {
    /// The partition number.
    pub partition: u32,
    /// The offset, or `None` if no record matches.
    pub offset: Option<i64>,
    /// The record's timestamp in milliseconds since the Unix epoch, if known.
    pub timestamp_ms: Option<i64>,
    /// The record's leader epoch. For [`EpochEnd`](OffsetAt::EpochEnd), the epoch that was found; for other lookups
    /// that identify no record, the current epoch.
    pub leader_epoch: Option<i32>,
}

/// The status of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterStatus {
    /// The cluster's id.
    pub cluster_id: String,
    /// The controller, if there is one.
    pub controller: Option<u32>,
    /// Increases with every metadata change.
    pub metadata_index: u64,
    /// The brokers, sorted by id.
    pub brokers: Vec<BrokerStatus>,
    /// The number of topics.
    pub topics: u64,
    /// The number of partitions.
    pub partitions: u64,
    /// The number of partitions without a leader.
    pub partitions_without_leader: u64,
    /// The number of partitions with fewer in-sync replicas than `min.insync.replicas`.
    pub partitions_under_min_isr: u64,
    /// The number of partitions with reduced fault tolerance.
    pub degraded_partitions: u64,
    /// The most severely degraded partitions.
    pub degraded: Vec<DegradedPartition>,
    /// The number of partitions being reassigned.
    pub moving_partitions: u64,
    /// The metadata quorum.
    pub quorum: QuorumDescription,
    /// Set if a majority of the voters is unavailable. The other fields then show the last known state.
    pub quorum_loss: Option<QuorumLoss>,
    /// Problems, each with advice on how to fix it. Empty if the cluster is healthy.
    pub problems: Vec<String>,
}

/// A loss of the metadata quorum: none of the queried brokers sees metadata changes being committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumLoss {
    /// Milliseconds since the quorum was last seen to commit.
    pub silent_for_ms: u64,
    /// The voters that do not respond.
    pub silent_voters: Vec<u32>,
    /// A description of the problem.
    pub reason: String,
    /// How to fix the problem.
    pub advice: String,
}

/// A partition with reduced fault tolerance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DegradedPartition {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
    /// Why the partition is degraded.
    pub reason: String,
    /// How to fix the problem.
    pub advice: String,
}

/// The state of the metadata quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuorumDescription {
    /// The quorum leader, which is also the cluster's controller.
    pub leader: Option<u32>,
    /// The Raft term, which increases with every election.
    pub term: u64,
    /// The voting members.
    pub voters: Vec<Voter>,
    /// The brokers that replicate the metadata without voting. Empty in a [`ClusterStatus`].
    pub observers: Vec<u32>,
    /// The metadata index that the responding broker has reached.
    pub metadata_index: u64,
}

/// A voting member of the metadata quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// The broker id.
    pub broker_id: u32,
    /// The address that other brokers connect to.
    pub internal_address: String,
}

/// Why a broker leads last, and stays out of the ISRs that do not need it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demotion {
    /// The controller found it slower than its peers, and ends the demotion after a probation.
    Slow,
    /// An operator demoted it. See [`Admin::demote_broker`](super::Admin::demote_broker).
    Operator,
}

/// The status of one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerStatus {
    /// The broker id.
    pub broker_id: u32,
    /// Increases every time the broker starts.
    pub broker_epoch: u64,
    /// The address for gRPC clients.
    pub grpc_address: String,
    /// The address for Kafka clients. Empty if the broker has no Kafka listener.
    pub kafka_address: String,
    /// Whether the controller considers the broker dead.
    pub fenced: bool,
    /// Whether the broker is in a controlled shutdown.
    pub shutting_down: bool,
    /// Whether the broker is draining: its replicas are being reassigned and it receives no new ones.
    pub draining: bool,
    /// Why the broker is demoted, if it is.
    pub demotion: Option<Demotion>,
    /// The broker's software version.
    pub version: String,
    /// Milliseconds since the broker started.
    pub uptime_ms: u64,
    /// The broker's rack. Empty if none is configured.
    pub rack: String,
    /// The number of partitions that the broker leads.
    pub leads: u64,
    /// The number of replicas that the broker holds.
    pub replicas: u64,
    /// The broker's data directories.
    pub directories: Vec<DirectoryStatus>,
}

/// The status of one data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryStatus {
    /// The directory id.
    pub directory_id: String,
    /// The path on the broker's machine.
    pub path: String,
    /// Whether the directory is in service.
    pub healthy: bool,
    /// Why the directory is out of service, if it is.
    pub problem: String,
    /// The free space on the directory's disk, in bytes.
    pub free_bytes: u64,
    /// The total size of the directory's logs, in bytes.
    pub log_bytes: u64,
}
