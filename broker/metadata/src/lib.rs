//! The cluster metadata as a value: brokers, topics, partitions and settings, the commands that change them, and the
//! controller's decisions. This crate does no I/O; `cairn-quorum` replicates the commands.
//!
//! Invariants:
//! * [`ClusterState::apply`] is pure and deterministic; a rejected command changes nothing.
//! * Successive images of the state share unchanged data.
//! * Every change to a partition increments its partition epoch, and applies only if the proposer saw the current
//!   epochs.

mod apply;
mod backup;
mod controller;
mod model;
pub mod snapshot;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use apply::deletions::{DeletionRisk, DeletionRule};
pub use apply::reported_defaults::ReportedDefaults;
pub use apply::state::ClusterState;
pub use backup::{Backup, BackupDecodeError};
pub use controller::explain::{Reason, explain};
pub use controller::fence_gate::{CallBacks, FenceDecision, FenceGate};
pub use controller::liveness::{DiskLoad, Heartbeat, Liveness, LivenessOptions, SessionStatus};
pub use controller::plan;
pub use controller::reachability::InboundLinks;
pub use controller::recovery;
pub use controller::slow_brokers::Delays;
pub use controller::timeouts::Timeouts;
pub use model::acls::{Acls, Subject};
pub use model::balancer::{BalancerState, Rebalance, new_cluster_id};
pub use model::broker_set::BrokerSet;
pub use model::command::{Command, CommandDecodeError, Rules};
pub use model::erasure::{Erasure, ErasureChange, ErasureReport, ErasureStep, ErasureWait, PartitionErasure};
pub use model::leaderless::{Leaderless, LogEnd, LogHistory, ReplicaHealth, ReportedLogEnd};
pub use model::link::TopicLink;
pub use model::log_report::{LogReport, LogState, LossConsent};
pub use model::lost::{CompleteCheck, LossReport, LostOffsets, OffsetSet, TierLoss};
pub use model::outcome::Outcome;
pub use model::ownership::{Claim, OwnershipChange};
#[cfg(feature = "planted-bugs")]
pub use model::plant::MetadataPlant;
pub use model::proposal::{Committed, MetadataFailure, ProposeError};
pub use model::record::{
    BrokerRecord, DEFAULT_LISTENER, DeletedTopic, Demotion, DiskCondition, Durability, Endpoints,
    FsyncUnconfirmed, LossCause, LossEvent, NamedEndpoints, PartitionRecord, RecoveryState, Topic,
};
pub use model::registration::Registration;
pub use model::rejection::Rejection;
pub use model::removed_acls::RemovedAcls;
pub use model::restore::{Restore, RestoreSource, RestoreStep, RestoredPartition, RestoredTopic};
pub use model::schemas::{SCHEMAS_TOPIC, SchemaIds, schemas_topic_configs};
pub use model::security::{ClusterSecret, QuotaValues, Quotas, SecurityChange, SecurityState, User};
pub use model::tiering::{
    AdoptedPointer, ObjectId, TierBase, TierCleanup, TierCommit, TierKind, TierPointer, TierStart,
    TieringChange, TieringState,
};
pub use model::topic_config::{CleanupPolicy, ConfigError, CopyLag, TierPolicy, TimestampType, TopicConfig};
pub use model::topic_name::{NAME_LENGTH_MAX as TOPIC_NAME_LENGTH_MAX, TopicNameError, is_topic_name};
pub use model::{generation::Generation, group_config, log_deletion, throttles, topic_config};
