//! The storage engine of one directory: many logs, one journal, one checkpoint. Plain blocking code without a runtime.
//!
//! ```text
//!  Log::append ─► segment file (written, buffered, or staged until its commit group; readers use its map)
//!        └──────► Journal::enqueue ─► writer thread: gather ─► one aligned write ─► one sync ─► durable ends advance
//!  Store::maintain ─► checkpoint: segments fdatasync'd ─► checkpoint file ─► journal files recycled; retention; files prepared
//!  Store::open ─► checkpoint ─► journal tail replayed ─► new journal file generation started
//! ```
//!
//! Invariants:
//! * `durable ≤ log end`. The durable offset is what the journal has synced. Only truncation lowers it.
//! * A log's segments hold contiguous record batches, and zeros after the published end.
//! * Published bytes never change while a reader may hold them. A truncation then copies the prefix that it keeps.
//! * Startup scans no segment. The checkpoint and the journal determine each log's end, apart from batches that were not
//!   synced yet.
//! * After a failed sync, or a failed write into allocated blocks, the store appends and acknowledges nothing more.

mod decode;
mod delay;
mod engine;
pub mod error;
#[doc(hidden)]
pub mod fuzz;
mod journal;
mod load;
mod log;
mod maintenance;
pub mod options;
mod recovery;
mod segment;
mod state;
mod status;
mod store;
mod store_set;
mod verify;

#[cfg(test)]
mod tests;

pub use delay::{DelayMean, DelayProbe};
pub use error::{AppendError, OpenError, ReadError, RepairError, StoreFailure, TruncateError};
pub use journal::SyncStats;
pub use load::{DiskLimit, DiskLoad};
pub use log::{
    CompactionPause, Log, MissingRange, Repair, Residency, STAGED_APPEND_BYTES_MAX, SegmentSummary,
    TransactionalProducer, UploadRange, Urgency,
};
pub use maintenance::MaintenanceJob;
pub use options::{
    CompactionOptions, CompactorOptions, JournalOptions, LogOptions, ScrubOptions, StoreOptions,
    WriteBufferOptions,
    setup::{CommitDriver, StoreSetup},
};
pub use state::arrival::arrival_of_stored;
pub use state::cleaning::{Cleaning, ForcedCompaction};
pub use state::producers::ProducerInfo;
pub use state::transactions::{AbortedTransaction, OpenTransaction};
pub use status::{
    CompactionStatus, DamagedRange, DirectoryStatus, RecoveryReport, ScrubStatus, StoreStatus, VerifyDamage,
    VerifyProgress, VerifyReport,
};
pub use store::{Store, purge::Purge};
pub use store_set::{ExtraStore, StoreSet};
pub use verify::verify;

use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, LogId, Offset};

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Offset of the batch's first record; for a duplicate the original one.
    pub base_offset: Offset,
    /// Exclusive end of the batch: an acknowledgement waits until the high watermark has reached it.
    pub end_offset: Offset,
    /// The append time stamped into the batch, if the topic wants one.
    pub append_time_ms: Option<i64>,
    /// Whether this batch was already in the log (idempotent producers); nothing was appended then.
    pub duplicate: bool,
}

/// Consecutive complete batches from one segment.
#[derive(Clone, Debug)]
pub struct ReadRun {
    /// Whole batches, contiguous; the first one contains the wanted offset. Empty when there is nothing below the bound.
    pub bytes: Bytes,
    /// Offset to continue from: the end of the last batch of `bytes`, or the wanted offset if empty.
    pub next_offset: Offset,
    /// When the batches arrived; `None` if there are none.
    pub arrival: Option<cairn_record::Arrival>,
}

/// The result of a timestamp lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampedOffset {
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp.
    pub timestamp_ms: i64,
    /// The leader epoch of its batch.
    pub leader_epoch: LeaderEpoch,
}

/// Why a log start advanced or a log was removed. The journal records the cause of every deletion (I38).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletionCause {
    /// The retention limit on size or age was exceeded.
    Retention,
    /// An operator's request.
    DeleteRecords,
    /// The topic was deleted.
    TopicDelete,
    /// A snapshot covers the records (metadata log only).
    Snapshot,
    /// The partition was reassigned to other brokers, or the records no longer belong to the partition.
    Moved,
}

impl DeletionCause {
    /// Returns the code that journal frames and checkpoints store.
    fn code(self) -> u8 {
        match self {
            Self::Retention => 1,
            Self::DeleteRecords => 2,
            Self::TopicDelete => 3,
            Self::Snapshot => 4,
            Self::Moved => 5,
        }
    }

    fn from_code(code: u8) -> Option<Self> {
        let all = [Self::Retention, Self::DeleteRecords, Self::TopicDelete, Self::Snapshot, Self::Moved];
        all.into_iter().find(|cause| cause.code() == code)
    }
}

/// Receives store events. The journal's writer thread calls it after a write or a sync, so methods must be short, must
/// not block, and may take only partition locks.
pub trait StoreListener: Send + Sync + 'static {
    /// Reports lower bounds for written offsets, one entry per log. Covers only logs that track them
    /// ([`Log::track_written`]).
    fn written_advanced(&self, _advances: &[(LogId, Offset)]) {}
    /// Reports lower bounds for durable offsets, one entry per log.
    fn durable_advanced(&self, advances: &[(LogId, Offset)]);
    /// [`Log::is_creation_synced`] has become true.
    fn creation_synced(&self, _log: LogId) {}
    /// A read or the scrubber found offsets that this replica cannot serve (see [`Log::first_damaged`]). Called by the
    /// thread that found them, so it must not take a lock that any thread holds while reading.
    fn damage_found(&self, _log: LogId, _range: &DamagedRange) {}
    /// Some or all corruption was repaired, deleted or truncated, or became readable again. Must not take a lock that
    /// any thread holds while accessing a log.
    fn damage_cleared(&self, _log: LogId) {}
    /// [`Log::checkpointed_compacted_to`] or [`Log::floor_wanted`] may have changed. Called by the thread that compacts or
    /// writes a checkpoint, without the log's state locked.
    fn cleaning_changed(&self, _log: LogId) {}
    /// The directory is fenced from now on.
    fn store_failed(&self, failure: &StoreFailure);
}
