//! The failure of a call. Another leader reports an error code, so this broker's own errors get the same codes, and one rule
//! decides on a retry in both cases.

use crate::{AdmissionError, ListOffsetsError, TopicAccessError, queues::QueueError};
use cairn_proto::{record::BatchError, v1::ErrorCode};
use cairn_replication::{FetchError, LinkRejection, ProduceError, TransactionRejection};
use std::fmt::Display;

/// Why a request, or its part for one partition, failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The code in the response.
    pub code: ErrorCode,
    /// The message in the response.
    pub message: String,
}

impl Failure {
    /// Creates a failure.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Converts the error fields of a leader's response.
    pub(super) fn check(error: i32, message: &str) -> Result<(), Self> {
        match ErrorCode::try_from(error).unwrap_or(ErrorCode::Unknown) {
            ErrorCode::None => Ok(()),
            code => Err(Self::new(code, message)),
        }
    }

    pub(super) fn outcome_unknown(reason: &str) -> Self {
        let message = format!("outcome unknown ({reason}): sending these records again may duplicate them");
        Self::new(ErrorCode::OutcomeUnknown, message)
    }

    /// Whether a failed attempt has certainly not appended its batch.
    pub(super) fn is_rejection(&self) -> bool {
        !matches!(self.code, ErrorCode::OutcomeUnknown | ErrorCode::NotEnoughReplicasAfterAppend)
    }
}

/// An error that a leader reports with a code of the gRPC API.
pub trait ApiError: Display {
    /// The error code.
    fn api_code(&self) -> ErrorCode;
}

impl<E: ApiError> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::new(error.api_code(), error.to_string())
    }
}

impl ApiError for AdmissionError {
    fn api_code(&self) -> ErrorCode {
        match self {
            Self::ShuttingDown => ErrorCode::ShuttingDown,
            Self::LimitExceeded { .. } => ErrorCode::InvalidRequest,
            Self::Denied(_) => ErrorCode::NotAuthorized,
        }
    }
}

impl ApiError for TopicAccessError {
    fn api_code(&self) -> ErrorCode {
        match self {
            Self::Unknown => ErrorCode::UnknownTopicOrPartition,
            Self::Denied(_) => ErrorCode::NotAuthorized,
        }
    }
}

impl ApiError for ProduceError {
    fn api_code(&self) -> ErrorCode {
        match self {
            Self::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
            Self::InternalTopic | Self::Link(LinkRejection::ReadOnly { .. }) => ErrorCode::InvalidRequest,
            Self::Link(LinkRejection::NotLinked) => ErrorCode::InvalidTopic,
            Self::Link(LinkRejection::OpenTransaction) => ErrorCode::OffsetNotAvailable,
            Self::NotLeader | Self::Offline(_) => ErrorCode::NotLeader,
            Self::FencedLeaderEpoch { .. } => ErrorCode::FencedLeaderEpoch,
            Self::UnknownLeaderEpoch { .. } => ErrorCode::UnknownLeaderEpoch,
            Self::Corrupt(BatchError::UnknownCompression { .. })
            | Self::Invalid(BatchError::UnknownCompression { .. }) => ErrorCode::UnsupportedCompression,
            Self::Corrupt(_) => ErrorCode::CorruptBatch,
            Self::Invalid(BatchError::DecompressedTooLarge { .. }) => ErrorCode::BatchTooLarge,
            Self::Invalid(_) | Self::Schema(_) => ErrorCode::InvalidRecord,
            Self::Transaction(rejection) => rejection.api_code(),
            Self::TooLarge { .. } | Self::BeyondJournal { .. } => ErrorCode::BatchTooLarge,
            Self::InvalidTimestamp { .. } | Self::TimestampTooOld(..) => ErrorCode::InvalidTimestamp,
            Self::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequence,
            Self::OffsetConflict { .. } => ErrorCode::OffsetOutOfRange,
            Self::ProducerFenced { .. } => ErrorCode::ProducerFenced,
            Self::NotEnoughReplicas { .. } => ErrorCode::NotEnoughReplicas,
            Self::NotEnoughReplicasAfterAppend => ErrorCode::NotEnoughReplicasAfterAppend,
            Self::OutcomeUnknown(_) => ErrorCode::OutcomeUnknown,
            Self::StorageFull(_) => ErrorCode::StorageFull,
            Self::StorageFailed(_) => ErrorCode::StorageFailed,
            Self::Overloaded { .. }
            | Self::SequenceUnconfirmed { .. }
            | Self::OverBudget(_)
            | Self::SchemasUnavailable => ErrorCode::Throttled,
            Self::ShuttingDown => ErrorCode::ShuttingDown,
        }
    }
}

impl ApiError for FetchError {
    fn api_code(&self) -> ErrorCode {
        match self {
            Self::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
            Self::NotLeader | Self::Offline(_) => ErrorCode::NotLeader,
            Self::FencedLeaderEpoch { .. } => ErrorCode::FencedLeaderEpoch,
            Self::UnknownLeaderEpoch { .. } => ErrorCode::UnknownLeaderEpoch,
            Self::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            Self::NotAvailable | Self::Repairing { .. } | Self::WouldBlock => ErrorCode::OffsetNotAvailable,
            // Clients do not retry an offset lookup after `StorageFailed`.
            Self::Tiered | Self::Remote(_) => ErrorCode::OffsetNotAvailable,
            Self::Truncated { .. } => ErrorCode::LogTruncated,
            Self::Damaged { .. } => ErrorCode::Damaged,
            Self::Storage(_) => ErrorCode::StorageFailed,
        }
    }
}

impl ApiError for ListOffsetsError {
    fn api_code(&self) -> ErrorCode {
        match self {
            Self::Rejected(rejection) => rejection.api_code(),
            Self::TimedOut => ErrorCode::TimedOut,
        }
    }
}

impl ApiError for TransactionRejection {
    fn api_code(&self) -> ErrorCode {
        match self {
            Self::NoTransactionalId | Self::PlainBatch => ErrorCode::InvalidRecord,
            Self::NotRegistered => ErrorCode::InvalidRequest,
            Self::Fenced => ErrorCode::ProducerFenced,
            Self::Unavailable => ErrorCode::NotEnoughReplicas,
        }
    }
}

impl ApiError for QueueError {
    fn api_code(&self) -> ErrorCode {
        match self {
            Self::Rejected(rejection) => rejection.api_code(),
            Self::Topic(error) => error.api_code(),
            Self::Invalid(_) => ErrorCode::InvalidRequest,
            Self::OtherKind => ErrorCode::GroupOfOtherKind,
            Self::Read(error) => error.api_code(),
            Self::Unavailable(_) => ErrorCode::CoordinatorNotReady,
            Self::NotLocked(_) => ErrorCode::NotAssigned,
            Self::OutcomeUnknown(_) => ErrorCode::OutcomeUnknown,
        }
    }
}
