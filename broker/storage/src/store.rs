//! The public handle of a store, which holds all logs of one directory.

pub(crate) mod purge;

use crate::{
    AppendError, CommitDriver, DeletionCause, DiskLoad, Log, LogOptions, OpenError, RecoveryReport,
    StoreFailure, StoreSetup, StoreStatus, SyncStats, TruncateError,
    engine::{Engine, LogCore},
    journal::frame::FrameBody,
    maintenance::{Maintenance, MaintenanceJob},
    state::LogState,
};
use cairn_base::{
    clock::Monotonic,
    ids::{LogId, Offset},
    levels::FeatureLevel,
};
use cairn_disk::{DiskError, DiskResult};
use std::{sync::Arc, time::Duration};

/// All logs of one directory. Cheap to clone.
#[derive(Clone)]
pub struct Store {
    engine: Arc<Engine>,
    maintenance: Arc<Maintenance>,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("path", &self.engine.files.path).finish_non_exhaustive()
    }
}

impl Store {
    /// Opens or creates the store: loads the checkpoint, replays the journal's tail and starts a new journal file
    /// generation. Blocks.
    ///
    /// # Errors
    /// An I/O operation failed, a file's format is newer than this build, or corruption makes the logs unrecoverable.
    pub fn open(setup: StoreSetup) -> Result<(Store, RecoveryReport), OpenError> {
        let (engine, report) = crate::recovery::open(setup)?;
        let maintenance = Arc::new(Maintenance::new(&engine));
        Ok((Store { engine, maintenance }, report))
    }

    pub(crate) fn engine(&self) -> &Arc<Engine> {
        &self.engine
    }

    #[cfg(test)]
    pub(crate) fn maintenance(&self) -> &Maintenance {
        &self.maintenance
    }

    /// The level whose file formats the store may write.
    pub fn level(&self) -> FeatureLevel {
        self.engine.level.get()
    }

    /// Allows the file formats of `level`. The caller must first have recorded that level durably in `cairn.meta`.
    pub fn raise_level(&self, level: FeatureLevel) {
        self.engine.level.raise(level);
    }

    /// Returns the ids of all logs, ascending.
    pub fn log_ids(&self) -> Vec<LogId> {
        self.engine.logs.read().keys().copied().collect()
    }

    /// Whether the log was deleted from this store, and its files may still exist. The deletion may not be durable yet.
    pub fn is_being_deleted(&self, id: LogId) -> bool {
        self.engine.is_being_deleted(id)
    }

    /// Returns the log, if it exists.
    pub fn log(&self, id: LogId) -> Option<Log> {
        let core = self.engine.logs.read().get(&id).cloned()?;
        Some(Log::new(Arc::clone(&self.engine), core))
    }

    /// Creates a log, or returns it if it exists. Queues a frame without waiting for it, and creates no file.
    ///
    /// # Errors
    /// The directory is fenced, the store is closed, or a log with this id is still being deleted.
    pub fn create_log(&self, id: LogId, start: Offset, options: LogOptions) -> Result<Log, AppendError> {
        let engine = &self.engine;
        let mut logs = engine.logs.write();
        if let Some(core) = logs.get(&id) {
            return Ok(Log::new(Arc::clone(engine), Arc::clone(core)));
        }
        if let Some(failure) = engine.journal.failure() {
            return Err(failure.into());
        }
        if engine.is_closed() {
            return Err(AppendError::Closed("the store is closed"));
        }
        if engine.is_being_deleted(id) {
            return Err(AppendError::Closed("the log of this id is still being deleted"));
        }
        let core = LogCore::new(id, LogState::new(start, options));
        core.journaled.mark_new();
        engine.insert(&mut logs, &core);
        let queued = engine.enqueue(id, &mut core.state.lock(), FrameBody::Create { start });
        if let Err(failure) = queued {
            logs.remove(&id);
            engine.commits.remove(id);
            return Err(failure.into());
        }
        Ok(Log::new(Arc::clone(engine), core))
    }

    /// Deletes a log: queues its delete frame and closes its handles. [`Store::maintain`] removes its files once the
    /// frame is synced. Deleting a log that does not exist is not an error.
    ///
    /// # Errors
    /// The directory is fenced, or the store is closed.
    pub fn delete_log(&self, id: LogId, cause: DeletionCause) -> Result<(), TruncateError> {
        let engine = &self.engine;
        let Some(core) = engine.logs.read().get(&id).cloned() else { return Ok(()) };
        let _write_guard = core.write_lock.lock();
        let mut state = core.state.lock();
        if state.closed {
            return Ok(());
        }
        if engine.is_closed() {
            return Err(TruncateError::Closed);
        }
        let sequence = engine.enqueue(id, &mut state, FrameBody::Delete { cause })?;
        state.closed = true;
        engine.erase_from_journal(&state.segments);
        if cause == DeletionCause::TopicDelete {
            engine.torn_writes.expire_all();
        }
        for open in state.segments.iter().filter_map(|segment| segment.open.upgrade()) {
            engine.files.evict(&open);
        }
        // Checkpoints rely on this order: a log is marked deleted before one can cover its delete frame, and before it
        // leaves the table.
        engine.mark_deleted(id, cause);
        drop(state);
        engine.logs.write().remove(&id);
        engine.commits.remove(id);
        engine.schedule_log_deletion(id, sequence);
        Ok(())
    }

    /// Waits until everything queued before this call is synced. With [`CommitDriver::Stepped`], commits the groups
    /// itself.
    ///
    /// # Errors
    /// The directory is fenced.
    pub fn sync(&self) -> Result<(), StoreFailure> {
        self.engine.sync()
    }

    /// Commits one group. Returns `false` if there was nothing to do. Only for [`CommitDriver::Stepped`].
    pub fn step(&self) -> bool {
        self.engine.driver == CommitDriver::Stepped && self.engine.journal.step()
    }

    /// Runs one blocking round of each [`MaintenanceJob`]. If another thread is already removing files, waits for it. Returns the
    /// maximum delay until the next call, or `None` if none is needed before the next append.
    pub fn maintain(&self) -> Option<Duration> {
        MaintenanceJob::ALL.into_iter().filter_map(|job| self.run_maintenance(job)).min()
    }

    /// Like [`Store::maintain`] for one job, so that each can have its own thread.
    pub fn run_maintenance(&self, job: MaintenanceJob) -> Option<Duration> {
        self.maintenance.run(&self.engine, job)
    }

    /// Registers the function that schedules a round of each job. The store calls it for all new work but that of appends. Only
    /// the first call counts.
    pub fn set_maintenance_waker(&self, wake: impl Fn() + Send + Sync + 'static) {
        self.engine.work.set_waker(wake);
    }

    /// Unmaps the segments of which more than 2 MiB were read. Call it periodically: Linux keeps 2 MiB of page tables for each
    /// GiB that was read through a map, even after it has reclaimed the pages. May block briefly.
    pub fn trim_maps(&self) {
        self.engine.files.trim_maps();
    }

    /// Writes a checkpoint now, if anything changed since the last one.
    ///
    /// # Errors
    /// The directory is fenced.
    pub fn checkpoint(&self) -> Result<(), StoreFailure> {
        self.engine.write_checkpoint().map(|_| ())
    }

    /// Clears a log's suspect flag. Call it when any records that the log lost are restored, or exist on no replica.
    /// Until then every recovery report lists the log as suspect, however the previous process ended.
    pub fn clear_suspect(&self, log: LogId) {
        self.set_suspect(log, false);
    }

    pub(crate) fn set_suspect(&self, log: LogId, is_suspect: bool) {
        let engine = &self.engine;
        let Some(core) = engine.logs.read().get(&log).cloned() else { return };
        let mut state = core.state.lock();
        if std::mem::replace(&mut state.suspect, is_suspect) != is_suspect {
            engine.mark_dirty(log, &mut state);
            engine.work.request_checkpoint_of(log);
        }
    }

    /// Runs another write that startup or shutdown needs on this file system. On a full disk, retries it once with the
    /// reserved space.
    ///
    /// # Errors
    /// Those of `run`.
    pub fn with_reserve<T>(&self, run: impl FnMut() -> DiskResult<T>) -> DiskResult<T> {
        self.engine.reserve.with_space(run)
    }

    /// Returns the journal's batch size limit if `bytes` exceeds it.
    pub fn exceeded_journal_limit(&self, bytes: usize) -> Option<usize> {
        self.engine.exceeded_batch_limit(bytes)
    }

    /// Fences the directory. The first cause wins.
    pub(crate) fn fail(&self, cause: DiskError) {
        self.engine.fail(cause);
    }

    /// Returns the failure that fenced the directory, if any.
    pub fn failure(&self) -> Option<StoreFailure> {
        self.engine.journal.failure()
    }

    /// Returns when an append was last rejected for lack of space.
    pub fn last_rejected_at(&self) -> Option<Monotonic> {
        self.engine.last_rejected_at()
    }

    /// Returns whether the disk has room for a segment's largest allocation step, on top of a full reserve. Queries the
    /// file system.
    pub fn has_space(&self) -> bool {
        let files = &self.engine.files;
        let options = &self.engine.options;
        self.engine.check_reserve().is_ok()
            && files.disk.free_bytes(&files.path).is_ok_and(|free| free >= options.allocate_bytes_max)
    }

    /// Returns how many bytes must be freed so that appends can continue for a while; 0 unless the disk is nearly full.
    /// Queries the file system.
    pub fn space_shortfall(&self) -> u64 {
        let files = &self.engine.files;
        let options = &self.engine.options;
        let (Ok(total), Ok(free)) = (files.disk.total_bytes(&files.path), files.disk.free_bytes(&files.path))
        else {
            return 0;
        };
        let headroom_min = 2 * options.allocate_bytes_max + options.reserve_bytes;
        headroom(total).max(headroom_min).saturating_sub(free)
    }

    /// Removes the files of deleted segments now, instead of in a later maintenance round. Waits for a journal sync.
    ///
    /// # Errors
    /// The directory is fenced.
    pub fn remove_deleted_files(&self) -> Result<(), StoreFailure> {
        let engine = &self.engine;
        let has_deletions = engine.has_pending_deletions();
        // On a full disk, a full ring may stay so indefinitely.
        if has_deletions && !engine.journal.is_ring_full() {
            engine.sync()?;
        }
        self.maintenance.run_pending_deletions(engine).map_err(|error| engine.fail(error))?;
        // Another thread may have taken the files.
        drop(self.maintenance.removing.lock());
        if has_deletions {
            engine.files.disk.reclaim_space(&engine.files.path);
            engine.forget_rejections();
        }
        Ok(())
    }

    /// Returns the journal's sync statistics. Takes no lock.
    pub fn sync_stats(&self) -> SyncStats {
        self.engine.journal.sync_stats()
    }

    /// Returns the store's recent use of its disk. Never waits for the disk.
    pub fn disk_load(&self) -> DiskLoad {
        self.engine.journal.monitor().load()
    }

    pub(crate) fn has_delayed_commits(&self) -> bool {
        self.engine.journal.monitor().has_delayed_commits()
    }

    /// Returns the store's current status.
    pub fn status(&self) -> StoreStatus {
        let engine = &self.engine;
        let cores: Vec<_> = engine.logs.read().values().cloned().collect();
        let mut status = StoreStatus {
            logs: cores.len(),
            journal_bytes_uncheckpointed: engine.journal.uncheckpointed_bytes(),
            open_segments: engine.files.open_count(),
            checkpoints: engine.checkpoints_written(),
            reserve_present: engine.reserve.is_present(),
            compaction: self.maintenance.compactor.status(engine),
            scrub: self.maintenance.scrubber.status(),
            ..StoreStatus::default()
        };
        for core in cores {
            let state = core.state.lock();
            status.log_bytes += state.size_bytes();
            status.suspect_logs.extend(state.suspect.then_some(core.id));
            status.damaged.extend(state.damaged.iter().map(|range| (core.id, range.clone())));
        }
        status
    }

    /// Makes everything durable, writes producer snapshots and a checkpoint, and stops the writer thread. Afterwards
    /// appends are rejected, but reads still work. Idempotent.
    ///
    /// # Errors
    /// The directory was fenced before or during the call.
    pub fn close(&self) -> Result<(), StoreFailure> {
        let engine = &self.engine;
        engine.mark_closed();
        // A writer that saw the store open queues its frame before it releases the log's `write_lock`.
        let cores: Vec<_> = engine.logs.read().values().cloned().collect();
        for core in cores {
            drop(core.write_lock.lock());
        }
        // Sync first: a checkpoint covers only synced frames, and the next startup would have to replay the rest.
        engine.wait_synced(engine.journal.next_sequence())?;
        engine.write_checkpoint()?;
        engine.journal.close()
    }
}

/// Returns the free space below which a disk of this size is nearly full. A tiered topic can hold a disk at that level
/// indefinitely, so it exceeds the 1 GiB that `cairn cluster health` requires, unless the disk is too small for that.
fn headroom(total_bytes: u64) -> u64 {
    const GIB: u64 = 1 << 30;
    let bytes_min = if total_bytes >= 4 * GIB { 2 * GIB } else { 0 };
    (total_bytes / 10).clamp(bytes_min, 4 * GIB)
}

#[cfg(test)]
mod tests {
    use super::headroom;

    #[test]
    fn headroom_keeps_a_small_disk_healthy() {
        let headroom_mib = [1, 4, 10, 30, 1000].map(|gib: u64| headroom(gib << 30) >> 20);
        assert_eq!(headroom_mib, [102, 2048, 2048, 3072, 4096]);
    }
}
