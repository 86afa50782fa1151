//! Errors of the storage engine: one enum per operation, with a variant for each case that callers distinguish. A
//! failed sync, or a failed write into allocated blocks, puts the directory into a permanent failed state:
//! [`StoreFailure`].

use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_disk::DiskError;
use std::{path::PathBuf, sync::Arc};

/// An unrecoverable I/O error has fenced the directory until the process restarts.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the data directory is fenced until restart: {cause}")]
pub struct StoreFailure {
    /// The first error.
    pub cause: Arc<DiskError>,
}

/// The reason why an append failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AppendError {
    /// The directory is fenced.
    #[error(transparent)]
    Failed(#[from] StoreFailure),
    /// There is no space to roll a segment or to allocate blocks. A retry may succeed.
    #[error("rejected, no space left: {0}")]
    NoSpace(Arc<DiskError>),
    /// The batch exceeds the log's size limit.
    #[error("a batch of {bytes} bytes exceeds the limit of {bytes_max} (max.message.bytes)")]
    TooLarge {
        /// Size of the batch.
        bytes: usize,
        /// The log's limit.
        bytes_max: usize,
    },
    /// The batch exceeds the journal's size limit, which applies regardless of the log's.
    #[error(
        "a batch of {bytes} bytes exceeds this broker's journal limit of {bytes_max} (journal-file-bytes-max, journal-ring-bytes-max)"
    )]
    BeyondJournal {
        /// Size of the batch.
        bytes: usize,
        /// The journal's limit.
        bytes_max: usize,
    },
    /// The sequence number does not follow the producer's last one.
    #[error("producer {producer_id} epoch {producer_epoch} sent sequence {sequence}, expected {expected}")]
    OutOfOrderSequence {
        /// The producer id in the batch.
        producer_id: i64,
        /// The producer epoch in the batch.
        producer_epoch: i16,
        /// The base sequence of the batch.
        sequence: i32,
        /// The next valid sequence number.
        expected: i32,
        /// Whether the log has state for this producer.
        is_known: bool,
    },
    /// The log has a batch from a newer epoch of this producer.
    #[error("producer {producer_id} epoch {producer_epoch} is fenced by epoch {current_epoch}")]
    ProducerFenced {
        /// The producer id in the batch.
        producer_id: i64,
        /// The producer epoch in the batch.
        producer_epoch: i16,
        /// The producer's current epoch.
        current_epoch: i16,
    },
    /// A replicated batch does not continue the log.
    #[error("a batch at {base_offset} (epoch {leader_epoch}) cannot follow log end {log_end}")]
    NotContiguous {
        /// The base offset of the batch.
        base_offset: Offset,
        /// The leader epoch of the batch.
        leader_epoch: LeaderEpoch,
        /// The log end offset.
        log_end: Offset,
    },
    /// The log was deleted, or its offsets are exhausted.
    #[error("the log is closed: {0}")]
    Closed(&'static str),
}

/// The reason why a read failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadError {
    /// The offset is outside `[log start, log end]`.
    #[error("offset {offset} is outside the log's range {start} to {end}")]
    OutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The log start offset.
        start: Offset,
        /// The log end offset.
        end: Offset,
    },
    /// The offsets `[from, to)` are corrupt or missing on this replica.
    #[error("offsets {from} to {to} (exclusive) are damaged in {file} at byte {position}: {detail}")]
    Damaged {
        /// First unreadable offset.
        from: Offset,
        /// First readable offset after the corruption.
        to: Offset,
        /// The segment file.
        file: PathBuf,
        /// Byte position of the corruption in the file.
        position: u64,
        /// Description of the corruption.
        detail: String,
    },
    /// The data is not in memory, or the log is blocked on disk I/O. Repeat the read on a thread that may block.
    #[error("the range is not in memory")]
    WouldBlock,
    /// The file could not be opened or mapped. This does not imply corruption.
    #[error(transparent)]
    Disk(Arc<DiskError>),
    /// The log was deleted.
    #[error("the log is closed")]
    Closed,
}

/// The reason why a truncation, a log start change or a deletion failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TruncateError {
    /// The directory is fenced.
    #[error(transparent)]
    Failed(#[from] StoreFailure),
    /// There is no space to copy the retained part of the segment, or no memory to read it.
    #[error("rejected, no space left: {0}")]
    NoSpace(Arc<DiskError>),
    /// The offset is outside the log.
    #[error("offset {offset} is outside the log's range {start} to {end}")]
    OutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The log start offset.
        start: Offset,
        /// The greatest offset allowed.
        end: Offset,
    },
    /// The log was deleted.
    #[error("the log is closed")]
    Closed,
}

/// The reason why a corrupt segment was not repaired. The log is unchanged.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RepairError {
    /// The directory is fenced.
    #[error(transparent)]
    Failed(#[from] StoreFailure),
    /// There is no space for the new file, or for the checkpoint that records it.
    #[error("rejected, no space left: {0}")]
    NoSpace(Arc<DiskError>),
    /// The supplied batches are not the missing ones. Another replica may have them.
    #[error("the supplied batches do not match the missing ones at offset {offset}: {detail}")]
    Rejected {
        /// The offset of the mismatch.
        offset: Offset,
        /// Description of the mismatch.
        detail: String,
    },
    /// A file could not be opened. This does not imply corruption.
    #[error(transparent)]
    Disk(Arc<DiskError>),
    /// The segment changed concurrently. Restart the repair.
    #[error("the segment changed during the repair")]
    Stale,
    /// The log was deleted, or the store is closed.
    #[error("the log is closed")]
    Closed,
}

impl RepairError {
    /// Returns whether the repair may succeed later, or with batches from another replica.
    pub fn retryable(&self) -> bool {
        !matches!(self, Self::Failed(_) | Self::Closed)
    }
}

/// The reason why a store could not be opened.
#[derive(Clone, Debug, thiserror::Error)]
pub enum OpenError {
    /// An I/O operation failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A file was written by a newer version.
    #[error(
        "{file} has format {found}, this build reads up to {known}: start the newer version on this directory"
    )]
    NewerFormat {
        /// The file with the unsupported format.
        file: PathBuf,
        /// The file's format version.
        found: u32,
        /// The newest format version that this build reads.
        known: u32,
    },
    /// Corruption that recovery cannot work around.
    #[error("{file} is damaged at byte {position}: {detail}")]
    Damaged {
        /// The corrupt file.
        file: PathBuf,
        /// Byte position of the corruption in the file.
        position: u64,
        /// Description of the corruption, and what the operator should do.
        detail: String,
    },
}
