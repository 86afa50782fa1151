//! Recovers batches from the segments when a corrupt journal has lost their frames.
//!
//! Every batch that no checkpoint covers yet is in both the journal and its segment, so missing frames are
//! reconstructed from the batches found at the expected positions. What is in neither becomes a hole: its offsets are
//! recorded and never reassigned, and reading them returns an error that names them.

use super::replay::Replay;
use crate::{
    LogOptions, OpenError,
    journal::frame::FrameBody,
    segment::{
        Segment,
        files::SegmentFiles,
        hole::Hole,
        layout::{LOGS_DIRECTORY, LogFile, SegmentId, log_of_directory},
        scan::{ByteRange, Paging, Walk, WalkError, read_batch},
    },
    state::LogState,
};
use cairn_base::ids::{LeaderEpoch, LogId, Offset};
use cairn_disk::{DiskErrorKind, DiskResult};
use cairn_record::{Batch, BatchHeader};
use std::path::PathBuf;

/// The location of a batch according to its append frame. Recovery must extend the log exactly to it.
#[derive(Clone, Copy)]
struct RecoveryTarget {
    segment: Offset,
    position: u64,
    base: Offset,
}

impl RecoveryTarget {
    fn new(segment: Offset, position: u64, header: &BatchHeader) -> Self {
        Self { segment, position, base: Offset(header.base_offset) }
    }

    fn is_in(&self, segment: &Segment) -> bool {
        segment.base == self.segment
    }

    fn is_reached(&self, state: &LogState) -> bool {
        let position = state.segments.last().filter(|last| self.is_in(last)).map_or(0, |last| last.bytes);
        state.end == self.base && position == self.position
    }
}

impl Replay<'_> {
    /// Recovers what is missing before a frame that follows a gap in the journal. Runs before the frame is applied.
    pub(crate) fn salvage_before(
        &mut self,
        log: LogId,
        sequence: u64,
        state: &mut LogState,
        body: &FrameBody,
    ) -> Result<(), OpenError> {
        match body {
            FrameBody::Append { segment_base, position, batch } => {
                let target = RecoveryTarget::new(*segment_base, *position, batch.header());
                self.salvage_up_to(log, sequence, state, target, batch.header())
            }
            FrameBody::InPlace { segment_base, position, header, .. } => {
                let target = RecoveryTarget::new(*segment_base, *position, header);
                self.salvage_up_to(log, sequence, state, target, header)
            }
            FrameBody::Truncate { end: offset, .. }
            | FrameBody::LogStart { start: offset, .. }
            | FrameBody::Reset { start: offset, .. }
            | FrameBody::Epoch { start: offset, .. }
                if *offset > state.end =>
            {
                self.salvage(log, state, None)
            }
            _ => Ok(()),
        }
    }

    fn salvage_up_to(
        &mut self,
        log: LogId,
        sequence: u64,
        state: &mut LogState,
        target: RecoveryTarget,
        header: &BatchHeader,
    ) -> Result<(), OpenError> {
        let end = Offset(header.next_offset());
        if self.removals.is_undone(log, sequence, target.base) || self.removals.is_below_start(log, end) {
            return Ok(());
        }
        self.missing.confirm(log);
        if target.base < state.end && target.base >= state.start {
            // The log was truncated here: only a truncation lowers the end.
            let (offset, position) = self.find_truncation_point(log, state, target.base)?;
            self.truncate(log, state, offset, position, None)?;
        }
        self.extend_to(log, state, target)
    }

    /// Runs at the end of the journal's tail. Any log's segments may hold batches whose frames are missing, including
    /// logs whose create frame is missing.
    pub(crate) fn salvage_remaining(&mut self) -> Result<(), OpenError> {
        let mut logs = std::mem::take(&mut self.logs);
        for entry in self.files.disk.read_dir(&self.files.path.join(LOGS_DIRECTORY))? {
            let Some(log) = log_of_directory(&entry.name).filter(|_| entry.is_directory) else { continue };
            if !logs.contains_key(&log) && !self.deleted.contains(&log) {
                logs.extend(self.adopt(log)?.map(|state| (log, state)));
            }
        }
        for (log, state) in &mut logs {
            let end = state.end;
            self.salvage(*log, state, None)?;
            state.dirty |= state.end > end;
        }
        self.logs = logs;
        Ok(())
    }

    /// Recovers a log known only from its directory. The log starts at its first segment.
    pub(crate) fn adopt(&mut self, log: LogId) -> Result<Option<LogState>, OpenError> {
        let directory = self.files.directory(log);
        if !self.files.disk.exists(&directory)? {
            return Ok(None);
        }
        let entries = self.files.disk.read_dir(&directory)?;
        let bases = entries.iter().filter_map(|entry| match LogFile::parse(&entry.name) {
            // The checkpoint would list a segment of any other version.
            Some(LogFile::Segment(SegmentId { base, version: 0 })) => Some(base),
            _ => None,
        });
        let Some(start) = bases.min() else { return Ok(None) };
        let mut state = LogState::new(start, LogOptions::default());
        state.dirty = true;
        self.salvage(log, &mut state, None)?;
        self.missing.recovered += 1;
        self.problems.push(format!(
            "the creation of log {log} is missing from the damaged journal: recovered offsets {start} to {} from its files",
            state.end
        ));
        Ok(Some(state))
    }

    /// Extends a log to the location of its next frame. Offsets that cannot be recovered become a hole.
    fn extend_to(
        &mut self,
        log: LogId,
        state: &mut LogState,
        target: RecoveryTarget,
    ) -> Result<(), OpenError> {
        if target.is_reached(state) || target.base < state.end {
            return Ok(());
        }
        self.salvage(log, state, Some(target))?;
        if target.is_reached(state) {
            return Ok(());
        }
        if !state.segments.last().is_some_and(|last| target.is_in(last)) {
            let position = state.segments.last().map_or(0, |last| last.bytes);
            let segment = state.segments.last().map_or(target.segment, |last| last.base);
            let hole = Hole { from: state.end, to: target.segment, segment, position };
            self.record_hole(log, state, hole);
            if target.position > 0 {
                state.segments.push(self.new_salvaged_segment(target.segment));
                self.salvage_segment(log, state, Some(target))?;
            }
        }
        let end = state.end;
        if let Some(last) = state.segments.last_mut().filter(|last| target.is_in(last) && end < target.base) {
            let hole = Hole { from: end, to: target.base, segment: last.base, position: last.bytes };
            last.end = target.base;
            last.bytes = target.position;
            // Trust nothing before this position: reads there must verify the bytes.
            last.fresh_from = target.position;
            last.index.force_entry(target.base, target.position);
            last.index.forget_gaps();
            self.record_hole(log, state, hole);
        }
        Ok(())
    }

    fn record_hole(&mut self, log: LogId, state: &mut LogState, hole: Hole) {
        if hole.from >= hole.to {
            return;
        }
        let range = hole.range(self.files, log);
        self.problems.push(format!(
            "offsets {} to {} of log {log} are lost: {} ({} byte {})",
            hole.from,
            hole.to,
            range.detail,
            range.file.display(),
            range.position
        ));
        state.end = hole.to;
        state.record_damage(range);
        state.producers.transactions.skip_lost(hole.from..hole.to);
        state.holes.push(hole);
    }

    /// Adds the batches stored after the log's end in its segments, as long as they are intact and consecutive.
    fn salvage(
        &mut self,
        log: LogId,
        state: &mut LogState,
        target: Option<RecoveryTarget>,
    ) -> Result<(), OpenError> {
        loop {
            self.salvage_segment(log, state, target)?;
            let is_target_segment =
                target.is_some_and(|target| state.segments.last().is_some_and(|last| target.is_in(last)));
            let is_next = state.segments.last().is_none_or(|last| last.base < state.end);
            if is_target_segment
                || !is_next
                || !self.files.disk.exists(&segment_path(self.files, log, state.end))?
            {
                return Ok(());
            }
            let before = state.end;
            state.segments.push(self.new_salvaged_segment(before));
            self.salvage_segment(log, state, target)?;
            if state.end == before {
                state.segments.pop();
                return Ok(());
            }
        }
    }

    fn new_salvaged_segment(&self, base: Offset) -> Segment {
        let mut segment = Segment::new(base, self.options.index_interval_bytes, self.now_ms);
        segment.trim_due = true;
        segment.generation = self.files.next_generation();
        segment
    }

    fn salvage_segment(
        &mut self,
        log: LogId,
        state: &mut LogState,
        target: Option<RecoveryTarget>,
    ) -> Result<(), OpenError> {
        let Some(segment) = state.segments.last_mut() else { return Ok(()) };
        let open = match segment.file(self.files, log) {
            Err(error) if error.kind == DiskErrorKind::NotFound => return Ok(()),
            other => other?,
        };
        let local_target = target.filter(|target| target.is_in(segment));
        let end = target
            .map_or(Offset(i64::MAX), |target| local_target.map_or(target.segment, |target| target.base));
        let limit = local_target.map_or(u64::MAX, |target| target.position).min(open.file.len()?);
        let position = segment.bytes;
        let gapless = segment.gapless;
        let byte_range = ByteRange {
            position,
            offset: state.end,
            limit,
            trusted_from: u64::MAX,
            gapless,
            end,
            paging: Paging::Read,
        };
        let mut walk = Walk::new(&*open.file, byte_range);
        let mut salvaged = Vec::new();
        while let Some(batch) = next_intact(&mut walk, state.latest_epoch())? {
            let header = *batch.header();
            let begins_epoch = state.latest_epoch().is_none_or(|latest| latest.get() < header.leader_epoch);
            salvaged.push((walk.position, header));
            walk.advance(&header);
            state.record_batch(&header, batch.marker(), self.now_ms);
            state.dirty = true;
            self.missing.recovered += if begins_epoch { 2 } else { 1 };
        }
        // The batches may be only in pages that a failed sync has marked clean. The walk maps those pages, so it ends first.
        drop(walk);
        for (position, header) in salvaged {
            if let Some(batch) = read_batch(&*open.file, position, &header)? {
                self.reserve.with_space(|| open.file.write_at(position, &[&**batch.bytes()]))?;
            }
        }
        Ok(())
    }
}

/// Returns the path of the original (version 0) segment with this base offset.
fn segment_path(files: &SegmentFiles, log: LogId, base: Offset) -> PathBuf {
    files.file(log, LogFile::Segment(SegmentId::original(base)))
}

/// Returns the next batch if it is intact and its leader epoch may follow `latest`.
fn next_intact(walk: &mut Walk<'_>, latest: Option<LeaderEpoch>) -> DiskResult<Option<Batch>> {
    let header = match walk.peek() {
        Ok(header) => header,
        Err(WalkError::Disk(error)) => return Err(error),
        Err(WalkError::Bad(_) | WalkError::WouldBlock) => None,
    };
    let may_follow = |epoch: i32| epoch >= 0 && latest.is_none_or(|latest| latest.get() <= epoch);
    let Some(header) = header.filter(|header| may_follow(header.leader_epoch)) else { return Ok(None) };
    match walk.batch(&header, None) {
        Ok(batch) => Ok(Some(batch)),
        Err(WalkError::Disk(error)) => Err(error),
        Err(WalkError::Bad(_) | WalkError::WouldBlock) => Ok(None),
    }
}
