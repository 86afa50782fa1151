//! Verifies one segment: every batch below the end that the checkpoint records, and only zeros after it.

use super::Verification;
use crate::{
    OpenError, StoreOptions, VerifyDamage,
    segment::{
        INDEX_BYTES_MAX, Segment,
        index::Index,
        resync::find_next_readable,
        scan::{ByteRange, Paging, Walk, WalkError},
    },
    state::epochs::EpochCache,
};
use cairn_base::ids::Offset;
use cairn_disk::{Caching, DiskErrorKind, DiskFile, OpenMode, read_file};
use cairn_record::{BatchHeader, HEADER_BYTES};
use std::path::Path;

/// Bytes read at a time after the end.
const CHUNK_BYTES: usize = 1 << 20;
/// Bytes between two reports of progress.
const PROGRESS_BYTES: u64 = 8 << 20;

/// A segment file and the state to verify it against.
pub(super) struct SegmentCheck<'a> {
    pub(super) path: &'a Path,
    pub(super) segment: &'a Segment,
    pub(super) epochs: &'a EpochCache,
    /// The offset to which the journal truncates the log.
    pub(super) truncated_to: Offset,
    /// Whether the journal holds batches that are stored after the end, or will be after replay.
    pub(super) may_have_more: bool,
}

impl SegmentCheck<'_> {
    pub(super) fn run(&self, verification: &mut Verification<'_>) -> Result<(), OpenError> {
        verification.report.files += 1;
        let file = match verification.disk.open(self.path, OpenMode::Read, Caching::Buffered) {
            Ok(file) => file,
            Err(error) if error.kind == DiskErrorKind::NotFound => {
                self.report_damage(
                    verification,
                    0,
                    self.segment.base,
                    self.segment.end,
                    "the segment is missing",
                );
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        };
        self.verify_batches(verification, &*file)?;
        if self.truncated_to >= self.segment.end && !self.may_have_more {
            self.verify_zeros(verification, &*file)?;
        }
        Ok(())
    }

    fn report_damage(
        &self,
        verification: &mut Verification<'_>,
        position: u64,
        from: Offset,
        to: Offset,
        detail: &str,
    ) {
        verification.report.damage.push(VerifyDamage {
            file: self.path.to_path_buf(),
            position,
            offsets: Some((from, to)),
            detail: detail.to_string(),
        });
    }

    fn byte_range(&self, position: u64, offset: Offset) -> ByteRange {
        ByteRange {
            position,
            offset,
            limit: self.segment.bytes,
            trusted_from: u64::MAX,
            gapless: self.segment.gapless,
            end: self.segment.end,
            paging: Paging::Read,
        }
    }

    fn verify_batches(
        &self,
        verification: &mut Verification<'_>,
        file: &dyn DiskFile,
    ) -> Result<(), OpenError> {
        // A truncation may have rewritten the segment's end since the checkpoint.
        let end = self.segment.end_boundary().filter(|_| self.truncated_to >= self.segment.end);
        let checksums = end.and_then(|end| Some((self.complete_index(verification)?, end)));
        let intervals =
            |position| Ok(checksums.as_ref().and_then(|(index, end)| index.interval_at(position, *end)));
        let mut walk = Walk::new(file, self.byte_range(0, self.segment.base)).checking_gaps(&intervals);
        let mut reported = 0;
        while walk.offset < self.truncated_to {
            match self.next(&mut walk) {
                Ok(true) => verification.report.batches += 1,
                Ok(false) => break,
                Err(WalkError::Disk(error)) => return Err(error.into()),
                Err(WalkError::WouldBlock) => break,
                Err(WalkError::Bad(bad)) => {
                    let full_range = self.byte_range(0, self.segment.base);
                    let indexed = |position| Ok(self.segment.index.first_after(position));
                    let (offset, position) = find_next_readable(file, full_range, &bad, indexed)?;
                    self.report_damage(verification, bad.position, bad.offset, offset, &bad.detail);
                    walk = Walk::new(file, self.byte_range(position, offset)).checking_gaps(&intervals);
                }
            }
            if walk.position - reported >= PROGRESS_BYTES {
                verification.read_bytes(self.path, walk.position - reported);
                reported = walk.position;
            }
        }
        verification.read_bytes(self.path, walk.position.saturating_sub(reported));
        Ok(())
    }

    /// Returns `None` if the index file is unusable, which its own verification reports.
    fn complete_index(&self, verification: &Verification<'_>) -> Option<Index> {
        if self.segment.index_complete {
            return Some(self.segment.index.clone());
        }
        let path = self.path.with_file_name(self.segment.index_name().name());
        let content = read_file(verification.disk, &path, INDEX_BYTES_MAX).ok()?;
        self.segment.complete_index(&content, StoreOptions::default().index_interval_bytes)
    }

    fn next(&self, walk: &mut Walk<'_>) -> Result<bool, WalkError> {
        let Some(header) = walk.peek()? else { return Ok(false) };
        walk.batch(&header, self.epochs.epoch_of(&header))?;
        walk.advance(&header);
        Ok(true)
    }

    /// Returns whether the log's next batch is stored after the end, because a broker was killed before it journaled
    /// the batch. Recovery does not read there, so neither the checkpoint nor the journal need record it. A flipped bit
    /// cannot turn zeros into a batch.
    fn has_lost_append(&self, file: &dyn DiskFile) -> Result<bool, OpenError> {
        let mut bytes = [0; HEADER_BYTES];
        let read = file.read_at(self.segment.bytes, &mut bytes)?;
        let header = BatchHeader::parse(bytes.get(..read).unwrap_or_default());
        Ok(header.is_ok_and(|header| header.base_offset >= self.segment.end.get()))
    }

    /// Verifies that only zeros follow the end. Data left by a crash is not corruption: it stays, across any number of
    /// restarts, until the next append truncates it.
    fn verify_zeros(
        &self,
        verification: &mut Verification<'_>,
        file: &dyn DiskFile,
    ) -> Result<(), OpenError> {
        let mut position = self.segment.bytes;
        let length = file.len()?;
        let mut chunk = vec![0; CHUNK_BYTES];
        while position < length {
            let read = file.read_at(position, &mut chunk)?;
            let bytes = chunk.get(..read).unwrap_or_default();
            if let Some(at) = bytes.iter().position(|byte| *byte != 0) {
                let at = position + at as u64;
                let detail = "a byte after the end of the log is not zero";
                let is_leftover =
                    !verification.clean || self.segment.trim_due || self.has_lost_append(file)?;
                if is_leftover {
                    verification.note(format!(
                        "{} at byte {at}: {detail}; the next append truncates it",
                        self.path.display()
                    ));
                } else {
                    verification.damage(self.path, at, detail);
                }
                return Ok(());
            }
            if read == 0 {
                return Ok(());
            }
            position += read as u64;
            verification.read_bytes(self.path, read as u64);
        }
        Ok(())
    }
}
