//! [`TransactionError`], and the conversion of other errors into it.

use crate::{ErrorCode, ProduceError, coordinator::RequestError};

/// A transaction did not commit, or its outcome is unknown.
///
/// The transaction has definitely not committed unless [`may_have_committed`](Self::may_have_committed) is true.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransactionError {
    /// The transaction was aborted for a transient reason, such as its timeout, a rebalance or an unavailable broker.
    /// Call [`GroupConsumer::rewind`](crate::GroupConsumer::rewind), and repeat the work in a new transaction.
    #[error("the transaction was aborted: {reason}")]
    Aborted {
        /// Why the transaction was aborted.
        reason: String,
    },
    /// Another producer took over the transactional id, or an operator aborted its transaction. This producer can do
    /// nothing more.
    #[error("the transactional producer was fenced: {reason}")]
    Fenced {
        /// The broker's error message.
        reason: String,
        /// Whether an earlier attempt to commit, whose response was lost, may have succeeded.
        may_have_committed: bool,
    },
    /// The commit was requested, but its result is not known. It cannot be aborted any more. Call
    /// [`retry_commit`](crate::TransactionalProducer::retry_commit); until that gets a result, new transactions write
    /// nothing and fail with this error too.
    #[error("the transaction may have committed, so call `retry_commit`: {reason}")]
    OutcomeUnknown {
        /// Why the outcome is unknown.
        reason: String,
    },
    /// The transaction was aborted because of a record that would fail again.
    #[error("the transaction was aborted because a record failed: {0}")]
    Produce(ProduceError),
    /// A coordinator rejected a request, and would reject it again.
    #[error("rejected by the broker ({code}): {reason}")]
    Rejected {
        /// The kind of rejection.
        code: ErrorCode,
        /// The broker's error message.
        reason: String,
    },
    /// The options of the producer or the consumer are invalid or conflict.
    #[error("{0}")]
    InvalidOptions(String),
    /// The coordinator did not respond in time to `build`, `abort` or `close`. The producer repeats an unconfirmed abort
    /// before its next transaction.
    #[error("no response from the transaction's coordinator: {0}")]
    Unreachable(String),
    /// The client is closed.
    #[error("the client is closed")]
    Closed,
}

impl TransactionError {
    /// Whether repeating the whole transaction, or the call to `build`, is safe and may succeed.
    #[must_use]
    pub fn retryable(&self) -> bool {
        matches!(self, Self::Aborted { .. } | Self::Unreachable(_))
    }

    /// Whether the transaction may have committed despite this error.
    #[must_use]
    pub fn may_have_committed(&self) -> bool {
        matches!(self, Self::OutcomeUnknown { .. } | Self::Fenced { may_have_committed: true, .. })
    }

    /// Returns the error of a transaction in which a record failed.
    pub(super) fn of_record(error: ProduceError) -> Self {
        match error {
            ProduceError::Closed => Self::Closed,
            // The abort makes it irrelevant whether the record was appended.
            ProduceError::OutcomeUnknown { reason }
            | ProduceError::Aborted { reason }
            | ProduceError::Rejected { reason, retryable: true, .. } => Self::Aborted { reason },
            error if error.retryable() => Self::Aborted { reason: error.to_string() },
            error => Self::Produce(error),
        }
    }

    /// Returns the error of a request that cannot have committed anything.
    pub(super) fn of_request(error: RequestError) -> Self {
        match error {
            RequestError::Unreachable(reason) => Self::Unreachable(reason),
            RequestError::Rejected(code, reason) => Self::Rejected { code, reason },
            RequestError::Closed => Self::Closed,
        }
    }
}
