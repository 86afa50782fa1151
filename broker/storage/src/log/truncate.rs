//! Truncation. The order is: prepare the [shortening](shorten) of the last retained segment, write and sync the journal frame,
//! shorten the segment, sync the directory, and only then publish the log end. Any failure before the frame is queued leaves the
//! log unchanged.

mod keep;
mod prefix;
mod shorten;

use super::{Log, rebuild_producers, start::RECENT_PRODUCERS_MAX};
use crate::{
    DeletionCause, TruncateError,
    journal::frame::FrameBody,
    options::StoreBug,
    segment::{
        Segment,
        files::{OpenSegment, SegmentFiles},
        layout::LogFile,
        resync::find_next_readable,
        scan::{BadBatch, ByteRange, Paging, Walk, WalkError},
    },
    state::{LogState, producers::Producers},
};
use bytes::Bytes;
use cairn_base::ids::{LogId, Offset};
use cairn_disk::{DiskErrorKind, DiskResult};
use cairn_record::Batch;
use shorten::Shortening;
use std::sync::Arc;

impl Log {
    /// Removes everything at or above `end`. The truncation is durable on return.
    ///
    /// `end` is lowered to the start of the batch or corrupt range that contains it, or to the base of a segment in
    /// which compaction has left nothing below it, but never below the log start.
    ///
    /// # Errors
    /// Nothing changed, except after `Failed`.
    pub fn truncate(&self, end: Offset) -> Result<(), TruncateError> {
        let engine = &*self.engine;
        let log = self.core.id;
        let _write_guard = self.core.write_lock.lock();
        self.checkpoint_replaced()?;
        let mut state = self.core.state.lock();
        if let Some(failure) = engine.journal.failure() {
            return Err(failure.into());
        }
        if state.closed || engine.is_closed() {
            return Err(TruncateError::Closed);
        }
        if end < state.start || end > state.end {
            return Err(TruncateError::OutOfRange { offset: end, start: state.start, end: state.end });
        }
        if end == state.end {
            return Ok(());
        }
        if let Some(at) = state.segment_index(end)
            && let Some(segment) = state.segments.get_mut(at).filter(|segment| !segment.index_complete)
            && !segment.load_index(&engine.files, log)
        {
            tracing::debug!(%log, segment = %segment.base, "searching for the truncation point from the first batch");
        }
        let point = truncation_point(&engine.files, log, &mut state, end);
        let (end, position) = point.map_err(|error| engine.truncate_error(error))?;
        let shortening = Shortening::prepare(engine, log, &mut state, end, position)?;
        let producers = self.producers_at(&mut state, end).map_err(|error| engine.truncate_error(error))?;
        let covers = state.covers;
        let body = FrameBody::Truncate {
            end,
            position,
            producers: encode_frame_producers(producers.as_ref(), end, &state),
        };
        let body = if engine.has_bug(StoreBug::TruncateNotJournaled) {
            FrameBody::LogStart { start: state.start, cause: DeletionCause::Retention }
        } else {
            body
        };
        let sequence = engine.enqueue(log, &mut state, body)?;
        self.core.journaled.truncate(sequence, end);
        // A checkpoint may read the log while the frame is in flight. It must see the state before the frame.
        state.covers = covers;
        state.truncating = Some(sequence);
        drop(state);
        engine.wait_synced(sequence + 1)?;
        // The lock keeps a checkpoint from writing an index or a snapshot for the old end after the swap.
        let _checkpoint_guard = engine.checkpoint.lock();
        let mut state = self.core.state.lock();
        state.covers = sequence + 1;
        state.truncating = None;
        engine.mark_dirty(log, &mut state);
        if let Some(mut producers) = producers {
            if engine.has_bug(StoreBug::TransactionsKeptByTruncation) {
                producers.transactions = state.producers.transactions.clone();
            }
            state.replace_producers(producers);
        }
        let swapped = self.swap(&mut state, end, position, shortening).map_err(|error| engine.fail(error));
        // A failed swap has lowered the end too. A reader that saw the old end would never reach it.
        engine.publish(&self.core, &state);
        Ok(swapped?)
    }

    /// Ensures that a checkpoint records the files that compaction installed before the log is truncated. A recovery
    /// that still found the older files would truncate them at another position, and later appends would not fit.
    fn checkpoint_replaced(&self) -> Result<(), TruncateError> {
        let engine = &*self.engine;
        let is_pending = !self.core.state.lock().replaced.is_empty();
        if is_pending && !engine.checkpoint_logs([self.core.id].into())? {
            let detail = "a checkpoint has to come before the truncation";
            return Err(TruncateError::NoSpace(Arc::new(engine.no_space(detail))));
        }
        Ok(())
    }

    /// Returns the producer state at the new log end, or `None` if the current state is correct.
    fn producers_at(&self, state: &mut LogState, end: Offset) -> DiskResult<Option<Producers>> {
        if !state.producers.reaches_beyond(end) {
            return Ok(None);
        }
        let files = &self.engine.files;
        let now_ms = self.engine.clock.wall_ms();
        rebuild_producers(files, self.core.id, state, end, now_ms).map(Some)
    }

    /// Lowers the log end, and removes what follows it from the files. The truncate frame must be durable.
    fn swap(
        &self,
        state: &mut LogState,
        end: Offset,
        position: u64,
        shortening: Option<Shortening>,
    ) -> DiskResult<()> {
        let files = &self.engine.files;
        let log = self.core.id;
        let has_readers = state.tail_readers.may_reach(end, state.high_watermark);
        self.engine.erase_from_journal(&state.segments);
        let removed = state.lower_end(end, position);
        if let Some(kept) = state.segments.last_mut() {
            // Treat nothing as recently written: a page of a copy may be lost, and a reactivated segment may have
            // been evicted from memory.
            kept.fresh_from = kept.bytes;
            // A shortened file has no preallocated space. Neither has a file that a checkpoint trimmed, even if that checkpoint
            // was then rejected.
            kept.allocated = 0;
        }
        for segment in &removed {
            if let Some(open) = segment.open.upgrade() {
                files.evict(&open);
            }
            files.remove(log, segment.name())?;
            files.remove(log, segment.index_name())?;
        }
        for snapshot in state.snapshots.extract_if(.., |at| *at > end) {
            files.remove(log, LogFile::Producers(snapshot))?;
        }
        state.snapshot_base.take_if(|base| *base > end);
        if let Some(shortening) = shortening
            && let Some(segment) = state.segments.last_mut()
        {
            shortening.apply(&self.engine, log, segment, has_readers)?;
            // The index file stays until a checkpoint replaces it, because a replay needs its gap checksums.
            truncate_index(files, log, segment)?;
        }
        crate::engine::copy_on_write::roll_if_copy_on_write(files, log, state);
        if state.has_directory {
            files.disk.sync_dir(&files.directory(log))?;
        }
        // The next checkpoint syncs them too, and with them the directory's own name, which may be as new as the log.
        state.dir_changes += 1;
        Ok(())
    }
}

/// Encodes the producer state that replay cannot derive from batches, because a log truncated to its start has none.
fn encode_frame_producers(producers: Option<&Producers>, end: Offset, state: &LogState) -> Bytes {
    if end > state.start {
        return Bytes::new();
    }
    let producers = producers.unwrap_or(&state.producers);
    producers.as_of(end, RECENT_PRODUCERS_MAX).encode_snapshot(end).into()
}

/// Returns the end offset and the size of the last segment after a truncation to `end`. `end` is lowered to the start
/// of the batch or corrupt range that contains it, or to the base of a segment that retains nothing. It is never
/// lowered below the log start, where nothing is retained.
///
/// # Errors
/// An I/O error.
pub(crate) fn truncation_point(
    files: &SegmentFiles,
    log: LogId,
    state: &mut LogState,
    end: Offset,
) -> DiskResult<(Offset, u64)> {
    let start = state.start;
    let (end, position) = if end > start { position_in_segment(files, log, state, end)? } else { (start, 0) };
    if end <= start {
        return Ok((start, 0));
    }
    // If the segment that contains the end retains nothing, the previous segment becomes the last.
    let before = || state.segments.iter().rfind(|segment| segment.end <= end).map_or(0, |last| last.bytes);
    Ok((end, if position > 0 { position } else { before() }))
}

fn position_in_segment(
    files: &SegmentFiles,
    log: LogId,
    state: &mut LogState,
    end: Offset,
) -> DiskResult<(Offset, u64)> {
    let kept = state.segments.partition_point(|segment| segment.base < end);
    let Some(segment) = kept.checked_sub(1).and_then(|last| state.segments.get_mut(last)) else {
        return Ok((end, 0));
    };
    if segment.end <= end {
        return Ok((end, segment.bytes));
    }
    let open = match segment.file(files, log) {
        // The entire segment counts as corrupt.
        Err(error) if error.kind == DiskErrorKind::NotFound => return Ok((segment.base, 0)),
        other => other?,
    };
    let (offset, position) = segment.index.lookup(end);
    let end_boundary = segment.end_boundary().filter(|_| segment.index_complete);
    let intervals = |position| Ok(end_boundary.and_then(|end| segment.index.interval_at(position, end)));
    let mut walk = Walk::new(&*open.file, byte_range_of(segment, offset, position)).checking_gaps(&intervals);
    loop {
        match walk.peek_verified() {
            Ok(Some(header)) if header.next_offset() <= end.get() => walk.advance(&header),
            // Compaction left nothing before the end. The segment is removed, including its first offsets.
            Ok(Some(_)) if walk.position == 0 => return Ok((segment.base, 0)),
            Ok(Some(header)) => return Ok((end.min(Offset(header.base_offset)), walk.position)),
            Ok(None) | Err(WalkError::WouldBlock) => return Ok((end, walk.position)),
            Err(WalkError::Bad(bad)) => {
                let (next_offset, next_position) = next_readable(segment, &open, &bad)?;
                if next_offset > end {
                    return Ok((end.min(bad.offset), bad.position));
                }
                walk.resume_at(next_offset, next_position);
            }
            Err(WalkError::Disk(error)) => return Err(error),
        }
    }
}

fn next_readable(segment: &Segment, open: &OpenSegment, bad: &BadBatch) -> DiskResult<(Offset, u64)> {
    let indexed = |position| Ok(segment.index.first_after(position));
    find_next_readable(&*open.file, byte_range_of(segment, segment.base, 0), bad, indexed)
}

fn byte_range_of(segment: &Segment, offset: Offset, position: u64) -> ByteRange {
    ByteRange {
        position,
        offset,
        limit: segment.bytes,
        trusted_from: u64::MAX,
        gapless: segment.gapless,
        end: segment.end,
        paging: Paging::Read,
    }
}

/// Trims a segment's index to its lowered end, and stops using the index file. An incomplete index is rebuilt from the batches.
pub(crate) fn truncate_index(files: &SegmentFiles, log: LogId, segment: &mut Segment) -> DiskResult<()> {
    let append_ms = segment.index.last_append_ms();
    let max_timestamp_ms = segment.index.max_timestamp_ms();
    let open = segment.file(files, log)?;
    if !segment.index_complete {
        segment.index = segment.index.emptied();
    }
    let from = segment.index.truncate(segment.bytes);
    let (offset, _) = segment.index.lookup_position(from);
    segment.index_complete = true;
    segment.index_on_disk = 0;
    for_each_batch(segment, &open, offset, from, |segment, found| match found {
        Found::Batch(batch, position) => {
            let header = batch.header();
            segment.index.record(Offset(header.base_offset), position, header.max_timestamp_ms, append_ms);
            segment.index.record_offsets(position, Offset(header.base_offset), Offset(header.next_offset()));
        }
        Found::Damage(..) => {
            segment.index.raise_max_timestamp(max_timestamp_ms);
            segment.index.forget_gaps();
        }
    })
}

/// What a walk through a segment finds.
pub(super) enum Found<'a> {
    /// An intact batch and its position.
    Batch(&'a Batch, u64),
    /// Corruption, and the offset at which the walk resumes.
    Damage(&'a BadBatch, Offset),
}

/// Visits each batch and each corrupt range, from a given batch to the end of its segment.
pub(super) fn for_each_batch(
    segment: &mut Segment,
    open: &OpenSegment,
    offset: Offset,
    position: u64,
    mut visit: impl FnMut(&mut Segment, Found<'_>),
) -> DiskResult<()> {
    let mut walk = Walk::new(&*open.file, byte_range_of(segment, offset, position));
    loop {
        match walk.peek().and_then(|header| header.map(|header| walk.batch(&header, None)).transpose()) {
            Ok(Some(batch)) => {
                visit(segment, Found::Batch(&batch, walk.position));
                walk.advance(batch.header());
            }
            Ok(None) | Err(WalkError::WouldBlock) => return Ok(()),
            Err(WalkError::Bad(bad)) => {
                let (next_offset, next_position) = next_readable(segment, open, &bad)?;
                walk.resume_at(next_offset, next_position);
                visit(segment, Found::Damage(&bad, walk.offset));
            }
            Err(WalkError::Disk(error)) => return Err(error),
        }
    }
}
