//! The replicated cluster metadata: brokers, topics, partitions and configuration. A quorum of one, three or five
//! voters commits each change; consensus is private to `quorum/`.
//!
//! ```text
//!  Handle::propose ─► quorum leader ─► log of every voter, synced ─► image of every broker ─► response
//!  Handle::open    ─► snapshot (the better of two copies) ─► later commands ─► image
//! ```
//!
//! Invariants:
//! * [`ClusterState::apply`] is pure and deterministic; a rejected command changes nothing.
//! * Commands are numbered identically on every broker. An image's index is that of the last command applied to it.
//! * Every visible image is committed. Successive images share unchanged data.
//! * Every change to a partition increments its partition epoch, and applies only if the proposer saw the current
//!   epochs.

mod apply_broker;
mod apply_leaderless;
mod apply_partition;
mod apply_reassignment;
mod apply_topic;
mod broker_set;
mod command;
mod controller;
mod conversation;
mod election;
mod error;
mod explain;
#[doc(hidden)]
pub mod fuzz;
mod handle;
mod heartbeat;
mod joining;
mod leaderless;
mod liveness;
mod outcome;
mod partition_changes;
mod placement;
#[doc(hidden)]
pub mod plan;
mod quorum;
mod quorum_view;
mod record;
pub mod recovery;
mod registration;
mod returns;
mod settle;
mod snapshot;
mod standing;
mod state;
pub mod topic_config;
mod topic_name;
mod transport;
mod unclean_stop;
mod verify;

pub use broker_set::BrokerSet;
pub use command::Command;
pub use controller::Controller;
pub use conversation::{Answers, ConversationKind, ConversationServer};
pub use error::{LeadershipError, MembershipError, MetadataError, MetadataFailure, ProposeError, Rejection};
pub use explain::{Reason, explain};
pub use handle::{Committed, Handle, MetadataOptions, MetadataSetup};
pub use heartbeat::{Heartbeats, HeartbeatsSetup};
pub use joining::{DrainError, JoinError, Joined, drain, enter, join};
pub use leaderless::{Fitness, KnownLogEnd, Leaderless, LogEnd};
pub use liveness::{Heartbeat, Liveness, LivenessOptions, Presence};
pub use outcome::Outcome;
pub use quorum::{Attendance, RollCall};
pub use quorum_view::{QuorumLoss, QuorumView, Voter};
pub use record::{
    BrokerRecord, DeletedTopic, DiskCondition, Durability, Endpoints, FsyncUnconfirmed, LossCause, LossEvent,
    PartitionRecord, RecoveryState, Topic,
};
pub use registration::Registration;
pub use state::ClusterState;
#[cfg(feature = "planted-bugs")]
pub use state::MetadataPlant;
pub use topic_config::{CleanupPolicy, ConfigError, TimestampType, TopicConfig};
pub use topic_name::{NAME_LENGTH_MAX as TOPIC_NAME_LENGTH_MAX, TopicNameError, is_topic_name};
pub use transport::{BoxFuture, BoxStream, PeerTransport, TransportError};
pub use verify::{DamagedFile, METADATA_DIRECTORY, MetadataDamage, verify};
