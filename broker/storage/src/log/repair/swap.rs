//! Replaces the corrupt files with the repaired ones: one change under the log's lock, then a checkpoint that records
//! it. Only after that does the range count as intact.

use super::{MissingRange, Repair, RepairTarget};
use crate::{
    DamagedRange, RepairError,
    log::{Log, rebuild_producers},
    segment::{
        Segment,
        layout::{LogFile, SegmentId},
    },
    state::LogState,
};
use cairn_base::ids::Offset;
use cairn_disk::DiskResult;
use std::{ops::Range, sync::Arc};

/// The swap that a checkpoint must record before the corrupt ranges are cleared.
struct Swapped {
    ranges: Vec<DamagedRange>,
    replaced: Vec<SegmentId>,
}

impl Repair {
    /// Swaps in the repaired part. The swap is durable on return.
    ///
    /// # Errors
    /// See [`RepairError`]. The offsets still count as corrupt.
    pub fn finish(mut self) -> Result<(), RepairError> {
        if let Some(MissingRange { from, .. }) = self.missing_range {
            return Err(RepairError::Rejected { offset: from, detail: "the range is still missing".into() });
        }
        let log = self.log.clone();
        self.outputs.finish()?;
        let swapped = self.install()?;
        log.checkpoint_repair(&swapped)?;
        let mut state = log.core.state.lock();
        state.damaged.retain(|range| !swapped.ranges.contains(range));
        // Compaction has skipped this part for as long as the ranges were listed.
        let compacted_to = state.compacted_to;
        state.rewind_compaction(compacted_to);
        log.engine.work.schedule_compaction(log.core.id);
        log.engine.publish(&log.core, &state);
        drop(state);
        let MissingRange { from, to } = self.offsets();
        tracing::info!(event = "batches_repaired", log = %log.core.id, %from, %to, "repaired the damaged offsets");
        Ok(())
    }

    /// Returns the full offset range that is rewritten.
    fn offsets(&self) -> MissingRange {
        match &self.target {
            RepairTarget::Gap(missing_range) => *missing_range,
            RepairTarget::Segments(copier) => {
                let sources = copier.sources();
                let from = sources.first().map_or(Offset::ZERO, |first| first.id.base);
                MissingRange { from, to: sources.last().map_or(from, |last| last.end) }
            }
        }
    }

    fn install(&mut self) -> Result<Swapped, RepairError> {
        let log = self.log.clone();
        let _write_guard = log.core.write_lock.lock();
        // No checkpoint may write a producer snapshot while outdated ones are removed.
        let _checkpoint_guard = log.engine.checkpoint.lock();
        let mut state = log.core.state.lock();
        log.check_repairable(&state)?;
        let indexes = self.replaced_indexes(&state).ok_or(RepairError::Stale)?;
        let MissingRange { from, to } = self.offsets();
        // The transaction state never saw the batches of a hole, and has forgotten those that compaction removed.
        let has_hole = state.holes.iter().any(|hole| hole.from < to && from < hole.to);
        let has_new_transactions = self.has_transactions && (has_hole || from < state.compacted_end());
        // If nothing was missing, the old file is readable again and is kept.
        if self.had_missing {
            if indexes.end == state.segments.len() && self.outputs.is_empty() {
                return Err(RepairError::Rejected {
                    offset: from,
                    detail: "the log's last batch is missing".into(),
                });
            }
            // The source may have received a higher floor than this log, but none above this log's own report.
            log.core.cleaning.raise_dropped(state.compacted_end());
            self.replace(&mut state, indexes);
        }
        for epoch_start in &self.epochs_found {
            state.epochs.refine(*epoch_start);
        }
        state.holes.retain(|hole| hole.to <= from || hole.from >= to);
        log.engine.mark_dirty(log.core.id, &mut state);
        let unknown = state.producers.transactions.unknown();
        if has_new_transactions || unknown.is_some() {
            let outdated_from = unknown.map_or(from, |unknown| unknown.start.min(from));
            let rebuilt = log.rebuild_after_repair(&mut state, outdated_from);
            rebuilt.map_err(|error| RepairError::Failed(log.engine.fail(error)))?;
        }
        let is_in = |range: &&DamagedRange| range.from >= from && range.to <= to;
        let ranges = state.damaged.iter().filter(is_in).cloned().collect();
        Ok(Swapped { ranges, replaced: state.replaced.clone() })
    }

    fn replace(&mut self, state: &mut LogState, indexes: Range<usize>) {
        let engine = &self.log.engine;
        let MissingRange { from, to } = self.offsets();
        let mut repaired = self.outputs.take_finished();
        if let Some(last) = repaired.last_mut() {
            // The new files cover the same offsets as the old ones, wherever their last batch ends.
            last.extend_to(to);
        }
        state.roll_due |= indexes.end == state.segments.len();
        let old: Vec<Segment> = state.segments.splice(indexes, repaired).collect();
        // The new files have no record of these frames, so their deletion would not erase them.
        engine.erase_from_journal(&old);
        for open in old.iter().filter_map(|old| old.open.upgrade()) {
            engine.files.evict(&open);
        }
        state.replaced.extend(old.iter().map(Segment::id));
        if old.is_empty() {
            // There was no old file, but a truncation must still wait for the checkpoint.
            state.replaced.push(SegmentId::original(from));
        }
        state.dir_changes += 1;
        // The other replica may be less compacted. Stay above the log start, which would mean that the log was never
        // compacted.
        state.rewind_compaction(from.max(Offset(state.start.get() + 1)));
    }

    /// Returns the index range of the segments to replace, or `None` if that part of the log has changed.
    fn replaced_indexes(&self, state: &LogState) -> Option<Range<usize>> {
        if state.truncating.is_some() {
            return None;
        }
        match &self.target {
            RepairTarget::Segments(copier) => {
                let sources = copier.sources();
                let first = sources.first()?;
                let at = state.segments.iter().position(|segment| first.is_unchanged(segment))?;
                let indexes = at..at + sources.len();
                let same = state.segments.get(indexes.clone())?.iter().zip(sources);
                same.into_iter().all(|(segment, source)| source.is_unchanged(segment)).then_some(indexes)
            }
            RepairTarget::Gap(MissingRange { from, to }) => {
                let at = state.segments.partition_point(|segment| segment.base < *from);
                let (before, after) = state.segments.split_at_checked(at)?;
                let is_free = before.last().is_none_or(|before| before.end <= *from)
                    && after.first().is_none_or(|after| after.base >= *to)
                    && *to <= state.end;
                is_free.then_some(at..at)
            }
        }
    }
}

impl Log {
    /// Rebuilds the producer state, because what it says about offsets from `outdated_from` on is incomplete.
    fn rebuild_after_repair(&self, state: &mut LogState, outdated_from: Offset) -> DiskResult<()> {
        let files = &self.engine.files;
        let log = self.core.id;
        state.discard_snapshots_after(outdated_from);
        for snapshot in state.snapshots.extract_if(.., |at| *at > outdated_from) {
            files.remove(log, LogFile::Producers(snapshot))?;
        }
        let end = state.end;
        let producers = rebuild_producers(files, log, state, end, self.engine.clock.wall_ms())?;
        state.replace_producers(producers);
        state.dir_changes += 1;
        self.core.transactions.publish(state);
        Ok(())
    }

    /// Returns whether the range overlaps a hole, whose journal frames may be missing too.
    pub(super) fn has_hole_in(&self, missing_range: MissingRange) -> bool {
        let state = self.core.state.lock();
        state.holes.iter().any(|hole| hole.from < missing_range.to && missing_range.from < hole.to)
    }

    /// Waits until a checkpoint lists the new files.
    fn checkpoint_repair(&self, swapped: &Swapped) -> Result<(), RepairError> {
        let engine = &*self.engine;
        let is_pending = self.core.state.lock().replaced.iter().any(|id| swapped.replaced.contains(id));
        if !is_pending || engine.checkpoint_logs([self.core.id].into())? {
            return Ok(());
        }
        let detail = "cannot write the checkpoint that records the repaired segment";
        Err(RepairError::NoSpace(Arc::new(engine.no_space(detail))))
    }
}
