//! Finds the position where reading resumes after corruption. The batch found there is intact, checksum included, and
//! lies on a valid batch boundary: bytes inside a batch are never mistaken for a batch, even if record values contain
//! batches.

use super::scan::{BadBatch, Pages, Paging, Stretch, Walk};
use cairn_base::ids::Offset;
use cairn_record::{BatchHeader, HEADER_BYTES};

/// Maximum number of bytes scanned for a batch when no length field can be trusted.
const SEARCH_BYTES_MAX: u64 = 4 << 20;
/// Position and value of the magic byte in a batch.
const MAGIC: (usize, u8) = (16, 2);

/// Returns the offset and position of the first intact batch after `bad`, or the segment's end if there is none.
/// `whole` is the entire segment. `indexed_behind` returns the first indexed batch after a position.
pub(crate) fn readable_behind<P: Pages + ?Sized>(
    file: &P,
    whole: Stretch,
    bad: &BadBatch,
    indexed_behind: impl Fn(u64) -> Option<(Offset, u64)>,
) -> (Offset, u64) {
    let stretch = Stretch { offset: bad.offset, trusted_from: u64::MAX, paging: Paging::Read, ..whole };
    let behind = Behind { file, stretch };
    if let Some(place) = behind.by_lengths(bad) {
        return place;
    }
    let mut position = bad.position;
    let known = loop {
        let Some((offset, indexed)) = indexed_behind(position) else { break (whole.end, whole.limit) };
        if behind.look(indexed).1 {
            break (offset, indexed);
        }
        position = indexed;
    };
    behind.search(bad.position, known).unwrap_or(known)
}

struct Behind<'a, P: ?Sized> {
    file: &'a P,
    /// The segment from the corrupt batch on.
    stretch: Stretch,
}

impl<P: Pages + ?Sized> Behind<'_, P> {
    /// Returns the header at `position`, if it is plausible, and whether its batch is intact. No checksum covers the
    /// base offset, so the batch must also be consistent with what follows it.
    fn look(&self, position: u64) -> (Option<BatchHeader>, bool) {
        let mut walk = Walk::new(self.file, Stretch { position, gapless: false, ..self.stretch });
        let Ok(Some(header)) = walk.peek() else { return (None, false) };
        if walk.batch(&header, None).is_err() {
            return (Some(header), false);
        }
        walk.pass(&header);
        let Walk { position, offset, .. } = walk;
        let fits = match Walk::new(self.file, Stretch { position, offset, ..self.stretch }).peek() {
            Ok(None) => offset == self.stretch.end || !self.stretch.gapless,
            following => following.is_ok(),
        };
        (Some(header), fits)
    }

    /// Follows the length fields while the headers are plausible. Several consecutive batches may be corrupt.
    fn by_lengths(&self, bad: &BadBatch) -> Option<(Offset, u64)> {
        let (mut header, mut position) = (bad.header, bad.position);
        while let Some(damaged) = header {
            position += damaged.total_bytes() as u64;
            if position == self.stretch.limit {
                return Some((self.stretch.end, position));
            }
            let (following, is_whole) = self.look(position);
            if let Some(following) = following.filter(|_| is_whole) {
                // Offsets between the two batches belong to no batch, unless the corrupt batch's offset range is wrong
                // too.
                let (end, base) = (Offset(damaged.next_offset()), Offset(following.base_offset));
                let has_gap = !self.stretch.gapless && end > self.stretch.offset && end < base;
                return Some((if has_gap { end } else { base }, position));
            }
            header = following;
        }
        None
    }

    /// Scans for the first of a chain of intact batches that ends exactly at the next known batch boundary.
    fn search(&self, from: u64, known: (Offset, u64)) -> Option<(Offset, u64)> {
        let length = usize::try_from(known.1.checked_sub(from)?.min(SEARCH_BYTES_MAX)).ok()?;
        self.file.prefault(from, length).ok()?;
        let bytes = self.file.slice(from, length).ok()?;
        let is_candidate = |at: &usize| {
            let base = bytes.get(*at..*at + 8).and_then(|base| base.try_into().ok()).map(i64::from_be_bytes);
            bytes.get(at + MAGIC.0) == Some(&MAGIC.1)
                && base.is_some_and(|base| base > self.stretch.offset.get() && base < known.0.get())
        };
        let candidates = (1..length.saturating_sub(HEADER_BYTES)).filter(is_candidate);
        let places = candidates.map(|at| from + at as u64);
        places.filter_map(|position| Some((self.leads_to(position, known)?, position))).next()
    }

    /// Returns the base offset of the batch at `position` if intact batches lead from it to the known boundary.
    fn leads_to(&self, position: u64, (end, limit): (Offset, u64)) -> Option<Offset> {
        let first = Offset(self.look(position).0?.base_offset);
        let mut walk = Walk::new(self.file, Stretch { position, offset: first, limit, end, ..self.stretch });
        while let Some(header) = walk.peek_whole().ok()? {
            walk.pass(&header);
        }
        (walk.offset == end || !self.stretch.gapless).then_some(first)
    }
}

#[cfg(test)]
mod tests;
