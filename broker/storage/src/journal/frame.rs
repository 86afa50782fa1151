//! Journal records. A frame fully describes one change to one log: replaying frames in order from a checkpoint, even
//! twice, produces the same logs.

use crate::DeletionCause;
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, LogId, Offset};
use cairn_record::{BatchHeader, StampedBatch};

/// On-disk codes of the frame kinds. Startup fails on an unlisted code. 7 is reserved for compaction
/// (replace-segments).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum FrameKind {
    /// A batch is appended.
    Append = 1,
    /// The log is truncated.
    Truncate = 2,
    /// The log start offset advances.
    LogStart = 3,
    /// A log is created in this directory.
    Create = 4,
    /// A log is deleted.
    Delete = 5,
    /// A leader epoch begins.
    Epoch = 6,
    /// A follower's log is reset to the leader's log start offset.
    Reset = 8,
    /// A sync marker: all earlier frames were synced.
    Synced = 9,
    /// A batch is appended that was already durable in its segment.
    InPlace = 10,
    /// A batch is appended that is written to its segment, and becomes durable with the next sync.
    Deferred = 11,
    /// The high watermark has advanced. Needs feature level 5.
    HighWatermark = 12,
}

/// One change to one log.
#[derive(Clone, Debug)]
pub(crate) struct Frame {
    /// The log that changes, or `LogId(0)` for `Synced`.
    pub log: LogId,
    /// The kind of change and its data.
    pub body: FrameBody,
}

/// The change that a frame records.
#[derive(Clone, Debug)]
pub(crate) enum FrameBody {
    /// A batch and its location. Replay rewrites the batch there unconditionally.
    Append {
        /// Base offset of the segment, which this batch may be the first of.
        segment_base: Offset,
        /// Byte position in the segment.
        position: u64,
        /// The batch as stored in the segment.
        batch: StampedBatch,
    },
    /// A batch that is stored only in its segment. Replay only updates the log's state.
    InPlace {
        /// Base offset of the segment, which this batch may be the first of.
        segment_base: Offset,
        /// Byte position in the segment.
        position: u64,
        /// The batch's header as stored in the segment.
        header: BatchHeader,
        /// Whether the batch may have been unsynced when this frame was written.
        is_deferred: bool,
    },
    /// Removes everything at or above an offset.
    Truncate {
        /// The new log end offset.
        end: Offset,
        /// Bytes retained of the last non-empty segment.
        position: u64,
        /// A producer snapshot at `end` if the log is truncated to its start, because no batches remain to rebuild
        /// producer state from. Empty otherwise.
        producers: Bytes,
    },
    /// Removes everything below an offset.
    LogStart {
        /// The new log start offset.
        start: Offset,
        /// The reason for the deletion.
        cause: DeletionCause,
    },
    /// Removes everything. The log continues at the leader's log start offset, which is at or after the old end.
    Reset {
        /// The new log start and end offset.
        start: Offset,
        /// The reason why the leader deleted the older records.
        cause: DeletionCause,
        /// The leader's state of producers that wrote below `start`, as a producer snapshot at that offset.
        producers: Bytes,
    },
    /// Creates an empty log.
    Create {
        /// The first offset of the log.
        start: Offset,
    },
    /// Deletes the log. If its partition returns to this broker, another `Create` frame starts a new log with the same
    /// id.
    Delete {
        /// The reason for the deletion.
        cause: DeletionCause,
    },
    /// A leader epoch begins.
    Epoch {
        /// The new leader epoch.
        epoch: LeaderEpoch,
        /// The log end offset when the epoch began.
        start: Offset,
    },
    /// The high watermark has advanced.
    HighWatermark {
        /// The records below this offset are committed.
        offset: Offset,
    },
    /// A sync marker. It changes no log and proves that all earlier frames were synced.
    Synced,
}

pub(super) fn is_append(frame: &Frame) -> bool {
    matches!(frame.body, FrameBody::Append { .. } | FrameBody::InPlace { .. })
}
