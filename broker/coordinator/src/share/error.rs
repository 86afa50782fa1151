//! Errors of share groups.

use thiserror::Error;

/// Why the coordinator rejected a request that concerns a share group.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ShareError {
    /// A request for a share group named a consumer group.
    #[error("the group is a consumer group, not a queue (share group): choose another name, or delete it")]
    IsConsumerGroup,
    /// A request for a consumer group named a share group.
    #[error("the group is a queue (share group), not a consumer group: choose another name, or delete it")]
    IsShareGroup,
    /// The member never joined or has been removed.
    #[error("unknown or expired group member: rejoin with epoch 0")]
    UnknownMember,
    /// The member sent an epoch that the group has not reached.
    #[error("the member epoch is fenced: rejoin with epoch 0")]
    FencedEpoch,
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The group has reached its size limit.
    #[error("the group is full: the limit is {max} members")]
    Full {
        /// Maximum number of members.
        max: usize,
    },
}

impl ShareError {
    /// The error for a group that would read its own dead-letter topic.
    pub fn reads_dead_letters(topic: &str) -> Self {
        Self::Invalid(format!("the group cannot read its own dead-letter topic {topic:?}: use another group"))
    }
}
