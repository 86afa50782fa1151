//! Repairs a corrupt segment by rewriting it. Intact batches are copied, and the rest is fetched from another replica.
//!
//! 1. `Log::heal` starts copying the first corrupt part to new files, batch by batch.
//! 2. `Healing::lacks` names the missing offsets. The caller fetches them from a replica and passes them to
//!    `Healing::give`.
//! 3. `Healing::finish` syncs the new files, swaps them in, writes a checkpoint and clears the corrupt range.
//!
//! Invariants:
//! * Only exactly the missing data is accepted: whole batches with valid checksums, with the epoch that this log has
//!   for those offsets, that fit between the surrounding batches (I36).
//! * No file is modified, and the log is unchanged until the new files are complete and synced. The checkpoint is the
//!   commit point, as for compaction (decision 007): recovery finds either the corrupt file or the repaired one.
//! * The range counts as corrupt until a checkpoint lists the new files.

mod copying;
mod given;
mod outputs;
mod swap;

use super::Log;
#[cfg(feature = "planted-bugs")]
use crate::options::StorePlant;
use crate::{
    HealError,
    segment::layout::SegmentId,
    state::{
        LogState,
        epochs::{EpochCache, EpochStart},
    },
};
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset};
use copying::Copying;
use given::{Rules, batches_of};
use outputs::{Outputs, Replaced};

/// A range of offsets that is missing on this replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lacking {
    /// The first missing offset. Fetch batches from another replica starting here.
    pub from: Offset,
    /// The exclusive end of the range.
    pub to: Offset,
}

/// The part of the log that is rewritten.
enum Part {
    /// A segment and, in a compacted log, the compacted segments after it.
    Segments(Copying),
    /// Offsets between two segments for which no file is left.
    Gap(Lacking),
}

/// The log's state when the repair began.
struct Known {
    epochs: EpochCache,
    log_start: Offset,
    /// Compaction may have removed offsets.
    may_have_gaps: bool,
}

/// A repair in progress. Dropping it leaves the log unchanged.
pub struct Healing {
    log: Log,
    part: Part,
    known: Known,
    outputs: Outputs,
    lacking: Option<Lacking>,
    /// Whether anything was missing so far. If not, the old file is intact.
    has_lacked: bool,
    /// Epochs whose start was missing too.
    epochs_found: Vec<EpochStart>,
    epoch_before: Option<LeaderEpoch>,
}

impl std::fmt::Debug for Healing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { log, lacking, .. } = self;
        f.debug_struct("Healing").field("log", log).field("lacking", lacking).finish_non_exhaustive()
    }
}

impl Log {
    /// Starts repairing the first corrupt part, or returns `None` if there is no corruption. Copies batches up to the
    /// first corrupt one, so it may block for as long as copying a segment takes.
    ///
    /// # Errors
    /// See [`HealError`]; nothing has changed.
    pub fn heal(&self) -> Result<Option<Healing>, HealError> {
        let mut state = self.core.state.lock();
        self.check_healable(&state)?;
        let Some(range) = state.damaged.first().cloned() else { return Ok(None) };
        let known = Known {
            epochs: state.epochs.clone(),
            log_start: state.start,
            may_have_gaps: state.options.compaction.is_some()
                || state.compacted_to > state.start
                || state.segments.iter().any(|segment| !segment.gapless),
        };
        let at = state.segment_index(range.from);
        let behind = at.and_then(|at| state.segments.get(at));
        let is_gap = behind.is_none_or(|behind| range.from < behind.base);
        let gap_to = behind.map_or(range.to, |behind| behind.base.min(range.to));
        let copying = at.filter(|_| !is_gap).and_then(|at| Copying::new(&state, at));
        let segment_bytes_max = state.options.segment_bytes;
        let (part, replaced) = match copying {
            Some(copying) => {
                // Append nothing more to a segment that is being replaced.
                state.roll_due |= at.is_some_and(|at| at + 1 == state.segments.len());
                let replaced = replaced_by(&copying, segment_bytes_max);
                (Part::Segments(copying), replaced)
            }
            None => {
                let (first, now_ms) = (SegmentId::appended(range.from), self.engine.clock.wall_ms());
                let replaced = Replaced { first, appended_ms: (now_ms, now_ms), segment_bytes_max };
                (Part::Gap(Lacking { from: range.from, to: gap_to }), replaced)
            }
        };
        drop(state);
        let mut healing = Healing {
            log: self.clone(),
            part,
            known,
            outputs: Outputs::new(&self.engine, &self.core, replaced),
            lacking: None,
            has_lacked: false,
            epochs_found: Vec::new(),
            epoch_before: None,
        };
        match healing.part {
            Part::Gap(lacking) => healing.lack(lacking),
            Part::Segments(_) => healing.copy_on()?,
        }
        Ok(Some(healing))
    }

    fn check_healable(&self, state: &LogState) -> Result<(), HealError> {
        if let Some(failure) = self.engine.journal.failure() {
            return Err(failure.into());
        }
        if state.closed || self.engine.is_closed() { Err(HealError::Closed) } else { Ok(()) }
    }
}

fn replaced_by(copying: &Copying, segment_bytes_max: u64) -> Replaced {
    let sources = copying.all_sources();
    let version = sources.iter().map(|source| source.id.version).max().unwrap_or(0);
    let base = sources.first().map_or(Offset::ZERO, |first| first.id.base);
    let first_ms = sources.iter().map(|source| source.first_append_ms).min().unwrap_or(0);
    let last_ms = sources.iter().map(|source| source.last_append_ms).max().unwrap_or(0);
    // Do not split what was a single segment.
    let bytes_max = sources.iter().map(|source| source.bytes).max().unwrap_or(0).max(segment_bytes_max);
    Replaced {
        first: SegmentId { base, version },
        appended_ms: (first_ms, last_ms),
        segment_bytes_max: bytes_max,
    }
}

impl Healing {
    /// Returns the range to fetch from a replica next, or `None` if nothing is missing and [`Healing::finish`] can be
    /// called.
    pub fn lacks(&self) -> Option<Lacking> {
        self.lacking
    }

    /// Accepts whole batches from `lacks().from` on, as stored in another replica's log. That replica must have no
    /// other batches between there and `to`. Then copies up to the next corrupt range, so it may block.
    ///
    /// # Errors
    /// `Refused` if the batches are not the missing ones; the caller may supply others. After any other error, restart
    /// the repair.
    pub fn give(&mut self, batches: Bytes, to: Offset) -> Result<(), HealError> {
        let Some(lacking) = self.lacking else {
            return Err(HealError::Refused { offset: to, detail: "nothing is missing".into() });
        };
        let copied_to = self.outputs.end().unwrap_or(Offset::ZERO);
        let rules = Rules {
            epochs: &self.known.epochs,
            epochs_may_be_missing: self.log.has_hole_in(lacking),
            may_have_gaps: self.known.may_have_gaps,
            first_base_min: if lacking.from == self.known.log_start { copied_to } else { lacking.from },
            epoch_before: self.epoch_before,
            #[cfg(feature = "planted-bugs")]
            is_blind: self.log.engine.options.plant == Some(StorePlant::HealedUnchecked),
        };
        for batch in batches_of(batches, to, lacking, rules)? {
            let begun = EpochStart {
                epoch: LeaderEpoch(batch.header().leader_epoch),
                start: Offset(batch.header().base_offset).max(self.known.log_start),
            };
            if self.known.epochs.epoch_of(batch.header()) != Some(begun.epoch)
                && self.epochs_found.last().is_none_or(|last| last.epoch < begun.epoch)
            {
                self.epochs_found.push(begun);
            }
            self.epoch_before = Some(begun.epoch);
            self.outputs.push(&batch)?;
        }
        if to < lacking.to {
            self.lacking = Some(Lacking { from: to, ..lacking });
            return Ok(());
        }
        self.lacking = None;
        self.copy_on()
    }

    /// Copies up to the next corrupt range that extends past the log start.
    fn copy_on(&mut self) -> Result<(), HealError> {
        while self.lacking.is_none() {
            let Part::Segments(copying) = &mut self.part else { return Ok(()) };
            let next = copying.copy_on(&self.log, &mut self.outputs, &self.known.epochs)?;
            let Some(lacking) = next else { return Ok(()) };
            self.epoch_before = None;
            self.lack(lacking);
        }
        Ok(())
    }

    fn lack(&mut self, Lacking { from, to }: Lacking) {
        self.has_lacked = true;
        let start = self.known.log_start;
        self.lacking = (to > start).then(|| Lacking { from: from.max(start), to });
    }
}
