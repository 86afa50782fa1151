//! Everything that can change the cluster's state, as it is logged: JSON with a format number. What an earlier version
//! wrote is read for ever; a format or command that is not known refuses to start.

use super::{BrokerSet, DiskCondition, Durability, Fitness, LogEnd, Registration};
use crate::{
    ids::{BrokerEpoch, BrokerId, ClusterId, LeaderEpoch, LogId, PartitionEpoch, TopicId, TopicPartition},
    levels::{Feature, FeatureLevel},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The newest format that this build reads.
const COMMAND_FORMAT: u32 = format_at(FeatureLevel::LATEST);

/// The format of commands and snapshots at a level. Each level has its own, so that builds of lower levels stop at it.
pub(super) const fn format_at(level: FeatureLevel) -> u32 {
    if level.allows(Feature::MetadataFormat3) { 3 } else { 2 }
}

/// By which rules a logged command changes the state: those of the build that wrote it. By others a start would make another state of
/// the same log than the one that was acted on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Rules {
    /// Of format 1. A move looks at the ISR alone, and says how many replicas later partitions get.
    First,
    /// Of formats 2 and 3.
    #[default]
    Second,
}

/// One change of the cluster's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Command {
    /// The first of all: the cluster gets its identity.
    FormCluster {
        /// Made by the proposer, at random.
        cluster: ClusterId,
    },
    /// A broker started. Its epoch is this command's index; it stays fenced until [`Command::UnfenceBroker`].
    RegisterBroker(Registration),
    /// The broker has made its epoch durable and caught up with its registration: it may lead from here on.
    UnfenceBroker {
        /// Which.
        broker: BrokerId,
        /// Its registration.
        epoch: BrokerEpoch,
    },
    /// The broker is gone, or takes its leave.
    FenceBroker {
        /// Which.
        broker: BrokerId,
        /// Its registration.
        epoch: BrokerEpoch,
    },
    /// The broker has durably created all of its logs with smaller numbers.
    ConfirmLogs {
        /// Which.
        broker: BrokerId,
        /// Its registration.
        epoch: BrokerEpoch,
        /// Logs below this exist.
        below: LogId,
    },
    /// A new topic.
    CreateTopic {
        /// Made by the proposer, at random.
        topic: TopicId,
        /// A valid, free name.
        name: String,
        /// How many partitions.
        partitions: u32,
        /// How many replicas of each; 0 for the cluster's default
        /// ([`ClusterState::default_replication_factor`](super::ClusterState::default_replication_factor)).
        replication_factor: u32,
        /// The replicas of each partition, the preferred leader first, all of one length. Empty: they are chosen.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        assignment: Vec<BrokerSet>,
        /// By Kafka's names.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        configs: BTreeMap<String, String>,
        /// The broker's own.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        internal: bool,
    },
    /// More partitions, other configuration, or both: all of it or nothing.
    AlterTopic {
        /// Which.
        topic: TopicId,
        /// The new total.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        partitions: Option<u32>,
        /// The replicas of each new partition. Empty: they are chosen.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        assignment: Vec<BrokerSet>,
        /// Values to set.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        set: BTreeMap<String, String>,
        /// Names that go back to their defaults.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        reset: Vec<String>,
    },
    /// The topic is gone; a record of it stays until its logs are.
    DeleteTopic {
        /// Which.
        topic: TopicId,
    },
    /// The broker has durably deleted the logs of these deleted topics.
    ConfirmDeletion {
        /// Which.
        broker: BrokerId,
        /// Its registration.
        epoch: BrokerEpoch,
        /// Deleted topics.
        topics: Vec<TopicId>,
    },
    /// A run of producer ids that nobody else gets.
    AllocateProducerIds {
        /// How many.
        count: u32,
    },
    /// A leader's change of its ISR: compare-and-set on both epochs.
    ChangePartition {
        /// Which.
        partition: TopicPartition,
        /// The leader that asks.
        broker: BrokerId,
        /// Its registration.
        broker_epoch: BrokerEpoch,
        /// As the leader knows it.
        leader_epoch: LeaderEpoch,
        /// As the leader knows it.
        partition_epoch: PartitionEpoch,
        /// The wanted ISR, each member with the registration under which it caught up.
        isr: Vec<(BrokerId, BrokerEpoch)>,
    },
    /// A replica has synced everything that it had counted before the switch of `durability`.
    ConfirmDurability {
        /// Which.
        partition: TopicPartition,
        /// The replica; `None` in logs of earlier builds, where the leader spoke for all.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        replica: Option<BrokerId>,
        /// As the leader knows it.
        leader_epoch: LeaderEpoch,
        /// As the leader knows it.
        partition_epoch: PartitionEpoch,
        /// What it counts now.
        durability: Durability,
    },
    /// The broker takes its leave: others take over what it leads, and it leaves every ISR. Until it registers again.
    BeginShutdown {
        /// Which.
        broker: BrokerId,
        /// Its registration.
        epoch: BrokerEpoch,
    },
    /// What the broker can do with its data directory has changed.
    ReportDisk {
        /// Which.
        broker: BrokerId,
        /// Its registration.
        epoch: BrokerEpoch,
        /// Since now.
        disk: DiskCondition,
    },
    /// An operator wants the broker emptied, so that it can be removed; or does not want it any more.
    RetireBroker {
        /// Which.
        broker: BrokerId,
        /// Whether its replicas are to move away.
        retiring: bool,
    },
    /// A broker that is gone for good: fenced, and without replicas.
    RemoveBroker {
        /// Which.
        broker: BrokerId,
    },
    /// A leader that cannot go on as one: it leaves the ISR and is elected last.
    ResignLeadership {
        /// Which.
        partition: TopicPartition,
        /// The leader.
        broker: BrokerId,
        /// Its registration.
        broker_epoch: BrokerEpoch,
        /// As the leader knows it.
        leader_epoch: LeaderEpoch,
        /// As the leader knows it.
        partition_epoch: PartitionEpoch,
    },
    /// A replica found damage in itself, or was healed.
    ReportFitness {
        /// Which.
        partition: TopicPartition,
        /// Whose replica.
        broker: BrokerId,
        /// Its registration.
        broker_epoch: BrokerEpoch,
        /// As the broker knows it.
        partition_epoch: PartitionEpoch,
        /// Since now.
        fitness: Fitness,
    },
    /// Another in-sync replica is to lead.
    MoveLeader {
        /// Which.
        partition: TopicPartition,
        /// As the proposer knows it.
        partition_epoch: PartitionEpoch,
        /// Who; `None` for the preferred leader, the first replica.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        to: Option<BrokerId>,
    },
    /// Other brokers are to hold the partition. It is done once the new ones are in sync, by the change that says so.
    ReassignPartition {
        /// Which.
        partition: TopicPartition,
        /// As the proposer knows it.
        partition_epoch: PartitionEpoch,
        /// All of them, the preferred leader first.
        replicas: BrokerSet,
    },
    /// The replicas stay what they were.
    CancelReassignment {
        /// Which.
        partition: TopicPartition,
        /// As the proposer knows it.
        partition_epoch: PartitionEpoch,
    },
    /// How far a broker's logs go, of partitions that nobody complete can lead
    /// ([`ClusterState::log_ends_wanted`](super::ClusterState::log_ends_wanted)). What is out of date by now is left out.
    ReportLogEnds {
        /// Whose.
        broker: BrokerId,
        /// Its registration.
        epoch: BrokerEpoch,
        /// Of each partition.
        ends: Vec<LogEnd>,
    },
    /// An operator's last resort for a partition without a leader: this replica leads, whatever it lacks.
    ElectUnclean {
        /// Which.
        partition: TopicPartition,
        /// As the operator saw it.
        partition_epoch: PartitionEpoch,
        /// Who is to lead.
        replica: BrokerId,
        /// Refused without it: acknowledged records may be lost, and the loss is on record for ever.
        accept_data_loss: bool,
    },
    /// Raises the cluster's feature level.
    RaiseLevel {
        /// The new level.
        level: FeatureLevel,
        /// The registrations that reported it, ascending. Rejected unless they are exactly the current ones.
        brokers: Vec<(BrokerId, BrokerEpoch)>,
    },
}

/// How a command stands in the log.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope<C> {
    format: u32,
    command: C,
}

/// Why a logged command cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum CommandProblem {
    /// Written by a newer version.
    #[error(
        "command format {found}, this build reads up to {COMMAND_FORMAT}: start the newer version on this directory"
    )]
    NewerFormat {
        /// What it says.
        found: u32,
    },
    /// Not a command that this build knows.
    #[error("not a command that this build knows: {0}")]
    Unknown(String),
}

impl Command {
    /// As it is logged in a cluster at `level`. [`Command::RaiseLevel`] has the format of the level that it raises to.
    pub(super) fn encode(&self, level: FeatureLevel) -> Vec<u8> {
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

    /// As it was proposed.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, CommandProblem> {
        Self::decode_logged(bytes).map(|(command, _)| command)
    }

    /// From the log.
    pub(super) fn decode_logged(bytes: &[u8]) -> Result<(Self, Rules), CommandProblem> {
        #[derive(Deserialize)]
        struct FormatOnly {
            format: u32,
        }
        let unknown = |error: serde_json::Error| CommandProblem::Unknown(error.to_string());
        // Not by way of a generic value: the body may be large.
        match serde_json::from_slice::<Envelope<Command>>(bytes) {
            Ok(Envelope { format: 1, command }) => Ok((command, Rules::First)),
            Ok(Envelope { format: 2..=COMMAND_FORMAT, command }) => Ok((command, Rules::Second)),
            Ok(envelope) => Err(CommandProblem::NewerFormat { found: envelope.format }),
            Err(error) => match serde_json::from_slice::<FormatOnly>(bytes) {
                Ok(FormatOnly { format: found }) if found > COMMAND_FORMAT => {
                    Err(CommandProblem::NewerFormat { found })
                }
                _ => Err(unknown(error)),
            },
        }
    }
}

#[cfg(test)]
mod tests;
