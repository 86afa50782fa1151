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
        scan::{Paging, Stretch, Walk, WalkError},
    },
    state::LogState,
};
use cairn_base::ids::{LeaderEpoch, LogId, Offset};
use cairn_disk::{DiskErrorKind, DiskResult};
use cairn_record::BatchHeader;
use std::path::PathBuf;

/// The location of a batch according to its append frame. Recovery must extend the log exactly to it.
#[derive(Clone, Copy)]
struct Goal {
    segment: Offset,
    position: u64,
    base: Offset,
}

impl Goal {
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
    pub(crate) fn heal_before(
        &mut self,
        (log, sequence): (LogId, u64),
        state: &mut LogState,
        body: &FrameBody,
    ) -> Result<(), OpenError> {
        match body {
            FrameBody::Append { segment_base, position, batch } => {
                let goal = Goal::new(*segment_base, *position, batch.header());
                self.heal_up_to((log, sequence), state, (goal, batch.header()))
            }
            FrameBody::InPlace { segment_base, position, header } => {
                let goal = Goal::new(*segment_base, *position, header);
                self.heal_up_to((log, sequence), state, (goal, header))
            }
            FrameBody::Truncate { end: offset, .. }
            | FrameBody::LogStart { start: offset, .. }
            | FrameBody::BeginAnew { start: offset, .. }
            | FrameBody::Epoch { start: offset, .. }
                if *offset > state.end =>
            {
                self.heal(log, state, None)
            }
            _ => Ok(()),
        }
    }

    fn heal_up_to(
        &mut self,
        (log, sequence): (LogId, u64),
        state: &mut LogState,
        (goal, header): (Goal, &BatchHeader),
    ) -> Result<(), OpenError> {
        let end = Offset(header.next_offset());
        if self.cuts.undo(log, sequence, goal.base) || self.cuts.is_below_start(log, end) {
            return Ok(());
        }
        self.missing.confirm(log);
        if goal.base < state.end && goal.base >= state.start {
            // The log was truncated here: only a truncation lowers the end.
            let place = self.place_of_end(log, state, goal.base)?;
            self.truncate(log, state, place, None)?;
        }
        self.reach(log, state, goal)
    }

    /// Runs at the end of the journal's tail. Any log's segments may hold batches whose frames are missing, including
    /// logs whose create frame is missing.
    pub(crate) fn heal_rest(&mut self) -> Result<(), OpenError> {
        let mut logs = std::mem::take(&mut self.logs);
        for entry in self.files.disk.read_dir(&self.files.path.join(LOGS_DIRECTORY))? {
            let Some(log) = log_of_directory(&entry.name).filter(|_| entry.is_directory) else { continue };
            if !logs.contains_key(&log) && !self.deleted.contains(&log) {
                logs.extend(self.adopt(log)?.map(|state| (log, state)));
            }
        }
        for (log, state) in &mut logs {
            let end = state.end;
            self.heal(*log, state, None)?;
            state.touched |= state.end > end;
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
        state.touched = true;
        self.heal(log, &mut state, None)?;
        self.missing.found += 1;
        self.problems.push(format!(
            "the creation of log {log} is missing from the damaged journal: recovered offsets {start} to {} from its files",
            state.end
        ));
        Ok(Some(state))
    }

    /// Extends a log to the location of its next frame. Offsets that cannot be recovered become a hole.
    fn reach(&mut self, log: LogId, state: &mut LogState, goal: Goal) -> Result<(), OpenError> {
        if goal.is_reached(state) || goal.base < state.end {
            return Ok(());
        }
        self.heal(log, state, Some(goal))?;
        if goal.is_reached(state) {
            return Ok(());
        }
        if !state.segments.last().is_some_and(|last| goal.is_in(last)) {
            let position = state.segments.last().map_or(0, |last| last.bytes);
            let segment = state.segments.last().map_or(goal.segment, |last| last.base);
            let hole = Hole { from: state.end, to: goal.segment, segment, position };
            self.leave_hole((log, state), hole);
            if goal.position > 0 {
                state.segments.push(self.found_segment(goal.segment));
                self.heal_segment(log, state, Some(goal))?;
            }
        }
        let end = state.end;
        if let Some(last) = state.segments.last_mut().filter(|last| goal.is_in(last) && end < goal.base) {
            let hole = Hole { from: end, to: goal.base, segment: last.base, position: last.bytes };
            (last.end, last.bytes) = (goal.base, goal.position);
            // Trust nothing before this position: reads there must verify the bytes.
            last.fresh_from = goal.position;
            last.index.mark(goal.base, goal.position);
            self.leave_hole((log, state), hole);
        }
        Ok(())
    }

    fn leave_hole(&mut self, (log, state): (LogId, &mut LogState), hole: Hole) {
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
        state.note_damage(range);
        state.holes.push(hole);
    }

    /// Adds the batches stored after the log's end in its segments, as long as they are intact and consecutive.
    fn heal(&mut self, log: LogId, state: &mut LogState, goal: Option<Goal>) -> Result<(), OpenError> {
        loop {
            self.heal_segment(log, state, goal)?;
            let is_there =
                goal.is_some_and(|goal| state.segments.last().is_some_and(|last| goal.is_in(last)));
            let is_next = state.segments.last().is_none_or(|last| last.base < state.end);
            if is_there || !is_next || !self.files.disk.exists(&next(self.files, log, state.end))? {
                return Ok(());
            }
            let before = state.end;
            state.segments.push(self.found_segment(before));
            self.heal_segment(log, state, goal)?;
            if state.end == before {
                state.segments.pop();
                return Ok(());
            }
        }
    }

    fn found_segment(&self, base: Offset) -> Segment {
        let mut segment = Segment::new(base, self.options.index_interval_bytes, self.now_ms);
        (segment.cut_due, segment.generation) = (true, self.files.next_generation());
        segment
    }

    fn heal_segment(
        &mut self,
        log: LogId,
        state: &mut LogState,
        goal: Option<Goal>,
    ) -> Result<(), OpenError> {
        let Some(segment) = state.segments.last_mut() else { return Ok(()) };
        let open = match segment.file(self.files, log) {
            Err(error) if error.kind == DiskErrorKind::NotFound => return Ok(()),
            other => other?,
        };
        let is_in = goal.filter(|goal| goal.is_in(segment));
        let end = goal.map_or(Offset(i64::MAX), |goal| is_in.map_or(goal.segment, |goal| goal.base));
        let limit = is_in.map_or(u64::MAX, |goal| goal.position).min(open.file.len()?);
        let (position, gapless) = (segment.bytes, segment.gapless);
        let stretch = Stretch {
            position,
            offset: state.end,
            limit,
            trusted_from: u64::MAX,
            gapless,
            end,
            paging: Paging::Read,
        };
        let mut walk = Walk::new(&*open.file, stretch);
        while let Some(header) = next_whole(&mut walk, state.latest_epoch())? {
            let begins_epoch = state.latest_epoch().is_none_or(|latest| latest.get() < header.leader_epoch);
            walk.pass(&header);
            state.note_batch(&header, header.total_bytes(), self.now_ms);
            state.touched = true;
            self.missing.found += if begins_epoch { 2 } else { 1 };
        }
        Ok(())
    }
}

/// Returns the path of the original (version 0) segment with this base offset.
fn next(files: &SegmentFiles, log: LogId, base: Offset) -> PathBuf {
    files.file(log, LogFile::Segment(SegmentId::appended(base)))
}

/// Returns the header of the next batch if the batch is intact and its leader epoch may follow `latest`.
fn next_whole(walk: &mut Walk<'_>, latest: Option<LeaderEpoch>) -> DiskResult<Option<BatchHeader>> {
    let header = match walk.peek() {
        Ok(header) => header,
        Err(WalkError::Disk(error)) => return Err(error),
        Err(WalkError::Bad(_) | WalkError::WouldBlock) => None,
    };
    let may_follow = |epoch: i32| epoch >= 0 && latest.is_none_or(|latest| latest.get() <= epoch);
    let Some(header) = header.filter(|header| may_follow(header.leader_epoch)) else { return Ok(None) };
    match walk.batch(&header, None) {
        Ok(_) => Ok(Some(header)),
        Err(WalkError::Disk(error)) => Err(error),
        Err(WalkError::Bad(_) | WalkError::WouldBlock) => Ok(None),
    }
}
