//! The calls with which a partition's leader loads and stores a share group's delivery state, and those with which the
//! coordinator gets the group's start from that leader, or passes on a redrive or a discard.

use super::{
    ShareError, Start, StateUpdate,
    delivery::{Resolution, Snapshot},
};
use crate::CoordinatorError;
use cairn_base::ids::{LeaderEpoch, Offset, TopicPartition};
use cairn_replication::Isolation;
use std::sync::Arc;
use thiserror::Error;

/// The right to write one partition's state. A later open, a reset or a deletion voids it, and no token is issued twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Token(pub u64);

/// A call between a partition's leader and the group's coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateCall {
    /// The group's name.
    pub group: String,
    /// The leader's partition.
    pub partition: TopicPartition,
    /// What the caller requests.
    pub kind: StateCallKind,
}

/// The request in a [`StateCall`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateCallKind {
    /// Returns the state with a new token. Creates the group if it does not exist.
    Open {
        /// The caller's leader epoch.
        leader_epoch: LeaderEpoch,
        /// The start offset, used only if the partition has no state.
        start: Offset,
    },
    /// Replaces the state.
    Write {
        /// The token from the caller's open.
        token: Token,
        /// Starts at 1 for each token, and rises with each write.
        sequence: u64,
        /// `None` writes nothing, and only checks that the token is current.
        snapshot: Option<Arc<Snapshot>>,
    },
    /// Replaces the state, but names only the dead jobs that have changed (feature level 6).
    Update(Arc<StateUpdate>),
    /// From the coordinator: looks up where a new group would start. Changes nothing.
    FindStart {
        /// The timestamp of the oldest record to deliver. `None` selects the end of the log.
        since_ms: Option<i64>,
        /// The group's isolation level.
        isolation: Isolation,
    },
    /// From the coordinator: redrives or discards dead jobs.
    Resolve(Resolution),
}

/// The response to a [`StateCall`]. What it reports is durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateReply {
    /// The response to an open.
    Opened(Opened),
    /// The response to a write.
    Written,
    /// The response to a lookup of the start.
    Found(Start),
    /// How many dead jobs were redriven or discarded.
    Resolved(u64),
}

/// A partition's state, with the right to change it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Opened {
    /// The token for the caller's writes.
    pub token: Token,
    /// The state. It includes every write that any earlier token's holder saw succeed.
    pub snapshot: Snapshot,
}

/// Why a [`StateCall`] failed.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum StateError {
    /// A later leader epoch has opened the state, the token is void, or a later write has arrived. Nothing was written.
    #[error("the partition's delivery state was reset, deleted or opened again")]
    Fenced,
    /// The group's name belongs to a consumer group.
    #[error("{}", ShareError::IsConsumerGroup)]
    IsConsumerGroup,
    /// The call is invalid, and a retry would fail too.
    #[error("{0}")]
    Rejected(String),
    /// The coordinator cannot serve the call now. It may have taken effect.
    #[error("{0}")]
    Unavailable(String),
}

impl From<CoordinatorError> for StateError {
    fn from(error: CoordinatorError) -> Self {
        match error {
            CoordinatorError::Share(ShareError::IsConsumerGroup) => Self::IsConsumerGroup,
            CoordinatorError::InvalidName { .. }
            | CoordinatorError::TooLarge
            | CoordinatorError::Share(ShareError::Invalid(_)) => Self::Rejected(error.to_string()),
            _ => Self::Unavailable(error.to_string()),
        }
    }
}
