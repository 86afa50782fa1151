//! Maps the broker's errors to Kafka error codes. Where Kafka has no exact code, the mapping uses the closest one that
//! makes clients retry if and only if a retry can help. `known_codes` then adapts it to the version of the request.

use cairn_access::ResourceType;
use cairn_coordinator::{
    CoordinatorError, group::GroupError, groups::DeleteGroupError, native::NativeError, share::ShareError,
};
use cairn_metadata::{ProposeError, Rejection};
use cairn_proto::{kafka::ErrorCode, record::BatchError};
use cairn_replication::{DeleteRecordsError, FetchError, ProduceError};
use cairn_service::{
    AdmissionError, BrokerConfigError, ConfigChangeError, DeleteError, Denial, GroupCallError,
    InitProducerError, ListOffsetsError, TopicAccessError, TopicError, admin::security::SecurityError,
};

/// An error code with a human-readable message.
pub(super) type ApiError = (ErrorCode, String);

/// An error that has a Kafka error code.
pub(super) trait ToErrorCode {
    /// The Kafka error code.
    fn code(&self) -> ErrorCode;
}

/// Converts an error to its code and message.
pub(super) fn api_error(error: impl ToErrorCode + std::fmt::Display) -> ApiError {
    (error.code(), error.to_string())
}

impl ToErrorCode for Box<Denial> {
    fn code(&self) -> ErrorCode {
        match self.resource_type {
            ResourceType::Topic => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ResourceType::Group => ErrorCode::GROUP_AUTHORIZATION_FAILED,
            ResourceType::TransactionalId => ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            _ => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        }
    }
}

impl ToErrorCode for TopicAccessError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Unknown => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Self::Denied(denial) => denial.code(),
        }
    }
}

impl ToErrorCode for SecurityError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Failed(error) => error.code(),
            Self::AclsOff => ErrorCode::SECURITY_DISABLED,
            Self::Invalid(_) => ErrorCode::INVALID_REQUEST,
        }
    }
}

impl ToErrorCode for AdmissionError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::ShuttingDown => ErrorCode::NOT_CONTROLLER,
            Self::LimitExceeded { .. } => ErrorCode::INVALID_REQUEST,
            Self::Denied(denial) => denial.code(),
        }
    }
}

impl ToErrorCode for BatchError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::UnknownCompression { .. } => ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
            // Legacy message sets get the same code as from a Kafka broker.
            Self::UnsupportedMagic { magic: 0..=1 } => ErrorCode::INVALID_RECORD,
            // The batch may have been corrupted in transit, so a retry can succeed.
            Self::Checksum { .. }
            | Self::UnsupportedMagic { .. }
            | Self::BatchLength { .. }
            | Self::OffsetRange { .. }
            | Self::RecordCount { .. } => ErrorCode::CORRUPT_MESSAGE,
            // The batch arrived intact and will never be accepted.
            _ => ErrorCode::INVALID_RECORD,
        }
    }
}

impl ToErrorCode for ProduceError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::UnknownPartition => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Self::InternalTopic => ErrorCode::INVALID_TOPIC_EXCEPTION,
            Self::Link(_) => ErrorCode::POLICY_VIOLATION,
            Self::NotLeader | Self::ShuttingDown => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            Self::FencedLeaderEpoch { .. } => ErrorCode::FENCED_LEADER_EPOCH,
            Self::UnknownLeaderEpoch { .. } => ErrorCode::UNKNOWN_LEADER_EPOCH,
            Self::Corrupt(error) | Self::Invalid(error @ BatchError::UnknownCompression { .. }) => {
                error.code()
            }
            Self::Invalid(BatchError::DecompressedTooLarge { .. }) => ErrorCode::MESSAGE_TOO_LARGE,
            Self::Invalid(_) | Self::Schema(_) => ErrorCode::INVALID_RECORD,
            Self::TooLarge { .. } | Self::BeyondJournal { .. } => ErrorCode::MESSAGE_TOO_LARGE,
            Self::InvalidTimestamp { .. } | Self::TimestampTooOld(..) => ErrorCode::INVALID_TIMESTAMP,
            Self::Transaction(rejection) => rejection.code(),
            // Clients restart their sequence on this code, and give up on the next one.
            Self::OutOfOrderSequence { is_known: false, .. } => ErrorCode::UNKNOWN_PRODUCER_ID,
            Self::OutOfOrderSequence { .. } => ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
            // Kafka's protocol has no conditional appends.
            Self::OffsetConflict { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
            Self::ProducerFenced { .. } => ErrorCode::INVALID_PRODUCER_EPOCH,
            // The batch was not appended, and every client retries after a backoff.
            Self::NotEnoughReplicas { .. }
            | Self::Overloaded { .. }
            | Self::SequenceUnconfirmed { .. }
            | Self::OverBudget(_)
            | Self::SchemasUnavailable => ErrorCode::NOT_ENOUGH_REPLICAS,
            Self::NotEnoughReplicasAfterAppend => ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
            // The batch may have been appended, and every client retries with the same sequence.
            Self::OutcomeUnknown(_) => ErrorCode::REQUEST_TIMED_OUT,
            Self::StorageFull(_) | Self::StorageFailed(_) | Self::Offline(_) => {
                ErrorCode::KAFKA_STORAGE_ERROR
            }
        }
    }
}

impl ToErrorCode for FetchError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::UnknownPartition => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            // A corrupt leader hands over leadership or is repaired. Every client refreshes its metadata and continues.
            Self::NotLeader | Self::Repairing { .. } => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            Self::FencedLeaderEpoch { .. } => ErrorCode::FENCED_LEADER_EPOCH,
            Self::UnknownLeaderEpoch { .. } => ErrorCode::UNKNOWN_LEADER_EPOCH,
            Self::OutOfRange { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
            Self::NotAvailable | Self::WouldBlock => ErrorCode::OFFSET_NOT_AVAILABLE,
            // Versions that have a diverging epoch field report it there instead.
            Self::Truncated { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
            Self::Damaged { .. } => ErrorCode::CORRUPT_MESSAGE,
            Self::Storage(_) | Self::Offline(_) | Self::Tiered | Self::Remote(_) => {
                ErrorCode::KAFKA_STORAGE_ERROR
            }
        }
    }
}

impl ToErrorCode for ListOffsetsError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Rejected(AdmissionError::ShuttingDown) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            Self::Rejected(rejection) => rejection.code(),
            Self::TimedOut => ErrorCode::REQUEST_TIMED_OUT,
        }
    }
}

impl ToErrorCode for TopicError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Rejected(rejection) => rejection.code(),
            Self::Unknown { .. } => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Self::Internal { .. } => ErrorCode::INVALID_TOPIC_EXCEPTION,
            Self::Partitions { .. } => ErrorCode::INVALID_PARTITIONS,
            Self::Throttled { .. } => ErrorCode::THROTTLING_QUOTA_EXCEEDED,
            Self::FactorChange { .. } | Self::TooFewReplicas { .. } | Self::TooFewBrokers { .. } => {
                ErrorCode::INVALID_REPLICATION_FACTOR
            }
            Self::Config(ConfigChangeError::Duplicate { .. }) | Self::NothingToChange => {
                ErrorCode::INVALID_REQUEST
            }
            Self::Config(_) => ErrorCode::INVALID_CONFIG,
            Self::DirectoryFailed(_) => ErrorCode::KAFKA_STORAGE_ERROR,
            Self::Propose(error) => error.code(),
            Self::TimedOut => ErrorCode::REQUEST_TIMED_OUT,
        }
    }
}

impl ToErrorCode for BrokerConfigError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Rejected(rejection) => rejection.code(),
            Self::Unknown { .. } => ErrorCode::INVALID_CONFIG,
            // Kafka returns this code for settings that are read only at startup.
            Self::RequiresRestart { .. } | Self::Fixed { .. } | Self::ClusterWide { .. } => {
                ErrorCode::INVALID_REQUEST
            }
            Self::Defaults(error) => error.code(),
        }
    }
}

impl ToErrorCode for DeleteError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Topic(TopicError::Rejected(AdmissionError::ShuttingDown)) => {
                ErrorCode::NOT_LEADER_OR_FOLLOWER
            }
            Self::Topic(error) => error.code(),
            Self::Partition(error) => error.code(),
        }
    }
}

impl ToErrorCode for DeleteRecordsError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::UnknownPartition => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Self::NotLeader | Self::ShuttingDown => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            Self::NewLeader | Self::Tiered { .. } => ErrorCode::LEADER_NOT_AVAILABLE,
            Self::OutOfRange { .. } | Self::OpenTransaction { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
            // The deletion did not happen, and clients retry.
            Self::NotEnoughReplicas { .. } | Self::Overloaded { .. } => ErrorCode::NOT_ENOUGH_REPLICAS,
            Self::CompactOnly => ErrorCode::POLICY_VIOLATION,
            Self::StorageFailed(_) | Self::StorageFull(_) | Self::Offline(_) => {
                ErrorCode::KAFKA_STORAGE_ERROR
            }
        }
    }
}

impl ToErrorCode for InitProducerError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::NeverIssued { .. } => ErrorCode::INVALID_PRODUCER_ID_MAPPING,
            // Producers retry on this code. On `COORDINATOR_NOT_AVAILABLE`, the Java producer would look for a
            // coordinator without having a transactional id.
            Self::Rejected(AdmissionError::ShuttingDown) | Self::Propose(_) | Self::TimedOut => {
                ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            }
            Self::Rejected(rejection) => rejection.code(),
        }
    }
}

impl ToErrorCode for GroupCallError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Rejected(AdmissionError::ShuttingDown) | Self::Topic(_) => {
                ErrorCode::COORDINATOR_NOT_AVAILABLE
            }
            Self::Rejected(rejection) => rejection.code(),
            Self::HasDeadJobs(_) => ErrorCode::NON_EMPTY_GROUP,
            Self::InvalidPattern(_) => ErrorCode::INVALID_REGULAR_EXPRESSION,
            Self::Coordinator(error) => error.code(),
        }
    }
}

impl ToErrorCode for CoordinatorError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::NotCoordinator => ErrorCode::NOT_COORDINATOR,
            Self::Loading | Self::OverBudget(_) => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            Self::NotAvailable(_) | Self::OutcomeUnknown(_) => ErrorCode::COORDINATOR_NOT_AVAILABLE,
            Self::InvalidName { .. } => ErrorCode::INVALID_GROUP_ID,
            Self::MetadataTooLong { .. } => ErrorCode::OFFSET_METADATA_TOO_LARGE,
            Self::TooLarge => ErrorCode::INVALID_COMMIT_OFFSET_SIZE,
            Self::Group(error) => error.code(),
            Self::Delete(error) => error.code(),
            Self::Native(error) => error.code(),
            Self::Share(error) => error.code(),
            Self::Transaction(rejection) => rejection.code(),
        }
    }
}

impl ToErrorCode for ShareError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::IsConsumerGroup | Self::IsShareGroup => ErrorCode::GROUP_ID_NOT_FOUND,
            Self::UnknownMember => ErrorCode::UNKNOWN_MEMBER_ID,
            Self::FencedEpoch => ErrorCode::FENCED_MEMBER_EPOCH,
            Self::Invalid(_) => ErrorCode::INVALID_REQUEST,
            Self::Full { .. } => ErrorCode::GROUP_MAX_SIZE_REACHED,
        }
    }
}

impl ToErrorCode for NativeError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::InvalidSessionTimeout { .. } => ErrorCode::INVALID_SESSION_TIMEOUT,
            Self::InvalidTopics { .. } | Self::TooManyTopics { .. } => ErrorCode::INVALID_REQUEST,
            Self::UnknownMember => ErrorCode::UNKNOWN_MEMBER_ID,
            Self::FencedInstance => ErrorCode::FENCED_INSTANCE_ID,
            Self::StaleEpoch { .. } => ErrorCode::ILLEGAL_GENERATION,
            Self::Full { .. } => ErrorCode::GROUP_MAX_SIZE_REACHED,
            Self::FencedEpoch => ErrorCode::FENCED_MEMBER_EPOCH,
            Self::UnreleasedInstance => ErrorCode::UNRELEASED_INSTANCE_ID,
            Self::GroupNotFound | Self::NotConvertible(_) => ErrorCode::GROUP_ID_NOT_FOUND,
            // Clients retry on this code without looking up the coordinator again.
            Self::Rebalancing => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            Self::NotWritten(_) => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        }
    }
}

impl ToErrorCode for GroupError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::InvalidSessionTimeout { .. } => ErrorCode::INVALID_SESSION_TIMEOUT,
            Self::UnknownMember => ErrorCode::UNKNOWN_MEMBER_ID,
            Self::MemberIdRequired(_) => ErrorCode::MEMBER_ID_REQUIRED,
            Self::FencedInstance => ErrorCode::FENCED_INSTANCE_ID,
            Self::InconsistentProtocol => ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
            Self::RebalanceInProgress => ErrorCode::REBALANCE_IN_PROGRESS,
            Self::IllegalGeneration { .. } => ErrorCode::ILLEGAL_GENERATION,
            Self::StaleMemberEpoch { .. } => ErrorCode::STALE_MEMBER_EPOCH,
            Self::Full { .. } | Self::MetadataTooLarge { .. } => ErrorCode::GROUP_MAX_SIZE_REACHED,
            Self::NotWritten => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        }
    }
}

impl ToErrorCode for DeleteGroupError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::NotFound => ErrorCode::GROUP_ID_NOT_FOUND,
            Self::NotEmpty => ErrorCode::NON_EMPTY_GROUP,
        }
    }
}

impl ToErrorCode for ProposeError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Rejected(rejection) => rejection.code(),
            Self::TooLarge { .. } => ErrorCode::INVALID_REQUEST,
            Self::NoSpace(_) | Self::Failed(_) => ErrorCode::KAFKA_STORAGE_ERROR,
            // Admin clients of every version retry on this code.
            Self::Busy { .. } | Self::Closed | Self::NoLeader | Self::Deposed => ErrorCode::NOT_CONTROLLER,
            Self::OutcomeUnknown(_) | Self::Unanswered => ErrorCode::REQUEST_TIMED_OUT,
        }
    }
}

impl ToErrorCode for Rejection {
    fn code(&self) -> ErrorCode {
        match self {
            Self::TopicName(_) | Self::TopicNameCollides { .. } => ErrorCode::INVALID_TOPIC_EXCEPTION,
            Self::TopicExists { .. } | Self::TopicIdExists { .. } => ErrorCode::TOPIC_ALREADY_EXISTS,
            Self::UnknownTopic { .. } | Self::UnknownPartition { .. } => {
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            }
            Self::Config(_) => ErrorCode::INVALID_CONFIG,
            Self::TopicProtected { .. } => ErrorCode::TOPIC_DELETION_DISABLED,
            Self::Partitions { .. } | Self::LimitReached(_) => ErrorCode::INVALID_PARTITIONS,
            Self::ReplicationFactor { .. } => ErrorCode::INVALID_REPLICATION_FACTOR,
            // Admin clients retry on this code for a while.
            Self::NobodyReady => ErrorCode::NOT_CONTROLLER,
            Self::Invalid(_) | Self::LossNotAccepted { .. } => ErrorCode::INVALID_REQUEST,
            Self::NotInSync { .. } => ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
            Self::NoReassignment { .. } => ErrorCode::NO_REASSIGNMENT_IN_PROGRESS,
            // A client names brokers only where it assigns replicas.
            Self::TooFewInSync { .. } | Self::UnknownBroker { .. } => ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            Self::NotController { .. } => ErrorCode::NOT_CONTROLLER,
            Self::FencedLeaderEpoch { .. } => ErrorCode::FENCED_LEADER_EPOCH,
            Self::StaleBrokerEpoch { .. } => ErrorCode::STALE_BROKER_EPOCH,
            Self::AlreadyFormed
            | Self::NotFormed
            | Self::SessionActive { .. }
            | Self::Decommissioned { .. }
            | Self::RegisteredMeanwhile { .. }
            | Self::StalePartitionEpoch { .. } => ErrorCode::UNKNOWN_SERVER_ERROR,
        }
    }
}
