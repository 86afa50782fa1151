//! The read path. A read is planned under the log's lock and accesses the data without it. If a truncation or a
//! deletion makes the plan stale, the read is planned again, so a replaced file is never mistaken for corruption.

use super::{Log, damage::ReadFailure, gaps::GapChecksums, rewrite::Source};
use crate::{
    ReadError, ReadRun, Residency,
    segment::{
        Segment,
        files::OpenSegment,
        index::{Index, gaps::Interval},
        layout::SegmentId,
        scan::{ByteRange, CopiedRange, Pacing, Pages, Paging, Walk, WalkError},
    },
    state::{LogState, arrival::arrival_of_stored, load, tail_readers::TailPin},
};
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_disk::OpenMode;
use std::sync::Arc;

/// Bytes at the end of a log whose checksums a read does not verify, if this process wrote them.
const RECENT_BYTES: u64 = 16 << 20;
/// A read that starts at most this far from the log end belongs to live traffic, and does not yield to commits.
const TAIL_BYTES: u64 = 128 << 10;
/// Attempts before a read whose plans keep going stale returns `WouldBlock`.
const ATTEMPTS_MAX: usize = 20;

/// The location to read from, captured under the log's lock.
pub(crate) struct ReadPlan {
    pub(crate) base: Offset,
    pub(crate) id: SegmentId,
    pub(crate) generation: u32,
    /// The segment's greatest timestamp, from its index.
    pub(super) max_timestamp_ms: i64,
    first_append_ms: i64,
    last_append_ms: i64,
    open: Option<Arc<OpenSegment>>,
    index: PlanIndex,
    byte_range: ByteRange,
    /// The leader epoch of the requested offset. It ends at `epoch_end`.
    epoch: Option<LeaderEpoch>,
    epoch_end: Offset,
    /// Whether reading from disk must not yield to commits.
    is_urgent: bool,
    /// Present if the segment has uncommitted batches. Keep the plan for as long as you access the segment's file.
    pin: Option<TailPin>,
    gaps: GapChecksums,
}

/// Whether the position in the segment is known.
enum PlanIndex {
    Resolved,
    /// The position must be looked up in the index file.
    OnDisk,
}

/// A read request.
#[derive(Clone, Copy)]
pub(crate) struct ReadRequest {
    pub(crate) offset: Offset,
    pub(crate) bound: Offset,
    pub(crate) bytes_max: usize,
    /// Whether this read must not yield to commits.
    pub(crate) is_urgent: bool,
}

impl Log {
    /// Reads whole batches, from the one that contains `offset` up to `bound` (exclusive, clamped to the log end).
    /// Returns at most `bytes_max` bytes, but at least one batch.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn read(
        &self,
        offset: Offset,
        bound: Offset,
        bytes_max: usize,
        residency: Residency,
    ) -> Result<ReadRun, ReadError> {
        let paging = match residency {
            Residency::Required => Paging::Resident,
            Residency::MayBlock => Paging::Read,
        };
        self.read_run(ReadRequest { offset, bound, bytes_max, is_urgent: false }, paging)
    }

    /// Like [`Log::read`] with [`Residency::MayBlock`], but never yields to commits.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn read_urgently(
        &self,
        offset: Offset,
        bound: Offset,
        bytes_max: usize,
    ) -> Result<ReadRun, ReadError> {
        self.read_run(ReadRequest { offset, bound, bytes_max, is_urgent: true }, Paging::Read)
    }

    /// Returns whether a read from `offset` is so close to the log end that it is short and does not yield to commits. Never
    /// waits for the disk, and returns `false` while the log is blocked on it.
    pub fn is_tail(&self, offset: Offset) -> bool {
        self.core.try_lock_state().is_some_and(|state| is_near_end(&state, offset))
    }

    fn read_run(&self, mut request: ReadRequest, paging: Paging) -> Result<ReadRun, ReadError> {
        for _ in 0..ATTEMPTS_MAX {
            let bound = request.bound.min(load(&self.core.end));
            request = ReadRequest { bound, ..request };
            let Some(plan) = self.plan(request, paging)? else {
                return Ok(ReadRun { bytes: Bytes::new(), next_offset: request.offset, arrival: None });
            };
            match self.execute(&plan, request) {
                // The offsets below `next_offset` belong to no batch.
                Ok(run) if run.bytes.is_empty() && run.next_offset > request.offset => {
                    request.offset = run.next_offset;
                }
                Ok(run) => return Ok(run),
                // Leave the diagnosis to a read that may wait for the disk and the log's lock.
                Err(_) if paging == Paging::Resident => return Err(ReadError::WouldBlock),
                Err(error) => match self.diagnose(&plan, error) {
                    ReadFailure::Stale => {}
                    ReadFailure::Error(error) => return Err(error),
                },
            }
        }
        Err(ReadError::WouldBlock)
    }

    /// Plans a read. Returns `None` if there is nothing below the bound.
    fn plan(&self, request: ReadRequest, paging: Paging) -> Result<Option<ReadPlan>, ReadError> {
        let mut state = match paging {
            Paging::Resident => self.core.try_lock_state().ok_or(ReadError::WouldBlock)?,
            Paging::Read => self.core.state.lock(),
        };
        if state.closed {
            return Err(ReadError::Closed);
        }
        state.activity.on_read();
        let ReadRequest { offset, bound, .. } = request;
        let start = state.start;
        let end = state.end;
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
        let recent = segment.recent.lookup(segment.generation, segment.bytes, offset);
        let lookup = |index: &Index| recent.unwrap_or_else(|| index.lookup(offset));
        let mut plan = ReadPlan::new(&state, segment, paging, lookup, offset);
        plan.is_urgent |= request.is_urgent || (paging == Paging::Read && is_near_end(&state, offset));
        Ok(Some(plan))
    }

    /// Reads the run of batches that `plan` points to.
    fn execute(&self, plan: &ReadPlan, request: ReadRequest) -> Result<ReadRun, WalkError> {
        if plan.takes_tail_of_closed_file(request) && self.engine.files.is_full() {
            return self.copy_run(plan, request);
        }
        let open = self.open(plan)?;
        let byte_range = self.resolve_range(plan, &open, |index| index.lookup(request.offset))?;
        self.scan_run(plan, request, &*open.file, byte_range)
    }

    /// Reads without mapping or caching the file. Otherwise a reader of more logs than the cache holds would evict each file
    /// before it gets there, including those of writers.
    fn copy_run(&self, plan: &ReadPlan, request: ReadRequest) -> Result<ReadRun, WalkError> {
        let file = self
            .engine
            .files
            .open_unshared(self.core.id, plan.id, OpenMode::Read)
            .map_err(WalkError::Disk)?;
        if self.is_stale(plan) {
            return Err(WalkError::WouldBlock);
        }
        let copy = CopiedRange::read(&*file, plan.byte_range.position..plan.byte_range.limit);
        // A scan assumes that recently written pages are in memory. Touching an unreadable one would end the process.
        let trusted_from = if copy.is_empty() { u64::MAX } else { plan.byte_range.trusted_from };
        let run = self.scan_run(plan, request, &copy, ByteRange { trusted_from, ..plan.byte_range })?;
        // The range starts at an index entry, so a slice could keep far more memory than the caller accounts for.
        Ok(ReadRun { bytes: Bytes::copy_from_slice(&run.bytes), ..run })
    }

    fn scan_run<P: Pages + ?Sized>(
        &self,
        plan: &ReadPlan,
        request: ReadRequest,
        file: &P,
        byte_range: ByteRange,
    ) -> Result<ReadRun, WalkError> {
        let intervals = self.intervals(plan);
        let walk = Walk::new(file, byte_range)
            .paced(self.pacing(plan), request.bytes_max as u64)
            .checking_gaps(&intervals);
        self.scan_from(plan, request.offset, walk, |walk| self.collect_run(plan, request, file, walk))
    }

    /// Returns the argument of [`Walk::checking_gaps`] for a scan of `plan`.
    pub(crate) fn intervals(&self, plan: &ReadPlan) -> impl Fn(u64) -> Result<Option<Interval>, WalkError> {
        move |position| plan.gaps.interval_at(&self.engine, &self.core, plan.byte_range.paging, position)
    }

    /// Returns how a read of `plan` shares the disk with commits.
    pub(super) fn pacing(&self, plan: &ReadPlan) -> Pacing<'_> {
        let monitor = self.engine.journal.monitor();
        if plan.is_urgent { Pacing::Immediate(monitor) } else { Pacing::Yielding(monitor) }
    }

    fn collect_run<P: Pages + ?Sized>(
        &self,
        plan: &ReadPlan,
        request: ReadRequest,
        file: &P,
        walk: &mut Walk<'_, P>,
    ) -> Result<ReadRun, WalkError> {
        let first = walk.seek(request.offset)?;
        // After an offset gap, the log may continue in another segment or in a later epoch than the plan's.
        let continue_at = match first {
            None => Some(plan.byte_range.end),
            Some(header) => Some(Offset(header.base_offset))
                .filter(|base| *base >= plan.epoch_end || *base >= request.bound),
        };
        if let Some(offset) = continue_at {
            return Ok(ReadRun {
                bytes: Bytes::new(),
                next_offset: offset.min(request.bound),
                arrival: None,
            });
        }
        let from = walk.position;
        let mut next_offset = request.offset;
        loop {
            let step = self.extend(plan, request, walk, from);
            match step {
                Ok(true) => next_offset = walk.offset,
                Ok(false) => break,
                // Serve the batches before the corruption. A read that requests the corrupt offsets reports it.
                Err(_) if walk.position > from => break,
                Err(error) => return Err(error),
            }
        }
        let length = usize::try_from(walk.position - from).unwrap_or(usize::MAX);
        let bytes = file.slice(from, length).map_err(WalkError::Disk)?;
        let bytes = match &plan.pin {
            Some(pin) => pin.attach(bytes, next_offset),
            None => bytes,
        };
        let arrival = (length > 0).then(|| {
            arrival_of_stored(&*self.engine.clock, plan.base, plan.first_append_ms, plan.last_append_ms)
        });
        Ok(ReadRun { bytes, next_offset, arrival })
    }

    /// Adds one more batch to the run that began at `from`. Returns `false` if the run is complete.
    fn extend<P: Pages + ?Sized>(
        &self,
        plan: &ReadPlan,
        request: ReadRequest,
        walk: &mut Walk<'_, P>,
        from: u64,
    ) -> Result<bool, WalkError> {
        let Some(header) = walk.peek()? else { return Ok(false) };
        let bytes = walk.position - from + header.total_bytes() as u64;
        let is_below_bound = header.next_offset() <= request.bound.get();
        let fits =
            is_below_bound && bytes <= request.bytes_max as u64 && header.base_offset < plan.epoch_end.get();
        if !fits && walk.position > from {
            return Ok(false);
        }
        // Verify a first batch even if it crosses the bound, or a corrupt offset range would stall the reader without an error.
        walk.check(&header, plan.epoch)?;
        if is_below_bound {
            walk.advance(&header);
        }
        Ok(is_below_bound)
    }

    /// Returns the segment's file. Blocks if it has to be opened, and then fails with `WouldBlock` if the plan is stale: its byte
    /// range and its pin do not apply to the file that now has the name.
    pub(crate) fn open(&self, plan: &ReadPlan) -> Result<Arc<OpenSegment>, WalkError> {
        if let Some(open) = &plan.open {
            return Ok(Arc::clone(open));
        }
        if plan.byte_range.paging == Paging::Resident {
            return Err(WalkError::WouldBlock);
        }
        let open = self.engine.files.open_segment(self.core.id, plan.id).map_err(WalkError::Disk)?;
        let mut state = self.core.state.lock();
        let segment = state.segment_of_base(plan.base);
        let Some(segment) = segment.filter(|segment| segment.generation == plan.generation) else {
            self.engine.files.evict(&open);
            return Err(WalkError::WouldBlock);
        };
        // Keep a handle that an append opened concurrently: only that handle leads to the direct I/O write buffer.
        if segment.open.strong_count() == 0 {
            segment.open = Arc::downgrade(&open);
        } else {
            self.engine.files.evict(&open);
        }
        Ok(open)
    }

    /// Returns the byte range to scan, looking up its start in the index file if necessary.
    pub(crate) fn resolve_range(
        &self,
        plan: &ReadPlan,
        open: &OpenSegment,
        lookup: impl Fn(&Index) -> (Offset, u64),
    ) -> Result<ByteRange, WalkError> {
        if matches!(plan.index, PlanIndex::Resolved) {
            return Ok(plan.byte_range);
        }
        if open.index.get().is_none() && plan.byte_range.paging == Paging::Resident {
            return Err(WalkError::WouldBlock);
        }
        let index = self.full_index(plan, open)?;
        let (offset, position) = lookup(&index);
        Ok(ByteRange { offset, position, ..plan.byte_range })
    }
}

/// Whether at most [`TAIL_BYTES`] follow `offset`, as far as the index entries in memory show.
fn is_near_end(state: &LogState, offset: Offset) -> bool {
    let first = state.segment_index(offset).unwrap_or(state.segments.len());
    let mut bytes = 0;
    state.segments.iter().skip(first).all(|segment| {
        let (_, position) = segment.index.lookup(offset);
        bytes += segment.bytes.saturating_sub(position);
        bytes <= TAIL_BYTES
    })
}

impl ReadPlan {
    /// Plans a read of `segment`. The caller holds the log's state lock.
    pub(crate) fn new(
        state: &LogState,
        segment: &Segment,
        paging: Paging,
        lookup: impl Fn(&Index) -> (Offset, u64),
        offset: Offset,
    ) -> Self {
        let (batch_offset, position) = lookup(&segment.index);
        let on_disk = position == 0 && !segment.index_complete;
        let active = state.segments.last().is_some_and(|last| last.base == segment.base);
        let recent_from = if active { segment.bytes.saturating_sub(RECENT_BYTES) } else { u64::MAX };
        let epochs = state.epochs.entries();
        let next_epoch = epochs.partition_point(|entry| entry.start <= offset);
        Self {
            base: segment.base,
            id: segment.id(),
            generation: segment.generation,
            max_timestamp_ms: segment.index.max_timestamp_ms(),
            first_append_ms: segment.first_append_ms,
            last_append_ms: segment.index.last_append_ms(),
            open: segment.opened(),
            index: if on_disk { PlanIndex::OnDisk } else { PlanIndex::Resolved },
            byte_range: ByteRange {
                position,
                offset: batch_offset,
                limit: segment.bytes,
                trusted_from: recent_from.max(segment.fresh_from),
                gapless: segment.gapless,
                end: segment.end,
                paging,
            },
            epoch: next_epoch.checked_sub(1).and_then(|index| epochs.get(index)).map(|entry| entry.epoch),
            epoch_end: epochs.get(next_epoch).map_or(Offset(i64::MAX), |entry| entry.start),
            is_urgent: state.options.has_urgent_reads,
            pin: state.tail_readers.pin(segment.end, state.high_watermark),
            gaps: GapChecksums::new(Source::of(segment)),
        }
    }

    /// Whether a short, blocking read takes the rest of a segment that is not open. Its reader will not need the file again.
    fn takes_tail_of_closed_file(&self, request: ReadRequest) -> bool {
        let ByteRange { position, limit, paging, .. } = self.byte_range;
        self.open.is_none()
            && paging == Paging::Read
            && self.is_urgent
            && matches!(self.index, PlanIndex::Resolved)
            && limit.saturating_sub(position) <= TAIL_BYTES.min(request.bytes_max as u64)
    }

    /// Returns the byte range of the whole segment.
    pub(crate) fn full_range(&self) -> ByteRange {
        ByteRange { position: 0, offset: self.base, ..self.byte_range }
    }
}
