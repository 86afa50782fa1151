//! Repairs a corrupt segment by rewriting it. Intact batches are copied, and the rest is fetched from another replica.
//!
//! 1. `Log::start_repair` starts copying the first corrupt part to new files, batch by batch.
//! 2. `Repair::next_missing` names the missing offsets. The caller fetches them from a replica and passes them to
//!    `Repair::supply`.
//! 3. `Repair::finish` syncs the new files, swaps them in, writes a checkpoint and clears the corrupt range.
//!
//! Invariants:
//! * Only exactly the missing data is accepted: whole batches with valid checksums, with the epoch that this log has
//!   for those offsets, that fit between the surrounding batches (I36).
//! * No file is modified, and the log is unchanged until the new files are complete and synced. The checkpoint is the
//!   commit point, as for compaction: recovery finds either the corrupt file or the repaired one.
//! * The range counts as corrupt until a checkpoint lists the new files.
//!
//! Repairing a compacted log also replaces the rest of its compacted part. A less compacted source may hold a value whose
//! tombstone this replica has already dropped.

mod copier;
mod outputs;
mod swap;
mod validate;

use super::Log;
use crate::{
    RepairError,
    segment::layout::SegmentId,
    state::{
        LogState,
        epochs::{EpochCache, EpochStart},
    },
};
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset};
use copier::SegmentCopier;
use outputs::{Outputs, Replaced};
use validate::{Rules, validate_batches};

/// A range of offsets that is missing on this replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissingRange {
    /// The first missing offset. Fetch batches from another replica starting here.
    pub from: Offset,
    /// The exclusive end of the range.
    pub to: Offset,
}

/// The part of the log that is rewritten.
enum RepairTarget {
    /// A segment and, in a compacted log, the compacted segments after it.
    Segments(Box<SegmentCopier>),
    /// Offsets between two segments for which no file is left.
    Gap(MissingRange),
}

/// The log's state when the repair began.
struct LogSnapshot {
    epochs: EpochCache,
    log_start: Offset,
    /// Compaction may have removed offsets.
    may_have_gaps: bool,
}

/// A repair in progress. Dropping it leaves the log unchanged.
pub struct Repair {
    log: Log,
    target: RepairTarget,
    snapshot: LogSnapshot,
    outputs: Outputs,
    missing_range: Option<MissingRange>,
    /// Whether anything was missing so far. If not, the old file is intact.
    had_missing: bool,
    /// Whether a supplied batch belongs to a transaction.
    has_transactions: bool,
    /// Epochs whose start was missing too.
    epochs_found: Vec<EpochStart>,
    epoch_before: Option<LeaderEpoch>,
}

impl std::fmt::Debug for Repair {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { log, missing_range, .. } = self;
        f.debug_struct("Repair")
            .field("log", log)
            .field("missing_range", missing_range)
            .finish_non_exhaustive()
    }
}

impl Log {
    /// Starts repairing the first corrupt part, or returns `None` if there is no corruption. Copies batches up to the
    /// first corrupt one, so it may block for as long as copying a segment takes.
    ///
    /// # Errors
    /// See [`RepairError`]; nothing has changed.
    pub fn start_repair(&self) -> Result<Option<Repair>, RepairError> {
        let mut state = self.core.state.lock();
        self.check_repairable(&state)?;
        let Some(range) = state.damaged.first().cloned() else { return Ok(None) };
        let snapshot = LogSnapshot {
            epochs: state.epochs.clone(),
            log_start: state.start,
            may_have_gaps: state.options.compaction.is_some()
                || state.compacted_to > state.start
                || state.segments.iter().any(|segment| !segment.gapless),
        };
        let at = state.segment_index(range.from);
        let segment_at = at.and_then(|at| state.segments.get(at));
        let is_gap = segment_at.is_none_or(|segment_at| range.from < segment_at.base);
        let gap_to = segment_at.map_or(range.to, |segment_at| segment_at.base.min(range.to));
        let copier = at.filter(|_| !is_gap).and_then(|at| SegmentCopier::new(&state, at));
        let segment_bytes_max = state.options.segment_bytes;
        let (target, replaced) = match copier {
            Some(copier) => {
                // Append nothing more to a segment that is being replaced.
                state.roll_due |= at.is_some_and(|at| at + 1 == state.segments.len());
                let replaced = replaced_by(&copier, segment_bytes_max);
                (RepairTarget::Segments(Box::new(copier)), replaced)
            }
            None => {
                let first = SegmentId::original(range.from);
                // The lost records arrived before those that follow them.
                let next_ms =
                    segment_at.map(|next| next.index.last_append_ms()).filter(|next_ms| *next_ms >= 0);
                let append_ms = next_ms.unwrap_or_else(|| self.engine.clock.wall_ms());
                let replaced = Replaced { first, appended_ms: (append_ms, append_ms), segment_bytes_max };
                (RepairTarget::Gap(MissingRange { from: range.from, to: gap_to }), replaced)
            }
        };
        drop(state);
        let mut repair = Repair {
            log: self.clone(),
            target,
            snapshot,
            outputs: Outputs::new(&self.engine, &self.core, replaced),
            missing_range: None,
            had_missing: false,
            has_transactions: false,
            epochs_found: Vec::new(),
            epoch_before: None,
        };
        match repair.target {
            RepairTarget::Gap(missing_range) => repair.set_missing(missing_range),
            RepairTarget::Segments(_) => repair.continue_copy()?,
        }
        Ok(Some(repair))
    }

    fn check_repairable(&self, state: &LogState) -> Result<(), RepairError> {
        if let Some(failure) = self.engine.journal.failure() {
            return Err(failure.into());
        }
        if state.closed || self.engine.is_closed() { Err(RepairError::Closed) } else { Ok(()) }
    }
}

fn replaced_by(copier: &SegmentCopier, segment_bytes_max: u64) -> Replaced {
    let sources = copier.all_sources();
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

impl Repair {
    /// Returns the range to fetch from a replica next, or `None` if nothing is missing and [`Repair::finish`] can be
    /// called.
    pub fn next_missing(&self) -> Option<MissingRange> {
        self.missing_range
    }

    /// Accepts whole batches from `next_missing().from` on, as stored in another replica's log. That replica must have no
    /// other batches between there and `to`. Then copies up to the next corrupt range, so it may block.
    ///
    /// # Errors
    /// `Rejected` if the batches are not the missing ones; the caller may supply others. After any other error, restart
    /// the repair.
    pub fn supply(&mut self, batches: Bytes, to: Offset) -> Result<(), RepairError> {
        let Some(missing_range) = self.missing_range else {
            return Err(RepairError::Rejected { offset: to, detail: "nothing is missing".into() });
        };
        let copied_to = self.outputs.end().unwrap_or(Offset::ZERO);
        let rules = Rules {
            epochs: &self.snapshot.epochs,
            epochs_may_be_missing: self.log.has_hole_in(missing_range),
            may_have_gaps: self.snapshot.may_have_gaps,
            first_base_min: if missing_range.from == self.snapshot.log_start {
                copied_to
            } else {
                missing_range.from
            },
            epoch_before: self.epoch_before,
            planted: self.log.engine.options.planted(),
        };
        for batch in validate_batches(batches, to, missing_range, rules)? {
            let epoch_start = EpochStart {
                epoch: LeaderEpoch(batch.header().leader_epoch),
                start: Offset(batch.header().base_offset).max(self.snapshot.log_start),
            };
            if self.snapshot.epochs.epoch_of(batch.header()) != Some(epoch_start.epoch)
                && self.epochs_found.last().is_none_or(|last| last.epoch < epoch_start.epoch)
            {
                self.epochs_found.push(epoch_start);
            }
            self.epoch_before = Some(epoch_start.epoch);
            self.has_transactions |= batch.header().is_transactional();
            self.outputs.push(&batch)?;
        }
        if to < missing_range.to {
            self.missing_range = Some(MissingRange { from: to, ..missing_range });
            return Ok(());
        }
        self.missing_range = None;
        self.continue_copy()
    }

    /// Copies up to the next corrupt range that extends past the log start.
    fn continue_copy(&mut self) -> Result<(), RepairError> {
        while self.missing_range.is_none() {
            let RepairTarget::Segments(copier) = &mut self.target else { return Ok(()) };
            let next = copier.copy_to_next_damage(&self.log, &mut self.outputs, &self.snapshot.epochs)?;
            let Some(missing_range) = next else { return Ok(()) };
            self.epoch_before = None;
            self.set_missing(missing_range);
        }
        Ok(())
    }

    fn set_missing(&mut self, MissingRange { from, to }: MissingRange) {
        self.had_missing = true;
        let start = self.snapshot.log_start;
        self.missing_range = (to > start).then(|| MissingRange { from: from.max(start), to });
    }
}
