//! Reads a round's source segments batch by batch, as they were when the round began. If a segment has changed since,
//! the round ends. Only a bad batch in an unchanged segment counts as corruption.

use super::{Interruption, Job, Source};
use crate::{
    engine::Engine,
    segment::{
        files::OpenSegment,
        scan::{ByteRange, Paging, Walk, WalkError},
    },
};
use cairn_base::ids::Offset;
use cairn_disk::DiskErrorKind;
use cairn_record::Batch;
use std::sync::Arc;

/// The read position in a source segment.
pub(super) struct SourceReader {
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
    ) -> Result<Option<Batch>, Interruption> {
        let log = self.core.id;
        let mut reader = match self.reader.take() {
            Some(reader) => reader,
            None => {
                self.check_not_quarantined(source)?;
                let opened = engine.files.open_segment(log, source.id);
                let open =
                    opened.map_err(|error| self.classify_read_error(source, WalkError::Disk(error)))?;
                SourceReader { open, position: 0, offset: source.id.base }
            }
        };
        let byte_range = ByteRange {
            position: reader.position,
            offset: reader.offset,
            limit: source.bytes,
            trusted_from: u64::MAX,
            gapless: source.gapless,
            end: source.end,
            paging: Paging::Read,
        };
        let mut walk = Walk::new(&*reader.open.file, byte_range);
        let mut read_next = || -> Result<Option<Batch>, WalkError> {
            let Some(header) = walk.seek(from)? else { return Ok(None) };
            let batch = walk.batch(&header, None)?;
            walk.advance(&header);
            Ok(Some(batch))
        };
        let batch = read_next().map_err(|error| self.classify_read_error(source, error))?;
        reader.position = walk.position;
        reader.offset = walk.offset;
        self.reader = Some(reader);
        Ok(batch)
    }

    /// Fails if the source has a known corrupt range. A scan can miss a corrupt base offset that a read has found through the
    /// index, and a rewritten file would have no trace of it.
    fn check_not_quarantined(&self, source: &Source) -> Result<(), Interruption> {
        let base = source.id.base;
        let state = self.core.state.lock();
        match state.damage_within(base..source.end) {
            Some(range) => Err(Interruption::Damaged(format!(
                "segment {base} at byte {}: {}",
                range.position, range.detail
            ))),
            None => Ok(()),
        }
    }

    /// Classifies a read error. It is not corruption if the segment has changed since the round began.
    fn classify_read_error(&self, source: &Source, error: WalkError) -> Interruption {
        let mut state = self.core.state.lock();
        if state.closed
            || !state.segment_of_base(source.id.base).is_some_and(|segment| source.is_unchanged(segment))
        {
            return Interruption::Stale;
        }
        match error {
            WalkError::Bad(bad) => Interruption::Damaged(format!(
                "segment {} at byte {}: {}",
                source.id.base, bad.position, bad.detail
            )),
            WalkError::Disk(error) if error.kind == DiskErrorKind::NotFound => {
                Interruption::Damaged(format!("segment {} is missing: {error}", source.id.base))
            }
            // A failed read does not imply that the stored data is corrupt.
            WalkError::Disk(error) => Interruption::Postponed(error),
            WalkError::WouldBlock => Interruption::Stale,
        }
    }
}
