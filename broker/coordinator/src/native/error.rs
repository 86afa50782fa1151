//! Errors of groups whose coordinator assigns the partitions.

use super::TOPICS_MAX;
use crate::group::GroupError;
use std::time::Duration;
use thiserror::Error;

/// Why a native group rejected a request.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum NativeError {
    /// The session timeout is outside the allowed range.
    #[error("the session timeout must be between {min:?} and {max:?}")]
    InvalidSessionTimeout {
        /// The shortest allowed timeout.
        min: Duration,
        /// The longest allowed timeout.
        max: Duration,
    },
    /// The subscription has too many topics.
    #[error("a member can subscribe to at most {TOPICS_MAX} topics, got {given}")]
    InvalidTopics {
        /// Number of topics in the subscription.
        given: usize,
    },
    /// The member never joined or has been removed.
    #[error("unknown or expired group member: rejoin with a new member id")]
    UnknownMember,
    /// Another process with the same instance id has replaced this member.
    #[error("another process has taken over this instance id")]
    FencedInstance,
    /// The commit has an invalid epoch, or a later commit has superseded it.
    #[error("stale request: the member's current epoch is {current}")]
    StaleEpoch {
        /// The member's current epoch.
        current: i32,
    },
    /// The group has reached its size limit.
    #[error("the group is full: the limit is {max} members")]
    Full {
        /// Maximum number of members.
        max: usize,
    },
    /// The total size of the members' subscriptions would exceed the limit.
    #[error("the group's subscriptions would exceed the limit of {max} bytes: subscribe to fewer topics")]
    TooManyTopics {
        /// The limit in bytes.
        max: usize,
    },
    /// A consumer sent neither its current epoch nor the previous one.
    #[error("the member epoch is fenced: release all partitions and rejoin with epoch 0")]
    FencedEpoch,
    /// A consumer that has not left holds the instance id.
    #[error("another member uses this instance id and has not left the group")]
    UnreleasedInstance,
    /// A consumer that is not joining named a group that does not exist.
    #[error("the group does not exist")]
    GroupNotFound,
    /// The classic group cannot be converted until it has a current assignment.
    #[error("the group's classic members are rebalancing: retry")]
    Rebalancing,
    /// The classic group cannot be converted.
    #[error("the group has classic members and cannot be converted, because {0}")]
    NotConvertible(&'static str),
    /// The write of the group's state failed.
    #[error("the group's state could not be written: {0}")]
    NotWritten(String),
}

impl NativeError {
    /// Converts the error for a classic member.
    pub(super) fn into_classic(self) -> GroupError {
        match self {
            Self::FencedInstance => GroupError::FencedInstance,
            Self::Full { max } => GroupError::Full { max },
            Self::TooManyTopics { max } => GroupError::MetadataTooLarge { max },
            _ => GroupError::UnknownMember,
        }
    }
}
