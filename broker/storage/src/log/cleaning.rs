//! A log's interface to the cleaning floor: what it reports, and what its caller sets.

use super::Log;
use crate::{Cleaning, ForcedCompaction, engine::LogCore};
use cairn_base::ids::Offset;
use std::sync::{Arc, Weak, atomic::Ordering};

/// Suspends the compaction of one log until it is dropped.
#[derive(Debug)]
#[must_use = "compaction resumes when the pause is dropped"]
pub struct CompactionPause(Weak<LogCore>);

impl Drop for CompactionPause {
    fn drop(&mut self) {
        if let Some(core) = self.0.upgrade() {
            core.compaction_pauses.fetch_sub(1, Ordering::AcqRel);
        }
    }
}

impl Log {
    /// Suspends compaction, so that no record that becomes stable from now on supersedes another. A round in progress may
    /// still install one file. Takes no lock.
    pub fn pause_compaction(&self) -> CompactionPause {
        self.core.compaction_pauses.fetch_add(1, Ordering::AcqRel);
        CompactionPause(Arc::downgrade(&self.core))
    }

    /// Compacts the log up to the end of the segment that has the offset before `below`, whatever its dirty ratio and minimum lag.
    /// Also erases its deleted records. Call it until the result is [`ForcedCompaction::Complete`]. May wait for the log's lock.
    pub fn force_compaction(&self, below: Offset) -> ForcedCompaction {
        let write_guard = self.core.write_lock.lock();
        let mut state = self.core.state.lock();
        state.cleaning.forced_below = below;
        // The high watermark may never reach the end of a segment that keeps growing.
        state.roll_due |= state.forced_round_end().is_some()
            && state.segments.last().is_some_and(|active| active.base < below && active.bytes > 0);
        let progress = state.forced_compaction();
        drop((state, write_guard));
        if progress == ForcedCompaction::Running {
            self.engine.work.request_compaction_now(self.core.id);
        }
        progress
    }

    /// Returns the end of the compacted part, checkpointed or not; 0 if there is none. May wait for the log's lock.
    pub fn compacted_to(&self) -> Offset {
        self.core.state.lock().compacted_end()
    }

    /// Returns the offset below which this log has durably removed every record that a tombstone deletes. Corrupt offsets and
    /// segments that compaction skipped cap it. Takes no lock.
    pub fn checkpointed_compacted_to(&self) -> Offset {
        self.core.cleaning.reported()
    }

    /// Returns the floor that would let this log drop its first expired tombstone; 0 if it has none. Takes no lock.
    pub fn floor_wanted(&self) -> Offset {
        self.core.cleaning.wanted()
    }

    /// Returns what [`Log::set_cleaning`] set. Takes no lock.
    pub fn cleaning(&self) -> Cleaning {
        self.core.cleaning.get()
    }

    /// Sets the floor and the target, and raises `dropped_below`. Returns whether anything changed. Does not take the log's
    /// lock; the caller must not call it from two threads at once.
    pub fn set_cleaning(&self, cleaning: Cleaning) -> bool {
        let is_changed = self.core.cleaning.set(cleaning);
        if is_changed {
            self.engine.work.schedule_compaction(self.core.id);
        }
        is_changed
    }

    /// Lowers `dropped_below` to the log's end. A new leader calls it: offsets from there on get new records.
    pub fn limit_cleaning_to_end(&self) {
        self.core.cleaning.limit_dropped(self.end());
    }
}
