//! Handles reads that find no valid batch. The cause is either corruption, which is recorded by offset range so that
//! all other offsets are still served, or a read plan that a concurrent change made stale.

use super::{Log, read::Plan, rewrite::Source};
use crate::{
    DamagedRange, ReadError,
    segment::{
        INDEX_BYTES_MAX,
        files::OpenSegment,
        hole::Hole,
        index::Index,
        layout::LogFile,
        resync::readable_behind,
        scan::{BadBatch, Paging, Stretch, Walk, WalkError},
    },
};
use cairn_base::ids::Offset;
use cairn_disk::{DiskErrorKind, read_file};
use std::sync::Arc;

/// The diagnosis of a failed read.
pub(super) enum Found {
    /// The log changed concurrently. Retry the read.
    Overtaken,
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
    pub(super) fn explain(&self, plan: &Plan, error: WalkError) -> Found {
        let bad = match error {
            WalkError::WouldBlock => return Found::Error(ReadError::WouldBlock),
            WalkError::Bad(bad) => *bad,
            WalkError::Disk(error) if error.kind == DiskErrorKind::NotFound => BadBatch {
                position: 0,
                offset: plan.base,
                header: None,
                detail: format!("the segment is missing ({error})"),
            },
            WalkError::Disk(error) if self.is_overtaken(plan) => {
                tracing::debug!(%error, "the log changed during a read, retrying");
                return Found::Overtaken;
            }
            WalkError::Disk(error) => return Found::Error(ReadError::Disk(Arc::new(error))),
        };
        match self.quarantine(plan, bad) {
            Some((range, _)) => Found::Error((&range).into()),
            None => Found::Overtaken,
        }
    }

    /// Records and reports corruption. Returns the corrupt range and the position of the next intact batch, or `None`
    /// if the plan is stale and proves nothing.
    pub(crate) fn quarantine(&self, plan: &Plan, bad: BadBatch) -> Option<(DamagedRange, u64)> {
        if self.is_overtaken(plan) {
            return None;
        }
        let (to, behind) = self.readable_behind(plan, &bad);
        let file = self.engine.files.file(self.core.id, LogFile::Segment(plan.id));
        let BadBatch { offset: from, position, detail, .. } = bad;
        let range = DamagedRange { from, to, file, position, detail };
        let mut state = self.core.state.lock();
        let same = state.segment_of_base(plan.base).is_some_and(|found| found.generation == plan.generation);
        if !same {
            return None;
        }
        let segment = plan.base;
        if state.note_damage(range.clone()) {
            // Persist the range: after a restart, a replica with corruption must rank lower without being read first.
            state.holes.push(Hole { from, to, segment, position });
            self.engine.touch(self.core.id, &mut state);
            self.engine.publish(&self.core, &state);
            drop(state);
            tracing::error!(log = %self.core.id, from = %range.from, to = %range.to, file = %range.file.display(),
                position, detail = %range.detail, "damaged batches are quarantined: reads of these offsets fail");
            self.engine.commits.tell_damage(self.core.id, &range);
        }
        Some((range, behind))
    }

    /// Clears a segment's known corrupt ranges after the whole segment was read without error. Their offsets are served
    /// again.
    pub(crate) fn release_damage(&self, source: &Source, known: &[DamagedRange]) {
        let mut state = self.core.state.lock();
        if !state.segment_of_base(source.id.base).is_some_and(|segment| source.is_in(segment)) {
            return;
        }
        state.damaged.retain(|range| !known.contains(range));
        state.holes.retain(|hole| !known.iter().any(|range| range.from <= hole.from && hole.to <= range.to));
        // Compaction may have skipped the segment.
        let compacted_to = state.compacted_to;
        state.rewind_compaction(compacted_to);
        self.engine.compactor.note(self.core.id);
        self.engine.touch(self.core.id, &mut state);
        self.engine.publish(&self.core, &state);
        tracing::info!(log = %self.core.id, segment = %source.id.base, "damaged batches can be read again");
    }

    /// Runs `take` on a segment from offset `wanted` on. Skips corruption before `wanted`, which the caller did not
    /// request.
    pub(super) fn take_from<'a, T>(
        &self,
        (plan, wanted): (&Plan, Offset),
        mut walk: Walk<'a>,
        mut take: impl FnMut(&mut Walk<'a>) -> Result<T, WalkError>,
    ) -> Result<T, WalkError> {
        let may_wait = plan.whole_stretch().paging == Paging::Read;
        loop {
            match take(&mut walk) {
                // Finding the next intact batch needs disk I/O and the log's lock.
                Err(WalkError::Bad(_)) if !may_wait => return Err(WalkError::WouldBlock),
                Err(WalkError::Bad(bad)) => {
                    let bad = walk.first_damage(bad);
                    let behind = self.readable_behind(plan, &bad);
                    if behind.0 > wanted {
                        return Err(WalkError::Bad(bad));
                    }
                    walk.go_on_at(behind);
                }
                other => return other,
            }
        }
    }

    fn is_overtaken(&self, plan: &Plan) -> bool {
        let mut state = self.core.state.lock();
        let closed = state.closed;
        closed || state.segment_of_base(plan.base).is_none_or(|found| found.generation != plan.generation)
    }

    /// Returns the offset and position of the first readable batch after `bad`, or the segment's end.
    pub(super) fn readable_behind(&self, plan: &Plan, bad: &BadBatch) -> (Offset, u64) {
        let whole = plan.whole_stretch();
        let at_end = (whole.end, whole.limit);
        let Ok(open) = self.open(plan) else { return at_end };
        readable_behind(&*open.file, whole, bad, |position| self.indexed_behind(plan, &open, position))
    }

    fn indexed_behind(&self, plan: &Plan, open: &OpenSegment, position: u64) -> Option<(Offset, u64)> {
        let mut state = self.core.state.lock();
        let segment = state.segment_of_base(plan.base)?;
        if segment.index_whole {
            return segment.index.first_behind(position);
        }
        drop(state);
        self.whole_index(plan, open).ok()?.first_behind(position)
    }

    /// Returns the complete index of a segment whose older entries are in its index file. If that file is missing or
    /// corrupt, rebuilds the index from the batches.
    pub(crate) fn whole_index(&self, plan: &Plan, open: &OpenSegment) -> Result<Arc<Index>, WalkError> {
        if let Some(index) = open.index.get() {
            return Ok(Arc::clone(index));
        }
        let index = match self.index_from_file(plan) {
            Some(index) => index,
            None => self.index_from_batches(plan, open)?,
        };
        Ok(Arc::clone(open.index.get_or_init(|| Arc::new(index))))
    }

    fn index_from_file(&self, plan: &Plan) -> Option<Index> {
        let path = self.engine.files.file(self.core.id, LogFile::Index(plan.id));
        let interval = self.engine.options.index_interval_bytes;
        let read = read_file(&*self.engine.files.disk, &path, INDEX_BYTES_MAX);
        let problem = match read {
            Err(error) => error.to_string(),
            Ok(sealed) => match Index::decode_file(&sealed, plan.base, interval) {
                Err(error) => error.to_string(),
                Ok((mut index, _)) => {
                    let mut state = self.core.state.lock();
                    let segment = state.segment_of_base(plan.base)?;
                    // The file may have extra entries: see `Segment::load_index`.
                    if segment.generation == plan.generation
                        && index.keep_first(segment.index_on_disk)
                        && index.extend_from(&segment.index).is_ok()
                    {
                        return Some(index);
                    }
                    drop(state);
                    // Not an error: a checkpoint may be about to write a longer index.
                    tracing::info!(file = %path.display(),
                        "the index file does not match the current segment, rebuilding the index from the batches");
                    return None;
                }
            },
        };
        tracing::warn!(file = %path.display(), problem, "cannot load the index file, rebuilding the index from the batches");
        None
    }

    /// Builds the index by scanning the whole segment, skipping corrupt ranges.
    fn index_from_batches(&self, plan: &Plan, open: &OpenSegment) -> Result<Index, WalkError> {
        let stretch = Stretch { paging: Paging::Read, ..plan.whole_stretch() };
        let mut index = Index::new(plan.base, self.engine.options.index_interval_bytes);
        let mut walk = Walk::new(&*open.file, stretch);
        loop {
            match walk.peek() {
                Ok(Some(header)) => {
                    index.note(
                        Offset(header.base_offset),
                        walk.position,
                        header.max_timestamp_ms,
                        header.max_timestamp_ms,
                    );
                    walk.pass(&header);
                }
                Ok(None) => return Ok(index),
                Err(WalkError::Bad(bad)) => {
                    let bad = walk.first_damage(bad);
                    let (offset, position) = readable_behind(&*open.file, stretch, &bad, |_| None);
                    if position < stretch.limit {
                        index.mark(offset, position);
                    }
                    walk.go_on_at((offset, position));
                }
                Err(error) => return Err(error),
            }
        }
    }
}
