//! Work that logs and recovery request from background maintenance. They record it here, and the next maintenance round
//! picks it up, so neither depends on the compactor or the scrubber.

use cairn_base::ids::LogId;
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
};

/// The maintenance requests of one store.
#[derive(Default)]
pub(crate) struct PendingWork {
    compaction_candidates: Mutex<BTreeSet<LogId>>,
    is_checkpoint_requested: AtomicBool,
    /// Whether any log has a segment.
    has_data: AtomicBool,
    is_scrub_requested: AtomicBool,
}

impl PendingWork {
    /// Marks a compacted log as possibly due. Call it after adding a segment or changing the log's options, floor or
    /// target.
    pub(crate) fn schedule_compaction(&self, log: LogId) {
        self.compaction_candidates.lock().insert(log);
    }

    /// Locks the set of logs that may be due for compaction. The compactor removes a log that cannot become due without
    /// another call to [`Self::schedule_compaction`].
    pub(crate) fn compaction_candidates(&self) -> MutexGuard<'_, BTreeSet<LogId>> {
        self.compaction_candidates.lock()
    }

    /// Requests a checkpoint in the next round: to remove the files that compaction replaced, or so that the next
    /// startup need not replay the same frames or report a log as suspect again.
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
