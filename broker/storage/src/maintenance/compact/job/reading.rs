//! Reads a round's source segments batch by batch, as they were when the round began. If a segment has changed since,
//! the round ends. Only a bad batch in an unchanged segment counts as corruption.

use super::{Job, Source, Stop};
use crate::{
    engine::Engine,
    segment::{
        files::OpenSegment,
        scan::{Paging, Stretch, Walk, WalkError},
    },
};
use cairn_base::ids::Offset;
use cairn_disk::DiskErrorKind;
use cairn_record::Batch;
use std::sync::Arc;

/// The read position in a source segment.
pub(super) struct Reading {
    open: Arc<OpenSegment>,
    position: u64,
    offset: Offset,
}

impl Job {
    /// Returns the next batch of a source, with its checksum verified. Skips batches that end at or below `from`.
    pub(super) fn next_batch(
        &mut self,
        engine: &Engine,
        source: &Source,
        from: Offset,
    ) -> Result<Option<Batch>, Stop> {
        let log = self.core.id;
        let mut reading = match self.reading.take() {
            Some(reading) => reading,
            None => {
                let opened = engine.files.open_segment(log, source.id);
                let open = opened.map_err(|error| self.explain(source, WalkError::Disk(error)))?;
                Reading { open, position: 0, offset: source.id.base }
            }
        };
        let stretch = Stretch {
            position: reading.position,
            offset: reading.offset,
            limit: source.bytes,
            trusted_from: u64::MAX,
            gapless: source.gapless,
            end: source.end,
            paging: Paging::Read,
        };
        let mut walk = Walk::new(&*reading.open.file, stretch);
        let mut found = || -> Result<Option<Batch>, WalkError> {
            while let Some(header) = walk.peek()? {
                if header.next_offset() > from.get() {
                    let batch = walk.batch(&header, None)?;
                    walk.pass(&header);
                    return Ok(Some(batch));
                }
                walk.pass(&header);
            }
            Ok(None)
        };
        let batch = found().map_err(|error| self.explain(source, error))?;
        (reading.position, reading.offset) = (walk.position, walk.offset);
        self.reading = Some(reading);
        Ok(batch)
    }

    /// Classifies a read error. It is not corruption if the segment has changed since the round began.
    fn explain(&self, source: &Source, error: WalkError) -> Stop {
        let mut state = self.core.state.lock();
        if state.closed || !state.segment_of_base(source.id.base).is_some_and(|segment| source.is(segment)) {
            return Stop::Overtaken;
        }
        match error {
            WalkError::Bad(bad) => {
                Stop::Damaged(format!("segment {} at byte {}: {}", source.id.base, bad.position, bad.detail))
            }
            WalkError::Disk(error) if error.kind == DiskErrorKind::NotFound => {
                Stop::Damaged(format!("segment {} is missing: {error}", source.id.base))
            }
            // A failed read does not imply that the stored data is corrupt.
            WalkError::Disk(error) => Stop::Refused(error),
            WalkError::WouldBlock => Stop::Overtaken,
        }
    }
}
