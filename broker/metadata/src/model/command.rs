//! The commands that change the cluster state, and their log encoding: JSON with a format number. Formats written by
//! earlier versions stay readable permanently. An unknown format or command prevents startup.

use crate::{
    BrokerSet, DiskCondition, Durability, LogEnd, NamedEndpoints, Registration, ReplicaHealth, RestoreStep,
    SecurityChange, TierCommit, TierStart, TieringChange,
};
use cairn_base::{
    ids::{
        BrokerEpoch, BrokerId, ClusterId, LeaderEpoch, LogId, MetadataIndex, PartitionEpoch, ProducerId,
        TopicId, TopicPartition,
    },
    levels::{Feature, FeatureLevel},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The newest format that this build reads.
const COMMAND_FORMAT: u32 = format_at(FeatureLevel::LATEST);

/// The format of commands and snapshots at a level. Each level has its own, so that builds of lower levels stop at it.
pub(crate) const fn format_at(level: FeatureLevel) -> u32 {
    if level.allows(Feature::MetadataFormat7) {
        7
    } else if level.allows(Feature::MetadataFormat6) {
        6
    } else if level.allows(Feature::MetadataFormat5) {
        5
    } else if level.allows(Feature::MetadataFormat4) {
        4
    } else if level.allows(Feature::MetadataFormat3) {
        3
    } else {
        2
    }
}

/// The state machine rules for a logged command: those of the build that wrote it. Replaying under other rules would
/// produce a different state from the one that brokers acted on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Rules {
    /// Format 1. A reassignment checks only the ISR, and sets the replication factor for partitions added later.
    First,
    /// Format 2 and later.
    #[default]
    Second,
}

/// One change of the cluster's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Command {
    /// The first command: assigns the cluster id.
    FormCluster {
        /// The cluster id, generated at random by the proposer.
        cluster: ClusterId,
    },
    /// A broker started. Its epoch is this command's index; it stays fenced until [`Command::UnfenceBroker`].
    RegisterBroker(Registration),
    /// Unfences a broker that has made its epoch durable and applied its own registration. It may lead from then on.
    UnfenceBroker {
        /// The affected broker.
        broker: BrokerId,
        /// The broker epoch of its current registration.
        epoch: BrokerEpoch,
    },
    /// Fences a broker that has failed or is shutting down.
    FenceBroker {
        /// The affected broker.
        broker: BrokerId,
        /// The broker epoch of its current registration.
        epoch: BrokerEpoch,
    },
    /// The broker has durably created all of its logs with smaller numbers.
    ConfirmLogs {
        /// The affected broker.
        broker: BrokerId,
        /// The broker epoch of its current registration.
        epoch: BrokerEpoch,
        /// All of the broker's logs with an id below this exist.
        below: LogId,
    },
    /// Creates a topic.
    CreateTopic {
        /// The topic id, generated at random by the proposer.
        topic: TopicId,
        /// A valid, unused name.
        name: String,
        /// The number of partitions.
        partitions: u32,
        /// The number of replicas per partition; 0 for the cluster's default
        /// ([`ClusterState::default_replication_factor`](crate::ClusterState::default_replication_factor)).
        replication_factor: u32,
        /// The replicas of each partition, preferred leader first, all of the same length. Empty for automatic
        /// placement.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        assignment: Vec<BrokerSet>,
        /// Topic settings, by their Kafka names.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        configs: BTreeMap<String, String>,
        /// Whether this is an internal topic.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        internal: bool,
    },
    /// Adds partitions, changes settings, or both, atomically.
    AlterTopic {
        /// The affected topic.
        topic: TopicId,
        /// The new total number of partitions.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        partitions: Option<u32>,
        /// The replicas of each new partition. Empty for automatic placement.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        assignment: Vec<BrokerSet>,
        /// Values to set.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        set: BTreeMap<String, String>,
        /// Settings to reset to their defaults.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        reset: Vec<String>,
    },
    /// Changes the cluster-wide defaults that are set at run time. They apply to existing topics too.
    AlterTopicDefaults {
        /// Values to set, by the topic-level name of their setting.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        set: BTreeMap<String, String>,
        /// Defaults to remove.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        reset: Vec<String>,
    },
    /// Reports the topic defaults in a broker's configuration. The cluster adopts those on which all brokers agree.
    ReportTopicDefaults {
        /// The reporting broker.
        broker: BrokerId,
        /// The broker epoch of its current registration.
        epoch: BrokerEpoch,
        /// All of its defaults, by the topic-level name of their setting.
        values: BTreeMap<String, String>,
    },
    /// Deletes a topic. A record of it remains until all its logs are removed.
    DeleteTopic {
        /// The affected topic.
        topic: TopicId,
    },
    /// The broker has durably deleted the logs of these deleted topics.
    ConfirmDeletion {
        /// The affected broker.
        broker: BrokerId,
        /// The broker epoch of its current registration.
        epoch: BrokerEpoch,
        /// Deleted topics.
        topics: Vec<TopicId>,
    },
    /// Allocates a unique range of producer ids.
    AllocateProducerIds {
        /// The number of ids.
        count: u32,
    },
    /// Skips the producer ids below a floor.
    RaiseProducerIds {
        /// No later allocation has a lower id. It must not be in a later generation than the next id.
        floor: ProducerId,
    },
    /// Changes the ISR at the leader's request: compare-and-set on both epochs.
    ChangePartition {
        /// The affected partition.
        partition: TopicPartition,
        /// The requesting leader.
        broker: BrokerId,
        /// The broker epoch of its current registration.
        broker_epoch: BrokerEpoch,
        /// The leader epoch known to the leader.
        leader_epoch: LeaderEpoch,
        /// The partition epoch known to the leader.
        partition_epoch: PartitionEpoch,
        /// The proposed ISR, each member with the broker epoch in which it caught up.
        isr: Vec<(BrokerId, BrokerEpoch)>,
    },
    /// A replica has synced everything that it had reported as replicated before `durability` was switched.
    ConfirmDurability {
        /// The affected partition.
        partition: TopicPartition,
        /// The confirming replica; `None` in logs of earlier builds, where the leader confirmed for all replicas.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        replica: Option<BrokerId>,
        /// The leader epoch known to the leader.
        leader_epoch: LeaderEpoch,
        /// The partition epoch known to the leader.
        partition_epoch: PartitionEpoch,
        /// The durability mode that the replica now uses.
        durability: Durability,
    },
    /// Begins a controlled shutdown: the broker gives up its leaderships and leaves every ISR until it registers again.
    BeginShutdown {
        /// The affected broker.
        broker: BrokerId,
        /// The broker epoch of its current registration.
        epoch: BrokerEpoch,
    },
    /// Reports a change in the condition of the broker's data directory.
    ReportDisk {
        /// The affected broker.
        broker: BrokerId,
        /// The broker epoch of its current registration.
        epoch: BrokerEpoch,
        /// The new condition.
        disk: DiskCondition,
    },
    /// Starts or cancels draining a broker so that it can be removed.
    RetireBroker {
        /// The affected broker.
        broker: BrokerId,
        /// Whether to move its replicas to other brokers.
        retiring: bool,
    },
    /// Demotes a broker, or ends its demotion.
    SetDemotion {
        /// The affected broker.
        broker: BrokerId,
        /// The demotion that the proposer saw. The command is rejected if it has changed since.
        from: Option<crate::Demotion>,
        /// The new demotion.
        to: Option<crate::Demotion>,
    },
    /// Removes a broker permanently. It must be fenced and hold no replicas.
    RemoveBroker {
        /// The affected broker.
        broker: BrokerId,
    },
    /// A leader resigns: it leaves the ISR and is elected last.
    ResignLeadership {
        /// The affected partition.
        partition: TopicPartition,
        /// The leader.
        broker: BrokerId,
        /// The broker epoch of its current registration.
        broker_epoch: BrokerEpoch,
        /// The leader epoch known to the leader.
        leader_epoch: LeaderEpoch,
        /// The partition epoch known to the leader.
        partition_epoch: PartitionEpoch,
    },
    /// Reports that a replica is damaged or has been repaired.
    ReportFitness {
        /// The affected partition.
        partition: TopicPartition,
        /// The broker that holds the replica.
        broker: BrokerId,
        /// The broker epoch of its current registration.
        broker_epoch: BrokerEpoch,
        /// The partition epoch known to the broker.
        partition_epoch: PartitionEpoch,
        /// The replica's new condition.
        fitness: ReplicaHealth,
    },
    /// Transfers leadership to another in-sync replica.
    MoveLeader {
        /// The affected partition.
        partition: TopicPartition,
        /// The partition epoch known to the proposer.
        partition_epoch: PartitionEpoch,
        /// The new leader; `None` for the preferred leader, which is the first replica.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        to: Option<BrokerId>,
    },
    /// Starts a reassignment. The ISR change that adds the last new replica completes it.
    ReassignPartition {
        /// The affected partition.
        partition: TopicPartition,
        /// The partition epoch known to the proposer.
        partition_epoch: PartitionEpoch,
        /// The target replicas, preferred leader first.
        replicas: BrokerSet,
    },
    /// Cancels a reassignment and restores the original replicas.
    CancelReassignment {
        /// The affected partition.
        partition: TopicPartition,
        /// The partition epoch known to the proposer.
        partition_epoch: PartitionEpoch,
    },
    /// Reports a broker's log ends for partitions whose election compares logs
    /// ([`ClusterState::unreported_log_ends`](crate::ClusterState::unreported_log_ends)). Stale entries are ignored.
    ReportLogEnds {
        /// The reporting broker.
        broker: BrokerId,
        /// The broker epoch of its current registration.
        epoch: BrokerEpoch,
        /// One log end per partition.
        ends: Vec<LogEnd>,
    },
    /// A follower deposes leaders that lack records below its high watermark. Stale entries are ignored.
    DisputeLeaders {
        /// The follower.
        broker: BrokerId,
        /// The broker epoch of its current registration.
        epoch: BrokerEpoch,
        /// Each partition, with the leader epoch in which the follower compared the logs.
        partitions: Vec<(TopicPartition, LeaderEpoch)>,
    },
    /// An operator's last resort for a leaderless partition: elects a replica even if it lacks records.
    ElectUnclean {
        /// The affected partition.
        partition: TopicPartition,
        /// The partition epoch known to the operator.
        partition_epoch: PartitionEpoch,
        /// The replica to elect.
        replica: BrokerId,
        /// Must be true. Acknowledged records may be lost, and the loss is recorded permanently.
        accept_data_loss: bool,
    },
    /// Changes the rates of replication throttles.
    AlterThrottles {
        /// The broker, or `None` for the defaults of all brokers.
        broker: Option<BrokerId>,
        /// Rates to set.
        set: BTreeMap<String, String>,
        /// Rates to remove.
        reset: Vec<String>,
    },
    /// Changes the settings of a consumer group.
    AlterGroup {
        /// The group's name.
        group: String,
        /// Values to set.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        set: BTreeMap<String, String>,
        /// Settings to reset to their defaults.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        reset: Vec<String>,
    },
    /// Changes users, ACLs or quotas.
    AlterSecurity(SecurityChange),
    /// Reports the advertised addresses of a broker's named listeners.
    ReportListeners {
        /// The reporting broker.
        broker: BrokerId,
        /// The broker epoch of its current registration.
        epoch: BrokerEpoch,
        /// All of its named listeners.
        named: BTreeMap<String, NamedEndpoints>,
    },
    /// Changes the balancer's settings. Turning continuous balancing off cancels a rebalance that it started.
    AlterBalancer {
        /// Whether the controller starts rebalances by itself; `None` keeps the setting.
        continuous: Option<bool>,
        /// The traffic that one broker can carry; `None` keeps the setting.
        broker_bytes_per_second: Option<u64>,
    },
    /// Starts a rebalance, unless one is in progress.
    StartRebalance {
        /// Whether the controller proposed it. Rejected if continuous balancing is off.
        automatic: bool,
    },
    /// The controller has completed a rebalance. Ignored if that rebalance has already ended.
    FinishRebalance {
        /// The index of the command that started it.
        since: MetadataIndex,
    },
    /// Cancels the rebalance in progress, if any. Its reassignments in flight continue.
    CancelRebalance,
    /// Removes a drained broker, even if it is running, and rejects later registrations with its data directory.
    DecommissionBroker {
        /// The broker to remove.
        broker: BrokerId,
    },
    /// Commits uploads to the remote store. Stale entries are ignored.
    CommitTiers {
        /// The leader of the partitions.
        broker: BrokerId,
        /// One entry per partition.
        commits: Vec<TierCommit>,
    },
    /// Deletes the oldest records of partitions that use the remote store, without accessing it. Stale entries are ignored.
    RaiseTierStarts {
        /// The leader of the partitions.
        broker: BrokerId,
        /// One entry per partition.
        starts: Vec<TierStart>,
    },
    /// Records the remote store, a finished cleanup or an adoption.
    AlterTiering(TieringChange),
    /// Restores a part of another cluster's backup.
    Restore(RestoreStep),
    /// Allocates a schema id that was never used.
    AllocateSchemaId {
        /// The highest id in the schemas topic.
        above: i32,
    },
    /// Records an imported schema id, so that it is never allocated.
    ReserveSchemaId {
        /// The imported id.
        id: i32,
    },
    /// Makes an external registry's topic internal, replaces its settings, and promotes it if it is linked.
    AdoptSchemas {
        /// The id of the schemas topic.
        topic: TopicId,
    },
    /// Creates a topic that is linked from the start.
    CreateLinkedTopic {
        /// The link's name.
        link: String,
        /// A [`Command::CreateTopic`].
        create: Box<Command>,
    },
    /// Links an existing topic, so that it accepts only imports.
    LinkTopic {
        /// The affected topic.
        topic: TopicId,
        /// The link's name.
        link: String,
    },
    /// Makes a linked topic accept producers.
    PromoteTopic {
        /// The affected topic.
        topic: TopicId,
        /// The name of the topic's link.
        link: String,
    },
    /// Starts or advances an erasure.
    AlterErasure(crate::ErasureChange),
    /// Raises the cluster's feature level.
    RaiseLevel {
        /// The new level.
        level: FeatureLevel,
        /// The registrations that reported it, ascending. Rejected unless they are exactly the current ones.
        brokers: Vec<(BrokerId, BrokerEpoch)>,
    },
}

/// The log encoding of a command.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope<C> {
    format: u32,
    command: C,
}

/// Why a logged command cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum CommandDecodeError {
    /// Written by a newer version.
    #[error(
        "command format {found}, this build reads up to {COMMAND_FORMAT}: start the newer version on this directory"
    )]
    NewerFormat {
        /// The command's format version.
        found: u32,
    },
    /// Not a command that this build knows.
    #[error("not a command that this build knows: {0}")]
    Unknown(String),
}

impl Command {
    /// Encodes the command for a cluster at `level`. [`Command::RaiseLevel`] uses the format of its target level.
    pub fn encode(&self, level: FeatureLevel) -> Vec<u8> {
        let level = match self {
            Self::RaiseLevel { level: raised, .. } => *raised,
            _ => level,
        };
        let envelope = Envelope { format: format_at(level), command: self };
        match serde_json::to_vec(&envelope) {
            Ok(bytes) => bytes,
            Err(error) => panic!("a command always has a JSON form: {error}"),
        }
    }

    /// Decodes a proposed command.
    pub fn decode(bytes: &[u8]) -> Result<Self, CommandDecodeError> {
        Self::decode_logged(bytes).map(|(command, _)| command)
    }

    /// Decodes a logged command, and returns the rules to apply it with.
    pub fn decode_logged(bytes: &[u8]) -> Result<(Self, Rules), CommandDecodeError> {
        #[derive(Deserialize)]
        struct FormatOnly {
            format: u32,
        }
        let unknown = |error: serde_json::Error| CommandDecodeError::Unknown(error.to_string());
        // Avoid an intermediate `serde_json::Value`: the body may be large.
        match serde_json::from_slice::<Envelope<Command>>(bytes) {
            Ok(Envelope { format: 1, command }) => Ok((command, Rules::First)),
            Ok(Envelope { format: 2..=COMMAND_FORMAT, command }) => Ok((command, Rules::Second)),
            Ok(envelope) => Err(CommandDecodeError::NewerFormat { found: envelope.format }),
            Err(error) => match serde_json::from_slice::<FormatOnly>(bytes) {
                Ok(FormatOnly { format: found }) if found > COMMAND_FORMAT => {
                    Err(CommandDecodeError::NewerFormat { found })
                }
                _ => Err(unknown(error)),
            },
        }
    }
}

#[cfg(test)]
mod tests;
