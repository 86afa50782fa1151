//! Finds the position where reading resumes after corruption. The batch found there is intact, checksum included, and
//! lies on a valid batch boundary: bytes inside a batch are never mistaken for a batch, even if record values contain
//! batches.

use super::scan::{BadBatch, ByteRange, Pages, Paging, Walk};
use cairn_base::ids::Offset;
use cairn_record::{BatchHeader, HEADER_BYTES};

/// Maximum number of bytes scanned for a batch when no length field can be trusted.
const SEARCH_BYTES_MAX: u64 = 4 << 20;
/// Position and value of the magic byte in a batch.
const MAGIC: (usize, u8) = (16, 2);

/// Returns the offset and position of the first intact batch after `bad`, or the segment's end if there is none.
/// `segment` is the entire segment. `next_indexed` returns the first indexed batch after a position.
pub(crate) fn find_next_readable<P: Pages + ?Sized>(
    file: &P,
    segment: ByteRange,
    bad: &BadBatch,
    next_indexed: impl Fn(u64) -> Option<(Offset, u64)>,
) -> (Offset, u64) {
    let byte_range =
        ByteRange { offset: bad.offset, trusted_from: u64::MAX, paging: Paging::Read, ..segment };
    let finder = BatchFinder { file, byte_range };
    if let Some(resume_at) = finder.follow_lengths(bad) {
        return resume_at;
    }
    let mut position = bad.position;
    let (end, limit) = loop {
        let Some((offset, indexed)) = next_indexed(position) else { break (segment.end, segment.limit) };
        if finder.probe(indexed).1 {
            break (offset, indexed);
        }
        position = indexed;
    };
    finder.search(bad.position, end, limit).unwrap_or((end, limit))
}

struct BatchFinder<'a, P: ?Sized> {
    file: &'a P,
    /// The segment from the corrupt batch on.
    byte_range: ByteRange,
}

impl<P: Pages + ?Sized> BatchFinder<'_, P> {
    /// Returns the header at `position`, if it is plausible, and whether its batch is intact. No checksum covers the
    /// base offset, so the batch must also be consistent with what follows it.
    fn probe(&self, position: u64) -> (Option<BatchHeader>, bool) {
        let mut walk = Walk::new(self.file, ByteRange { position, gapless: false, ..self.byte_range });
        let Ok(Some(header)) = walk.peek() else { return (None, false) };
        if walk.batch(&header, None).is_err() {
            return (Some(header), false);
        }
        walk.advance(&header);
        let Walk { position, offset, .. } = walk;
        let fits = match Walk::new(self.file, ByteRange { position, offset, ..self.byte_range }).peek() {
            Ok(None) => offset == self.byte_range.end || !self.byte_range.gapless,
            following => following.is_ok(),
        };
        (Some(header), fits)
    }

    /// Follows the length fields while the headers are plausible. Several consecutive batches may be corrupt.
    fn follow_lengths(&self, bad: &BadBatch) -> Option<(Offset, u64)> {
        let mut header = bad.header;
        let mut position = bad.position;
        while let Some(damaged) = header {
            let damaged_position = position;
            position += damaged.total_bytes() as u64;
            if position == self.byte_range.limit {
                return Some((self.byte_range.end, position));
            }
            let (following, is_intact) = self.probe(position);
            // If two batches with valid checksums overlap, either base offset may be the wrong one.
            let is_ambiguous = |following: &BatchHeader| {
                let byte_range = ByteRange { position: damaged_position, ..self.byte_range };
                !byte_range.gapless
                    && following.base_offset < damaged.next_offset()
                    && Walk::new(self.file, byte_range).batch(&damaged, None).is_ok()
            };
            if let Some(following) = following.filter(|following| is_intact && !is_ambiguous(following)) {
                // The corrupt batch's offset range may be wrong too, so a gap after it counts as corrupt.
                return Some((Offset(following.base_offset), position));
            }
            header = following;
        }
        None
    }

    /// Scans for the first of a chain of intact batches that ends exactly at the next known batch boundary, which has
    /// the offset `end` and the position `limit`.
    fn search(&self, from: u64, end: Offset, limit: u64) -> Option<(Offset, u64)> {
        let length = usize::try_from(limit.checked_sub(from)?.min(SEARCH_BYTES_MAX)).ok()?;
        self.file.prefault(from, length).ok()?;
        let bytes = self.file.slice(from, length).ok()?;
        let is_candidate = |at: &usize| {
            let base = bytes.get(*at..*at + 8).and_then(|base| base.try_into().ok()).map(i64::from_be_bytes);
            bytes.get(at + MAGIC.0) == Some(&MAGIC.1)
                && base.is_some_and(|base| base > self.byte_range.offset.get() && base < end.get())
        };
        let candidates = (1..=length.saturating_sub(HEADER_BYTES)).filter(is_candidate);
        let positions = candidates.map(|at| from + at as u64);
        positions
            .filter_map(|position| Some((self.chain_to_boundary(position, end, limit)?, position)))
            .next()
    }

    /// Returns the base offset of the batch at `position` if intact batches lead from it to the known boundary.
    fn chain_to_boundary(&self, position: u64, end: Offset, limit: u64) -> Option<Offset> {
        let first = Offset(self.probe(position).0?.base_offset);
        let mut walk =
            Walk::new(self.file, ByteRange { position, offset: first, limit, end, ..self.byte_range });
        while let Some(header) = walk.peek_verified().ok()? {
            walk.advance(&header);
        }
        (walk.offset == end || !self.byte_range.gapless).then_some(first)
    }
}

#[cfg(test)]
mod tests;
