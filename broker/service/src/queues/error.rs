//! The errors of queue sessions.

use crate::{AdmissionError, NotLeader, TopicAccessError};
use cairn_base::ids::Offset;
use cairn_coordinator::share::{ShareError, StateError, delivery::AckError};
use cairn_replication::FetchError;

/// Why a fetch or an acknowledgement failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum QueueError {
    /// Admission control rejected the call, or the caller may not read the group.
    #[error(transparent)]
    Rejected(#[from] AdmissionError),
    /// The topic is unknown, or the caller may not read it.
    #[error(transparent)]
    Topic(#[from] TopicAccessError),
    /// The request is invalid, and a retry would fail too.
    #[error("{0}")]
    Invalid(String),
    /// The group's id belongs to a consumer group.
    #[error("{}", ShareError::IsConsumerGroup)]
    OtherKind,
    /// This broker cannot read the partition.
    #[error(transparent)]
    Read(#[from] FetchError),
    /// The group's state cannot be loaded now.
    #[error("the queue's state is not available ({0}): retry")]
    Unavailable(String),
    /// The caller does not hold this offset's lock. Nothing was changed.
    #[error(
        "offset {0} is not locked by this member: it was already acknowledged, its lock has expired, or the leader has changed"
    )]
    NotLocked(Offset),
    /// The acknowledgement may or may not be durable.
    #[error("outcome unknown ({0}): the records may be delivered again")]
    OutcomeUnknown(String),
}

impl From<AckError> for QueueError {
    fn from(error: AckError) -> Self {
        match error {
            AckError::NotLocked(offset) => Self::NotLocked(offset),
            AckError::Invalid(problem) => Self::Invalid(problem.into()),
        }
    }
}

impl From<StateError> for QueueError {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Fenced => Self::Read(FetchError::NotLeader),
            StateError::IsConsumerGroup => Self::OtherKind,
            StateError::Rejected(problem) => Self::Invalid(problem),
            StateError::Unavailable(problem) => Self::Unavailable(problem),
        }
    }
}

impl NotLeader for QueueError {
    fn is_not_leader(&self) -> bool {
        matches!(self, Self::Read(error) if error.is_not_leader())
    }
}
