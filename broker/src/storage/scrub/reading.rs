//! One segment being read again, or a damaged part of it, as it was when this began: published bytes never change, and one that was
//! replaced or cut meanwhile is left alone.

use super::passing::Passing;
use crate::{
    disk::{DiskErrorKind, DiskResult, OpenMode},
    ids::Offset,
    storage::{
        DamagedRange,
        engine::{Engine, LogCore},
        epochs::EpochCache,
        log::{Log, Plan},
        rewrite::Source,
        segment::Segment,
        state::LogState,
        walk::{BadBatch, Paging, Stretch, Walk, WalkError},
    },
};
use parking_lot::MutexGuard;
use std::{ops::Range, sync::Arc};

/// A segment, and how far it was read.
pub(super) struct Reading {
    core: Arc<LogCore>,
    source: Source,
    plan: Plan,
    file: DiskResult<Passing>,
    offset: Offset,
    position: u64,
    epochs: EpochCache,
    /// What was known to be damaged when this began: it may read well again.
    known: Vec<DamagedRange>,
    is_damaged: bool,
    /// Of a part that is known to be damaged: where it ends.
    part_end: Option<Offset>,
}

/// What one step did.
pub(super) struct Piece {
    pub(super) bytes: u64,
    pub(super) damage_found: u64,
    pub(super) is_done: bool,
}

impl Reading {
    /// The first segment that begins at one of these offsets, and its end. One that was read already may have grown since.
    pub(super) fn first_in(
        engine: &Engine,
        core: &Arc<LogCore>,
        offsets: Range<Offset>,
    ) -> Option<(Self, Offset)> {
        let state = core.state.lock();
        let at = state.segments.partition_point(|segment| segment.base < offsets.start);
        let is_in = |segment: &&Segment| segment.base < offsets.end && segment.end > offsets.start;
        let segment = state.segments.get(at).filter(|segment| !state.closed && is_in(segment))?;
        let (base, end) = (segment.base, segment.end);
        let is_here = |range: &&DamagedRange| range.from >= base && range.to <= end;
        let known = state.damaged.iter().filter(is_here).cloned().collect();
        Some((Self::begin(engine, core, state, (at, known))?, end))
    }

    /// What is known to be damaged, from its first batch on. `None`: no segment holds it, or one has just been replaced.
    pub(super) fn of_damage(engine: &Engine, core: &Arc<LogCore>, range: DamagedRange) -> Option<Self> {
        let no_checkpoint = engine.checkpoint.lock();
        let state = core.state.lock();
        drop(no_checkpoint);
        let at = state.segment_index(range.from)?;
        let holds = state.segments.get(at).is_some_and(|it| it.base <= range.from && range.to <= it.end);
        // What was healed counts as damaged until a checkpoint knows it.
        if state.closed || !state.replaced.is_empty() || !holds {
            return None;
        }
        let (offset, position, part_end) = (range.from, range.position, Some(range.to));
        let whole = Self::begin(engine, core, state, (at, vec![range]))?;
        Some(Self { offset, position, part_end, ..whole })
    }

    /// All of the segment at this place, and what is known to be damaged of it. The log is free again before the file is opened.
    fn begin(
        engine: &Engine,
        core: &Arc<LogCore>,
        state: MutexGuard<'_, LogState>,
        (at, known): (usize, Vec<DamagedRange>),
    ) -> Option<Self> {
        let segment = state.segments.get(at)?;
        let (source, base) = (Source::of(segment), segment.base);
        let plan = Plan::new(&state, segment, Paging::Read, |_| (base, 0), base);
        let epochs = state.epochs.clone();
        drop(state);
        let file = engine.files.open_apart(core.id, source.id, OpenMode::Read).map(Passing::new);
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
            part_end: None,
        })
    }

    /// Checks some batches.
    pub(super) fn step(&mut self, engine: &Arc<Engine>, budget_bytes: u64) -> Piece {
        let from = self.position;
        let piece = |reading: &Self, damage_found: u64, is_done: bool| Piece {
            bytes: reading.position.saturating_sub(from),
            damage_found,
            is_done,
        };
        let log = Log::new(Arc::clone(engine), Arc::clone(&self.core));
        match self.check(budget_bytes) {
            Ok(is_done) => {
                if is_done && !self.is_damaged && !self.known.is_empty() {
                    log.release_damage(&self.source, &self.known);
                }
                piece(self, 0, is_done)
            }
            // As it was.
            Err(WalkError::Bad(_)) if self.part_end.is_some() => piece(self, 0, true),
            Err(WalkError::Bad(bad)) => {
                self.is_damaged = true;
                let known = log.damaged_ranges().len();
                let Some((range, behind)) = log.quarantine(&self.plan, *bad) else {
                    return piece(self, 0, true);
                };
                (self.offset, self.position) = (range.to, behind);
                let found = log.damaged_ranges().len().saturating_sub(known);
                piece(self, found as u64, range.to >= self.source.end)
            }
            Err(error) => {
                // No statement about its bytes: the next pass tries again.
                tracing::debug!(log = %self.core.id, ?error, "a segment was not scrubbed");
                piece(self, 0, true)
            }
        }
    }

    /// Whether the segment is at its end, or the part.
    fn check(&mut self, budget_bytes: u64) -> Result<bool, WalkError> {
        let Source { bytes, gapless, end, .. } = self.source;
        let file = match &self.file {
            Ok(file) => file,
            Err(error) if error.kind == DiskErrorKind::NotFound => {
                let detail = format!("the segment is missing ({error})");
                let offset = self.offset;
                return Err(WalkError::Bad(Box::new(BadBatch { position: 0, offset, header: None, detail })));
            }
            Err(error) => return Err(WalkError::Disk(error.clone())),
        };
        let stretch = Stretch {
            position: self.position,
            offset: self.offset,
            limit: bytes,
            trusted_from: u64::MAX,
            gapless,
            end,
            paging: Paging::Read,
        };
        let mut walk = Walk::new(file, stretch);
        let is_behind = |offset: i64| self.part_end.is_some_and(|end| offset >= end.get());
        let mut is_done = false;
        let checked = loop {
            if walk.position - self.position >= budget_bytes {
                break Ok(());
            }
            match walk.peek() {
                Ok(Some(header)) if is_behind(header.base_offset) => {
                    is_done = true;
                    break Ok(());
                }
                Ok(Some(header)) => match walk.batch(&header, self.epochs.epoch_of(&header)) {
                    Ok(_) => walk.pass(&header),
                    Err(error) => break Err(error),
                },
                Ok(None) => {
                    is_done = true;
                    break Ok(());
                }
                Err(error) => break Err(error),
            }
        };
        (self.offset, self.position) = (walk.offset, walk.position);
        checked.map(|()| is_done)
    }
}
