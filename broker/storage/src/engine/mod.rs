//! State shared by all logs of a store.
//!
//! Lock order: a log's `write_lock`, the file removal lock, the checkpoint, the table of logs, a log's state, then
//! any of the small locks (changed logs, files pending deletion, open files, the journal's locks). A thread never locks
//! the states of two logs at once.

pub(crate) mod checkpointer;
pub(crate) mod copy_on_write;
pub(crate) mod deletions;
mod full_disk_warnings;
mod log_core;
mod published_transactions;
pub(crate) mod reserve;
pub(crate) mod torn_writes;
pub(crate) mod work;

pub(crate) use log_core::LogCore;

use crate::{
    AppendError, CommitDriver, DeletionCause, StoreFailure, StoreOptions, TruncateError,
    journal::{
        BatchLocation, Journal, Queued, Room,
        commits::Commits,
        frame::{Frame, FrameBody},
    },
    options::StoreBug,
    segment::files::SegmentFiles,
    state::{LogState, checkpoint::Checkpoint},
};
use cairn_base::{
    ages::Ages,
    clock::{Monotonic, SharedClock},
    ids::LogId,
    levels::AtomicLevel,
};
use cairn_disk::{DiskError, DiskErrorKind, DiskResult};
use checkpointer::{CheckpointStep, Checkpointer};
use deletions::PendingDeletion;
use full_disk_warnings::DiskFullTracker;
use parking_lot::{Mutex, RwLock};
use reserve::Reserve;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};
use torn_writes::TornWrites;
use work::PendingWork;

/// Poll interval while waiting for a sync.
const SYNC_POLL: Duration = Duration::from_micros(200);

/// Back-off after a checkpoint finds no space. During it, retries are left to other threads or the next maintenance
/// round.
pub(crate) const NO_SPACE_BACKOFF: Duration = Duration::from_secs(1);

/// State shared by a store's handles and logs.
pub(crate) struct Engine {
    pub(crate) files: SegmentFiles,
    pub(crate) options: StoreOptions,
    /// The level whose formats may be written. It can rise at any time, so read it once for each file.
    pub(crate) level: AtomicLevel,
    pub(crate) clock: SharedClock,
    pub(crate) driver: CommitDriver,
    pub(crate) journal: Journal,
    pub(crate) commits: Arc<Commits>,
    pub(crate) reserve: Reserve,
    pub(crate) work: PendingWork,
    pub(crate) torn_writes: TornWrites,
    pub(crate) logs: RwLock<BTreeMap<LogId, Arc<LogCore>>>,
    /// Locked while a checkpoint reads, writes or removes files.
    pub(crate) checkpoint: Mutex<Checkpointer>,
    /// The journal's uncovered bytes from which appends wait for the checkpoint's next step.
    checkpoint_overdue_at: AtomicU64,
    checkpoints_written: AtomicU64,
    /// Whether a batch was appended since the last checkpoint pass began.
    has_new_appends: AtomicBool,
    /// Logs that changed since a checkpoint last captured their state, except those that the current pass still lists.
    dirty_logs: Mutex<BTreeSet<LogId>>,
    /// Deleted logs whose files may still exist.
    deleted: Mutex<BTreeMap<LogId, DeletionCause>>,
    pending_deletions: Mutex<Vec<PendingDeletion>>,
    /// When recovery ended, by [`Clock::now_with_suspend`](cairn_base::clock::Clock::now_with_suspend).
    opened_at: Monotonic,
    closed: AtomicBool,
    /// Cached batch size limit of the journal. Refreshed when a batch exceeds it.
    batch_bytes_max: AtomicUsize,
    /// The largest batch that fits in an existing journal file, as last reported by the journal.
    batch_bytes_now: AtomicUsize,
    /// When the last checkpoint attempt failed for lack of space, if it did.
    checkpoint_failed_at: Mutex<Option<Monotonic>>,
    disk_full: DiskFullTracker,
}

/// The components that recovery opens before it can build an [`Engine`].
pub(crate) struct EngineParts {
    pub(crate) files: SegmentFiles,
    pub(crate) options: StoreOptions,
    pub(crate) clock: SharedClock,
    pub(crate) driver: CommitDriver,
    pub(crate) journal: Journal,
    pub(crate) commits: Arc<Commits>,
    pub(crate) reserve: Reserve,
    pub(crate) checkpoint: Checkpoint,
}

impl Engine {
    /// Creates an engine without logs.
    pub(crate) fn new(parts: EngineParts) -> Self {
        let EngineParts { files, options, clock, driver, journal, commits, reserve, checkpoint } = parts;
        Self {
            files,
            opened_at: clock.now_with_suspend(),
            level: AtomicLevel::new(options.feature_level),
            options,
            clock,
            driver,
            journal,
            commits,
            reserve,
            work: PendingWork::default(),
            torn_writes: TornWrites::default(),
            logs: RwLock::default(),
            deleted: Mutex::new(checkpoint.deleted.clone()),
            checkpoint: Mutex::new(Checkpointer::new(checkpoint)),
            checkpoint_overdue_at: AtomicU64::new(u64::MAX),
            checkpoints_written: AtomicU64::new(0),
            has_new_appends: AtomicBool::new(false),
            dirty_logs: Mutex::default(),
            pending_deletions: Mutex::default(),
            closed: AtomicBool::new(false),
            batch_bytes_max: AtomicUsize::new(0),
            batch_bytes_now: AtomicUsize::new(0),
            checkpoint_failed_at: Mutex::new(None),
            disk_full: DiskFullTracker::default(),
        }
    }

    /// Returns whether a planted bug is enabled. Always `false` without the feature `planted-bugs`.
    pub(crate) fn has_bug(&self, bug: StoreBug) -> bool {
        self.options.planted().is(bug)
    }

    /// Rejects all later appends.
    pub(crate) fn mark_closed(&self) {
        self.closed.store(true, Ordering::Release);
    }

    /// Returns whether the store is closed and rejects appends.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Fences the directory.
    pub(crate) fn fail(&self, cause: DiskError) -> StoreFailure {
        self.journal.fail(cause)
    }

    /// Classifies an I/O error before an append: a full disk rejects the append, and any other error fences the
    /// directory.
    pub(crate) fn append_error(&self, cause: DiskError) -> AppendError {
        match cause.kind {
            DiskErrorKind::NoSpace => self.reject_append(cause),
            _ => AppendError::Failed(self.fail(cause)),
        }
    }

    fn reject_append(&self, cause: DiskError) -> AppendError {
        if self.disk_full.record_rejection(self.clock.now()) {
            tracing::warn!(event = "disk_full", error = %cause, "rejecting appends until disk space is available");
        }
        AppendError::NoSpace(Arc::new(cause))
    }

    /// Returns when an append was last rejected for lack of space.
    pub(crate) fn last_rejected_at(&self) -> Option<Monotonic> {
        self.disk_full.last_rejection()
    }

    /// Records that space was freed, so that the disk no longer counts as full.
    pub(crate) fn forget_rejections(&self) {
        self.disk_full.forget_rejections();
    }

    /// Records that an append was able to allocate disk space.
    pub(crate) fn record_allocation(&self) {
        if self.disk_full.record_success() {
            tracing::info!(
                event = "disk_space_available",
                path = %self.files.path.display(),
                "disk space is available again: accepting appends"
            );
        }
    }

    /// Classifies an I/O error in a truncation: a lack of space or memory rejects the truncation, and any other error
    /// fences the directory.
    pub(crate) fn truncate_error(&self, cause: DiskError) -> TruncateError {
        match cause.kind {
            DiskErrorKind::NoSpace | DiskErrorKind::NoMemory => TruncateError::NoSpace(Arc::new(cause)),
            _ => TruncateError::Failed(self.fail(cause)),
        }
    }

    /// Called before an append allocates space. Fails while the reserve is incomplete, unless appends may use the
    /// reserve.
    pub(crate) fn check_reserve(&self) -> DiskResult<()> {
        if self.options.reserve_for_appends || self.reserve.allows_allocation()? {
            return Ok(());
        }
        Err(self.no_space("the remaining space is reserved for startup, checkpoints and deletions"))
    }

    pub(crate) fn no_space(&self, detail: &str) -> DiskError {
        DiskError {
            kind: DiskErrorKind::NoSpace,
            operation: "append to",
            path: self.files.path.clone(),
            detail: format!("the disk is full: {detail}"),
        }
    }

    /// Prepares a chunk of the journal's next file, if there is space for it. Returns whether more work remains.
    pub(crate) fn prepare(&self) -> Result<bool, StoreFailure> {
        let may_allocate = self.options.reserve_for_appends
            || !self.journal.wants_space()
            || self.reserve.allows_allocation().map_err(|error| self.fail(error))?;
        if may_allocate { self.journal.prepare() } else { Ok(false) }
    }

    /// Waits until the journal can accept an append. The caller must hold no lock.
    ///
    /// If the ring is full, this thread checkpoints and prepares files itself, so the wait ends even without background
    /// maintenance. If that finds no space, the append is rejected when no other thread would make room or a checkpoint
    /// has just failed for lack of space.
    pub(crate) fn wait_for_room(&self, batch_bytes: usize) -> Result<(), AppendError> {
        if batch_bytes > self.batch_bytes_now() && self.exceeded_batch_limit(batch_bytes).is_none() {
            self.wait_for_file(batch_bytes)?;
        }
        if self.is_checkpoint_overdue() {
            self.continue_checkpoint()?;
        }
        while let Room::RingFull = self.journal.wait_for_room()? {
            let made_progress = !self.in_checkpoint_backoff() && self.make_room()?;
            let must_give_up = self.driver == CommitDriver::Stepped || self.in_checkpoint_backoff();
            if !made_progress && must_give_up && matches!(self.journal.wait_for_room()?, Room::RingFull) {
                let cause =
                    self.no_space("the journal's ring is full and there is no space for a checkpoint");
                return Err(self.reject_append(cause));
            }
        }
        Ok(())
    }

    /// Ensures that a journal file can hold the batch, creating one if needed. A queued batch that fits no file would
    /// block every frame after it.
    pub(crate) fn wait_for_file(&self, batch_bytes: usize) -> Result<(), AppendError> {
        loop {
            let bytes_now = self.journal.request_capacity(batch_bytes);
            self.batch_bytes_now.store(bytes_now, Ordering::Relaxed);
            if batch_bytes <= bytes_now {
                return Ok(());
            }
            if !self.prepare()? && self.journal.request_capacity(batch_bytes) < batch_bytes {
                let cause = self.no_space("no journal file is large enough for this batch");
                return Err(self.reject_append(cause));
            }
        }
    }

    /// Continues the checkpoint and the journal's next file until one of them frees space in the ring. Returns `false` if neither
    /// can continue.
    fn make_room(&self) -> Result<bool, StoreFailure> {
        loop {
            let step = self.continue_checkpoint()?;
            let is_preparing = self.prepare()?;
            match step {
                CheckpointStep::Staged if self.journal.is_ring_full() => {}
                CheckpointStep::Idle | CheckpointStep::Rejected => return Ok(is_preparing),
                _ => return Ok(true),
            }
        }
    }

    /// Returns the number of checkpoints written since the store was opened.
    pub(crate) fn checkpoints_written(&self) -> u64 {
        self.checkpoints_written.load(Ordering::Relaxed)
    }

    /// Returns whether a checkpoint recently failed for lack of space. The next maintenance round retries it.
    fn in_checkpoint_backoff(&self) -> bool {
        let checkpoint_failed_at = *self.checkpoint_failed_at.lock();
        checkpoint_failed_at.is_some_and(|at| self.clock.now().since(at) < NO_SPACE_BACKOFF)
    }

    /// Waits until all frames below sequence `below` are durable. If the ring is full, this thread checkpoints and
    /// prepares files itself, so the wait ends even without background maintenance.
    pub(crate) fn wait_synced(&self, below: u64) -> Result<(), StoreFailure> {
        while self.driver == CommitDriver::Thread && self.journal.synced() < below {
            self.journal.request_sync();
            if let Some(failure) = self.journal.failure() {
                return Err(failure);
            }
            if self.journal.is_ring_full() && !self.in_checkpoint_backoff() {
                self.make_room()?;
            }
            self.clock.sleep(SYNC_POLL);
        }
        while !self.journal.wait_synced(below)? {
            if !self.make_room()? {
                // The disk is full. The journal resumes when space is available.
                self.clock.sleep(SYNC_POLL);
            }
        }
        Ok(())
    }

    /// Waits until everything queued so far is durable.
    pub(crate) fn sync(&self) -> Result<(), StoreFailure> {
        self.wait_synced(self.journal.next_sequence())?;
        // Check even if nothing was queued: after a failure, no operation may report success (I33).
        self.journal.failure().map_or(Ok(()), Err)
    }

    /// Publishes a log's locked state to lock-free readers. Notifies the listener if corruption went away because it
    /// was repaired, deleted or truncated, or has become readable again.
    pub(crate) fn publish(&self, core: &LogCore, state: &LogState) {
        if core.publish(state) {
            self.commits.notify_damage_cleared(core.id);
        }
    }

    /// Queues a frame for a log whose state is locked, and marks the log for the next checkpoint.
    pub(crate) fn enqueue(
        &self,
        log: LogId,
        state: &mut LogState,
        body: FrameBody,
    ) -> Result<u64, StoreFailure> {
        let sequence = self.enqueue_frame(log, state, Frame { log, body }.into())?;
        // The frame may find the ring full. After an append, the caller schedules maintenance.
        self.work.wake();
        Ok(sequence)
    }

    /// Queues the frame of a batch that was written to its segment.
    pub(crate) fn enqueue_append(
        &self,
        core: &LogCore,
        state: &mut LogState,
        body: FrameBody,
        location: BatchLocation,
    ) -> Result<u64, StoreFailure> {
        // A marker's outcome is in its record, and replay reads no segment.
        let is_marker = matches!(&body, FrameBody::Append { batch, .. } if batch.header().is_control());
        let in_place_allowed =
            !is_marker && (state.reused_by.is_none() || self.has_bug(StoreBug::InPlaceReused));
        let queued = Queued {
            frame: Frame { log: core.id, body },
            location: in_place_allowed.then_some(location),
            is_awaited: !core.journaled.may_defer_sync(),
        };
        let sequence = self.enqueue_frame(core.id, state, queued)?;
        if let Some(active) = state.segments.last_mut() {
            active.journaled_below = sequence + 1;
        }
        // Read first, so that appending threads do not contend for the cache line.
        if !self.has_new_appends.load(Ordering::Acquire) {
            self.has_new_appends.store(true, Ordering::Release);
        }
        Ok(sequence)
    }

    fn enqueue_frame(&self, log: LogId, state: &mut LogState, frame: Queued) -> Result<u64, StoreFailure> {
        self.mark_dirty(log, state);
        let may_reuse = state.may_reuse_positions_after(&frame.frame.body);
        let sequence = self.journal.enqueue(frame)?;
        state.covers = sequence + 1;
        if may_reuse {
            state.reused_by = Some(sequence);
        }
        Ok(sequence)
    }

    /// Marks the log as changed, for the next checkpoint.
    pub(crate) fn mark_dirty(&self, log: LogId, state: &mut LogState) {
        if !state.dirty {
            state.dirty = true;
            self.dirty_logs.lock().insert(log);
        }
    }

    /// Returns the time since the store was opened or the wall time last jumped.
    pub(crate) fn steady_ms(&self, ages: &Ages) -> i64 {
        let steady_for = self.clock.now_with_suspend().since(self.opened_at).min(ages.steady_for);
        i64::try_from(steady_for.as_millis()).unwrap_or(i64::MAX)
    }

    /// Returns the size of the largest batch that is known to fit in an existing journal file.
    pub(crate) fn batch_bytes_now(&self) -> usize {
        self.batch_bytes_now.load(Ordering::Relaxed)
    }

    /// Returns the journal's batch size limit if `bytes` exceeds it. Does not block for a batch that is known to fit a file.
    pub(crate) fn exceeded_batch_limit(&self, bytes: usize) -> Option<usize> {
        if bytes <= self.batch_bytes_max.load(Ordering::Relaxed).max(self.batch_bytes_now()) {
            return None;
        }
        let bytes_max = self.journal.batch_bytes_max();
        self.batch_bytes_max.store(bytes_max, Ordering::Relaxed);
        (bytes > bytes_max).then_some(bytes_max)
    }

    /// Adds a log to the tables.
    pub(crate) fn insert(&self, logs: &mut BTreeMap<LogId, Arc<LogCore>>, core: &Arc<LogCore>) {
        self.commits.insert(core.id, Arc::clone(&core.journaled));
        logs.insert(core.id, Arc::clone(core));
    }
}
