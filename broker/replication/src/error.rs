//! One error enum per operation. Each variant is a case that a client must distinguish, and its message says what to
//! do.

mod delete_records;
mod link;
mod schema;

pub use delete_records::DeleteRecordsError;
pub use link::LinkRejection;
pub use schema::SchemaViolation;

use crate::TransactionRejection;
use cairn_base::ids::{LeaderEpoch, Offset, TopicPartition};
use cairn_metadata::topic_config::MAX_MESSAGE_BYTES_MAX;
use cairn_record::BatchError;
use cairn_storage::{OpenError, StoreFailure};
use std::sync::Arc;

/// Why a batch was not acknowledged.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProduceError {
    /// This broker has no replica of the partition.
    #[error("this broker has no such partition: refresh the metadata")]
    UnknownPartition,
    /// The topic is internal.
    #[error("clients cannot write to internal topics")]
    InternalTopic,
    /// Another broker is the leader, or there is no leader.
    #[error("this broker does not lead the partition: refresh the metadata")]
    NotLeader,
    /// The client's leader epoch is stale.
    #[error("leader epoch {sent} is older than {current}: refresh the metadata")]
    FencedLeaderEpoch {
        /// The leader epoch in the request.
        sent: LeaderEpoch,
        /// This broker's leader epoch.
        current: LeaderEpoch,
    },
    /// The client's leader epoch is newer than this broker's.
    #[error("leader epoch {sent} is newer than this broker's epoch {current}: retry")]
    UnknownLeaderEpoch {
        /// The leader epoch in the request.
        sent: LeaderEpoch,
        /// This broker's leader epoch.
        current: LeaderEpoch,
    },
    /// The bytes are not a batch, or were corrupted in transit.
    #[error(transparent)]
    Corrupt(BatchError),
    /// The batch is well formed but not allowed.
    #[error("{0}{note}", note = limit_note(.0))]
    Invalid(BatchError),
    /// The topic validates schemas, and some records have no registered one.
    #[error(transparent)]
    Schema(Box<SchemaViolation>),
    /// The batch has a schema id that this broker cannot look up now. Nothing was appended.
    #[error(
        "cannot check the batch's schema ids because the schema registry is unavailable: retry, or run `cairn doctor`"
    )]
    SchemasUnavailable,
    /// The broker has no memory for another producer of this client. Nothing was appended.
    #[error(transparent)]
    OverBudget(cairn_base::budget::OverBudget),
    /// The batch exceeds the topic's size limit.
    #[error("batch of {bytes} bytes exceeds the topic's limit of {bytes_max} (max.message.bytes){note}", note = ceiling_note(*.bytes_max))]
    TooLarge {
        /// Batch size in bytes.
        bytes: usize,
        /// The topic's limit in bytes.
        bytes_max: usize,
    },
    /// The batch does not fit in this broker's journal.
    #[error(
        "batch of {bytes} bytes exceeds this broker's journal limit of {bytes_max}: send smaller batches, or raise journal-file-bytes-max and journal-ring-bytes-max"
    )]
    BeyondJournal {
        /// Batch size in bytes.
        bytes: usize,
        /// The journal's limit in bytes.
        bytes_max: usize,
    },
    /// A timestamp is too far ahead of the broker's clock.
    #[error(
        "timestamp {timestamp_ms} is more than {ahead_max_ms} ms ahead of the broker's clock ({now_ms}): check the clocks, or set message.timestamp.after.max.ms"
    )]
    InvalidTimestamp {
        /// The largest timestamp in the batch.
        timestamp_ms: i64,
        /// The broker's time.
        now_ms: i64,
        /// How far ahead a timestamp may be.
        ahead_max_ms: i64,
        /// Indexes of the offending records.
        records: Vec<i32>,
    },
    /// A timestamp is older than the topic allows. The second field has the indexes of the offending records.
    #[error("{0}: check the clocks, or set message.timestamp.before.max.ms")]
    TimestampTooOld(BatchError, Vec<i32>),
    /// An earlier batch of this producer is missing.
    #[error("producer {producer_id} epoch {producer_epoch} sent sequence {sequence}, expected {expected}")]
    OutOfOrderSequence {
        /// The producer's id.
        producer_id: i64,
        /// The producer's epoch.
        producer_epoch: i16,
        /// The first sequence of the batch.
        sequence: i32,
        /// The sequence that the log expected.
        expected: i32,
        /// Whether the log knows this producer, or this broker has rejected an earlier batch of it.
        is_known: bool,
    },
    /// The log has no state for a producer that continues in mid-sequence. Nothing was appended; the retry is accepted.
    #[error(
        "the partition has no state for producer {producer_id} and cannot check sequence {sequence}: retry, starting with the oldest unacknowledged batch"
    )]
    SequenceUnconfirmed {
        /// The producer's id.
        producer_id: i64,
        /// The first sequence of the batch.
        sequence: i32,
    },
    /// A conditional batch would not have started at its expected offset. Nothing was appended.
    #[error("the partition ends at offset {end}, not at the expected offset {expected}")]
    OffsetConflict {
        /// The offset that the first record had to get.
        expected: Offset,
        /// The log end when the batch arrived. Everything before it is committed.
        end: Offset,
    },
    /// The batch does not fit its producer's transaction.
    #[error(transparent)]
    Transaction(#[from] TransactionRejection),
    /// The topic's link does not allow the request.
    #[error(transparent)]
    Link(#[from] LinkRejection),
    /// A newer epoch of the producer has fenced this one.
    #[error("producer {producer_id} epoch {producer_epoch} is fenced by epoch {current_epoch}")]
    ProducerFenced {
        /// The producer's id.
        producer_id: i64,
        /// The producer epoch in the batch.
        producer_epoch: i16,
        /// The newer epoch that the log has seen.
        current_epoch: i16,
    },
    /// The ISR is below its minimum. Nothing was appended.
    #[error(
        "{in_sync} replicas are in sync, acks=all needs {min_isr} (min.insync.replicas): retry when more are in sync"
    )]
    NotEnoughReplicas {
        /// Size of the ISR.
        in_sync: usize,
        /// The minimum ISR size.
        min_isr: u32,
    },
    /// The ISR fell below its minimum after the batch was appended.
    #[error(
        "outcome unknown: the batch was appended, and then too few replicas were in sync. Retry with the same sequence"
    )]
    NotEnoughReplicasAfterAppend,
    /// The batch may have been appended.
    #[error("outcome unknown ({0}): retry with the same sequence")]
    OutcomeUnknown(String),
    /// The disk is full. Nothing was appended.
    #[error("write rejected, no space left: {0}. Writes resume when space is available")]
    StorageFull(String),
    /// The data directory has failed and is fenced. Nothing was appended.
    #[error("{0}")]
    StorageFailed(String),
    /// The local replica is offline. Nothing was appended.
    #[error("the partition is offline: {0}")]
    Offline(String),
    /// The append queue is full. Nothing was appended.
    #[error("append queue is full ({waiting} requests); the batch was not written, retry later")]
    Overloaded {
        /// Number of queued requests.
        waiting: usize,
    },
    /// The broker is shutting down. Nothing was appended.
    #[error("the broker is shutting down: reconnect")]
    ShuttingDown,
}

/// Names the configuration key of the limit that a batch exceeds.
fn limit_note(error: &BatchError) -> &'static str {
    match error {
        BatchError::DecompressedTooLarge { .. } => ", or raise the broker's decompressed-bytes-max",
        _ => "",
    }
}

/// Tells the client if raising `max.message.bytes` would not help.
fn ceiling_note(bytes_max: usize) -> &'static str {
    if bytes_max >= MAX_MESSAGE_BYTES_MAX { ": no topic accepts larger batches" } else { "" }
}

impl ProduceError {
    /// Classifies a batch error: malformed bytes are corrupt, and a well-formed batch that is not allowed is invalid.
    pub(crate) fn of_batch(error: BatchError) -> Self {
        match error {
            BatchError::Produced(_)
            | BatchError::Keyless { .. }
            | BatchError::UnknownCompression { .. }
            | BatchError::DecompressedTooLarge { .. } => Self::Invalid(error),
            _ => Self::Corrupt(error),
        }
    }

    /// Whether the same batch, with the same sequence, may succeed later.
    pub fn retryable(&self) -> bool {
        match self {
            Self::Corrupt(error) => error.retryable(),
            Self::Transaction(rejection) => *rejection == TransactionRejection::Unavailable,
            Self::Link(rejection) => *rejection == LinkRejection::OpenTransaction,
            Self::UnknownPartition
            | Self::NotLeader
            | Self::FencedLeaderEpoch { .. }
            | Self::UnknownLeaderEpoch { .. }
            | Self::NotEnoughReplicas { .. }
            | Self::NotEnoughReplicasAfterAppend
            | Self::OutcomeUnknown(_)
            | Self::StorageFull(_)
            | Self::StorageFailed(_)
            | Self::Offline(_)
            | Self::Overloaded { .. }
            | Self::SequenceUnconfirmed { .. }
            | Self::OverBudget(_)
            | Self::SchemasUnavailable
            | Self::ShuttingDown => true,
            Self::Invalid(_)
            | Self::Schema(_)
            | Self::InternalTopic
            | Self::TooLarge { .. }
            | Self::BeyondJournal { .. }
            | Self::InvalidTimestamp { .. }
            | Self::TimestampTooOld(..)
            | Self::OutOfOrderSequence { .. }
            | Self::OffsetConflict { .. }
            | Self::ProducerFenced { .. } => false,
        }
    }

    /// Returns the indexes of the records that caused the rejection, if individual records did. The indexes are
    /// zero-based and ascending, and the list may be incomplete.
    pub fn records(&self) -> &[i32] {
        match self {
            Self::Invalid(BatchError::Keyless { indexes }) => indexes,
            Self::Schema(violation) => &violation.records,
            Self::InvalidTimestamp { records, .. } | Self::TimestampTooOld(_, records) => records,
            _ => &[],
        }
    }

    /// Whether the batch is certainly not in the log, and this request will never add it (I26).
    pub fn nothing_appended(&self) -> bool {
        !matches!(self, Self::OutcomeUnknown(_) | Self::NotEnoughReplicasAfterAppend)
    }
}

/// Why a read failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum FetchError {
    /// This broker has no replica of the partition.
    #[error("this broker has no such partition: refresh the metadata")]
    UnknownPartition,
    /// Another broker is the leader, or there is no leader.
    #[error("this broker does not lead the partition: refresh the metadata")]
    NotLeader,
    /// The client's leader epoch is stale.
    #[error("leader epoch {sent} is older than {current}: refresh the metadata")]
    FencedLeaderEpoch {
        /// The leader epoch in the request.
        sent: LeaderEpoch,
        /// This broker's leader epoch.
        current: LeaderEpoch,
    },
    /// The client's leader epoch is newer than this broker's.
    #[error("leader epoch {sent} is newer than this broker's epoch {current}: retry")]
    UnknownLeaderEpoch {
        /// The leader epoch in the request.
        sent: LeaderEpoch,
        /// This broker's leader epoch.
        current: LeaderEpoch,
    },
    /// The offset is outside the log.
    #[error("offset {offset} is out of range: the partition has {start} to {end}")]
    OutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The log start.
        start: Offset,
        /// The offset after the last record.
        end: Offset,
    },
    /// The leader is new and does not yet know what is committed.
    #[error(
        "not available yet: the new leader's high watermark has not reached the start of its epoch, retry"
    )]
    NotAvailable,
    /// The record before the requested offset is no longer in the log.
    #[error(
        "the log was truncated: epoch {epoch} now ends at {end}. Records from that offset on were never acknowledged by all replicas"
    )]
    Truncated {
        /// The largest epoch that the client and this log may share.
        epoch: LeaderEpoch,
        /// The end offset of that epoch in this log.
        end: Offset,
    },
    /// These offsets are corrupt on this replica. For a consumer, this also means that no other replica has them.
    #[error("offsets {from} to {to} (exclusive) are corrupt: {detail}")]
    Damaged {
        /// The first corrupt offset.
        from: Offset,
        /// The first readable offset after the corrupt range.
        to: Offset,
        /// The file and position of the corruption.
        detail: String,
    },
    /// These offsets are corrupt on this replica, and another assigned replica or the remote store may have them.
    #[error(
        "offsets {from} to {to} (exclusive) are corrupt on this replica, and another replica or the remote store may have them: \
         retry, and run `cairn doctor` if this continues"
    )]
    Repairing {
        /// The first corrupt offset.
        from: Offset,
        /// The first readable offset after the corrupt range.
        to: Offset,
        /// Whether only the remote store may have them.
        is_from_store: bool,
    },
    /// The records are not in memory, or the log is blocked on disk I/O. Repeat the read with
    /// [`Residency::MayBlock`](crate::Residency) on a thread that may block.
    #[error("the range is not in memory")]
    WouldBlock,
    /// The records are only in the remote store. Repeat the read through the tier's cache.
    #[error("the records have not arrived from the remote store yet: retry")]
    Tiered,
    /// The read needs something from the remote store that is not available now.
    #[error("{0}")]
    Remote(String),
    /// A file could not be opened or mapped.
    #[error("{0}")]
    Storage(String),
    /// The local replica is offline.
    #[error("the partition is offline: {0}")]
    Offline(String),
}

impl FetchError {
    /// Whether the same read may succeed later.
    pub fn retryable(&self) -> bool {
        !matches!(self, Self::OutOfRange { .. } | Self::Truncated { .. } | Self::Damaged { .. })
    }
}

/// Why opening or closing the replicas failed.
#[derive(Debug, thiserror::Error)]
pub enum ReplicationError {
    /// The store could not be opened.
    #[error("cannot open the partition store: {0}")]
    Open(#[from] OpenError),
    /// The data directory failed.
    #[error(transparent)]
    Failed(#[from] StoreFailure),
    /// The operating system could not create a thread.
    #[error("cannot start an append worker thread: {0}")]
    Thread(Arc<std::io::Error>),
}

/// Returns the operator message for a partition whose log is missing.
pub(crate) fn missing_log(partition: TopicPartition) -> String {
    format!(
        "the log of {partition} was created on this broker and is missing. Restore its data directory and restart the broker. If the directory is lost, `cairn cluster declare-lost` lets the broker copy the log from another replica. Without one, `cairn topic elect-leaders --unclean` restarts the partition with no records"
    )
}
