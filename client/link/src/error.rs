//! The link's errors, and the conversion of the clients' errors.

use cairn_client::{AdminError, ConsumeError, GroupError, ProduceError, SchemaError, link::PartitionError};
use cairn_function::PoolError;
use cairn_mirror::Side;
use std::fmt::Display;

/// Why a call or one of its parts failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// A request failed, and may succeed later.
    #[error("{side}: {reason}")]
    Unavailable {
        /// The cluster.
        side: Side,
        /// The client's error.
        reason: String,
    },
    /// A cluster rejected a request.
    #[error("{side}: {reason}")]
    Rejected {
        /// The cluster.
        side: Side,
        /// The client's error.
        reason: String,
    },
    /// No link of this name has started on the target.
    #[error("link '{0}' does not exist")]
    UnknownLink(String),
    /// A named topic is not where it must be.
    #[error("topic '{topic}' does not exist {place}")]
    UnknownTopic {
        /// The topic's name.
        topic: String,
        /// Such as `on the source`.
        place: &'static str,
    },
    /// The copy cannot continue its source, so the link leaves it unchanged.
    #[error("the copy of {topic} has stopped: {reason}")]
    Stopped {
        /// The topic's name.
        topic: String,
        /// What happened to the source.
        reason: String,
    },
    /// Retention or an operator removed records while the link read them.
    #[error("the records of {partition} before offset {start} were deleted during the read")]
    Deleted {
        /// The partition, as `orders/0`.
        partition: String,
        /// Its new start.
        start: i64,
    },
    /// A copy and its source differ. Each entry describes the first difference in one partition.
    #[error("the copy differs from the source: {}", .0.join("; "))]
    Mismatch(Vec<String>),
    /// A promotion cannot deny writes on its source, and has stopped no producer.
    #[error("cannot fence the source: {0}")]
    Unfenceable(String),
    /// The operator must act first.
    #[error("{reason}")]
    Blocked {
        /// What is in the way.
        reason: String,
        /// What to do.
        advice: &'static str,
    },
}

impl LinkError {
    pub(crate) fn blocked(reason: impl Into<String>, advice: &'static str) -> Self {
        Self::Blocked { reason: reason.into(), advice }
    }

    pub(crate) fn unavailable(side: Side, reason: impl Into<String>) -> Self {
        Self::Unavailable { side, reason: reason.into() }
    }

    pub(crate) fn rejected(side: Side, reason: impl Into<String>) -> Self {
        Self::Rejected { side, reason: reason.into() }
    }

    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Self::Unavailable { .. })
    }

    /// Returns what the operator can do, unless that is only to correct the cause and repeat the command.
    pub fn advice(&self) -> Option<&'static str> {
        match self {
            Self::Blocked { advice, .. } => Some(*advice),
            Self::Unfenceable(_) => Some(
                "correct that, or stop the source's producers yourself and add --no-fence; the records of a producer that you \
                 miss would stay on the source",
            ),
            Self::UnknownLink(_) => Some("list the links with `cairn link list`"),
            Self::Stopped { .. } | Self::Mismatch(_) => Some(
                "keep the copy with `cairn link promote --force`, or copy the topic again with `cairn link run --replace`",
            ),
            _ => None,
        }
    }

    /// Returns the message together with the advice.
    pub(crate) fn explained(&self) -> String {
        self.advice().map_or_else(|| self.to_string(), |advice| format!("{self}; {advice}"))
    }
}

/// An error of one of the clients.
pub(crate) trait ClientError: Display {
    fn is_transient(&self) -> bool;

    fn on_side(&self, side: Side) -> LinkError {
        match self.is_transient() {
            true => LinkError::unavailable(side, self.to_string()),
            false => LinkError::rejected(side, self.to_string()),
        }
    }
}

/// Adds the cluster to the result of a client's call.
pub(crate) trait OnSide<T> {
    fn on(self, side: Side) -> Result<T, LinkError>;
}

impl<T, E: ClientError> OnSide<T> for Result<T, E> {
    fn on(self, side: Side) -> Result<T, LinkError> {
        self.map_err(|error| error.on_side(side))
    }
}

/// Returns the result of a call that was made for one item.
pub(crate) fn only<T>(mut results: Vec<T>, side: Side) -> Result<T, LinkError> {
    results.pop().ok_or_else(|| LinkError::unavailable(side, "the response is empty"))
}

impl ClientError for AdminError {
    fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Unreachable(_) | Self::OutcomeUnknown { .. } | Self::Rejected { retryable: true, .. }
        )
    }
}

impl ClientError for GroupError {
    fn is_transient(&self) -> bool {
        matches!(self, Self::Unreachable(_))
    }
}

impl ClientError for ConsumeError {
    fn is_transient(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::LogTruncated { .. } | Self::OffsetOutOfRange { .. })
    }
}

impl ClientError for PoolError {
    fn is_transient(&self) -> bool {
        match self {
            Self::Admin(error) => ClientError::is_transient(error),
            Self::Consume(error) => ClientError::is_transient(error),
            Self::Group(error) => ClientError::is_transient(error),
            other => matches!(other, Self::Timeout(_)),
        }
    }
}

impl ClientError for ProduceError {
    fn is_transient(&self) -> bool {
        self.retryable() || matches!(self, Self::OutcomeUnknown { .. })
    }
}

impl ClientError for SchemaError {
    fn is_transient(&self) -> bool {
        self.retryable()
    }
}

impl ClientError for PartitionError {
    fn is_transient(&self) -> bool {
        self.retryable()
    }
}

impl ClientError for cairn_kafka_client::Error {
    fn is_transient(&self) -> bool {
        self.is_retriable()
    }
}
