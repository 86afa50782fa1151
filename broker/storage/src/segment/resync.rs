//! Finds the position where reading resumes after corruption. The batch found there is intact, checksum included, and
//! lies on a valid batch boundary: bytes inside a batch are never mistaken for a batch, even if record values contain
//! batches.

use super::scan::{BadBatch, ByteRange, Pages, Paging, Walk, WalkError};
use cairn_base::ids::Offset;
use cairn_disk::DiskResult;
use cairn_record::{BatchHeader, HEADER_BYTES};

/// Maximum number of bytes scanned for a batch when no length field can be trusted.
const SEARCH_BYTES_MAX: u64 = 4 << 20;
/// Position and value of the magic byte in a batch.
const MAGIC: (usize, u8) = (16, 2);

/// Returns the offset and position of the first intact batch after `bad`, or the segment's end if there is none.
/// `segment` is the entire segment. `next_indexed` returns the first indexed batch after a position.
///
/// # Errors
/// An I/O error that does not imply corruption. Skipping the batches that it affects would count them as corrupt.
pub(crate) fn find_next_readable<P: Pages + ?Sized>(
    file: &P,
    segment: ByteRange,
    bad: &BadBatch,
    next_indexed: impl Fn(u64) -> DiskResult<Option<(Offset, u64)>>,
) -> DiskResult<(Offset, u64)> {
    if let Some(resume_at) = bad.resume_at {
        return Ok(resume_at);
    }
    let byte_range =
        ByteRange { offset: bad.offset, trusted_from: u64::MAX, paging: Paging::Read, ..segment };
    let finder = BatchFinder { file, byte_range };
    if let Some(resume_at) = finder.follow_lengths(bad)? {
        return Ok(resume_at);
    }
    let mut position = bad.position;
    let (end, limit) = loop {
        let Some((offset, indexed)) = next_indexed(position)? else { break (segment.end, segment.limit) };
        if finder.probe(indexed)?.1 {
            break (offset, indexed);
        }
        position = indexed;
    };
    Ok(finder.search(bad.position, end, limit)?.unwrap_or((end, limit)))
}

/// Returns the result of a scan's step, or `None` if it found corruption.
pub(crate) fn if_intact<T>(step: Result<T, WalkError>) -> DiskResult<Option<T>> {
    match step {
        Ok(found) => Ok(Some(found)),
        Err(WalkError::Disk(error)) if !error.implies_corruption() => Err(error),
        Err(_) => Ok(None),
    }
}

struct BatchFinder<'a, P: ?Sized> {
    file: &'a P,
    /// The segment from the corrupt batch on.
    byte_range: ByteRange,
}

impl<P: Pages + ?Sized> BatchFinder<'_, P> {
    /// Returns the header at `position`, if it is plausible, and whether its batch is intact. No checksum covers the
    /// base offset, so the batch must also be consistent with what follows it.
    fn probe(&self, position: u64) -> DiskResult<(Option<BatchHeader>, bool)> {
        let mut walk = Walk::new(self.file, ByteRange { position, gapless: false, ..self.byte_range });
        let Some(Some(header)) = if_intact(walk.peek())? else { return Ok((None, false)) };
        if if_intact(walk.batch(&header, None))?.is_none() {
            return Ok((Some(header), false));
        }
        walk.advance(&header);
        let Walk { position, offset, .. } = walk;
        let fits = match if_intact(
            Walk::new(self.file, ByteRange { position, offset, ..self.byte_range }).peek(),
        )? {
            Some(None) => offset == self.byte_range.end || !self.byte_range.gapless,
            following => following.is_some(),
        };
        Ok((Some(header), fits))
    }

    /// Follows the length fields while the headers are plausible. Several consecutive batches may be corrupt.
    fn follow_lengths(&self, bad: &BadBatch) -> DiskResult<Option<(Offset, u64)>> {
        let mut header = bad.header;
        let mut position = bad.position;
        while let Some(damaged) = header {
            let damaged_range = ByteRange { position, ..self.byte_range };
            position += damaged.total_bytes() as u64;
            if position == self.byte_range.limit {
                return Ok(Some((self.byte_range.end, position)));
            }
            let (following, is_intact) = self.probe(position)?;
            if let Some(following) = following.filter(|_| is_intact) {
                // If two batches with valid checksums overlap, either base offset may be the wrong one.
                let is_ambiguous = !damaged_range.gapless
                    && following.base_offset < damaged.next_offset()
                    && if_intact(Walk::new(self.file, damaged_range).batch(&damaged, None))?.is_some();
                if !is_ambiguous {
                    // The corrupt batch's offset range may be wrong too, so a gap after it counts as corrupt.
                    return Ok(Some((Offset(following.base_offset), position)));
                }
            }
            header = following;
        }
        Ok(None)
    }

    /// Scans for the first of a chain of intact batches that ends exactly at the next known batch boundary, which has
    /// the offset `end` and the position `limit`.
    fn search(&self, from: u64, end: Offset, limit: u64) -> DiskResult<Option<(Offset, u64)>> {
        let length = usize::try_from(limit.saturating_sub(from).min(SEARCH_BYTES_MAX)).unwrap_or(0);
        let loaded = self.file.prefault(from, length).and_then(|()| self.file.slice(from, length));
        let Some(bytes) = if_intact(loaded.map_err(WalkError::Disk))? else { return Ok(None) };
        let is_candidate = |at: &usize| {
            let base = bytes.get(*at..*at + 8).and_then(|base| base.try_into().ok()).map(i64::from_be_bytes);
            bytes.get(at + MAGIC.0) == Some(&MAGIC.1)
                && base.is_some_and(|base| base > self.byte_range.offset.get() && base < end.get())
        };
        for at in (1..=length.saturating_sub(HEADER_BYTES)).filter(is_candidate) {
            let position = from + at as u64;
            if let Some(offset) = self.chain_to_boundary(position, end, limit)? {
                return Ok(Some((offset, position)));
            }
        }
        Ok(None)
    }

    /// Returns the base offset of the batch at `position` if intact batches lead from it to the known boundary.
    fn chain_to_boundary(&self, position: u64, end: Offset, limit: u64) -> DiskResult<Option<Offset>> {
        let (Some(first), _) = self.probe(position)? else { return Ok(None) };
        let first = Offset(first.base_offset);
        let mut walk =
            Walk::new(self.file, ByteRange { position, offset: first, limit, end, ..self.byte_range });
        loop {
            match if_intact(walk.peek_verified())? {
                Some(Some(header)) => walk.advance(&header),
                Some(None) => return Ok((walk.offset == end || !self.byte_range.gapless).then_some(first)),
                None => return Ok(None),
            }
        }
    }
}

#[cfg(test)]
mod tests;
