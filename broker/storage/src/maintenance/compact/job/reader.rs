//! Reads a round's source segments batch by batch, as they were when the round began. If a segment has changed since,
//! the round ends. Only a bad batch in an unchanged segment counts as corruption.

use super::{Interruption, Job, Source};
use crate::{
    engine::Engine,
    log::GapChecksums,
    segment::scan::{ByteRange, Pacing, Paging, Walk, WalkError},
};
use cairn_base::ids::Offset;
use cairn_disk::{DiskErrorKind, DiskFile, OpenMode};
use cairn_record::Batch;
use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering},
};

/// Bytes read at a time, rounded up to the end of a batch.
const READ_BYTES: u64 = 256 << 10;

/// The read position in a source segment.
pub(super) struct SourceReader {
    file: Arc<dyn DiskFile>,
    gaps: GapChecksums,
    position: u64,
    offset: Offset,
    /// The verified batches before `position` that the job has not processed yet.
    batches: VecDeque<Batch>,
}

impl SourceReader {
    /// Returns whether the job has taken the source's last batch.
    pub(super) fn is_at_end(&self, source: &Source) -> bool {
        self.batches.is_empty() && self.position >= source.bytes
    }

    /// Makes `batch` the next one again.
    pub(super) fn put_back(&mut self, batch: Batch) {
        self.batches.push_front(batch);
    }
}

impl Job {
    /// Returns the next batch of a source, with its checksum verified. Adds the bytes that it reads to `used_bytes`.
    pub(super) fn next_batch(
        &mut self,
        engine: &Engine,
        source: &Source,
        used_bytes: &mut u64,
    ) -> Result<Option<Batch>, Interruption> {
        if let Some(batch) = self.reader.as_mut().and_then(|reader| reader.batches.pop_front()) {
            return Ok(Some(batch));
        }
        let log = self.core.id;
        let mut reader = match self.reader.take() {
            Some(reader) => reader,
            None => {
                self.check_not_quarantined(source)?;
                let opened = engine.files.open_unshared(log, source.id, OpenMode::ReadWrite);
                let file =
                    opened.map_err(|error| self.classify_read_error(source, WalkError::Disk(error)))?;
                self.check_not_replaced(source)?;
                let gaps = GapChecksums::new(*source);
                SourceReader { file, gaps, position: 0, offset: source.id.base, batches: VecDeque::new() }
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
        let pacing = Pacing::Immediate(engine.journal.monitor());
        let intervals = |position| reader.gaps.interval_at(engine, &self.core, Paging::Read, position);
        let mut walk =
            Walk::new(&*reader.file, byte_range).paced(pacing, READ_BYTES).checking_gaps(&intervals);
        let classify = |error| self.classify_read_error(source, error);
        while walk.position - reader.position < READ_BYTES
            && let Some(header) = walk.peek().map_err(classify)?
        {
            reader.batches.push_back(walk.batch(&header, None).map_err(classify)?);
            walk.advance(&header);
        }
        let bytes = walk.position - reader.position;
        *used_bytes += bytes;
        self.counters.bytes_read.fetch_add(bytes, Ordering::Relaxed);
        reader.position = walk.position;
        reader.offset = walk.offset;
        Ok(self.reader.insert(reader).batches.pop_front())
    }

    /// Fails if the file with the source's name may be another one, to which neither its byte range nor the job's pin applies. A
    /// survey's last source may have grown.
    fn check_not_replaced(&self, source: &Source) -> Result<(), Interruption> {
        let mut state = self.core.state.lock();
        let is_same =
            state.segment_of_base(source.id.base).is_none_or(|segment| source.is_prefix_of(segment));
        if is_same { Ok(()) } else { Err(Interruption::Stale) }
    }

    /// Fails if the source has a known corrupt range. Without gap checksums, a scan can miss a corrupt base offset that a read
    /// has found through the index, and a rewritten file would have no trace of it.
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
