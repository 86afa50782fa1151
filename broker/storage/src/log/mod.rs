//! The public handle of one log. All methods take `&self`, and an internal lock serializes changes. Start and end
//! offsets are mirrored in atomics, so reading them never blocks.
//!
//! The lock's holder may be blocked on disk I/O, so async threads never wait for it. Reads return `WouldBlock`, and other
//! callers check `Log::is_blocked` first.

mod append;
mod cleaning;
mod damage;
mod follow;
mod gaps;
mod producers;
mod read;
mod rebuild;
mod repair;
pub(crate) mod rewrite;
mod stage;
mod start;
mod timestamps;
mod transactions;
mod truncate;
mod upload;

use crate::{
    DamagedRange, LogOptions, ProducerInfo, StoreFailure,
    engine::{Engine, LogCore},
    journal::frame::FrameBody,
    state::load,
};
use cairn_base::{
    ids::{LeaderEpoch, LogId, Offset},
    levels::{Feature, FeatureLevel},
};
use std::{sync::Arc, time::Duration};

pub use cleaning::CompactionPause;
pub use follow::Urgency;
pub(crate) use gaps::GapChecksums;
pub(crate) use read::ReadPlan;
pub(crate) use rebuild::rebuild_producers;
pub use repair::{MissingRange, Repair};
pub use stage::STAGED_APPEND_BYTES_MAX;
pub(crate) use start::RECENT_PRODUCERS_MAX;
pub use transactions::TransactionalProducer;
pub(crate) use truncate::{truncate_index, truncation_point};
pub use upload::{SegmentSummary, UploadRange};

/// A lock that stays taken for this long is held by a thread that waits for the disk.
const BLOCKED_AFTER: Duration = Duration::from_millis(500);

/// Whether a read may touch pages that are not in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Residency {
    /// The data must be in memory. Otherwise, or if the log is blocked on disk I/O, the read returns
    /// [`ReadError::WouldBlock`](crate::ReadError::WouldBlock).
    Required,
    /// The calling thread may block on disk I/O.
    MayBlock,
}

/// A handle to one log. Cheap to clone.
#[derive(Clone)]
pub struct Log {
    engine: Arc<Engine>,
    core: Arc<LogCore>,
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let id = self.id();
        let start = self.start();
        let end = self.end();
        f.debug_struct("Log")
            .field("id", &id)
            .field("start", &start)
            .field("end", &end)
            .finish_non_exhaustive()
    }
}

impl Log {
    pub(crate) fn new(engine: Arc<Engine>, core: Arc<LogCore>) -> Self {
        Self { engine, core }
    }

    /// Returns the log's id.
    pub fn id(&self) -> LogId {
        self.core.id
    }

    /// Returns the feature level of the log's store. Takes no lock.
    pub fn level(&self) -> FeatureLevel {
        self.engine.level.get()
    }

    /// Returns the failure that fenced the log's directory, if any. Takes no lock.
    pub fn failure(&self) -> Option<StoreFailure> {
        self.engine.journal.failure()
    }

    /// Waits until everything queued in the log's store is synced.
    ///
    /// # Errors
    /// The directory is fenced.
    pub fn sync(&self) -> Result<(), StoreFailure> {
        self.engine.sync()
    }

    /// Returns the current limit of a commit group: about what the disk commits in 20 ms. Takes no lock.
    pub fn group_bytes(&self) -> usize {
        self.engine.journal.monitor().group_bytes()
    }

    /// Returns whether busy writers should wait. They leave the last third of the journal's queue to sparse ones.
    pub fn is_queue_full(&self) -> bool {
        self.engine.journal.is_queue_full()
    }

    /// Replaces the log's options, effective from the next append.
    pub fn set_options(&self, options: LogOptions) {
        let mut state = self.core.state.lock();
        let is_compacted = options.compaction.is_some();
        self.core.journaled.set_sync_immediately(options.syncs_immediately);
        state.options = options;
        self.engine.schedule_segment_erasure(self.core.id, &state);
        if is_compacted {
            self.engine.work.schedule_compaction(self.core.id);
        }
    }

    /// Returns the log start offset, the first that can be read. Takes no lock.
    pub fn start(&self) -> Offset {
        load(&self.core.start)
    }

    /// Returns the log end offset (exclusive). Takes no lock.
    pub fn end(&self) -> Offset {
        load(&self.core.end)
    }

    /// Returns the exclusive end of what the journal has synced. Takes no lock.
    pub fn durable(&self) -> Offset {
        self.core.journaled.durable()
    }

    /// Returns whether the log still exists after a crash. Takes no lock.
    pub fn is_creation_synced(&self) -> bool {
        !self.core.journaled.is_new()
    }

    /// Returns the exclusive end of what the journal has written, if enabled with [`Log::track_written`]. Records below
    /// it survive a process crash. At least [`Log::durable`]. Takes no lock.
    pub fn written(&self) -> Offset {
        self.core.journaled.written()
    }

    /// Sets whether [`Log::written`] runs ahead of [`Log::durable`] and is reported to the listener. If enabled, a sync
    /// that nothing else waits for may be deferred by up to 200 ms.
    pub fn track_written(&self, enabled: bool) {
        self.engine.commits.track_written(self.core.id, enabled);
    }

    /// Returns the first offset that this replica is known to be unable to serve. The replica does not count as holding
    /// anything at or above it. Takes no lock. [`StoreListener::damage_found`](crate::StoreListener::damage_found)
    /// reports new corruption.
    pub fn first_damaged(&self) -> Option<Offset> {
        Some(load(&self.core.first_damaged)).filter(|first| first.get() < i64::MAX)
    }

    /// Returns the size of the log's batches in bytes, counting whole segments.
    pub fn size_bytes(&self) -> u64 {
        self.core.state.lock().size_bytes()
    }

    /// Returns the base offset of the first segment with writes that await a checkpoint. The checkpoint may take corruption there
    /// for a failed write, and fence the directory. May block.
    pub fn first_unsynced_segment(&self) -> Option<Offset> {
        let state = self.core.state.lock();
        state.segments.iter().find(|segment| !segment.writes.is_empty()).map(|segment| segment.base)
    }

    /// Begins leader epoch `epoch` at the log end. Updates the epoch cache immediately, and queues the epoch's frame
    /// before the next append. Does nothing unless `epoch` is above the latest epoch.
    pub fn begin_epoch(&self, epoch: LeaderEpoch) {
        let _write_guard = self.core.write_lock.lock();
        let mut state = self.core.state.lock();
        let end = state.end;
        if !state.closed && state.latest_epoch().is_none_or(|latest| latest < epoch) {
            state.epochs.assign(epoch, end);
            state.epoch_frame_due = true;
        }
    }

    /// Returns whether the holder of the log's lock appears to be blocked on disk I/O (a space allocation or a file
    /// copy). Any method that takes the lock would then block too, so callers that must not block check this first.
    pub fn is_blocked(&self) -> bool {
        self.core.try_lock_state().is_none()
    }

    /// Like [`Log::is_blocked`], for a caller that changes the log and can wait up to `timeout` for each of its two locks.
    pub fn stays_blocked_for(&self, timeout: std::time::Duration) -> bool {
        let write_guard = self.core.write_lock.try_lock_for(timeout);
        write_guard.is_none() || self.core.state.try_lock_for(timeout).is_none()
    }

    /// Returns the log's largest epoch that is not above `epoch`, and that epoch's end offset.
    pub fn end_offset_for(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let state = self.core.state.lock();
        state.epochs.end_offset_for(epoch, state.end)
    }

    /// Returns the leader epoch of the record before `offset`, if the log has that offset.
    pub fn epoch_before(&self, offset: Offset) -> Option<LeaderEpoch> {
        let state = self.core.state.lock();
        (state.start < offset && offset <= state.end)
            .then(|| state.epochs.epoch_at(Offset(offset.get() - 1)))?
    }

    /// Removes epochs that began at the log end and have no records, because a follower's next records may be from an
    /// earlier epoch. Returns the epoch of the last record, if known.
    pub fn trim_epochs(&self) -> Option<LeaderEpoch> {
        let mut state = self.core.state.lock();
        let end = state.end;
        if state.epochs.latest().is_some_and(|latest| latest.start >= end) {
            state.epochs.truncate_from_end(end);
            state.epoch_frame_due = false;
            self.engine.mark_dirty(self.core.id, &mut state);
        }
        state.latest_epoch()
    }

    pub(crate) fn is_in(&self, engine: &Arc<Engine>) -> bool {
        Arc::ptr_eq(&self.engine, engine)
    }

    /// Returns the latest leader epoch that has begun.
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.core.state.lock().latest_epoch()
    }

    /// Records the high watermark for the next checkpoint to store. Returns `false` if the caller must try again, because the log
    /// is blocked on its disk.
    pub fn record_high_watermark(&self, high_watermark: Offset) -> bool {
        let Some(mut state) = self.core.state.try_lock_for(BLOCKED_AFTER) else { return false };
        state.set_high_watermark(high_watermark);
        if self.core.transactions.has_unstable() {
            state.prune_transactions();
            self.core.transactions.publish(&state);
        }
        true
    }

    /// Queues the recorded high watermark for the journal, so that it survives a crash without a checkpoint. Returns `false` if
    /// the caller must try again, because the journal is full or the log is blocked or being truncated. Needs feature level 5.
    pub fn try_journal_high_watermark(&self) -> bool {
        let engine = &*self.engine;
        let Some(mut state) = self.core.try_lock_state() else { return false };
        if state.closed || self.failure().is_some() || !self.level().allows(Feature::ComparedLogs) {
            return true;
        }
        let body = FrameBody::HighWatermark { offset: state.high_watermark };
        state.truncating.is_none()
            && !engine.journal.is_ring_full()
            && engine.enqueue(self.core.id, &mut state, body).is_ok()
    }

    /// Returns the high watermark recovered when the store was opened, at most the log end.
    pub fn stored_high_watermark(&self) -> Offset {
        load(&self.core.stored_high_watermark)
    }

    /// Returns the producers that this log has state for, by ascending id. May wait for an append that is blocked on
    /// disk I/O.
    pub fn producers(&self) -> Vec<ProducerInfo> {
        self.core.state.lock().producers.describe()
    }

    /// Returns the ranges that cannot be read from this replica, in ascending order.
    pub fn damaged_ranges(&self) -> Vec<DamagedRange> {
        self.core.state.lock().damaged.clone()
    }
}
