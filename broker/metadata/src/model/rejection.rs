//! Why the state machine rejects a command. Messages include the remedy.

use crate::{BrokerSet, ConfigError, TopicNameError};
use cairn_base::ids::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch, TopicId, TopicPartition};
use cairn_values::text::operand_with;

/// Why a command was rejected without changing the state. Deterministic: every voter gets the same result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The cluster already has an id.
    #[error("the cluster is already formed")]
    AlreadyFormed,
    /// The cluster has no id yet.
    #[error("the cluster is not formed yet")]
    NotFormed,
    /// The topic name is invalid.
    #[error(transparent)]
    TopicName(#[from] TopicNameError),
    /// The name is taken.
    #[error("topic {name:?} exists already")]
    TopicExists {
        /// The requested name.
        name: String,
    },
    /// Metrics could not tell the two names apart.
    #[error(
        "topic {name:?} collides with {existing:?}: '.' and '_' count as the same character in metric names"
    )]
    TopicNameCollides {
        /// The requested name.
        name: String,
        /// The existing topic that it collides with.
        existing: String,
    },
    /// The topic does not exist or was deleted.
    #[error("there is no topic with id {topic}")]
    UnknownTopic {
        /// The topic id.
        topic: TopicId,
    },
    /// The topic id is taken, which means the command is a duplicate.
    #[error("topic id {topic} exists already")]
    TopicIdExists {
        /// The topic id.
        topic: TopicId,
    },
    /// The topic has `deletion.protection=true`.
    #[error(
        "topic {name:?} is protected from deletion: first set its deletion.protection to false, for example with: cairn topic alter {}",
        operand_with(name, "--config deletion.protection=false")
    )]
    TopicProtected {
        /// The topic's name.
        name: String,
    },
    /// No such partition.
    #[error("there is no partition {partition}")]
    UnknownPartition {
        /// The affected partition.
        partition: TopicPartition,
    },
    /// A setting's name or value is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The partition count is invalid.
    #[error("{wanted} partitions are not possible: {allowed}")]
    Partitions {
        /// The requested count.
        wanted: u32,
        /// What is allowed, and why.
        allowed: String,
    },
    /// The replication factor is invalid.
    #[error(
        "replication factor {wanted} is not possible: use 1 to {brokers}, the number of brokers that can hold one{}",
        except(draining)
    )]
    ReplicationFactor {
        /// The requested factor.
        wanted: u32,
        /// The number of brokers that can hold a replica.
        brokers: usize,
        /// Brokers that are excluded because they are being drained.
        draining: BrokerSet,
    },
    /// Every broker is fenced or shutting down. This is briefly the case after a full cluster restart.
    #[error("no broker is ready to lead a partition: if they have just started, try again in a few seconds")]
    NobodyReady,
    /// An id space is exhausted or a limit is reached.
    #[error("{0}")]
    LimitReached(String),
    /// The broker is not registered.
    #[error("broker {broker} is not registered")]
    UnknownBroker {
        /// The affected broker.
        broker: BrokerId,
    },
    /// Another process with this broker id may still be running: the controller has not fenced it yet.
    #[error(
        "broker {broker} is running already, or stopped a moment ago: if another process has this --broker-id, choose another one"
    )]
    SessionActive {
        /// The affected broker.
        broker: BrokerId,
    },
    /// The registration has the data directory of a decommissioned broker.
    #[error("broker {broker} was decommissioned: to add it again, start it with an empty data directory")]
    Decommissioned {
        /// The affected broker.
        broker: BrokerId,
    },
    /// The broker has registered again since the incarnation that this registration follows.
    #[error("broker {broker} registered again meanwhile, with epoch {epoch}")]
    RegisteredMeanwhile {
        /// The affected broker.
        broker: BrokerId,
        /// The current broker epoch. Retry with `follows` set to it.
        epoch: BrokerEpoch,
    },
    /// The requested leader is not in the ISR, so it cannot take over without data loss.
    #[error(
        "{replica} is not an in-sync replica of {partition} and cannot lead now: wait until it has caught up"
    )]
    NotInSync {
        /// The affected partition.
        partition: TopicPartition,
        /// The requested leader, as text.
        replica: String,
    },
    /// There is no reassignment to cancel.
    #[error("{partition} is not being reassigned")]
    NoReassignment {
        /// The affected partition.
        partition: TopicPartition,
    },
    /// Dropping the replicas would leave the ISR below its minimum.
    #[error(
        "{partition} would have {in_sync} in-sync replicas left, it needs {min_isr}: wait until more have caught up"
    )]
    TooFewInSync {
        /// The affected partition.
        partition: TopicPartition,
        /// The resulting ISR size.
        in_sync: u32,
        /// The effective `min.insync.replicas`.
        min_isr: u32,
    },
    /// An unclean election requires explicit acceptance of data loss.
    #[error("this election may lose acknowledged records of {partition}: it must be accepted explicitly")]
    LossNotAccepted {
        /// The affected partition.
        partition: TopicPartition,
    },
    /// The command comes from an earlier incarnation of the broker.
    #[error("broker {broker} epoch {sent} is stale, it is {current}")]
    StaleBrokerEpoch {
        /// The affected broker.
        broker: BrokerId,
        /// The broker epoch in the command.
        sent: BrokerEpoch,
        /// The registered broker epoch.
        current: BrokerEpoch,
    },
    /// The command has newer epochs than this state, so this broker is no longer the controller.
    #[error(
        "epochs {leader_epoch}/{partition_epoch} of {partition} are newer than this controller's: ask the controller"
    )]
    NotController {
        /// The affected partition.
        partition: TopicPartition,
        /// The leader epoch in the command.
        leader_epoch: LeaderEpoch,
        /// The partition epoch in the command.
        partition_epoch: PartitionEpoch,
    },
    /// Another leader was elected.
    #[error("leader epoch {sent} of {partition} is fenced by {current}")]
    FencedLeaderEpoch {
        /// The affected partition.
        partition: TopicPartition,
        /// The leader epoch in the command.
        sent: LeaderEpoch,
        /// The current leader epoch.
        current: LeaderEpoch,
    },
    /// The partition changed after the proposer read it.
    #[error("partition epoch {sent} of {partition} is behind {current}")]
    StalePartitionEpoch {
        /// The affected partition.
        partition: TopicPartition,
        /// The partition epoch in the command.
        sent: PartitionEpoch,
        /// The current partition epoch.
        current: PartitionEpoch,
    },
    /// The request is invalid or not allowed for its sender.
    #[error("invalid request: {0}")]
    Invalid(String),
}

impl Rejection {
    /// Replaces the name of a topic that the caller may not describe. It is not a valid topic name.
    pub const HIDDEN_TOPIC: &str = "<hidden>";
}

fn except(draining: &BrokerSet) -> String {
    if draining.is_empty() {
        return String::new();
    }
    let numbers: Vec<_> = draining.iter().map(|broker| broker.to_string()).collect();
    format!(" (being drained: {})", numbers.join(", "))
}
