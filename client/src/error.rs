//! One error type per kind of operation. Each error names the problem and the remedy, reports whether a retry may
//! succeed ([`retryable`](ProduceError::retryable)), and distinguishes an unknown outcome from a definite failure.

mod connect;

use crate::ErrorCode;
use std::time::Duration;

#[cfg(feature = "tls")]
pub(crate) use connect::CLIENT_CERTIFICATE;
pub(crate) use connect::TLS_FAILED;
pub use connect::{ConnectError, UnreachableCause};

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

/// A consumer cannot continue with one partition, or at all.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConsumeError {
    /// The options are invalid or conflict, or the partition is not assigned.
    #[error("{0}")]
    InvalidOptions(String),
    /// The topic does not exist or was deleted.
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
    /// The offset is not in the log; nothing was skipped. Seek, or choose an [`OutOfRange`](crate::OutOfRange) policy.
    #[error(
        "offset {offset} of {topic}/{partition} is out of range {log_start}..={high_watermark}: seek, or \
         set an out-of-range policy"
    )]
    OffsetOutOfRange {
        /// The topic name.
        topic: String,
        /// The partition number.
        partition: u32,
        /// The requested offset.
        offset: i64,
        /// The oldest offset in the log, or -1 if unknown.
        log_start: i64,
        /// The first offset that cannot be read yet, or -1 if unknown.
        high_watermark: i64,
    },
    /// A range of offsets is corrupt on disk and cannot be read. The rest of the log is readable: seek to `damaged_to`
    /// to skip the range.
    #[error(
        "offsets {damaged_from}..{damaged_to} of {topic}/{partition} are damaged: seek to {damaged_to} \
         to skip them ({reason})"
    )]
    Damaged {
        /// The topic name.
        topic: String,
        /// The partition number.
        partition: u32,
        /// The first unreadable offset.
        damaged_from: i64,
        /// The first readable offset after the range.
        damaged_to: i64,
        /// The broker's error message.
        reason: String,
    },
    /// Records that were consumed before `offset` are no longer in the log: a failover with data loss truncated it.
    #[error(
        "the log of {topic}/{partition} was truncated below offset {offset}, the consumer's position: {reason}"
    )]
    LogTruncated {
        /// The topic name.
        topic: String,
        /// The partition number.
        partition: u32,
        /// The consumer's position.
        offset: i64,
        /// The broker's error message.
        reason: String,
    },
    /// A received batch has an invalid checksum or framing. None of its records were returned.
    #[error("a batch of {topic}/{partition} at offset {offset} is corrupt: {reason}")]
    Corrupt {
        /// The topic name.
        topic: String,
        /// The partition number.
        partition: u32,
        /// The consumer's position when the batch arrived.
        offset: i64,
        /// Why the batch is invalid.
        reason: String,
    },
    /// A batch is compressed with Zstandard, and the Cargo feature `zstd` is off. The partition stops before the batch.
    #[error(
        "a batch of {topic}/{partition} at offset {offset} is compressed with zstd: enable the feature `zstd` of \
         cairn-client"
    )]
    ZstdDisabled {
        /// The topic name.
        topic: String,
        /// The partition number.
        partition: u32,
        /// The consumer's position.
        offset: i64,
    },
    /// The broker rejected a request for the partition.
    #[error("{topic}/{partition}: rejected by the broker ({code}): {reason}")]
    Rejected {
        /// The topic name.
        topic: String,
        /// The partition number.
        partition: u32,
        /// The kind of rejection.
        code: ErrorCode,
        /// The broker's error message.
        reason: String,
    },
    /// No broker was reachable to look up the start offset.
    #[error("{0}")]
    Unreachable(String),
    /// An assigned partition has no committed offset, and the reset policy is
    /// [`OffsetReset::None`](crate::OffsetReset::None). Seek to start reading.
    #[error(
        "no committed offset for {topic}/{partition}: call `seek`, or set `offset_reset` to `Earliest` or `Latest`"
    )]
    NoCommittedOffset {
        /// The topic name.
        topic: String,
        /// The partition number.
        partition: u32,
    },
    /// The application has not finished a record within the group consumer's `processing_timeout`. The consumer keeps
    /// returning records, but automatic commits of the partition cannot pass this one.
    #[error(
        "offset {offset} of {topic}/{partition} is unfinished after {timeout:?} and blocks automatic commits: drop \
         each record when its work is done (keep `record.untracked()` instead), call `commit`, or raise \
         `processing_timeout`"
    )]
    RecordUnfinished {
        /// The topic name.
        topic: String,
        /// The partition number.
        partition: u32,
        /// The record's offset.
        offset: i64,
        /// The timeout that expired.
        timeout: Duration,
    },
    /// A panic dropped a record. The group consumer keeps returning records, but automatic commits of the partition
    /// cannot pass this one.
    #[error(
        "the code that held offset {offset} of {topic}/{partition} panicked, so automatic commits stop there: \
         restart or `seek` to read the record again, or call `commit` to skip it"
    )]
    RecordPanicked {
        /// The topic name.
        topic: String,
        /// The partition number.
        partition: u32,
        /// The record's offset.
        offset: i64,
    },
    /// The consumer could not join its group, or its membership has ended.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// The client is closed.
    #[error("the client is closed")]
    Closed,
}

impl ConsumeError {
    /// Whether the same call may succeed later. A running consumer retries transient failures internally.
    #[must_use]
    pub fn retryable(&self) -> bool {
        match self {
            Self::Unreachable(_) => true,
            Self::Group(error) => error.retryable(),
            _ => false,
        }
    }
}

/// A consumer group request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GroupError {
    /// The options are invalid or conflict.
    #[error("{0}")]
    InvalidOptions(String),
    /// The group does not exist.
    #[error("group {group:?} does not exist")]
    Unknown {
        /// The group name.
        group: String,
    },
    /// The operation requires an empty group, but the group has members.
    #[error("group {group:?} has members: stop them first")]
    NotEmpty {
        /// The group name.
        group: String,
    },
    /// The group is a queue, or its members use the Kafka protocol.
    #[error(
        "group {group:?} is a queue or has members that use the Kafka protocol: stop them first, or choose another name"
    )]
    OtherKind {
        /// The group name.
        group: String,
    },
    /// Another process with the same instance id has replaced this member.
    #[error("another process with the same instance id has joined group {group:?} and replaced this member")]
    Fenced {
        /// The group name.
        group: String,
    },
    /// These partitions now belong to another member, so their offsets were not committed. All other offsets were.
    #[error("offsets not committed for partitions that are not assigned to this member: {}", .partitions.join(", "))]
    NotAssigned {
        /// The partitions, each as `TOPIC/PARTITION`.
        partitions: Vec<String>,
    },
    /// A transaction ended without a commit after the consumer had returned records, so no offset was committed.
    #[error(
        "the consumer's offsets would pass the input of a transaction that did not commit: call `rewind` to read it again"
    )]
    RewindRequired,
    /// The broker rejected the request and changed nothing.
    #[error("rejected by the broker ({code}): {reason}")]
    Rejected {
        /// The kind of rejection.
        code: ErrorCode,
        /// The broker's error message, which states the problem and the allowed values.
        reason: String,
    },
    /// No coordinator responded in time. The request may have taken effect. A commit is safe to retry.
    #[error("no response from the group's coordinator: {0}")]
    Unreachable(String),
    /// The client is closed.
    #[error("the client is closed")]
    Closed,
}

impl GroupError {
    /// Whether the same call may succeed later.
    #[must_use]
    pub fn retryable(&self) -> bool {
        matches!(self, Self::Unreachable(_))
    }
}

/// An admin request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// The topic does not exist.
    #[error("topic {topic:?} does not exist")]
    UnknownTopic {
        /// The topic name.
        topic: String,
        /// The broker's error message.
        reason: String,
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
    /// The topic already exists.
    #[error("topic {topic:?} already exists")]
    TopicExists {
        /// The topic name.
        topic: String,
    },
    /// The broker rejected the request and changed nothing.
    #[error("rejected by the broker ({code}): {reason}")]
    Rejected {
        /// The kind of rejection.
        code: ErrorCode,
        /// The broker's error message, which states the problem and the allowed values.
        reason: String,
        /// Whether the same call may succeed later.
        retryable: bool,
    },
    /// No broker was reachable. Nothing was changed.
    #[error("{0}")]
    Unreachable(String),
    /// The request was sent but got no response. It may have taken effect.
    #[error("the change may have been made, so check before you retry: {reason}")]
    OutcomeUnknown {
        /// Why the outcome is unknown.
        reason: String,
    },
    /// The client is closed.
    #[error("the client is closed")]
    Closed,
}

impl AdminError {
    /// Whether the call had no effect and may succeed later.
    #[must_use]
    pub fn retryable(&self) -> bool {
        match self {
            Self::Unreachable(_) => true,
            Self::Rejected { retryable, .. } => *retryable,
            _ => false,
        }
    }
}
