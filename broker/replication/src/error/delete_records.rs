//! The errors of a request to delete records.

use cairn_base::ids::Offset;
use cairn_metadata::Command;

/// Why a request to delete records failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DeleteRecordsError {
    /// This broker has no replica of the partition.
    #[error("this broker has no such partition: refresh the metadata")]
    UnknownPartition,
    /// Another broker is the leader, or there is no leader.
    #[error("this broker does not lead the partition: refresh the metadata")]
    NotLeader,
    /// The leader does not know yet what its predecessor has committed.
    #[error("the partition has a new leader, which does not know the high watermark yet: retry")]
    NewLeader,
    /// The partition is tiered, so the metadata must record its new start first. Nothing was deleted.
    #[error("the metadata has not recorded the tiered partition's new start yet: retry")]
    Tiered {
        /// The command for the caller to propose.
        command: Box<Command>,
        /// The offset with which to repeat the request, once this broker has applied the command.
        before: Option<Offset>,
    },
    /// A transaction without a committed marker has records below the offset.
    #[error(
        "cannot delete the records from offset {first_offset} to {offset}, because a transaction is open there: retry when it has ended, or abort it (cairn transaction list)"
    )]
    OpenTransaction {
        /// The requested offset, or the high watermark.
        offset: Offset,
        /// Where the transaction begins. Earlier records can be deleted.
        first_offset: Offset,
    },
    /// The offset is above the high watermark.
    #[error("offset {offset} is out of range: the allowed range is {start} to {high_watermark}")]
    OutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The log start.
        start: Offset,
        /// The greatest offset allowed.
        high_watermark: Offset,
    },
    /// The leader has deleted the records, but the ISR is below its minimum. A replica that still has them may become
    /// the next leader.
    #[error(
        "the leader has deleted the records, but they may reappear after a leader change, because only {in_sync} of the required {min_isr} replicas (min.insync.replicas) are in sync: retry when more are"
    )]
    NotEnoughReplicas {
        /// Size of the ISR.
        in_sync: usize,
        /// The minimum ISR size.
        min_isr: u32,
    },
    /// The topic is only compacted, so it keeps the newest value of each key at any offset.
    #[error(
        "the topic keeps the newest record of each key (cleanup.policy=compact): send records without a value to delete keys, or set cleanup.policy=compact,delete"
    )]
    CompactOnly,
    /// The data directory has failed and is fenced. It is unknown whether the log start will have moved after a
    /// restart.
    #[error("{0}")]
    StorageFailed(String),
    /// There is no disk space to record the deletion.
    #[error("deletion rejected, no space left: {0}")]
    StorageFull(String),
    /// The local replica is offline.
    #[error("the partition is offline: {0}")]
    Offline(String),
    /// The append queue is full.
    #[error("append queue is full ({waiting} requests); retry later")]
    Overloaded {
        /// Number of queued requests.
        waiting: usize,
    },
    /// The broker is shutting down.
    #[error("the broker is shutting down: reconnect")]
    ShuttingDown,
}

impl DeleteRecordsError {
    /// Whether the same request may succeed later.
    pub fn retryable(&self) -> bool {
        !matches!(self, Self::OutOfRange { .. } | Self::OpenTransaction { .. } | Self::CompactOnly)
    }
}
