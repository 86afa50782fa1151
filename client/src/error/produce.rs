//! The error of producers.

use crate::ErrorCode;
use std::time::Duration;

/// A record was not produced, or its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProduceError {
    /// The producer's options are invalid or conflict.
    #[error("{0}")]
    InvalidOptions(String),
    /// The topic does not exist.
    #[error("topic {topic:?} does not exist: create it first")]
    UnknownTopic {
        /// The topic name.
        topic: String,
    },
    /// The partition does not exist.
    #[error("topic {topic:?} has no partition {partition}: it has {partitions}, numbered from 0")]
    UnknownPartition {
        /// The topic name.
        topic: String,
        /// The requested partition.
        partition: u32,
        /// The number of partitions in the topic.
        partitions: u32,
    },
    /// The record exceeds a limit even in a batch of its own.
    #[error("record is too large: a batch of {batch_bytes} bytes exceeds {limit} = {limit_bytes}")]
    RecordTooLarge {
        /// The size of a batch that holds only this record.
        batch_bytes: usize,
        /// The name of the limit.
        limit: &'static str,
        /// The limit in bytes.
        limit_bytes: usize,
    },
    /// The record cannot be encoded, or the broker rejected it because it has no key in a compacted topic or its
    /// timestamp is out of range.
    #[error("the record is not valid: {reason}")]
    InvalidRecord {
        /// Why the record is invalid.
        reason: String,
    },
    /// The buffer is full; returned only by `try_send`. The record was not sent. Retry after some deliveries complete.
    #[error("the producer's buffer of {buffer_bytes} bytes is full: wait for deliveries, or use `send`")]
    BufferFull {
        /// The size of the buffer in bytes.
        buffer_bytes: usize,
    },
    /// The topic's partition leaders are not known yet; returned only by `try_send`. `send` waits for them.
    #[error(
        "the partitions of topic {topic:?} are not known yet: retry, or use `send`, which waits for them"
    )]
    RoutingUnknown {
        /// The topic name.
        topic: String,
    },
    /// The producer or its client is closed; the record was never sent.
    #[error("the producer is closed; the record was not sent")]
    Closed,
    /// The delivery timeout expired, and the record is definitely not in the log.
    #[error("not delivered within {timeout:?} ({reason}); the record was not appended")]
    TimedOut {
        /// The timeout that expired.
        timeout: Duration,
        /// The last error before the timeout.
        reason: String,
    },
    /// The record was sent, but the producer cannot determine whether it was appended. Sending it again may create a
    /// duplicate.
    #[error("{reason}; the record may have been appended. Read the partition to find out")]
    OutcomeUnknown {
        /// Why the outcome is unknown.
        reason: String,
    },
    /// The broker rejected the record and did not append it.
    #[error("rejected by the broker ({code}): {reason}")]
    Rejected {
        /// The kind of rejection.
        code: ErrorCode,
        /// The broker's error message.
        reason: String,
        /// Whether the same record may be accepted later.
        retryable: bool,
    },
    /// The record's transaction was aborted for a reason that does not lie in the record.
    #[error("the transaction was aborted: {reason}")]
    Aborted {
        /// Why the transaction was aborted.
        reason: String,
    },
    /// No broker was reachable.
    #[error("{0}")]
    Unreachable(String),
    /// Records failed, and their deliveries have not returned the errors; returned only by `flush` and `close`.
    #[error("{records} of the producer's records failed; the first error: {first}")]
    Undelivered {
        /// The number of records, including those whose outcome is unknown.
        records: u64,
        /// The error of the first of them.
        first: Box<Self>,
    },
}

impl ProduceError {
    /// The `limit` of [`RecordTooLarge`](Self::RecordTooLarge) when the record exceeds the topic's configurable limit.
    pub const TOPIC_LIMIT: &'static str = "the topic's max.message.bytes";

    /// Whether sending the record again may succeed. Returns false for [`OutcomeUnknown`](Self::OutcomeUnknown),
    /// because a retry could create a duplicate.
    #[must_use]
    pub fn retryable(&self) -> bool {
        match self {
            Self::BufferFull { .. }
            | Self::RoutingUnknown { .. }
            | Self::TimedOut { .. }
            | Self::Aborted { .. }
            | Self::Unreachable(_) => true,
            Self::Rejected { retryable, .. } => *retryable,
            _ => false,
        }
    }

    /// Whether the record is definitely not in the log.
    #[must_use]
    pub fn nothing_appended(&self) -> bool {
        !matches!(self, Self::OutcomeUnknown { .. } | Self::Undelivered { .. })
    }
}
