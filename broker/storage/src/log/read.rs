//! The read path. A read is planned under the log's lock and accesses the data without it. If a truncation or a
//! deletion makes the plan stale, the read is planned again, so a replaced file is never mistaken for corruption.

use super::{Log, damage::Found};
use crate::{
    ReadError, ReadRun, Residency,
    engine::load,
    segment::{
        Segment,
        files::OpenSegment,
        index::Index,
        layout::SegmentId,
        scan::{Paging, Stretch, Walk, WalkError},
    },
    state::LogState,
};
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset};
use std::sync::Arc;

/// Bytes at the end of a log that are assumed to be in the page cache, if this process wrote them.
const RECENT_BYTES: u64 = 16 << 20;
/// Attempts before a read whose plans keep going stale returns `WouldBlock`.
const ATTEMPTS_MAX: usize = 20;

/// The location to read from, captured under the log's lock.
pub(crate) struct Plan {
    pub(crate) base: Offset,
    pub(crate) id: SegmentId,
    pub(crate) generation: u32,
    open: Option<Arc<OpenSegment>>,
    index: PlanIndex,
    stretch: Stretch,
    /// The leader epoch of the requested offset. It ends at `epoch_end`.
    epoch: Option<LeaderEpoch>,
    epoch_end: Offset,
}

/// Whether the position in the segment is known.
enum PlanIndex {
    Placed,
    /// The position must be looked up in the index file.
    OnDisk,
}

/// A read request.
#[derive(Clone, Copy)]
pub(crate) struct Wanted {
    pub(crate) offset: Offset,
    pub(crate) bound: Offset,
    pub(crate) bytes_max: usize,
}

impl Log {
    pub(super) fn read_run(&self, wanted: Wanted, residency: Residency) -> Result<ReadRun, ReadError> {
        let paging = match residency {
            Residency::Required => Paging::Resident,
            Residency::MayBlock => Paging::Read,
        };
        let mut wanted = wanted;
        for _ in 0..ATTEMPTS_MAX {
            let bound = wanted.bound.min(load(&self.core.end));
            wanted = Wanted { bound, ..wanted };
            let Some(plan) = self.plan(wanted, paging)? else {
                return Ok(ReadRun { bytes: Bytes::new(), next_offset: wanted.offset });
            };
            match self.run(&plan, wanted) {
                // The offsets below `next_offset` belong to no batch.
                Ok(run) if run.bytes.is_empty() && run.next_offset > wanted.offset => {
                    wanted.offset = run.next_offset;
                }
                Ok(run) => return Ok(run),
                // Leave the diagnosis to a read that may wait for the disk and the log's lock.
                Err(_) if paging == Paging::Resident => return Err(ReadError::WouldBlock),
                Err(error) => match self.explain(&plan, error) {
                    Found::Overtaken => {}
                    Found::Error(error) => return Err(error),
                },
            }
        }
        Err(ReadError::WouldBlock)
    }

    /// Plans a read. Returns `None` if there is nothing below the bound.
    fn plan(&self, wanted: Wanted, paging: Paging) -> Result<Option<Plan>, ReadError> {
        let mut state = match paging {
            Paging::Resident => self.core.state_at_once().ok_or(ReadError::WouldBlock)?,
            Paging::Read => self.core.state.lock(),
        };
        if state.closed {
            return Err(ReadError::Closed);
        }
        state.demand.on_read();
        let Wanted { offset, bound, .. } = wanted;
        let (start, end) = (state.start, state.end);
        if offset < start || offset > end {
            return Err(ReadError::OutOfRange { offset, start, end });
        }
        if offset >= bound.min(end) {
            return Ok(None);
        }
        if let Some(range) = state.damage_at(offset) {
            return Err(range.into());
        }
        let Some(segment) = state.segment_index(offset).and_then(|index| state.segments.get(index)) else {
            return Ok(None);
        };
        Ok(Some(Plan::new(&state, segment, paging, |index| index.lookup(offset), offset)))
    }

    /// Reads the run of batches that `plan` points to.
    fn run(&self, plan: &Plan, wanted: Wanted) -> Result<ReadRun, WalkError> {
        let open = self.open(plan)?;
        let stretch = self.placed(plan, &open, |index| index.lookup(wanted.offset))?;
        let walk = Walk::new(&*open.file, stretch);
        self.take_from((plan, wanted.offset), walk, |walk| self.run_in(plan, wanted, &open, walk))
    }

    fn run_in(
        &self,
        plan: &Plan,
        wanted: Wanted,
        open: &OpenSegment,
        walk: &mut Walk<'_>,
    ) -> Result<ReadRun, WalkError> {
        let first = loop {
            match walk.peek()? {
                Some(header) if header.next_offset() <= wanted.offset.get() => walk.pass(&header),
                first => break first,
            }
        };
        // After an offset gap, the log may continue in another segment or in a later epoch than the plan's.
        let elsewhere = match first {
            None => Some(plan.stretch.end),
            Some(header) => Some(Offset(header.base_offset))
                .filter(|base| *base >= plan.epoch_end || *base >= wanted.bound),
        };
        if let Some(offset) = elsewhere {
            return Ok(ReadRun { bytes: Bytes::new(), next_offset: offset.min(wanted.bound) });
        }
        let from = walk.position;
        let mut next_offset = wanted.offset;
        loop {
            let step = self.extend(plan, wanted, walk, from);
            match step {
                Ok(true) => next_offset = walk.offset,
                Ok(false) => break,
                // Serve the batches before the corruption. A read that requests the corrupt offsets reports it.
                Err(_) if walk.position > from => break,
                Err(error) => return Err(error),
            }
        }
        let length = usize::try_from(walk.position - from).unwrap_or(usize::MAX);
        let bytes = open.file.slice(from, length).map_err(WalkError::Disk)?;
        Ok(ReadRun { bytes, next_offset })
    }

    /// Adds one more batch to the run that began at `from`. Returns `false` if the run is complete.
    fn extend(&self, plan: &Plan, wanted: Wanted, walk: &mut Walk<'_>, from: u64) -> Result<bool, WalkError> {
        let Some(header) = walk.peek()? else { return Ok(false) };
        let bytes = walk.position - from + header.total_bytes() as u64;
        let too_much = bytes > wanted.bytes_max as u64 && walk.position > from;
        if too_much
            || header.next_offset() > wanted.bound.get()
            || (header.base_offset >= plan.epoch_end.get() && walk.position > from)
        {
            return Ok(false);
        }
        walk.check(&header, plan.epoch)?;
        walk.pass(&header);
        Ok(true)
    }

    /// Returns the segment's file. Blocks if it has to be opened.
    pub(crate) fn open(&self, plan: &Plan) -> Result<Arc<OpenSegment>, WalkError> {
        if let Some(open) = &plan.open {
            return Ok(Arc::clone(open));
        }
        if plan.stretch.paging == Paging::Resident {
            return Err(WalkError::WouldBlock);
        }
        let open = self.engine.files.open_segment(self.core.id, plan.id).map_err(WalkError::Disk)?;
        let mut state = self.core.state.lock();
        let segment = state.segment_of_base(plan.base);
        // Keep a handle that an append opened concurrently: only that handle leads to the direct I/O write buffer.
        if let Some(segment) = segment.filter(|segment| segment.generation == plan.generation)
            && segment.open.strong_count() == 0
        {
            segment.open = Arc::downgrade(&open);
        }
        Ok(open)
    }

    /// Returns the byte range to scan, looking up its start in the index file if necessary.
    pub(crate) fn placed(
        &self,
        plan: &Plan,
        open: &OpenSegment,
        lookup: impl Fn(&Index) -> (Offset, u64),
    ) -> Result<Stretch, WalkError> {
        if matches!(plan.index, PlanIndex::Placed) {
            return Ok(plan.stretch);
        }
        if open.index.get().is_none() && plan.stretch.paging == Paging::Resident {
            return Err(WalkError::WouldBlock);
        }
        let index = self.whole_index(plan, open)?;
        let (offset, position) = lookup(&index);
        Ok(Stretch { offset, position, ..plan.stretch })
    }
}

impl Plan {
    /// Plans a read of `segment`. The caller holds the log's state lock.
    pub(crate) fn new(
        state: &LogState,
        segment: &Segment,
        paging: Paging,
        lookup: impl Fn(&Index) -> (Offset, u64),
        offset: Offset,
    ) -> Self {
        let (batch_offset, position) = lookup(&segment.index);
        let on_disk = position == 0 && !segment.index_whole;
        let active = state.segments.last().is_some_and(|last| last.base == segment.base);
        let recent_from = if active { segment.bytes.saturating_sub(RECENT_BYTES) } else { u64::MAX };
        let epochs = state.epochs.entries();
        let behind = epochs.partition_point(|entry| entry.start <= offset);
        Self {
            base: segment.base,
            id: segment.id(),
            generation: segment.generation,
            open: segment.opened(),
            index: if on_disk { PlanIndex::OnDisk } else { PlanIndex::Placed },
            stretch: Stretch {
                position,
                offset: batch_offset,
                limit: segment.bytes,
                trusted_from: recent_from.max(segment.fresh_from),
                gapless: segment.gapless,
                end: segment.end,
                paging,
            },
            epoch: behind.checked_sub(1).and_then(|index| epochs.get(index)).map(|entry| entry.epoch),
            epoch_end: epochs.get(behind).map_or(Offset(i64::MAX), |entry| entry.start),
        }
    }

    /// Returns the byte range of the whole segment.
    pub(crate) fn whole_stretch(&self) -> Stretch {
        Stretch { position: 0, offset: self.base, ..self.stretch }
    }
}
