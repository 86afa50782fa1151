//! Errors that the group coordinator returns.

use crate::{group::GroupError, groups::DeleteGroupError, native::NativeError, share::ShareError};
use cairn_base::budget::OverBudget;
use cairn_record::BatchError;
use cairn_replication::{ProduceError, TransactionRejection};
use thiserror::Error;

/// Why the coordinator rejected a group request.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum CoordinatorError {
    /// Another broker coordinates the group.
    #[error("this broker is not the group's coordinator: look up the coordinator again")]
    NotCoordinator,
    /// The coordinator is still loading its groups from the offsets topic.
    #[error("the coordinator is loading its groups: retry")]
    Loading,
    /// No broker can coordinate the group now, for example because the offsets topic is missing or has no leader.
    #[error("the group's coordinator is not available ({0}): retry")]
    NotAvailable(String),
    /// The record was appended, but it may or may not be committed.
    #[error("outcome unknown, the group may have changed ({0}): retry")]
    OutcomeUnknown(String),
    /// The group name is too long, or it is empty in a request that needs a name.
    #[error("a group name must be 1 to {max} bytes long, got {given}")]
    InvalidName {
        /// Length of the name in bytes.
        given: usize,
        /// Maximum length in bytes.
        max: usize,
    },
    /// The metadata string of a committed offset is too long.
    #[error("offset metadata of {given} bytes exceeds the limit of {max} bytes (offset.metadata.max.bytes)")]
    MetadataTooLong {
        /// Length of the metadata in bytes.
        given: usize,
        /// Maximum length in bytes.
        max: usize,
    },
    /// The request's records do not fit in one batch.
    #[error("the request exceeds the batch size limit of the offsets topic: split it into smaller requests")]
    TooLarge,
    /// The request would add state, and the broker's memory budget has no room for it.
    #[error(transparent)]
    OverBudget(#[from] OverBudget),
    /// A classic group rejected the request.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// A group whose coordinator assigns the partitions rejected the request.
    #[error(transparent)]
    Native(#[from] NativeError),
    /// A share group rejected the request, or the group is of the other type.
    #[error(transparent)]
    Share(#[from] ShareError),
    /// The group or its offsets cannot be deleted or reset.
    #[error(transparent)]
    Delete(#[from] DeleteGroupError),
    /// The offsets do not fit their producer's transaction.
    #[error(transparent)]
    Transaction(TransactionRejection),
}

impl From<ProduceError> for CoordinatorError {
    fn from(error: ProduceError) -> Self {
        match error {
            ProduceError::NotLeader | ProduceError::FencedLeaderEpoch { .. } => Self::NotCoordinator,
            ProduceError::TooLarge { .. }
            | ProduceError::BeyondJournal { .. }
            | ProduceError::Invalid(BatchError::DecompressedTooLarge { .. }) => Self::TooLarge,
            ProduceError::ProducerFenced { .. } => Self::Transaction(TransactionRejection::Fenced),
            ProduceError::Transaction(rejection) if !error.retryable() => Self::Transaction(rejection),
            other if other.nothing_appended() => Self::NotAvailable(other.to_string()),
            other => Self::OutcomeUnknown(other.to_string()),
        }
    }
}
