//! The error of consumers.

use super::group::GroupError;
use crate::ErrorCode;
use std::time::Duration;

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
    /// The application passed a record or its value to another task, and polled while that task held it. The consumer cannot
    /// see whether the task succeeded. It keeps returning records, but automatic commits of the partition cannot pass this one.
    #[error(
        "another task dropped offset {offset} of {topic}/{partition} and may have failed, so automatic commits stop \
         there: handle records concurrently with `process`, use `manual_commit`, or pass on `record.untracked()` \
         if that work may be lost"
    )]
    RecordDroppedElsewhere {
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
