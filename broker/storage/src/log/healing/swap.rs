//! Replaces the corrupt files with the repaired ones: one change under the log's lock, then a checkpoint that records
//! it. Only after that does the range count as intact.

use super::{Healing, Lacking, Part};
use crate::{
    DamagedRange, HealError,
    log::Log,
    segment::{Segment, layout::SegmentId},
    state::LogState,
};
use cairn_base::ids::Offset;
use std::{ops::Range, sync::Arc};

/// Checkpoint attempts for one repaired part before the repair is abandoned for now.
const CHECKPOINTS_MAX: usize = 3;

/// The swap that a checkpoint must record before the corrupt ranges are cleared.
struct Swapped {
    marks: Vec<DamagedRange>,
    replaced: Vec<SegmentId>,
}

impl Healing {
    /// Swaps in the repaired part. The swap is durable on return.
    ///
    /// # Errors
    /// See [`HealError`]. The offsets still count as corrupt.
    pub fn finish(mut self) -> Result<(), HealError> {
        if let Some(Lacking { from, .. }) = self.lacking {
            return Err(HealError::Refused { offset: from, detail: "the range is still missing".into() });
        }
        let log = self.log.clone();
        self.outputs.finish()?;
        let swapped = self.put_in_place()?;
        log.settle_healed(&swapped)?;
        let mut state = log.core.state.lock();
        state.damaged.retain(|range| !swapped.marks.contains(range));
        log.engine.publish(&log.core, &state);
        drop(state);
        let Lacking { from, to } = self.offsets();
        tracing::info!(log = %log.core.id, %from, %to, "damaged offsets are healed");
        Ok(())
    }

    /// Returns the full offset range that is rewritten.
    fn offsets(&self) -> Lacking {
        match &self.part {
            Part::Gap(lacking) => *lacking,
            Part::Segments(copying) => {
                let sources = copying.sources();
                let from = sources.first().map_or(Offset::ZERO, |first| first.id.base);
                Lacking { from, to: sources.last().map_or(from, |last| last.end) }
            }
        }
    }

    fn put_in_place(&mut self) -> Result<Swapped, HealError> {
        let log = self.log.clone();
        let _changing = log.core.changing.lock();
        let mut state = log.core.state.lock();
        log.check_healable(&state)?;
        let place = self.place(&state).ok_or(HealError::Overtaken)?;
        let Lacking { from, to } = self.offsets();
        // If nothing was missing, the old file is readable again and is kept.
        if self.has_lacked {
            if place.end == state.segments.len() && self.outputs.is_empty() {
                return Err(HealError::Refused {
                    offset: from,
                    detail: "the log's last batch is missing".into(),
                });
            }
            self.replace(&mut state, place);
        }
        // Compaction may have skipped the corrupt part.
        let compacted_to = state.compacted_to;
        state.rewind_compaction(compacted_to);
        log.engine.compactor.note(log.core.id);
        for begun in &self.epochs_found {
            state.epochs.refine(*begun);
        }
        state.holes.retain(|hole| hole.to <= from || hole.from >= to);
        log.engine.touch(log.core.id, &mut state);
        let is_in = |range: &&DamagedRange| range.from >= from && range.to <= to;
        let marks = state.damaged.iter().filter(is_in).cloned().collect();
        Ok(Swapped { marks, replaced: state.replaced.clone() })
    }

    fn replace(&mut self, state: &mut LogState, place: Range<usize>) {
        let engine = &self.log.engine;
        let Lacking { from, to } = self.offsets();
        let mut healed = self.outputs.hand_over();
        if let Some(last) = healed.last_mut() {
            // The new files cover the same offsets as the old ones, wherever their last batch ends.
            last.end_at(to);
        }
        state.roll_due |= place.end == state.segments.len();
        let old: Vec<Segment> = state.segments.splice(place, healed).collect();
        for open in old.iter().filter_map(|old| old.open.upgrade()) {
            engine.files.forget(&open);
        }
        state.replaced.extend(old.iter().map(Segment::id));
        if old.is_empty() {
            // There was no old file, but a truncation must still wait for the checkpoint.
            state.replaced.push(SegmentId::appended(from));
        }
        state.names_changed += 1;
        // The other replica may be less compacted. Stay above the log start, which would mean that the log was never
        // compacted.
        state.rewind_compaction(from.max(Offset(state.start.get() + 1)));
    }

    /// Returns the index range of the segments to replace, or `None` if that part of the log has changed.
    fn place(&self, state: &LogState) -> Option<Range<usize>> {
        if state.truncating.is_some() {
            return None;
        }
        match &self.part {
            Part::Segments(copying) => {
                let sources = copying.sources();
                let first = sources.first()?;
                let at = state.segments.iter().position(|segment| first.is(segment))?;
                let place = at..at + sources.len();
                let same = state.segments.get(place.clone())?.iter().zip(sources);
                same.into_iter().all(|(segment, source)| source.is(segment)).then_some(place)
            }
            Part::Gap(Lacking { from, to }) => {
                let at = state.segments.partition_point(|segment| segment.base < *from);
                let (before, behind) = state.segments.split_at_checked(at)?;
                let is_free = before.last().is_none_or(|before| before.end <= *from)
                    && behind.first().is_none_or(|behind| behind.base >= *to)
                    && *to <= state.end;
                is_free.then_some(at..at)
            }
        }
    }
}

impl Log {
    /// Returns whether the range overlaps a hole, whose journal frames may be missing too.
    pub(super) fn has_hole_in(&self, lacking: Lacking) -> bool {
        let state = self.core.state.lock();
        state.holes.iter().any(|hole| hole.from < lacking.to && lacking.from < hole.to)
    }

    /// Waits until a checkpoint lists the new files.
    fn settle_healed(&self, swapped: &Swapped) -> Result<(), HealError> {
        let engine = &*self.engine;
        for _ in 0..CHECKPOINTS_MAX {
            // Wait for a checkpoint in progress: it may already have taken the replaced segments, and may still fail.
            drop(engine.checkpoint.lock());
            let is_pending = {
                let state = self.core.state.lock();
                state.replaced.iter().any(|id| swapped.replaced.contains(id))
            };
            if !is_pending {
                return Ok(());
            }
            engine.write_checkpoint()?;
        }
        let detail = "cannot write the checkpoint that records the repaired segment";
        Err(HealError::NoSpace(Arc::new(engine.no_space(detail))))
    }
}
