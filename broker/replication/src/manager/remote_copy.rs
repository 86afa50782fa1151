//! Access to a partition's records in the remote store, for repairs. The tier implements it, because it knows the objects.

use super::Replicas;
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset, TopicPartition};
use cairn_storage::AbortedTransaction;
use std::{ops::Range, sync::atomic::Ordering};

/// Opens the store's copies of partitions.
pub trait RemoteCopies: Send + Sync {
    /// Opens the copy that the newest metadata names. Blocking.
    ///
    /// # Errors
    /// See [`RemoteCopyError`].
    fn open(
        &self,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
    ) -> Result<Box<dyn RemoteCopy>, RemoteCopyError>;
}

/// The records of one manifest. The backup of a compacted log may hold records that compaction has removed from the replicas,
/// but then it also holds the records that superseded them, or the log has those from [`Self::end`] on.
pub trait RemoteCopy {
    /// The exclusive end of its offsets.
    fn end(&self) -> Offset;

    /// Downloads the first part of `offsets`, which must begin before [`Self::end`]. Blocking.
    ///
    /// # Errors
    /// See [`RemoteCopyError`].
    fn read(&self, offsets: Range<Offset>) -> Result<RemoteBatches, RemoteCopyError>;
}

/// Everything that the store has from the first requested offset up to `next_offset`.
#[derive(Clone, Debug)]
pub struct RemoteBatches {
    /// Whole batches, with the leader epochs that they have in the log.
    pub batches: Bytes,
    /// The first offset of the next read.
    pub next_offset: Offset,
    /// Includes every aborted transaction that overlaps the batches.
    pub aborted: Vec<AbortedTransaction>,
}

/// Why the store supplied no records.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RemoteCopyError {
    /// The store has no intact copy of the first requested offsets.
    #[error("{detail}")]
    Absent {
        /// Where it may have records again.
        end: Offset,
        /// The reason.
        detail: String,
    },
    /// The store may have the records, but this broker cannot read them now.
    #[error("{0}")]
    Unreadable(String),
}

impl Replicas {
    /// Makes the store a source of repairs, and starts a round of them. Only the first call has an effect. Never blocks.
    pub fn set_remote_copies(&self, copies: Box<dyn RemoteCopies>) {
        if self.inner.remote_copies.set(copies).is_ok() {
            self.inner.shared.tiers.repairs_from_store.store(true, Ordering::Relaxed);
            // Wake the repair task, but leave the count of corrupt ranges as it is.
            self.inner.table.damage_events.send_modify(|_| {});
        }
    }

    /// Whether this broker has a store. Never blocks.
    pub fn has_remote_copies(&self) -> bool {
        self.inner.remote_copies.get().is_some()
    }

    /// See [`RemoteCopies::open`].
    ///
    /// # Errors
    /// `Unreadable` also if this broker has no store.
    pub fn remote_copy(
        &self,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
    ) -> Result<Box<dyn RemoteCopy>, RemoteCopyError> {
        let missing = || RemoteCopyError::Unreadable("`remote-store` is not set on this broker".into());
        self.inner.remote_copies.get().ok_or_else(missing)?.open(partition, leader_epoch)
    }

    /// Whether a shutdown has begun, which must not wait for the store. Never blocks.
    pub fn is_stopping(&self) -> bool {
        self.inner.stopping.load(Ordering::Acquire)
    }
}
