//! State shared by all logs of a store.
//!
//! Lock order: a log's `write_lock` lock, the file removal lock, the checkpoint, the table of logs, a log's state, then
//! any of the small locks (changed logs, files pending deletion, open files, the journal's locks). A thread never locks
//! the states of two logs at once.

pub(crate) mod checkpointer;
pub(crate) mod clock_errors;
pub(crate) mod clock_watch;
pub(crate) mod copy_on_write;
pub(crate) mod full_disk_warnings;
pub(crate) mod reserve;
pub(crate) mod try_lock;

use crate::{
    AppendError, CommitDriver, DeletionCause, StoreFailure, StoreOptions, TruncateError,
    journal::{
        BatchLocation, Journal, Queued, Room,
        commits::{Commits, JournaledEnds},
        frame::{Frame, FrameBody},
    },
    maintenance::{Maintenance, compact::Compactor, scrub::Scrubber},
    segment::{files::SegmentFiles, layout::LogFile},
    state::{LogState, checkpoint::Checkpoint, cleaning::CleaningOffsets},
};
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::{LogId, Offset},
    levels::AtomicLevel,
};
use cairn_disk::{DiskError, DiskErrorKind, DiskResult};
use clock_watch::ClockWatch;
use full_disk_warnings::DiskFullTracker;
use parking_lot::{Mutex, RwLock};
use reserve::Reserve;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

/// Poll interval while waiting for a sync.
const SYNC_POLL: Duration = Duration::from_micros(200);

/// Back-off after a checkpoint finds no space. During it, retries are left to other threads or the next maintenance
/// round.
pub(crate) const NO_SPACE_BACKOFF: Duration = Duration::from_secs(1);

/// One log, shared by its handles.
pub(crate) struct LogCore {
    pub(crate) id: LogId,
    /// Copies of the state's start and end offsets, for lock-free reads.
    pub(crate) start: AtomicI64,
    pub(crate) end: AtomicI64,
    /// The first corrupt offset, or `i64::MAX` if there is none.
    pub(crate) first_damaged: AtomicI64,
    pub(crate) journaled: Arc<JournaledEnds>,
    pub(crate) cleaning: CleaningOffsets,
    /// The high watermark recovered when the store was opened.
    pub(crate) stored_high_watermark: AtomicI64,
    /// Serializes changes to the log. Taken before the state lock, which a writer may release midway: a truncation does
    /// so while its frame is being synced, so that a checkpoint can proceed, and an append while it writes, so that
    /// reads can.
    pub(crate) write_lock: Mutex<()>,
    pub(crate) state: Mutex<LogState>,
    /// Set when a non-blocking caller timed out on the state lock, and cleared when such a caller next acquires it.
    pub(crate) is_blocked: AtomicBool,
}

impl LogCore {
    pub(crate) fn new(id: LogId, mut state: LogState) -> Arc<Self> {
        Arc::new(Self {
            id,
            start: AtomicI64::new(state.start.get()),
            end: AtomicI64::new(state.end.get()),
            first_damaged: AtomicI64::new(state.first_damaged().get()),
            journaled: JournaledEnds::new(state.end),
            stored_high_watermark: AtomicI64::new(state.high_watermark.get()),
            cleaning: CleaningOffsets::new(&mut state),
            write_lock: Mutex::new(()),
            state: Mutex::new(state),
            is_blocked: AtomicBool::new(false),
        })
    }

    /// Publishes the state's start, end and first corrupt offset to lock-free readers. Returns whether corruption went
    /// away.
    fn publish(&self, state: &LogState) -> bool {
        self.start.store(state.start.get(), Ordering::Release);
        self.end.store(state.end.get(), Ordering::Release);
        let (before, first_damaged) = (load(&self.first_damaged), state.first_damaged());
        self.first_damaged.store(first_damaged.get(), Ordering::Release);
        self.cleaning.publish(state);
        before < first_damaged
    }
}

/// Files to remove once a frame is durable.
pub(crate) struct PendingDeletion {
    /// Sequence of the frame that makes the files obsolete.
    pub(crate) sequence: u64,
    pub(crate) log: LogId,
    /// The file to remove, or `None` for all files of the log.
    pub(crate) file: Option<LogFile>,
}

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
    pub(crate) compactor: Compactor,
    pub(crate) scrubber: Scrubber,
    pub(crate) logs: RwLock<BTreeMap<LogId, Arc<LogCore>>>,
    /// The latest checkpoint. Its lock serializes checkpoint writes.
    pub(crate) checkpoint: Mutex<Checkpoint>,
    pub(crate) checkpoints_written: AtomicU64,
    /// Logs that changed since a checkpoint last captured their state.
    pub(crate) dirty_logs: Mutex<BTreeSet<LogId>>,
    /// Deleted logs whose files may still exist.
    pub(crate) deleted: Mutex<BTreeMap<LogId, DeletionCause>>,
    pub(crate) pending_deletions: Mutex<Vec<PendingDeletion>>,
    pub(crate) maintenance: Maintenance,
    pub(crate) clock_watch: Mutex<ClockWatch>,
    pub(crate) closed: AtomicBool,
    /// Cached batch size limit of the journal. Refreshed when a batch exceeds it.
    pub(crate) batch_bytes_max: AtomicUsize,
    /// The largest batch that fits in an existing journal file, as last reported by the journal.
    pub(crate) batch_bytes_now: AtomicUsize,
    /// When the last checkpoint attempt failed for lack of space, if it did.
    pub(crate) checkpoint_failed_at: Mutex<Option<Monotonic>>,
    pub(crate) disk_full: DiskFullTracker,
    /// Requests a checkpoint in the next maintenance round, so that the next startup need not repeat work. Set when
    /// recovery replayed frames or a log is no longer suspect.
    pub(crate) checkpoint_wanted: AtomicBool,
}

impl Engine {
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
            tracing::warn!("rejecting appends until disk space is available: {cause}");
        }
        AppendError::NoSpace(Arc::new(cause))
    }

    /// Records that an append was able to allocate disk space.
    pub(crate) fn record_allocation(&self) {
        if self.disk_full.record_success() {
            tracing::info!(
                "disk space is available again in {}: accepting appends",
                self.files.path.display()
            );
        }
    }

    /// Classifies an I/O error in a truncation: a full disk rejects the truncation, and any other error fences the
    /// directory.
    pub(crate) fn truncate_error(&self, cause: DiskError) -> TruncateError {
        match cause.kind {
            DiskErrorKind::NoSpace => TruncateError::NoSpace(Arc::new(cause)),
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
        self.wait_for_file(batch_bytes)?;
        while let Room::RingFull = self.journal.wait_for_room()? {
            let made_progress =
                !self.in_checkpoint_backoff() && (self.write_checkpoint()? | self.prepare()?);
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
    fn wait_for_file(&self, batch_bytes: usize) -> Result<(), AppendError> {
        if batch_bytes <= self.batch_bytes_now.load(Ordering::Relaxed)
            || self.exceeded_batch_limit(batch_bytes).is_some()
        {
            return Ok(());
        }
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
                self.write_checkpoint()?;
                self.prepare()?;
            }
            self.clock.sleep(SYNC_POLL);
        }
        while !self.journal.wait_synced(below)? {
            if !self.write_checkpoint()? && !self.prepare()? {
                // The disk is full. The journal resumes when space is available.
                self.clock.sleep(SYNC_POLL);
            }
        }
        Ok(())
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
        self.enqueue_frame(log, state, Frame { log, body }.into())
    }

    /// Queues the frame of a batch that was written to its segment.
    pub(crate) fn enqueue_append(
        &self,
        log: LogId,
        state: &mut LogState,
        (body, location): (FrameBody, BatchLocation),
    ) -> Result<u64, StoreFailure> {
        self.schedule_write_back(log, state);
        let in_place_allowed = state.reused_by.is_none();
        #[cfg(feature = "planted-bugs")]
        let in_place_allowed =
            in_place_allowed || self.options.planted_bug == Some(crate::options::StoreBug::InPlaceReused);
        self.enqueue_frame(
            log,
            state,
            Queued { frame: Frame { log, body }, location: in_place_allowed.then_some(location) },
        )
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

    /// Returns the wall-clock time, or `None` if the clock jumped recently. Nothing may be deleted by age in that case.
    pub(crate) fn trusted_wall_ms(&self) -> Option<i64> {
        let is_trusted = self.clock_watch.lock().trusts_age(&*self.clock);
        is_trusted.then(|| self.clock.wall_ms())
    }

    /// Returns the journal's batch size limit if `bytes` exceeds it.
    pub(crate) fn exceeded_batch_limit(&self, bytes: usize) -> Option<usize> {
        if bytes <= self.batch_bytes_max.load(Ordering::Relaxed) {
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

    /// Schedules the files of segments removed from a log for deletion once frame `sequence` is durable.
    pub(crate) fn schedule_deletion(&self, log: LogId, segments: &[crate::segment::Segment], sequence: u64) {
        let mut pending_deletions = self.pending_deletions.lock();
        for segment in segments {
            if let Some(open) = segment.open.upgrade() {
                self.files.evict(&open);
            }
            pending_deletions.push(PendingDeletion { sequence, log, file: Some(segment.name()) });
            pending_deletions.push(PendingDeletion { sequence, log, file: Some(segment.index_name()) });
        }
    }
}

/// Loads an atomic offset.
pub(crate) fn load(offset: &AtomicI64) -> Offset {
    Offset(offset.load(Ordering::Acquire))
}
