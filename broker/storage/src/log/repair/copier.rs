//! Copies the intact batches of a corrupt segment, pausing at each corrupt range and resuming after it.
//!
//! In the compacted part of a log, the repair instead requests the entire rest of that part. The other replica may
//! still have a record that a tombstone removed here, and no trace of that tombstone would be left after it.

use super::{MissingRange, outputs::Outputs};
use crate::{
    RepairError,
    log::{Log, read::ReadPlan, rewrite::Source},
    segment::{
        Segment,
        files::OpenSegment,
        scan::{ByteRange, Paging, Walk, WalkError},
    },
    state::{LogState, epochs::EpochCache},
};
use cairn_base::ids::Offset;
use cairn_disk::DiskErrorKind;
use std::sync::Arc;

/// Progress of copying segments that contain corruption.
pub(super) struct SegmentCopier {
    /// The first source is the one being read. The others are replaced with it only where the log is compacted.
    sources: Vec<Source>,
    /// Number of sources that are replaced.
    replaced_count: usize,
    /// Whether the batches after the corruption must also come from a replica.
    is_compacted: bool,
    plan: ReadPlan,
    open: Option<Arc<OpenSegment>>,
    offset: Offset,
    position: u64,
}

impl SegmentCopier {
    /// Starts at the first batch of the segment at index `at`.
    pub(super) fn new(state: &LogState, at: usize) -> Option<Self> {
        let segment = state.segments.get(at)?;
        let offset = segment.base;
        let plan = ReadPlan::new(state, segment, Paging::Read, |_| (offset, 0), offset);
        // An unfinished compaction round has replaced segments beyond `compacted_to`.
        let may_be_compacted = state.options.compaction.is_some() || state.compacted_to > state.start;
        let is_compacted = |segment: &Segment| {
            segment.base < state.compacted_to || (may_be_compacted && segment.version > 0)
        };
        let last_compacted = state.segments.iter().rposition(is_compacted).filter(|last| *last >= at);
        let group = state.segments.get(at..=last_compacted.unwrap_or(at))?;
        let sources = group.iter().map(Source::of).collect();
        let is_compacted = last_compacted.is_some();
        Some(Self { sources, replaced_count: 1, is_compacted, plan, open: None, offset, position: 0 })
    }

    /// Returns the segments that are replaced.
    pub(super) fn sources(&self) -> &[Source] {
        self.sources.get(..self.replaced_count).unwrap_or_default()
    }

    /// Returns all segments that may be replaced.
    pub(super) fn all_sources(&self) -> &[Source] {
        &self.sources
    }

    /// Copies intact batches. Returns the next missing range, or `None` when everything is copied.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub(super) fn copy_to_next_damage(
        &mut self,
        log: &Log,
        outputs: &mut Outputs,
        epochs: &EpochCache,
    ) -> Result<Option<MissingRange>, RepairError> {
        let Some(source) = self.sources.first().copied() else { return Ok(None) };
        if self.offset >= source.end {
            return Ok(None);
        }
        let damage = match self.open(log)? {
            Some(open) => self.copy_from(&open, &source, log, outputs, epochs)?,
            None => Some((self.offset, source.end, source.bytes)),
        };
        let Some((from, to, position)) = damage else { return Ok(None) };
        if let Some(last) = self.sources.last().filter(|_| self.is_compacted) {
            self.replaced_count = self.sources.len();
            self.offset = last.end;
            return Ok(Some(MissingRange { from, to: last.end }));
        }
        self.offset = to;
        self.position = position;
        Ok(Some(MissingRange { from, to }))
    }

    /// Opens the source segment. Returns `None` if the file is missing.
    fn open(&mut self, log: &Log) -> Result<Option<Arc<OpenSegment>>, RepairError> {
        if self.open.is_none() {
            match log.open(&self.plan) {
                Ok(open) => self.open = Some(open),
                Err(WalkError::Disk(error)) if error.kind == DiskErrorKind::NotFound => {}
                Err(error) => return Err(to_repair_error(error)),
            }
        }
        Ok(self.open.clone())
    }

    /// Copies up to the next corrupt range. Returns its first offset, and the offset and position where copying
    /// resumes.
    fn copy_from(
        &mut self,
        open: &OpenSegment,
        source: &Source,
        log: &Log,
        outputs: &mut Outputs,
        epochs: &EpochCache,
    ) -> Result<Option<(Offset, Offset, u64)>, RepairError> {
        let byte_range = ByteRange {
            position: self.position,
            offset: self.offset,
            limit: source.bytes,
            trusted_from: u64::MAX,
            gapless: source.gapless,
            end: source.end,
            paging: Paging::Read,
        };
        let intervals = log.intervals(&self.plan);
        let mut walk = Walk::new(&*open.file, byte_range)
            .paced(log.pacing(&self.plan), u64::MAX)
            .checking_gaps(&intervals);
        let known = log.damage_in(source.id);
        loop {
            let next = walk.peek_with_known(&known).and_then(|header| {
                let Some(header) = header else { return Ok(None) };
                walk.batch(&header, epochs.epoch_of(&header)).map(Some)
            });
            match next {
                Ok(Some(batch)) => {
                    walk.advance(batch.header());
                    outputs.push(&batch)?;
                }
                Ok(None) => return Ok(None),
                Err(WalkError::Bad(bad)) => {
                    let (to, position) = log
                        .find_next_readable(&self.plan, &bad)
                        .map_err(|error| RepairError::Disk(Arc::new(error)))?;
                    return Ok(Some((bad.offset, to, position)));
                }
                Err(error) => return Err(to_repair_error(error)),
            }
        }
    }
}

fn to_repair_error(error: WalkError) -> RepairError {
    match error {
        WalkError::Disk(error) => RepairError::Disk(Arc::new(error)),
        WalkError::Bad(_) | WalkError::WouldBlock => RepairError::Stale,
    }
}
