//! Planted bugs, which show that the checkers detect them. Without the feature `planted-bugs`, [`Planted`] is empty and
//! every check is constant `false`, so the compiler removes the faulty code.

use super::StoreOptions;

/// A deliberate bug. Only a build with the feature `planted-bugs` can enable one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreBug {
    /// A truncation queues a frame that has no effect.
    TruncateNotJournaled,
    /// Compaction removes replaced segments immediately instead of after a checkpoint records the swap.
    ReplacedRemovedEarly,
    /// Compaction swaps in its output without syncing it.
    CompactedNotSynced,
    /// A repair accepts the supplied batches whatever their offsets.
    RepairUnchecked,
    /// Compaction occasionally drops the last record of a key.
    LastOfKeyDropped,
    /// The segment of an in-place batch is not synced.
    InPlaceNotSynced,
    /// The directory entry of an in-place batch's segment is not synced.
    InPlaceDirNotSynced,
    /// A batch is kept in place at a position where recovery may rewrite an older batch.
    InPlaceReused,
    /// Recovery trusts a deferred frame without reading its batch.
    DeferredNotVerified,
    /// Recovery accepts a deferred frame without syncing its batch.
    DeferredNotSyncedAtStartup,
    /// The journal's sync does not cover the segments of deferred frames.
    DeferredNotSynced,
    /// The logs of an outdated data directory are not marked as suspect.
    OutdatedDirectoryTrusted,
    /// A missing data directory counts as lost, so the broker rebuilds its logs in any other.
    MissingDirectoryForgotten,
    /// A data directory that missed a startup counts as outdated, although the broker left its replicas alone.
    ReturnedDirectoryDistrusted,
    /// A follower's backlog is treated as durable in its segment without a sync.
    BacklogNotSynced,
    /// Syncing a segment does not flush its direct I/O write buffer.
    WriteBufferNotSynced,
    /// The log caches four batches per idempotent producer instead of five.
    FourBatchesKnown,
    /// A transaction stops holding back the last stable offset when its marker is appended.
    StableAtMarkerAppend,
    /// A checkpoint omits the aborted transactions.
    AbortedNotCheckpointed,
    /// A truncation keeps the state of the transactions that it removes.
    TransactionsKeptByTruncation,
    /// Compaction lets an aborted record supersede earlier ones.
    AbortedSupersedes,
    /// The appends that end a transaction may not use the reserve.
    ReserveDeniedToTransactions,
    /// Retention measures a segment's age from its records' timestamps.
    AgesByTimestamps,
    /// A compacted file is installed although its source segments have changed.
    ChangedSourcesReplaced,
}

/// The planted bug that a store has enabled, if any.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Planted {
    #[cfg(feature = "planted-bugs")]
    bug: Option<StoreBug>,
}

impl Planted {
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn is(self, bug: StoreBug) -> bool {
        self.bug == Some(bug)
    }

    #[cfg(not(feature = "planted-bugs"))]
    pub(crate) const fn is(self, _bug: StoreBug) -> bool {
        false
    }
}

#[cfg(not(feature = "planted-bugs"))]
const _: () = assert!(size_of::<Planted>() == 0);

impl StoreOptions {
    pub(crate) fn planted(&self) -> Planted {
        Planted {
            #[cfg(feature = "planted-bugs")]
            bug: self.planted_bug,
        }
    }
}
