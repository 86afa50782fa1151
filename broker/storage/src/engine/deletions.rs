//! Tracks deleted logs and obsolete files until maintenance removes them. A file is removed only after the frame that
//! makes it obsolete is durable.

use super::Engine;
use crate::{
    DeletionCause,
    segment::{Segment, layout::LogFile},
    state::LogState,
};
use cairn_base::ids::LogId;

/// Files to remove once a frame is durable.
pub(crate) struct PendingDeletion {
    /// Sequence of the frame that makes the files obsolete.
    pub(crate) sequence: u64,
    pub(crate) log: LogId,
    /// The file to remove, or `None` for all files of the log.
    pub(crate) file: Option<LogFile>,
}

impl Engine {
    /// Schedules the erasure of the journal's copies of these segments' batches. Call it wherever records leave a log.
    pub(crate) fn erase_from_journal(&self, segments: &[Segment]) {
        let below = segments.iter().map(|segment| segment.journaled_below).max();
        if self.journal.request_erasure(below.unwrap_or(0)) {
            self.work.wake();
        }
    }

    /// Hands a log to the compactor if its start lies inside its first segment.
    pub(crate) fn schedule_segment_erasure(&self, log: LogId, state: &LogState) {
        let is_partly_deleted = state.segments.first().is_some_and(|first| first.base < state.start);
        if is_partly_deleted && self.options.erase_segment_after.is_some() {
            self.work.schedule_compaction(log);
        }
    }

    /// Schedules the files of segments removed from a log for deletion once frame `sequence` is durable.
    pub(crate) fn schedule_deletion(&self, log: LogId, segments: &[Segment], sequence: u64) {
        self.erase_from_journal(segments);
        let mut pending_deletions = self.pending_deletions.lock();
        for segment in segments {
            if let Some(open) = segment.open.upgrade() {
                self.files.evict(&open);
            }
            pending_deletions.push(PendingDeletion { sequence, log, file: Some(segment.name()) });
            pending_deletions.push(PendingDeletion { sequence, log, file: Some(segment.index_name()) });
        }
        drop(pending_deletions);
        self.work.wake();
    }

    /// Schedules all files of a log for deletion once frame `sequence` is durable.
    pub(crate) fn schedule_log_deletion(&self, log: LogId, sequence: u64) {
        self.pending_deletions.lock().push(PendingDeletion { sequence, log, file: None });
        self.work.wake();
    }

    pub(crate) fn has_pending_deletions(&self) -> bool {
        !self.pending_deletions.lock().is_empty()
    }

    /// Removes and returns the deletions whose frames have a sequence below `synced`.
    pub(crate) fn take_deletions_below(&self, synced: u64) -> Vec<PendingDeletion> {
        self.pending_deletions.lock().extract_if(.., |deletion| deletion.sequence < synced).collect()
    }

    /// Records that a log is deleted. Checkpoints list it until [`Self::forget_deleted_logs`].
    pub(crate) fn mark_deleted(&self, log: LogId, cause: DeletionCause) {
        self.deleted.lock().insert(log, cause);
    }

    /// Returns whether the log is deleted and its files may still exist.
    pub(crate) fn is_being_deleted(&self, log: LogId) -> bool {
        self.deleted.lock().contains_key(&log)
    }

    pub(crate) fn has_deleted_logs(&self) -> bool {
        !self.deleted.lock().is_empty()
    }

    /// Stops tracking the deleted logs whose old files are gone.
    pub(crate) fn forget_deleted_logs(&self, is_gone: impl Fn(&LogId) -> bool) {
        self.deleted.lock().retain(|log, _| !is_gone(log));
    }
}
