//! The error of consumer group requests.

use crate::ErrorCode;

/// A consumer group request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GroupError {
    /// The options are invalid or conflict.
    #[error("{0}")]
    InvalidOptions(String),
    /// The group does not exist.
    #[error("group {group:?} does not exist")]
    Unknown {
        /// The group name.
        group: String,
    },
    /// The operation requires an empty group, but the group has members.
    #[error("group {group:?} has members: stop them first")]
    NotEmpty {
        /// The group name.
        group: String,
    },
    /// The group is a queue, or its members use the Kafka protocol.
    #[error(
        "group {group:?} is a queue or has members that use the Kafka protocol: stop them first, or choose another name"
    )]
    OtherKind {
        /// The group name.
        group: String,
    },
    /// Another process with the same instance id has replaced this member.
    #[error("another process with the same instance id has joined group {group:?} and replaced this member")]
    Fenced {
        /// The group name.
        group: String,
    },
    /// These partitions now belong to another member, so their offsets were not committed. All other offsets were.
    #[error("offsets not committed for partitions that are not assigned to this member: {}", .partitions.join(", "))]
    NotAssigned {
        /// The partitions, each as `TOPIC/PARTITION`.
        partitions: Vec<String>,
    },
    /// A transaction ended without a commit after the consumer had returned records, so no offset was committed.
    #[error(
        "the consumer's offsets would pass the input of a transaction that did not commit: call `rewind` to read it \
         again, or give unrelated transactions a client of their own"
    )]
    RewindRequired,
    /// The broker rejected the request and changed nothing.
    #[error("rejected by the broker ({code}): {reason}")]
    Rejected {
        /// The kind of rejection.
        code: ErrorCode,
        /// The broker's error message, which states the problem and the allowed values.
        reason: String,
    },
    /// No coordinator responded in time. The request may have taken effect. A commit is safe to retry.
    #[error("no response from the group's coordinator: {0}")]
    Unreachable(String),
    /// The client is closed.
    #[error("the client is closed")]
    Closed,
}

impl GroupError {
    /// Whether the same call may succeed later.
    #[must_use]
    pub fn retryable(&self) -> bool {
        matches!(self, Self::Unreachable(_))
    }
}
