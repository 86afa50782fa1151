//! Work that logs and recovery request from background maintenance. They record it here, and the next maintenance round
//! picks it up, so neither depends on the compactor or the scrubber.

use cairn_base::ids::LogId;
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeSet,
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

/// The maintenance requests of one store.
#[derive(Default)]
pub(crate) struct PendingWork {
    compaction_candidates: Mutex<BTreeSet<LogId>>,
    is_compaction_urgent: AtomicBool,
    waker: OnceLock<Box<dyn Fn() + Send + Sync>>,
    logs_to_checkpoint: Mutex<BTreeSet<LogId>>,
    is_checkpoint_requested: AtomicBool,
    /// Whether any log has a segment.
    has_data: AtomicBool,
    is_scrub_requested: AtomicBool,
}

impl PendingWork {
    pub(crate) fn set_waker(&self, wake: impl Fn() + Send + Sync + 'static) {
        self.waker.get_or_init(|| Box::new(wake));
    }

    /// Schedules a round of each maintenance job.
    pub(crate) fn wake(&self) {
        if let Some(wake) = self.waker.get() {
            wake();
        }
    }

    /// Marks a compacted log as possibly due. Call it after adding a segment or changing the log's options, floor or
    /// target.
    pub(crate) fn schedule_compaction(&self, log: LogId) {
        let is_new = self.compaction_candidates.lock().insert(log);
        if is_new {
            self.wake();
        }
    }

    /// Like [`Self::schedule_compaction`], but the compactor does not wait for its interval.
    pub(crate) fn request_compaction_now(&self, log: LogId) {
        self.compaction_candidates.lock().insert(log);
        self.is_compaction_urgent.store(true, Ordering::Release);
        self.wake();
    }

    pub(crate) fn take_urgent_compaction(&self) -> bool {
        self.is_compaction_urgent.swap(false, Ordering::AcqRel)
    }

    /// Locks the set of logs that may be due for compaction. The compactor removes a log that cannot become due without
    /// another call to [`Self::schedule_compaction`].
    pub(crate) fn compaction_candidates(&self) -> MutexGuard<'_, BTreeSet<LogId>> {
        self.compaction_candidates.lock()
    }

    /// Requests that the next round stores a log's state, after a change that the journal does not record.
    pub(crate) fn request_checkpoint_of(&self, log: LogId) {
        self.logs_to_checkpoint.lock().insert(log);
        self.wake();
    }

    pub(crate) fn take_logs_to_checkpoint(&self) -> BTreeSet<LogId> {
        std::mem::take(&mut self.logs_to_checkpoint.lock())
    }

    /// Requests a checkpoint of all changed logs, so that the next startup need not replay the same frames.
    pub(crate) fn request_checkpoint(&self) {
        self.is_checkpoint_requested.store(true, Ordering::Release);
    }

    pub(crate) fn take_checkpoint_request(&self) -> bool {
        self.is_checkpoint_requested.swap(false, Ordering::AcqRel)
    }

    /// Records that a log has a segment to scrub. `is_damaged` is set if recovery found recorded corruption in that log.
    /// A pass then starts immediately, to check whether the corruption is still there.
    pub(crate) fn record_data_to_scrub(&self, is_damaged: bool) {
        self.has_data.store(true, Ordering::Relaxed);
        if is_damaged {
            self.is_scrub_requested.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn has_data_to_scrub(&self) -> bool {
        self.has_data.load(Ordering::Relaxed)
    }

    pub(crate) fn take_scrub_request(&self) -> bool {
        self.is_scrub_requested.swap(false, Ordering::Relaxed)
    }
}
