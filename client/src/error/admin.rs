//! The error of admin requests.

use crate::ErrorCode;

/// An admin request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// The topic does not exist.
    #[error("topic {topic:?} does not exist")]
    UnknownTopic {
        /// The topic name.
        topic: String,
        /// The broker's error message.
        reason: String,
    },
    /// The partition does not exist.
    #[error("topic {topic:?} has no partition {partition}: it has {partitions}, numbered from 0")]
    UnknownPartition {
        /// The topic name.
        topic: String,
        /// The requested partition.
        partition: u32,
        /// The number of partitions in the topic.
        partitions: u32,
    },
    /// The topic already exists.
    #[error("topic {topic:?} already exists")]
    TopicExists {
        /// The topic name.
        topic: String,
    },
    /// The broker rejected the request and changed nothing.
    #[error("rejected by the broker ({code}): {reason}")]
    Rejected {
        /// The kind of rejection.
        code: ErrorCode,
        /// The broker's error message, which states the problem and the allowed values.
        reason: String,
        /// Whether the same call may succeed later.
        retryable: bool,
    },
    /// No broker was reachable. Nothing was changed.
    #[error("{0}")]
    Unreachable(String),
    /// The request was sent but got no response. It may have taken effect.
    #[error("the change may have been made, so check before you retry: {reason}")]
    OutcomeUnknown {
        /// Why the outcome is unknown.
        reason: String,
    },
    /// The client is closed.
    #[error("the client is closed")]
    Closed,
}

impl AdminError {
    /// Whether the call had no effect and may succeed later.
    #[must_use]
    pub fn retryable(&self) -> bool {
        match self {
            Self::Unreachable(_) => true,
            Self::Rejected { retryable, .. } => *retryable,
            _ => false,
        }
    }
}
