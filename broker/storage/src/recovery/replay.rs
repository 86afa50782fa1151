//! Replays the journal's tail on top of the checkpoint. Each frame is applied to its log exactly once, because a
//! checkpoint entry records which frames it includes.
//!
//! Appends are rewritten at their exact position, which restores a segment's lost page, size, directory entry or file.
//! Replay reads segments only to index the end of a truncated one, and where frames are missing.

use super::{missing::MissingFrames, rewrites::Rewrites, truncations::PendingRemovals};
use crate::{
    DamagedRange, LogOptions, OpenError, StoreOptions,
    engine::reserve::Reserve,
    journal::frame::{Frame, FrameBody},
    log::{RECENT_PRODUCERS_MAX, rebuild_producers, truncate_index, truncation_point},
    segment::{
        Segment,
        files::SegmentFiles,
        layout::{LogFile, SegmentId},
    },
    state::{LogState, producers::Producers},
};
use bytes::Bytes;
use cairn_base::ids::{LogId, Offset};
use cairn_disk::{DiskErrorKind, DiskResult};
use cairn_record::{BatchHeader, Marker, StampedBatch};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The logs while they are being recovered.
pub(crate) struct Replay<'a> {
    pub(crate) files: &'a SegmentFiles,
    pub(crate) options: &'a StoreOptions,
    pub(crate) reserve: &'a Reserve,
    pub(crate) now_ms: i64,
    pub(crate) logs: BTreeMap<LogId, LogState>,
    /// Logs whose delete frame is in the tail. Their other frames are ignored.
    pub(crate) deleted: BTreeSet<LogId>,
    /// Logs that were deleted and created again, with the sequence of the create frame. Earlier frames are ignored.
    pub(crate) recreated: BTreeMap<LogId, u64>,
    /// Truncations in the tail.
    pub(crate) removals: PendingRemovals,
    pub(crate) rewrites: Rewrites,
    pub(crate) frames: u64,
    /// The sequence of the next frame, if none is missing.
    pub(crate) next_sequence: u64,
    pub(crate) missing: MissingFrames,
    pub(crate) problems: Vec<String>,
}

impl Replay<'_> {
    /// Applies one frame.
    ///
    /// # Errors
    /// An I/O operation failed. A frame that is inconsistent with its log is added to `problems` and is not an error.
    pub(crate) fn apply(&mut self, sequence: u64, frame: Frame) -> Result<(), OpenError> {
        let Frame { log, body } = frame;
        if sequence > self.next_sequence {
            self.missing.record_gap(sequence - self.next_sequence);
        }
        self.next_sequence = sequence + 1;
        let is_former = self.recreated.get(&log).is_some_and(|from| sequence < *from);
        if matches!(body, FrameBody::Synced) || self.deleted.contains(&log) || is_former {
            return Ok(());
        }
        if let FrameBody::Create { start } = body
            && !self.logs.contains_key(&log)
        {
            self.logs.insert(log, LogState::new(start, LogOptions::default()));
        }
        if self.missing.any() && !self.logs.contains_key(&log) {
            let adopted = self.adopt(log)?;
            self.logs.extend(adopted.map(|state| (log, state)));
        }
        let Some(mut state) = self.logs.remove(&log) else {
            self.problems
                .push(format!("journal frame {sequence} belongs to log {log}, which does not exist"));
            return Ok(());
        };
        if sequence < state.covers {
            self.logs.insert(log, state);
            return Ok(());
        }
        self.frames += 1;
        let applied = self.apply_to(log, &mut state, sequence, body);
        state.covers = sequence + 1;
        state.dirty = true;
        // The previous process may not have synced its directory changes for this frame.
        state.dir_changes += 1;
        self.logs.insert(log, state);
        applied
    }

    /// Writes the batches that are still collected. Call it after the last frame.
    pub(crate) fn finish(&mut self) -> DiskResult<()> {
        self.logs
            .iter_mut()
            .try_for_each(|(log, state)| self.rewrites.flush(self.files, self.reserve, *log, state))
    }

    fn apply_to(
        &mut self,
        log: LogId,
        state: &mut LogState,
        sequence: u64,
        body: FrameBody,
    ) -> Result<(), OpenError> {
        if self.missing.any() || self.rewrites.is_full(log) || !continues_rewrite(state, &body) {
            self.rewrites.flush(self.files, self.reserve, log, state)?;
        }
        if self.missing.any() {
            self.salvage_before(log, sequence, state, &body)?;
        }
        if state.may_reuse_positions_after(&body) {
            state.reused_by = Some(sequence);
        }
        match body {
            FrameBody::Truncate { end, .. } if self.removals.is_undone(log, sequence, end) => {}
            FrameBody::Append { segment_base, position, batch } => {
                if self.check_continues(log, sequence, state, segment_base, position, batch.header()) {
                    self.append(log, state, segment_base, batch)?;
                }
            }
            FrameBody::InPlace { segment_base, position, header, .. } => {
                if self.check_continues(log, sequence, state, segment_base, position, &header) {
                    self.record_in_place(state, segment_base, &header, None);
                }
            }
            FrameBody::Truncate { end, position, producers } => {
                if end < state.start || end > state.end {
                    let start = state.start;
                    let log_end = state.end;
                    self.problems.push(format!(
                        "cannot truncate log {log} to {end}: outside its range {start} to {log_end}"
                    ));
                    return Ok(());
                }
                let snapshot = Some(producers).filter(|producers| !producers.is_empty());
                let snapshot = snapshot.map(|producers| self.decode_producers(producers, log, sequence, end));
                // If frames are missing, the segment may not be the one that was truncated.
                let is_certain = !self.missing.any();
                let (end, position) =
                    if is_certain { (end, position) } else { self.find_truncation_point(log, state, end)? };
                self.truncate(log, state, end, position, snapshot)?;
            }
            FrameBody::LogStart { start, .. } => {
                state.raise_start(start);
            }
            FrameBody::Reset { start, producers, .. } => {
                state.reset(start, self.decode_producers(producers, log, sequence, start));
            }
            FrameBody::Epoch { epoch, start } => {
                state.epochs.assign(epoch, start);
            }
            FrameBody::HighWatermark { offset } => {
                state.high_watermark = offset.clamp(state.start, state.end);
            }
            FrameBody::Create { .. } | FrameBody::Delete { .. } | FrameBody::Synced => {}
        }
        Ok(())
    }

    /// Returns whether a batch continues its log. If not, reports a problem, unless later frames remove the batch
    /// anyway.
    fn check_continues(
        &mut self,
        log: LogId,
        sequence: u64,
        state: &LogState,
        segment_base: Offset,
        position: u64,
        header: &BatchHeader,
    ) -> bool {
        let Some(problem) = discontinuity(state, segment_base, position, header) else { return true };
        // After a skipped truncation no batch fits, and none is retained. The same holds below a later log start.
        if !self.removals.is_undone(log, sequence, Offset(header.base_offset))
            && !self.removals.is_below_start(log, Offset(header.next_offset()))
        {
            self.problems.push(format!("journal frame {sequence} of log {log}: {problem}"));
        }
        false
    }

    /// Decodes the producer snapshot in a frame.
    fn decode_producers(&mut self, producers: Bytes, log: LogId, sequence: u64, at: Offset) -> Producers {
        Producers::decode_snapshot(&producers, at).unwrap_or_else(|problem| {
            self.problems.push(format!("journal frame {sequence} of log {log}: {problem}"));
            Producers::lost()
        })
    }

    fn append(
        &mut self,
        log: LogId,
        state: &mut LogState,
        segment_base: Offset,
        batch: StampedBatch,
    ) -> Result<(), OpenError> {
        let marker = Marker::parse(batch.header(), batch.body());
        if self.removals.removes_segment(log, segment_base) {
            let version =
                state.segments.last().filter(|last| last.base == segment_base).map_or(0, |last| last.version);
            let file = self.files.file(log, LogFile::Segment(SegmentId { base: segment_base, version }));
            // Do not recreate a deleted segment: other files may have taken its space by now.
            if !self.files.disk.exists(&file)? {
                self.record_in_place(state, segment_base, batch.header(), marker);
                return Ok(());
            }
        }
        self.enter_segment(state, segment_base);
        self.reserve.with_space(|| self.allocate_position(log, state, batch.total_bytes() as u64))?;
        state.record_batch(batch.header(), marker, self.now_ms);
        self.rewrites.push(log, batch);
        Ok(())
    }

    /// Records a batch that was durable in its segment before the frame was written. If the segment is missing, either
    /// a later frame removed it, or recovery detects the loss when it compares the directory with the logs.
    fn record_in_place(
        &self,
        state: &mut LogState,
        segment_base: Offset,
        header: &BatchHeader,
        marker: Option<Marker>,
    ) {
        self.enter_segment(state, segment_base);
        state.record_batch(header, marker, self.now_ms);
        if let Some(segment) = state.segments.last_mut() {
            // This process has not verified these bytes.
            segment.fresh_from = segment.bytes;
        }
    }

    fn enter_segment(&self, state: &mut LogState, segment_base: Offset) {
        if state.segments.last().is_none_or(|last| last.base != segment_base) {
            state.snapshot_producers();
            let interval = self.options.index_interval_bytes;
            state.segments.push(Segment::new(segment_base, interval, self.now_ms));
        }
    }

    /// Allocates space at the active segment's end. Recreates its file if that is missing.
    fn allocate_position(&self, log: LogId, state: &mut LogState, bytes: u64) -> DiskResult<()> {
        let Some(active) = state.segments.last_mut() else {
            panic!("cannot replay an append frame: the log has no segment");
        };
        if !active.needs_space(bytes) {
            return Ok(());
        }
        let id = active.id();
        let published = active.bytes;
        let open = match active.file(self.files, log) {
            Err(error) if error.kind == DiskErrorKind::NotFound => {
                self.files.create_directory(log)?;
                let open = self.files.create_segment(log, id)?;
                active.open = Arc::downgrade(&open);
                state.dir_changes += 1;
                if published > 0 {
                    let file = self.files.file(log, LogFile::Segment(id));
                    let from = id.base;
                    let to = active.end;
                    let detail = "the segment was missing at startup".to_string();
                    state.damaged.push(DamagedRange { from, to, file, position: 0, detail });
                }
                open
            }
            other => other?,
        };
        if let Some(active) = state.segments.last_mut() {
            if active.allocated == 0 {
                active.generation = self.files.next_generation();
            }
            active.allocate_for_replay(self.files, &open, bytes)?;
        }
        Ok(())
    }

    /// Finds the truncation point by scanning the segment, for use when frames are missing.
    pub(crate) fn find_truncation_point(
        &mut self,
        log: LogId,
        state: &mut LogState,
        end: Offset,
    ) -> DiskResult<(Offset, u64)> {
        match truncation_point(self.files, log, state, end) {
            // Do not search for data that a later log start removed.
            Ok((found, _)) if found != end && self.removals.is_below_start(log, end) => Ok((end, 0)),
            Ok((found, position)) => {
                if found != end {
                    let problem = "the following data is damaged or missing";
                    self.problems
                        .push(format!("log {log} is truncated at {found} instead of {end}: {problem}"));
                }
                Ok((found, position))
            }
            Err(error) => Err(error),
        }
    }

    /// Truncates the log. `snapshot` is the producer state at the new end, if it cannot be derived from the batches.
    pub(crate) fn truncate(
        &mut self,
        log: LogId,
        state: &mut LogState,
        end: Offset,
        position: u64,
        snapshot: Option<Producers>,
    ) -> DiskResult<()> {
        // An index that is rebuilt from the batches would confirm a corrupt base offset, so keep as much of it as possible.
        let split = state.segments.iter_mut().find(|segment| segment.base < end && end < segment.end);
        let is_split = split.is_some();
        if let Some(segment) = split.filter(|segment| !segment.index_complete) {
            segment.load_index(self.files, log);
        }
        for open in state.lower_end(end, position).iter().filter_map(|segment| segment.open.upgrade()) {
            self.files.evict(&open);
        }
        if let Some(segment) = state.segments.last_mut().filter(|_| position > 0) {
            if is_split {
                match truncate_index(self.files, log, segment) {
                    // A later log start removed the segment, or it is missing, which a read of it will report.
                    Err(error) if error.kind == DiskErrorKind::NotFound => {}
                    other => other?,
                }
            }
            // The file is truncated again before the next append. There are no readers yet.
            segment.trim_due = true;
            segment.allocated = 0;
        }
        if snapshot.is_some() || state.producers.reaches_beyond(end) {
            let is_partial = snapshot.as_ref().is_some_and(|snapshot| snapshot.len() >= RECENT_PRODUCERS_MAX);
            let rebuild = || rebuild_at_startup(self.files, log, state, end, self.now_ms);
            let mut producers = snapshot.map_or_else(rebuild, Ok)?;
            if is_partial {
                // The frame has only the most recent producers.
                producers.merge(state.producers.as_of(end, usize::MAX));
            }
            state.replace_producers(producers);
        }
        Ok(())
    }
}

/// Rebuilds producer state before recovery has compared the directory with the logs. The producer snapshots have not
/// been listed yet, so this lists them first. Without them it would read every batch of the log.
pub(crate) fn rebuild_at_startup(
    files: &SegmentFiles,
    log: LogId,
    state: &mut LogState,
    end: Offset,
    now_ms: i64,
) -> DiskResult<Producers> {
    state.snapshots = files.snapshots(log)?;
    rebuild_producers(files, log, state, end, now_ms)
}

/// Whether a frame leaves the collected batches at the end of the active segment, and does not read them.
fn continues_rewrite(state: &LogState, body: &FrameBody) -> bool {
    match body {
        FrameBody::Append { segment_base, .. } => {
            state.segments.last().is_some_and(|last| last.base == *segment_base)
        }
        other => matches!(other, FrameBody::Epoch { .. } | FrameBody::HighWatermark { .. }),
    }
}

/// Returns the reason why a batch does not continue its log, if it does not.
fn discontinuity(
    state: &LogState,
    segment_base: Offset,
    position: u64,
    header: &BatchHeader,
) -> Option<String> {
    let base = Offset(header.base_offset);
    if !state.can_append(header) {
        return Some(format!("a batch at {base} where the log ends at {}", state.end));
    }
    let expected = match state.segments.last() {
        Some(last) if last.base == segment_base => last.bytes,
        Some(last) if last.end > segment_base => {
            return Some(format!("segment {segment_base} begins inside segment {}", last.base));
        }
        _ => 0,
    };
    (expected != position).then(|| format!("a batch at byte {position} where its segment ends at {expected}"))
}
