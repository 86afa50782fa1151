//! Retry policy: backoff times, and the meaning of each error code for a batch.

use cairn_pacing::Backoff;
use cairn_proto::v1::ErrorCode;
use std::time::Duration;

/// The backoff for reconnecting. Callers add jitter, so that clients do not all reconnect at once after a broker restart.
pub(crate) const CONNECT_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
/// The backoff for retrying after a transient error.
pub(crate) const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));

/// What a produce response means for its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProduceOutcome {
    /// The batch is in the log.
    Appended,
    /// This attempt appended nothing, and a retry may succeed. `reroute` means that the leader may have changed.
    Retryable { reroute: bool },
    /// The outcome is unknown. A retry with the same sequence resolves it.
    Unknown,
    /// The sequence was not the expected one, and this attempt appended nothing. Either an earlier batch must be
    /// retried first, or the broker no longer knows this producer.
    OutOfOrder,
    /// A newer epoch has fenced this producer. This attempt appended nothing.
    Fenced,
    /// This attempt appended nothing, and a retry would fail too.
    Rejected,
}

/// Classifies the error code of a produce response.
pub(crate) fn produce_outcome(code: ErrorCode) -> ProduceOutcome {
    match code {
        ErrorCode::None => ProduceOutcome::Appended,
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotLeader
        | ErrorCode::FencedLeaderEpoch
        | ErrorCode::UnknownLeaderEpoch => ProduceOutcome::Retryable { reroute: true },
        ErrorCode::NotEnoughReplicas
        | ErrorCode::StorageFull
        | ErrorCode::ShuttingDown
        | ErrorCode::Throttled => ProduceOutcome::Retryable { reroute: false },
        ErrorCode::Unknown
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::OutcomeUnknown
        | ErrorCode::StorageFailed
        | ErrorCode::TimedOut => ProduceOutcome::Unknown,
        ErrorCode::OutOfOrderSequence => ProduceOutcome::OutOfOrder,
        ErrorCode::ProducerFenced => ProduceOutcome::Fenced,
        ErrorCode::CorruptBatch
        | ErrorCode::BatchTooLarge
        | ErrorCode::InvalidTimestamp
        | ErrorCode::InvalidRecord
        | ErrorCode::InvalidRequest
        | ErrorCode::NotAuthorized
        | ErrorCode::Unauthenticated
        | ErrorCode::UnsupportedCompression
        // These are not produce errors. A broker that returns one did not append the batch.
        | ErrorCode::OffsetOutOfRange
        | ErrorCode::OffsetNotAvailable
        | ErrorCode::Damaged
        | ErrorCode::TopicExists
        | ErrorCode::InvalidTopic
        | ErrorCode::InvalidConfig
        | ErrorCode::InvalidPartitions
        | ErrorCode::InvalidReplicationFactor
        | ErrorCode::LogTruncated
        | ErrorCode::NotCoordinator
        | ErrorCode::CoordinatorNotReady
        | ErrorCode::UnknownGroup
        | ErrorCode::GroupNotEmpty
        | ErrorCode::QueueHasDeadJobs
        | ErrorCode::GroupOfOtherKind
        | ErrorCode::GroupFull
        | ErrorCode::UnknownMember
        | ErrorCode::FencedInstance
        | ErrorCode::StaleMemberEpoch
        | ErrorCode::NotAssigned => ProduceOutcome::Rejected,
        // A code that is not classified here may have appended the batch.
        _ => ProduceOutcome::Unknown,
    }
}

/// Whether a read-only or rejected request that failed with this code may succeed later.
pub(crate) fn is_retryable(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotLeader
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::OffsetNotAvailable
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::StorageFull
            | ErrorCode::ShuttingDown
            | ErrorCode::Throttled
            | ErrorCode::TimedOut
            | ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorNotReady
    )
}

/// Decodes an error code. Numbers that this client does not know become [`ErrorCode::Unknown`].
pub(crate) fn code_of(number: i32) -> ErrorCode {
    ErrorCode::try_from(number).unwrap_or(ErrorCode::Unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ambiguous_errors_are_not_classified_as_rejections() {
        for code in [
            ErrorCode::OutcomeUnknown,
            ErrorCode::NotEnoughReplicasAfterAppend,
            ErrorCode::TimedOut,
            ErrorCode::StorageFailed,
            ErrorCode::Unknown,
        ] {
            assert_eq!(produce_outcome(code), ProduceOutcome::Unknown, "{code:?}");
        }
    }

    #[test]
    fn only_ambiguous_codes_have_an_unknown_outcome() {
        let codes = (0..1_000).filter_map(|number| ErrorCode::try_from(number).ok());
        let unknown: Vec<_> =
            codes.filter(|code| produce_outcome(*code) == ProduceOutcome::Unknown).collect();
        assert_eq!(unknown.len(), 5, "classify each new code in `produce_outcome`: {unknown:?}");
    }

    #[test]
    fn denial_is_a_final_rejection_with_its_documented_name() {
        assert_eq!(produce_outcome(ErrorCode::NotAuthorized), ProduceOutcome::Rejected);
        assert!(!is_retryable(ErrorCode::NotAuthorized));
        assert_eq!(
            [ErrorCode::NotAuthorized, ErrorCode::Unauthenticated].map(|code| code.to_string()),
            ["NOT_AUTHORIZED", "UNAUTHENTICATED"]
        );
    }

    #[test]
    fn unknown_error_number_is_not_success() {
        assert_eq!(produce_outcome(code_of(9_999)), ProduceOutcome::Unknown);
        assert_eq!(produce_outcome(code_of(-1)), ProduceOutcome::Unknown);
        assert_eq!(code_of(9_999), ErrorCode::Unknown);
    }
}
