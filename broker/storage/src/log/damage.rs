//! Handles reads that find no valid batch. The cause is either corruption, which is recorded by offset range so that
//! all other offsets are still served, or a read plan that a concurrent change made stale.
//!
//! A corrupt length or last offset can look like a gap, so a read that starts in a gap verifies the batch before it. For
//! the same reason, a corrupt range includes the gaps on both sides of its batches. Compaction skips a segment that has a
//! corrupt range.

use super::{Log, gaps::read_index, read::ReadPlan, rewrite::Source};
use crate::{
    DamagedRange, ReadError,
    segment::{
        files::OpenSegment,
        hole::Hole,
        index::Index,
        layout::{LogFile, SegmentId},
        resync::{find_next_readable, if_intact},
        scan::{BadBatch, ByteRange, Pages, Paging, Walk, WalkError},
    },
};
use cairn_base::ids::Offset;
use cairn_disk::{DiskErrorKind, DiskResult};
use cairn_record::{BatchHeader, HEADER_BYTES};
use std::sync::Arc;

/// The diagnosis of a failed read.
pub(super) enum ReadFailure {
    /// The log changed concurrently. Retry the read.
    Stale,
    Error(ReadError),
}

impl From<&DamagedRange> for ReadError {
    fn from(range: &DamagedRange) -> Self {
        let DamagedRange { from, to, position, .. } = *range;
        ReadError::Damaged { from, to, file: range.file.clone(), position, detail: range.detail.clone() }
    }
}

impl Log {
    /// Diagnoses a failed scan of `plan`, and records any corruption.
    pub(super) fn diagnose(&self, plan: &ReadPlan, error: WalkError) -> ReadFailure {
        let bad = match error {
            WalkError::WouldBlock if self.is_stale(plan) => return ReadFailure::Stale,
            WalkError::WouldBlock => return ReadFailure::Error(ReadError::WouldBlock),
            WalkError::Bad(bad) => *bad,
            WalkError::Disk(error) if error.kind == DiskErrorKind::NotFound => BadBatch {
                position: 0,
                offset: plan.base,
                header: None,
                detail: format!("the segment is missing ({error})"),
                resume_at: None,
            },
            WalkError::Disk(error) if self.is_stale(plan) => {
                tracing::debug!(%error, "the log changed during a read, retrying");
                return ReadFailure::Stale;
            }
            WalkError::Disk(error) => return ReadFailure::Error(ReadError::Disk(Arc::new(error))),
        };
        match self.quarantine(plan, bad) {
            Ok(Some((range, _))) => ReadFailure::Error((&range).into()),
            Ok(None) => ReadFailure::Stale,
            Err(error) => ReadFailure::Error(ReadError::Disk(Arc::new(error))),
        }
    }

    /// Records and reports corruption. Returns the corrupt range and the position of the next intact batch, or `None`
    /// if the plan is stale and proves nothing.
    ///
    /// # Errors
    /// The end of the corruption cannot be determined now. Nothing was recorded.
    pub(crate) fn quarantine(
        &self,
        plan: &ReadPlan,
        bad: BadBatch,
    ) -> DiskResult<Option<(DamagedRange, u64)>> {
        if self.is_stale(plan) {
            return Ok(None);
        }
        let (to, resume_at) = self.find_next_readable(plan, &bad)?;
        let file = self.engine.files.file(self.core.id, LogFile::Segment(plan.id));
        let BadBatch { offset: from, position, detail, .. } = bad;
        let range = DamagedRange { from, to, file, position, detail };
        let mut state = self.core.state.lock();
        let is_unchanged =
            state.segment_of_base(plan.base).is_some_and(|found| found.generation == plan.generation);
        if !is_unchanged {
            return Ok(None);
        }
        let segment = plan.base;
        if state.record_damage(range.clone()) {
            // Persist the range: after a restart, a replica with corruption must rank lower without being read first.
            state.holes.push(Hole { from, to, segment, position });
            self.engine.mark_dirty(self.core.id, &mut state);
            // Publish before notifying, or the listener could still find the replica intact and report nothing.
            self.engine.publish(&self.core, &state);
            drop(state);
            self.engine.work.request_checkpoint_of(self.core.id);
            tracing::error!(event = "batches_quarantined", log = %self.core.id, from = %range.from, to = %range.to, file = %range.file.display(),
                position, detail = %range.detail, "damaged batches are quarantined: reads of these offsets fail");
            self.engine.commits.notify_damage(self.core.id, &range);
        }
        Ok(Some((range, resume_at)))
    }

    /// Clears a segment's known corrupt ranges after the whole segment was read without error. Their offsets are served
    /// again.
    pub(crate) fn clear_damage(&self, source: &Source, known: &[DamagedRange]) {
        let mut state = self.core.state.lock();
        if !state.segment_of_base(source.id.base).is_some_and(|segment| source.is_prefix_of(segment)) {
            return;
        }
        state.damaged.retain(|range| !known.contains(range));
        state.holes.retain(|hole| !known.iter().any(|range| range.from <= hole.from && hole.to <= range.to));
        // Compaction may have skipped the segment.
        let compacted_to = state.compacted_to;
        state.rewind_compaction(compacted_to);
        self.engine.work.schedule_compaction(self.core.id);
        self.engine.mark_dirty(self.core.id, &mut state);
        self.engine.publish(&self.core, &state);
        drop(state);
        self.engine.work.request_checkpoint_of(self.core.id);
        tracing::info!(log = %self.core.id, segment = %source.id.base, "damaged batches can be read again");
    }

    /// Returns the corrupt ranges that were found in this file. Positions in a file that it has replaced do not apply to it.
    pub(crate) fn damage_in(&self, segment: SegmentId) -> Vec<DamagedRange> {
        let file = self.engine.files.file(self.core.id, LogFile::Segment(segment));
        self.core.state.lock().damaged.iter().filter(|range| range.file == file).cloned().collect()
    }

    /// Returns the end of the corrupt range that contains `batch_end`, if no batch has the offsets between the two. Another
    /// copy of the log must have shown that a batch ends at `batch_end`, because a corrupt header cannot. May block.
    pub fn gap_after_corrupt_batch(&self, batch_end: Offset) -> Option<Offset> {
        let state = self.core.state.lock();
        let DamagedRange { from, to, position, .. } = *state.damage_at(batch_end)?;
        let segment = state.segments.get(state.segment_index(from)?).filter(|segment| !segment.gapless)?;
        let plan = ReadPlan::new(&state, segment, Paging::Read, |_| (from, position), from);
        drop(state);
        let open = self.open(&plan).ok()?;
        let mut walk = Walk::new(&*open.file, ByteRange { position, offset: from, ..plan.full_range() });
        let mut last = None;
        while let Some(header) = walk.peek().ok()?.filter(|header| header.base_offset < to.get()) {
            last = Some((walk.position, header));
            walk.advance(&header);
        }
        let (position, header) = last.filter(|_| walk.offset == batch_end)?;
        // A corrupt length can span further batches.
        let mut bytes = vec![0; header.total_bytes()];
        open.file.start_read(position, bytes.len());
        open.file.read_at(position, &mut bytes).ok().filter(|read| *read == bytes.len())?;
        let mut inner = bytes.windows(HEADER_BYTES).filter_map(|bytes| BatchHeader::parse(bytes).ok());
        inner.all(|inner| !(batch_end..to).contains(&Offset(inner.base_offset))).then_some(to)
    }

    /// Runs `visit` on a segment from offset `wanted` on. Skips corruption before `wanted`, which the caller did not
    /// request.
    pub(super) fn scan_from<'a, P: Pages + ?Sized, T>(
        &self,
        plan: &ReadPlan,
        wanted: Offset,
        mut walk: Walk<'a, P>,
        mut visit: impl FnMut(&mut Walk<'a, P>) -> Result<T, WalkError>,
    ) -> Result<T, WalkError> {
        let may_wait = plan.full_range().paging == Paging::Read;
        loop {
            match visit(&mut walk) {
                // Finding the next intact batch needs disk I/O and the log's lock.
                Err(WalkError::Bad(_)) if !may_wait => return Err(WalkError::WouldBlock),
                Err(WalkError::Bad(bad)) => {
                    let bad = walk.first_damage(bad);
                    let (next_offset, next_position) =
                        self.find_next_readable(plan, &bad).map_err(WalkError::Disk)?;
                    if next_offset > wanted {
                        return Err(WalkError::Bad(bad));
                    }
                    walk.resume_at(next_offset, next_position);
                }
                other => return other,
            }
        }
    }

    pub(super) fn is_stale(&self, plan: &ReadPlan) -> bool {
        let mut state = self.core.state.lock();
        let closed = state.closed;
        closed || state.segment_of_base(plan.base).is_none_or(|found| found.generation != plan.generation)
    }

    /// Returns the offset and position of the first readable batch after `bad`, or the segment's end.
    pub(super) fn find_next_readable(&self, plan: &ReadPlan, bad: &BadBatch) -> DiskResult<(Offset, u64)> {
        let byte_range = plan.full_range();
        let Some(open) = if_intact(self.open(plan))? else { return Ok((byte_range.end, byte_range.limit)) };
        find_next_readable(&*open.file, byte_range, bad, |position| self.next_indexed(plan, &open, position))
    }

    fn next_indexed(
        &self,
        plan: &ReadPlan,
        open: &OpenSegment,
        position: u64,
    ) -> DiskResult<Option<(Offset, u64)>> {
        let mut state = self.core.state.lock();
        let Some(segment) = state.segment_of_base(plan.base) else { return Ok(None) };
        if segment.index_complete {
            return Ok(segment.index.first_after(position));
        }
        drop(state);
        Ok(if_intact(self.full_index(plan, open))?.and_then(|index| index.first_after(position)))
    }

    /// Returns the complete index of a segment whose older entries are in its index file. If that file is missing or
    /// corrupt, rebuilds the index from the batches.
    pub(crate) fn full_index(&self, plan: &ReadPlan, open: &OpenSegment) -> Result<Arc<Index>, WalkError> {
        if let Some(index) = open.index.get() {
            return Ok(Arc::clone(index));
        }
        let index = match self.index_from_file(plan).map_err(WalkError::Disk)? {
            Some(index) => index,
            None => self.index_from_batches(plan, open)?,
        };
        Ok(Arc::clone(open.index.get_or_init(|| Arc::new(index))))
    }

    fn index_from_file(&self, plan: &ReadPlan) -> DiskResult<Option<Index>> {
        let files = &self.engine.files;
        let Some(mut index) = read_index(files, self.core.id, plan.id)? else { return Ok(None) };
        let mut state = self.core.state.lock();
        let Some(segment) = state.segment_of_base(plan.base) else { return Ok(None) };
        // The file may have extra entries: see `Segment::load_index`.
        if segment.generation == plan.generation
            && index.keep_first(segment.index_on_disk)
            && index.extend_from(&segment.index).is_ok()
        {
            return Ok(Some(index));
        }
        drop(state);
        // Not an error: a checkpoint may be about to write a longer index.
        tracing::info!(file = %files.file(self.core.id, LogFile::Index(plan.id)).display(),
            "the index file does not match the current segment, rebuilding the index from the batches");
        Ok(None)
    }

    /// Builds the index by scanning the whole segment, skipping corrupt ranges.
    fn index_from_batches(&self, plan: &ReadPlan, open: &OpenSegment) -> Result<Index, WalkError> {
        let byte_range = ByteRange { paging: Paging::Read, ..plan.full_range() };
        let mut index = Index::new(plan.base, self.engine.options.index_interval_bytes);
        // Checksums of these batches would confirm any offsets that they have.
        index.forget_gaps();
        let mut walk = Walk::new(&*open.file, byte_range).paced(self.pacing(plan), u64::MAX);
        loop {
            match walk.peek_verified() {
                Ok(Some(header)) => {
                    index.record(
                        Offset(header.base_offset),
                        walk.position,
                        header.max_timestamp_ms,
                        header.max_timestamp_ms,
                    );
                    walk.advance(&header);
                }
                Ok(None) => return Ok(index),
                Err(WalkError::Bad(bad)) => {
                    // The corrupt batches may have had any timestamp, so no lookup by time may start after them.
                    index.raise_max_timestamp(plan.max_timestamp_ms);
                    let (offset, position) = find_next_readable(&*open.file, byte_range, &bad, |_| Ok(None))
                        .map_err(WalkError::Disk)?;
                    if position < byte_range.limit {
                        index.force_entry(offset, position);
                    }
                    walk.resume_at(offset, position);
                }
                Err(error) => return Err(error),
            }
        }
    }
}
