//! Rereads one segment, or one corrupt range of it, as it was when the read began. Published bytes never change, and a
//! segment that is replaced or truncated concurrently is ignored.

use crate::{
    DamagedRange,
    engine::{Engine, LogCore},
    log::{Log, ReadPlan, rewrite::Source},
    segment::{
        Segment,
        scan::{BadBatch, ByteRange, Pacing, Paging, Walk, WalkError},
        uncached::UncachedFile,
    },
    state::{LogState, epochs::EpochCache},
};
use cairn_base::ids::Offset;
use cairn_disk::{DiskErrorKind, DiskResult, OpenMode};
use parking_lot::MutexGuard;
use std::{ops::Range, sync::Arc};

/// A segment and the read position in it.
pub(super) struct ScrubReader {
    core: Arc<LogCore>,
    source: Source,
    plan: ReadPlan,
    file: DiskResult<UncachedFile>,
    offset: Offset,
    position: u64,
    epochs: EpochCache,
    /// The ranges known to be corrupt when the read began. They may have become readable again.
    known: Vec<DamagedRange>,
    is_damaged: bool,
    /// The end offset of the range, if only one known corrupt range is being read.
    range_end: Option<Offset>,
}

/// The result of one step.
pub(super) struct StepResult {
    pub(super) bytes: u64,
    pub(super) damage_found: u64,
    pub(super) is_done: bool,
}

impl ScrubReader {
    /// Starts reading the first segment whose base is in `offsets`, and also returns its end. A segment that was
    /// already read may have grown since.
    pub(super) fn first_in(
        engine: &Engine,
        core: &Arc<LogCore>,
        offsets: Range<Offset>,
    ) -> Option<(Self, Offset)> {
        let state = core.state.lock();
        let at = state.segments.partition_point(|segment| segment.base < offsets.start);
        let is_in = |segment: &&Segment| segment.base < offsets.end && segment.end > offsets.start;
        let segment = state.segments.get(at).filter(|segment| !state.closed && is_in(segment))?;
        let base = segment.base;
        let end = segment.end;
        let is_in_segment = |range: &&DamagedRange| range.from >= base && range.to <= end;
        let known = state.damaged.iter().filter(is_in_segment).cloned().collect();
        Some((Self::begin(engine, core, state, at, known)?, end))
    }

    /// Starts reading a known corrupt range at its first batch. Returns `None` if no segment holds the range, or if a
    /// segment was just replaced.
    pub(super) fn for_damaged_range(
        engine: &Engine,
        core: &Arc<LogCore>,
        range: DamagedRange,
    ) -> Option<Self> {
        let state = core.state.lock();
        let at = state.segment_index(range.from)?;
        let contains_range = state
            .segments
            .get(at)
            .is_some_and(|segment| segment.base <= range.from && range.to <= segment.end);
        // A repaired range still counts as corrupt until a checkpoint records the repair.
        if state.closed || !state.replaced.is_empty() || !contains_range {
            return None;
        }
        let offset = range.from;
        let position = range.position;
        let range_end = Some(range.to);
        let reader = Self::begin(engine, core, state, at, vec![range])?;
        Some(Self { offset, position, range_end, ..reader })
    }

    /// Starts reading the whole segment at index `at`, with its `known` corrupt ranges. Unlocks the log before opening
    /// the file.
    fn begin(
        engine: &Engine,
        core: &Arc<LogCore>,
        state: MutexGuard<'_, LogState>,
        at: usize,
        known: Vec<DamagedRange>,
    ) -> Option<Self> {
        let segment = state.segments.get(at)?;
        let source = Source::of(segment);
        let base = segment.base;
        let plan = ReadPlan::new(&state, segment, Paging::Read, |_| (base, 0), base);
        let epochs = state.epochs.clone();
        drop(state);
        let file = engine.files.open_unshared(core.id, source.id, OpenMode::Read).map(UncachedFile::new);
        Some(Self {
            core: Arc::clone(core),
            source,
            plan,
            file,
            offset: base,
            position: 0,
            epochs,
            known,
            is_damaged: false,
            range_end: None,
        })
    }

    /// Verifies about `budget_bytes` of batches.
    pub(super) fn step(&mut self, engine: &Arc<Engine>, budget_bytes: u64) -> StepResult {
        let from = self.position;
        let result = |reader: &Self, damage_found: u64, is_done: bool| StepResult {
            bytes: reader.position.saturating_sub(from),
            damage_found,
            is_done,
        };
        let log = Log::new(Arc::clone(engine), Arc::clone(&self.core));
        match self.check(&log, budget_bytes) {
            Ok(is_done) => {
                if is_done && !self.is_damaged && !self.known.is_empty() {
                    log.clear_damage(&self.source, &self.known);
                }
                result(self, 0, is_done)
            }
            // The range is still corrupt.
            Err(WalkError::Bad(_)) if self.range_end.is_some() => result(self, 0, true),
            Err(WalkError::Bad(bad)) => {
                self.is_damaged = true;
                let known = log.damaged_ranges().len();
                // After an error, the next pass retries.
                let Ok(Some((range, resume_at))) = log.quarantine(&self.plan, *bad) else {
                    return result(self, 0, true);
                };
                self.offset = range.to;
                self.position = resume_at;
                let found = log.damaged_ranges().len().saturating_sub(known);
                result(self, found as u64, range.to >= self.source.end)
            }
            Err(error) => {
                // The error does not imply corruption. The next pass retries.
                tracing::debug!(log = %self.core.id, ?error, "cannot scrub a segment, skipping it in this pass");
                result(self, 0, true)
            }
        }
    }

    /// Verifies batches. Returns whether the end of the segment or range was reached.
    fn check(&mut self, log: &Log, budget_bytes: u64) -> Result<bool, WalkError> {
        let known = log.damage_in(self.source.id);
        let Source { bytes, gapless, end, .. } = self.source;
        let file = match &self.file {
            Ok(file) => file,
            Err(error) if error.kind == DiskErrorKind::NotFound => {
                let detail = format!("the segment is missing ({error})");
                let offset = self.offset;
                let bad = BadBatch { position: 0, offset, header: None, detail, resume_at: None };
                return Err(WalkError::Bad(Box::new(bad)));
            }
            Err(error) => return Err(WalkError::Disk(error.clone())),
        };
        let byte_range = ByteRange {
            position: self.position,
            offset: self.offset,
            limit: bytes,
            trusted_from: u64::MAX,
            gapless,
            end,
            paging: Paging::Read,
        };
        let intervals = log.intervals(&self.plan);
        // The scrubber paces whole steps.
        let mut walk =
            Walk::new(file, byte_range).paced(Pacing::Unpaced, budget_bytes).checking_gaps(&intervals);
        let is_past_end = |offset: i64| self.range_end.is_some_and(|end| offset >= end.get());
        let mut is_done = false;
        let checked = loop {
            if walk.position - self.position >= budget_bytes {
                break Ok(());
            }
            match walk.peek_with_known(&known) {
                Ok(Some(header)) if is_past_end(header.base_offset) => {
                    is_done = true;
                    break Ok(());
                }
                Ok(Some(header)) => match walk.batch(&header, self.epochs.epoch_of(&header)) {
                    Ok(_) => walk.advance(&header),
                    Err(error) => break Err(error),
                },
                Ok(None) => {
                    is_done = true;
                    break Ok(());
                }
                Err(error) => break Err(error),
            }
        };
        self.offset = walk.offset;
        self.position = walk.position;
        checked.map(|()| is_done)
    }
}
