//! Requests to a partition and their responses. Responses are non-blocking callbacks, so a request needs no task or
//! channel.

use crate::{DeleteRecordsError, ProduceError};
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset, TopicPartition};
use cairn_record::{Batch, DecompressLimit, import::SourceBatches};

/// When a batch is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// Once the high watermark covers the batch.
    All,
    /// Once the leader's own durable end covers it.
    Leader,
    /// Immediately after the append. Errors are still reported.
    None,
}

/// One batch for one partition.
#[derive(Debug)]
pub struct ProduceRequest {
    /// The partition to append to.
    pub partition: TopicPartition,
    /// The leader epoch that the client knows.
    pub leader_epoch: Option<LeaderEpoch>,
    /// When to acknowledge the batch.
    pub acks: Acks,
    /// Exactly one record batch, as received.
    pub batch: Bytes,
}

/// The result of a successful append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Produced {
    /// Offset of its first record; the original one for a duplicate.
    pub base_offset: Offset,
    /// The offset after its last record.
    pub end_offset: Offset,
    /// The append time, if the topic uses `LogAppendTime`.
    pub append_time_ms: Option<i64>,
    /// The partition's first offset.
    pub log_start: Offset,
    /// The epoch it was appended in.
    pub leader_epoch: LeaderEpoch,
}

/// Called exactly once, on any thread. It must not block or call back into
/// [`Replicas`](crate::Replicas). A partition's successes arrive in offset order, but errors may overtake them.
pub type OnProduced = Box<dyn FnOnce(Result<Produced, ProduceError>) + Send>;

/// Follows one batch through its leader, for tracing. The calls come in this order and stop early if the batch fails or is
/// acknowledged before it is synced. The rules of [`OnProduced`] apply.
pub trait ProduceObserver: Send + Sync {
    /// An append worker has taken the batch from its queue.
    fn dequeued(&self);
    /// The batch is valid. This call is on the append worker, so it may decode the records.
    fn validated(&self, batch: &Batch, limit: DecompressLimit);
    /// The batch is in the leader's log.
    fn appended(&self);
    /// The leader's own copy counts towards the high watermark.
    fn synced(&self);
}

/// What one fetch from a link's source adds to one partition.
#[derive(Clone, Debug)]
pub struct ImportRequest {
    /// The partition to append to.
    pub partition: TopicPartition,
    /// The leader epoch that the client knows.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The name of the topic's link.
    pub link: String,
    /// The offset at which the log must end. Any other end is a [`ProduceError::OffsetConflict`].
    pub expected_end: Offset,
    /// The source's log start.
    pub log_start: Offset,
    /// The fetched batches.
    pub source: SourceBatches,
}

/// The result of a successful import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Imported {
    /// The log end, which is committed.
    pub end: Offset,
    /// No batch was appended, because the log start had to move first. The log now reaches the source's start.
    pub is_deferred: bool,
}

/// Called exactly once. The rules of [`OnProduced`] apply.
pub type OnImported = Box<dyn FnOnce(Result<Imported, ProduceError>) + Send>;

/// Called exactly once, with the new log start once that is durable. The rules of [`OnProduced`] apply.
pub type OnDeleted = Box<dyn FnOnce(Result<Offset, DeleteRecordsError>) + Send>;

/// Wakes a fetcher that waits on many partitions, with one token per partition.
pub trait FetchWaker: Send + Sync {
    /// The partition with this token may have records or an error to return. Must not block or call back into
    /// [`Replicas`](crate::Replicas).
    fn wake(&self, token: u64);
}
