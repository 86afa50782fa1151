//! The state that decides when a log's compaction may drop tombstones (decision 026). Storage does not know replicas: it
//! reports how far this log is durably compacted, and the caller sets the cleaning floor.
//!
//! Invariants:
//! * `reported ≤ checkpointed ≤ planned ≤ compacted_to`, and `reported` is at most the first corrupt offset. No restart
//!   brings back a record that a tombstone below `reported` deletes.
//! * Compaction drops a tombstone only below both the floor and `compacted_to`. The floor is 0 until the caller sets it.

use super::{LogState, load, tombstones::Tombstones};
use crate::segment::Segment;
use cairn_base::{clock::Monotonic, ids::Offset};
use std::sync::atomic::{AtomicI64, Ordering};

/// The offsets that a partition's leader sets for the compaction of every replica. All are exclusive; 0 means none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cleaning {
    /// Every assigned replica has durably compacted its log below this offset, so tombstones below it may be dropped.
    pub floor: Offset,
    /// The leader holds an expired tombstone below this offset. A replica compacts up to it whatever its dirty ratio, in its
    /// active segment too.
    pub target: Offset,
    /// Tombstones below this offset may have been dropped already. An upper bound.
    pub dropped_below: Offset,
}

/// The progress of [`Log::force_compaction`](crate::Log::force_compaction).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForcedCompaction {
    /// The high watermark is below the requested offset.
    Uncommitted,
    /// A segment that must be compacted ends in an open transaction.
    OpenTransaction,
    /// Compaction cannot read a segment.
    Corrupt,
    /// The log's options do not allow compaction.
    NotCompacted,
    /// The compactor has the work.
    Running,
    /// The log's segments have no superseded, aborted or deleted records below the offset. The replaced files may still exist.
    Complete,
}

/// The part that is kept under the log's lock. None of it is persisted.
#[derive(Default)]
pub(crate) struct CleaningState {
    /// `compacted_to` in the checkpoint that is being written.
    planned: Offset,
    /// `compacted_to` in the newest durable checkpoint.
    checkpointed: Offset,
    /// Where the next round collects keys, after a round that skipped a corrupt segment and filled its key map.
    pub(crate) resume_at: Offset,
    /// Counts truncations and repairs. A round that began before one of them must not raise `compacted_to`.
    pub(crate) rewinds: u32,
    /// The tombstones in the compacted part. `None` until a round or a survey has read it.
    pub(crate) tombstones: Option<Tombstones>,
    /// The log start at the last erasure of the first segment.
    pub(crate) erased_below: Offset,
    /// The base offset of the partly deleted segment, and since when it has waited for its erasure.
    pub(crate) unerased_since: Option<(Offset, Monotonic)>,
    /// The log is compacted and erased up to this offset at once, whatever its options say.
    pub(crate) forced_below: Offset,
}

impl LogState {
    /// Returns the end of the compacted part, or 0 if the log has none.
    pub(crate) fn compacted_end(&self) -> Offset {
        if self.compacted_to > self.start { self.compacted_to } else { Offset::ZERO }
    }

    /// Returns whether the log has records that no compaction round has reached.
    pub(crate) fn has_uncompacted(&self) -> bool {
        self.end > self.compacted_to.max(self.round_to).max(self.start)
    }

    /// Returns the first segment if its file may hold deleted records.
    pub(crate) fn partly_deleted(&self) -> Option<&Segment> {
        let has_start = |first: &&Segment| first.base < self.start && self.start < first.end;
        self.segments.first().filter(has_start).filter(|_| self.cleaning.erased_below < self.start)
    }

    /// Returns the end of the segment up to which a forced compaction still needs a round.
    pub(crate) fn forced_round_end(&self) -> Option<Offset> {
        let below = self.cleaning.forced_below;
        if below <= self.compacted_to.max(self.round_to).max(self.start) {
            return None;
        }
        self.segments.iter().map(|segment| segment.end).find(|end| *end >= below)
    }

    /// Returns whether a forced compaction still needs the deleted records of the first segment erased.
    pub(crate) fn is_erasure_forced(&self) -> bool {
        self.partly_deleted().is_some_and(|first| {
            self.cleaning.erased_below.max(first.base) < self.cleaning.forced_below.min(self.start)
        })
    }

    /// Returns the progress of the forced compaction.
    pub(crate) fn forced_compaction(&self) -> ForcedCompaction {
        let below = self.cleaning.forced_below;
        let round_end = self.forced_round_end();
        let decided_below = self.producers.transactions.decided_below(self.high_watermark);
        if self.options.compaction.is_none() {
            ForcedCompaction::NotCompacted
        } else if self.first_damaged() < below {
            ForcedCompaction::Corrupt
        } else if self.high_watermark.max(self.start).min(self.end) < below {
            ForcedCompaction::Uncommitted
        } else if round_end.is_some_and(|end| decided_below < end.min(self.high_watermark)) {
            ForcedCompaction::OpenTransaction
        } else if round_end.is_some() || self.is_erasure_forced() {
            ForcedCompaction::Running
        } else if self.compacted_to.max(self.start) < below {
            // A round has passed the offset, and skipped a segment.
            ForcedCompaction::Corrupt
        } else {
            ForcedCompaction::Complete
        }
    }

    /// Records that a checkpoint with the present `compacted_to` is being written.
    pub(crate) fn plan_cleaning(&mut self) {
        self.cleaning.planned = self.compacted_end();
    }

    /// Records that the planned checkpoint is durable. Returns whether the checkpointed offset changed.
    pub(crate) fn commit_cleaning(&mut self) -> bool {
        let planned = self.cleaning.planned;
        std::mem::replace(&mut self.cleaning.checkpointed, planned) != planned
    }

    /// Treats everything from `to` on as not compacted, because a truncation or a repair changed it.
    pub(crate) fn rewind_compaction(&mut self, to: Offset) {
        let cleaning = &mut self.cleaning;
        if to <= self.compacted_to {
            cleaning.tombstones = None;
        }
        cleaning.rewinds = cleaning.rewinds.wrapping_add(1);
        // Another replica's batch may bring deleted records back.
        cleaning.erased_below = Offset::ZERO;
        let CleaningState { planned, checkpointed, resume_at, .. } = cleaning;
        for offset in [&mut self.compacted_to, &mut self.round_to, planned, checkpointed, resume_at] {
            *offset = to.min(*offset);
        }
    }
}

/// The part that is read and written without the log's lock.
#[derive(Default)]
pub(crate) struct CleaningOffsets {
    reported: AtomicI64,
    wanted: AtomicI64,
    floor: AtomicI64,
    target: AtomicI64,
    dropped_below: AtomicI64,
}

impl CleaningOffsets {
    /// Returns the marks of a log that was just created or recovered. Earlier floors are not stored, so any tombstone in the
    /// compacted part may have been dropped.
    pub(crate) fn new(state: &mut LogState) -> Self {
        state.plan_cleaning();
        state.commit_cleaning();
        let offsets = Self { dropped_below: AtomicI64::new(state.compacted_end().get()), ..Self::default() };
        offsets.publish(state);
        offsets
    }

    /// Updates the reported offset from the locked state.
    pub(crate) fn publish(&self, state: &LogState) {
        let reported = state.cleaning.checkpointed.min(state.first_damaged());
        self.reported.store(reported.get(), Ordering::Release);
    }

    pub(crate) fn reported(&self) -> Offset {
        load(&self.reported)
    }

    pub(crate) fn wanted(&self) -> Offset {
        load(&self.wanted)
    }

    /// Sets the floor that the first expired tombstone needs. Returns whether it changed.
    pub(crate) fn set_wanted(&self, wanted: Offset) -> bool {
        self.wanted.swap(wanted.get(), Ordering::AcqRel) != wanted.get()
    }

    pub(crate) fn get(&self) -> Cleaning {
        let floor = load(&self.floor);
        let target = load(&self.target);
        Cleaning { floor, target, dropped_below: load(&self.dropped_below) }
    }

    /// Takes the floor and the target as they are, and only raises `dropped_below`. Returns whether anything changed.
    pub(crate) fn set(&self, cleaning: Cleaning) -> bool {
        let current = self.get();
        let dropped_below = current.dropped_below.max(cleaning.dropped_below).max(cleaning.floor);
        if current == (Cleaning { dropped_below, ..cleaning }) {
            return false;
        }
        // Before the floor: a reader that misses a tombstone must find the bound raised.
        self.raise_dropped(dropped_below);
        self.floor.store(cleaning.floor.get(), Ordering::Release);
        self.target.store(cleaning.target.get(), Ordering::Release);
        true
    }

    pub(crate) fn raise_dropped(&self, to: Offset) {
        self.dropped_below.fetch_max(to.get(), Ordering::AcqRel);
    }

    pub(crate) fn limit_dropped(&self, end: Offset) {
        self.dropped_below.fetch_min(end.get(), Ordering::AcqRel);
    }
}
