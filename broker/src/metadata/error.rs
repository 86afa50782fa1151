//! Errors from applying commands, proposing them and opening the metadata. Messages include the remedy.

use super::{BrokerSet, ConfigError, TopicNameError};
use crate::{
    disk::DiskError,
    ids::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch, TopicId, TopicPartition},
    storage::{AppendError, OpenError, StoreFailure},
};
use std::{path::PathBuf, sync::Arc};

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

fn except(draining: &BrokerSet) -> String {
    if draining.is_empty() {
        return String::new();
    }
    let numbers: Vec<_> = draining.iter().map(|broker| broker.to_string()).collect();
    format!(" (being drained: {})", numbers.join(", "))
}

/// A fatal metadata failure: the process exits with a documented exit code.
#[derive(Clone, Debug, thiserror::Error)]
pub enum MetadataFailure {
    /// The metadata journal failed.
    #[error("the metadata journal failed: {0}. Check the disk, then restart; nothing acknowledged is lost")]
    Store(#[from] StoreFailure),
    /// A snapshot could not be made durable.
    #[error("the metadata snapshot failed: {0}. Check the disk, then restart; nothing acknowledged is lost")]
    Snapshot(Arc<DiskError>),
    /// The metadata log failed unexpectedly.
    #[error("the metadata log failed: {0}")]
    Log(String),
    /// Another process votes with this broker's id.
    #[error("{0}")]
    Rival(String),
}

/// Why a proposal failed or has an unknown outcome.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProposeError {
    /// The state machine rejected the command; nothing changed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The proposal queue is full; nothing changed.
    #[error("{waiting} metadata changes are already queued: retry later")]
    Busy {
        /// The number of queued proposals.
        waiting: usize,
    },
    /// The command exceeds the size limit; nothing changed.
    #[error("the command has {bytes} bytes, at most {bytes_max} are accepted: split it")]
    TooLarge {
        /// The encoded size in bytes.
        bytes: usize,
        /// The limit in bytes.
        bytes_max: usize,
    },
    /// The disk is full; nothing changed. Reads continue, and a retry may succeed.
    #[error("refused, no space left for metadata: {0}")]
    NoSpace(String),
    /// The metadata is closed; nothing changed.
    #[error("the broker is shutting down")]
    Closed,
    /// The quorum has no leader, or the leader could not be reached in time; nothing changed.
    #[error(
        "the metadata quorum has no leader that can be reached: retry when a majority of its voters is up"
    )]
    NoLeader,
    /// The proposal was restricted to a leadership term that has ended; nothing changed.
    #[error("this broker does not lead the metadata quorum any more")]
    Deposed,
    /// The quorum received the proposal but did not respond in time, or this broker skipped ahead to a later state.
    /// Read the metadata to find out whether the change was made.
    #[error("outcome unknown: the metadata quorum did not answer in time. Check whether the change was made")]
    Unanswered,
    /// The metadata failed while the proposal was in flight. The change may or may not be present after a restart.
    #[error("outcome unknown: {0}")]
    OutcomeUnknown(MetadataFailure),
    /// The metadata had already failed; nothing changed.
    #[error(transparent)]
    Failed(MetadataFailure),
}

impl ProposeError {
    /// Whether the same proposal may succeed later.
    pub fn retryable(&self) -> bool {
        matches!(self, Self::Busy { .. } | Self::NoSpace(_) | Self::NoLeader)
    }

    /// Whether another process uses this broker's id.
    pub fn is_rivalry(&self) -> bool {
        match self {
            Self::Rejected(rejection) => matches!(rejection, Rejection::SessionActive { .. }),
            Self::Failed(failure) | Self::OutcomeUnknown(failure) => {
                matches!(failure, MetadataFailure::Rival(_))
            }
            _ => false,
        }
    }
}

/// Why this broker may not act for the cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeadershipError {
    /// Another broker leads the quorum, or none does.
    #[error("this broker does not lead the metadata quorum")]
    NotLeader,
    /// A majority did not confirm the leadership in time, so another broker may lead by now.
    #[error("a majority of the metadata quorum did not answer in time")]
    Unconfirmed,
    /// The metadata is closed or failed.
    #[error("the metadata is closed")]
    Closed,
}

/// Why a quorum membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Only the leader can change the membership.
    #[error("this broker does not lead the metadata quorum: ask the leader")]
    NotLeader,
    /// The change is not possible in the quorum's current state. The text gives the reason.
    #[error("{0}")]
    Refused(String),
    /// The change started but was not seen to complete. Check the quorum view.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

/// Why the metadata could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum MetadataError {
    /// The metadata store could not be opened.
    #[error("cannot open the metadata log: {0}")]
    Open(#[from] OpenError),
    /// A disk call failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The store has failed already.
    #[error(transparent)]
    Failed(#[from] StoreFailure),
    /// The log could not be initialized.
    #[error("cannot initialize the metadata log: {0}")]
    Begin(#[from] AppendError),
    /// Written by a newer version.
    #[error(
        "{file} has format {found}, this build reads up to {known}: start the newer version on this directory"
    )]
    NewerFormat {
        /// The file.
        file: PathBuf,
        /// The file's format version.
        found: u32,
        /// The newest format version that this build reads.
        known: u32,
    },
    /// Corruption makes the state unrecoverable.
    #[error(
        "{file} is damaged: {detail}. Nothing was changed. Restore the directory from a copy, or start with an empty --data-dir"
    )]
    Damaged {
        /// The file, or the log's directory.
        file: PathBuf,
        /// What was found, and where.
        detail: String,
    },
    /// A logged command that this build cannot apply.
    #[error("command {index} in {directory} cannot be applied: {detail}")]
    Command {
        /// The metadata directory.
        directory: PathBuf,
        /// The command's index.
        index: u64,
        /// Why it cannot be applied.
        detail: String,
    },
    /// The consensus core failed to start.
    #[error("cannot start the metadata quorum: {0}")]
    Quorum(String),
    /// The metadata thread could not be spawned.
    #[error("cannot start the metadata thread: {0}")]
    Thread(String),
}
