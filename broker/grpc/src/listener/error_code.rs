//! Maps the broker's errors to the error codes of the gRPC API.

use cairn_metadata::{ProposeError, Rejection};
use cairn_proto::v1::ErrorCode;
use cairn_replication::{DeleteRecordsError, FetchError, ProduceError, TransactionRejection};
use cairn_service::{
    AdmissionError, ConfigChangeError, DeleteError, ImportError, InitProducerError, ListOffsetsError,
    TopicAccessError, TopicError,
    admin::security::SecurityError,
    leaders::{ApiError, Failure},
    queues::QueueError,
};

/// An error code and message.
pub(super) type CodeAndMessage = (i32, String);

/// The code and message of a successful response.
pub(super) fn success() -> CodeAndMessage {
    (ErrorCode::None.into(), String::new())
}

/// An error that has a gRPC API error code.
pub(super) trait ToErrorCode: std::fmt::Display {
    /// The error code.
    fn code(&self) -> ErrorCode;

    /// The code and message, as every response carries them. Counts the error for the current call's metrics.
    fn code_and_message(&self) -> CodeAndMessage {
        super::metering::record_error(self.code());
        (self.code().into(), self.to_string())
    }
}

/// The service layer retries by the codes of these errors, so it defines them.
macro_rules! codes_from_service {
    ($($error:ty),*) => {
        $(impl ToErrorCode for $error {
            fn code(&self) -> ErrorCode {
                self.api_code()
            }
        })*
    };
}

codes_from_service!(
    AdmissionError,
    TopicAccessError,
    ProduceError,
    FetchError,
    ListOffsetsError,
    QueueError,
    TransactionRejection
);

impl ToErrorCode for Failure {
    fn code(&self) -> ErrorCode {
        self.code
    }
}

impl ToErrorCode for SecurityError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Failed(error) => error.code(),
            Self::AclsOff | Self::Invalid(_) => ErrorCode::InvalidRequest,
        }
    }
}

impl ToErrorCode for ImportError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Rejected(rejection) => rejection.code(),
            Self::Access(error) => error.code(),
            Self::Partition(error) => error.code(),
            // The deletion's own code could pass for a conflict.
            Self::Start(_) | Self::TimedOut => ErrorCode::OutcomeUnknown,
        }
    }
}

impl ToErrorCode for DeleteRecordsError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
            Self::NotLeader | Self::NewLeader | Self::Tiered { .. } | Self::Offline(_) => {
                ErrorCode::NotLeader
            }
            Self::OutOfRange { .. } | Self::OpenTransaction { .. } => ErrorCode::OffsetOutOfRange,
            Self::NotEnoughReplicas { .. } => ErrorCode::NotEnoughReplicas,
            Self::CompactOnly => ErrorCode::InvalidRequest,
            Self::StorageFailed(_) => ErrorCode::StorageFailed,
            Self::StorageFull(_) => ErrorCode::StorageFull,
            Self::Overloaded { .. } => ErrorCode::Throttled,
            Self::ShuttingDown => ErrorCode::ShuttingDown,
        }
    }
}

impl ToErrorCode for DeleteError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Topic(error) => error.code(),
            Self::Partition(error) => error.code(),
        }
    }
}

impl ToErrorCode for TopicError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Rejected(rejection) => rejection.code(),
            Self::Unknown { .. } => ErrorCode::UnknownTopicOrPartition,
            Self::Internal { .. } => ErrorCode::InvalidRequest,
            Self::Partitions { .. } => ErrorCode::InvalidPartitions,
            Self::TooFewReplicas { .. } | Self::TooFewBrokers { .. } => ErrorCode::InvalidReplicationFactor,
            Self::Throttled { .. } => ErrorCode::Throttled,
            Self::Config(ConfigChangeError::Duplicate { .. })
            | Self::NothingToChange
            | Self::FactorChange { .. } => ErrorCode::InvalidRequest,
            Self::Config(_) => ErrorCode::InvalidConfig,
            Self::DirectoryFailed(_) => ErrorCode::StorageFailed,
            Self::Propose(error) => error.code(),
            Self::TimedOut => ErrorCode::TimedOut,
        }
    }
}

impl ToErrorCode for InitProducerError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Rejected(rejection) => rejection.code(),
            Self::NeverIssued { .. } => ErrorCode::InvalidRequest,
            Self::Propose(error) => error.code(),
            Self::TimedOut => ErrorCode::TimedOut,
        }
    }
}

impl ToErrorCode for ProposeError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Rejected(rejection) => rejection_code(rejection),
            Self::Busy { .. } => ErrorCode::Throttled,
            Self::TooLarge { .. } => ErrorCode::InvalidRequest,
            Self::NoSpace(_) => ErrorCode::StorageFull,
            Self::Closed => ErrorCode::ShuttingDown,
            Self::NoLeader | Self::Deposed => ErrorCode::NotLeader,
            Self::OutcomeUnknown(_) | Self::Unanswered => ErrorCode::OutcomeUnknown,
            Self::Failed(_) => ErrorCode::StorageFailed,
        }
    }
}

fn rejection_code(rejection: &Rejection) -> ErrorCode {
    match rejection {
        Rejection::TopicName(_) | Rejection::TopicNameCollides { .. } => ErrorCode::InvalidTopic,
        Rejection::TopicExists { .. } | Rejection::TopicIdExists { .. } => ErrorCode::TopicExists,
        Rejection::UnknownTopic { .. } | Rejection::UnknownPartition { .. } => {
            ErrorCode::UnknownTopicOrPartition
        }
        Rejection::Config(_) => ErrorCode::InvalidConfig,
        Rejection::Partitions { .. } | Rejection::LimitReached(_) => ErrorCode::InvalidPartitions,
        Rejection::ReplicationFactor { .. } => ErrorCode::InvalidReplicationFactor,
        Rejection::NobodyReady => ErrorCode::NotEnoughReplicas,
        Rejection::Invalid(_)
        | Rejection::TopicProtected { .. }
        | Rejection::NotInSync { .. }
        | Rejection::NoReassignment { .. }
        | Rejection::TooFewInSync { .. }
        | Rejection::LossNotAccepted { .. } => ErrorCode::InvalidRequest,
        Rejection::AlreadyFormed
        | Rejection::SessionActive { .. }
        | Rejection::Decommissioned { .. }
        | Rejection::RegisteredMeanwhile { .. }
        | Rejection::NotFormed
        | Rejection::UnknownBroker { .. }
        | Rejection::StaleBrokerEpoch { .. }
        | Rejection::NotController { .. }
        | Rejection::FencedLeaderEpoch { .. }
        | Rejection::StalePartitionEpoch { .. } => ErrorCode::Unknown,
    }
}
