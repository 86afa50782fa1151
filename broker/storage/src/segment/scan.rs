//! Scans the batches of a segment, header by header. A batch that does not parse, or is not where the log expects it,
//! ends the scan with a [`BadBatch`], and the bytes after it are not interpreted. A mapped page is accessed only if it
//! is known to be in memory, or was loaded by a call that returns disk errors as errors.

pub(crate) use super::pages::{CopiedRange, Pacing, Pages};

mod gaps;

use super::{
    index::gaps::Interval,
    pages::{WINDOW_BYTES_MAX, length_of, window_bytes},
};
use crate::DamagedRange;
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_disk::{DiskError, DiskFile, DiskResult};
use cairn_record::{Batch, BatchHeader, HEADER_BYTES};

/// Recently written bytes at the end of a log that are assumed to be in memory, which saves live readers a system call.
const RESIDENT_TAIL_BYTES: u64 = 16 << 10;
/// Recently written bytes whose headers are read through one slice of the file.
const HEADERS_WINDOW_BYTES: usize = 16 << 10;

/// A position that does not hold the expected batch.
#[derive(Clone, Debug)]
pub(crate) struct BadBatch {
    pub(crate) position: u64,
    /// The offset expected at this position.
    pub(crate) offset: Offset,
    /// The header found there, if it is plausible.
    pub(crate) header: Option<BatchHeader>,
    pub(crate) detail: String,
    /// The offset and position after the corruption, if a search for intact batches cannot find them.
    pub(crate) resume_at: Option<(Offset, u64)>,
}

/// The reason why a step of the scan returned no batch.
#[derive(Clone, Debug)]
pub(crate) enum WalkError {
    Bad(Box<BadBatch>),
    WouldBlock,
    Disk(DiskError),
}

/// How a scan handles pages that are not in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Paging {
    /// End the scan with [`WalkError::WouldBlock`].
    Resident,
    /// Load them from disk.
    Read,
}

/// The byte range to scan and what the log expects in it. The expectations are needed because a batch's checksum does
/// not cover its offset, epoch or length.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ByteRange {
    /// Position of the first batch to scan.
    pub(crate) position: u64,
    /// Offset of the first batch to scan.
    pub(crate) offset: Offset,
    /// The published length.
    pub(crate) limit: u64,
    /// Bytes from this position on were written recently, and are assumed to be correct.
    pub(crate) trusted_from: u64,
    /// Whether each batch begins exactly at the offset where the previous one ends.
    pub(crate) gapless: bool,
    /// The end offset of the segment's last batch.
    pub(crate) end: Offset,
    pub(crate) paging: Paging,
}

/// Returns the batch at `position`, if it is intact and has this header.
pub(crate) fn read_batch(
    file: &dyn DiskFile,
    position: u64,
    header: &BatchHeader,
) -> DiskResult<Option<Batch>> {
    let mut bytes = vec![0; header.total_bytes()];
    let read = file.read_at(position, &mut bytes)?;
    bytes.truncate(read);
    Ok(Batch::parse(Bytes::from(bytes)).ok().filter(|batch| batch.header() == header && batch.crc_ok()))
}

/// Returns the interval of a segment's index that holds a position, or `None` if its gaps have no checksums.
pub(crate) type Intervals<'a> = &'a dyn Fn(u64) -> Result<Option<Interval>, WalkError>;

/// A cursor on a batch boundary in a segment.
pub(crate) struct Walk<'a, P: ?Sized = dyn DiskFile> {
    file: &'a P,
    byte_range: ByteRange,
    /// Where the next batch begins.
    pub(crate) position: u64,
    /// The lowest offset that the next batch may have.
    pub(crate) offset: Offset,
    /// Bytes below this position are safe to access.
    ready: u64,
    /// The slice that held the last header, and its position.
    window: (u64, Bytes),
    pacing: Pacing<'a>,
    /// How much the caller expects to scan. The window grows if the scan gets longer.
    expected_bytes: u64,
    /// The length of the next residency check. It shrinks when the scan nears a missing page.
    probe_bytes: u64,
    intervals: Option<Intervals<'a>>,
    /// The gaps below this position were compared with their checksums.
    gaps_checked_to: u64,
}

impl<'a, P: Pages + ?Sized> Walk<'a, P> {
    pub(crate) fn new(file: &'a P, byte_range: ByteRange) -> Self {
        let ByteRange { position, offset, .. } = byte_range;
        Self {
            file,
            byte_range,
            position,
            offset,
            ready: position,
            window: (0, Bytes::new()),
            pacing: Pacing::Unpaced,
            expected_bytes: 0,
            probe_bytes: WINDOW_BYTES_MAX,
            intervals: None,
            gaps_checked_to: 0,
        }
    }

    /// Sets how the scan shares the disk, and about how many bytes it will cover: 0 for a lookup.
    pub(crate) fn paced(self, pacing: Pacing<'a>, expected_bytes: u64) -> Self {
        Self { pacing, expected_bytes, probe_bytes: window_bytes(expected_bytes), ..self }
    }

    /// Starts another scan of the same file, with the same pacing and checks.
    fn fork(&self, byte_range: ByteRange) -> Self {
        Self { intervals: self.intervals, ..Self::new(self.file, byte_range).paced(self.pacing, 0) }
    }

    fn bad(&self, header: Option<BatchHeader>, detail: impl Into<String>) -> WalkError {
        let position = self.position;
        let offset = self.offset;
        WalkError::Bad(Box::new(BadBatch {
            position,
            offset,
            header,
            detail: detail.into(),
            resume_at: None,
        }))
    }

    /// Classifies an I/O error. A file shorter than its published length is corrupt; other errors do not imply
    /// corruption.
    fn classify_error(&self, error: DiskError, length: u64) -> WalkError {
        match self.file.len() {
            Ok(file_bytes) if file_bytes < self.position + length => self.bad(
                None,
                format!(
                    "the file ends at byte {file_bytes}, but the segment's length is {}",
                    self.byte_range.limit
                ),
            ),
            _ => WalkError::Disk(error),
        }
    }

    fn slice(&self, length: usize) -> Result<Bytes, WalkError> {
        self.file.slice(self.position, length).map_err(|error| self.classify_error(error, length as u64))
    }

    /// Ensures that the next `length` bytes are safe to access.
    fn make_ready(&mut self, length: u64) -> Result<(), WalkError> {
        if self.position + length <= self.ready {
            return Ok(());
        }
        let ByteRange { limit, trusted_from, paging, .. } = self.byte_range;
        self.ready = match paging {
            _ if self.position >= trusted_from.max(limit.saturating_sub(RESIDENT_TAIL_BYTES)) => limit,
            Paging::Resident => self.probe(length)?,
            Paging::Read => self.load(length)?,
        };
        Ok(())
    }

    /// Checks that at least `length` bytes at the cursor are in memory, and returns their end.
    fn probe(&mut self, length: u64) -> Result<u64, WalkError> {
        loop {
            let end = self.byte_range.limit.min(self.position + length.max(self.probe_bytes));
            match self.file.is_resident(self.position, length_of(self.position..end)) {
                Ok(true) => return Ok(end),
                // After an error too, because the file may be shorter than its published length.
                _ if end > self.position + length => self.probe_bytes = (end - self.position) / 4,
                Ok(false) => return Err(WalkError::WouldBlock),
                Err(error) => return Err(self.classify_error(error, length)),
            }
        }
    }

    /// Loads at least `length` bytes at the cursor, and returns their end.
    fn load(&self, length: u64) -> Result<u64, WalkError> {
        let end = self.position + length;
        let scanned = self.position.saturating_sub(self.byte_range.position);
        let window = window_bytes(self.expected_bytes.max(scanned));
        let load = |limit| self.pacing.load(self.file, self.position..end, window, limit);
        let loaded = match load(self.byte_range.limit) {
            // The unreadable bytes may follow those that are needed.
            Err(_) if end < self.byte_range.limit => load(end),
            loaded => loaded,
        };
        loaded.map_err(|error| match error.implies_corruption() {
            true => self.bad(None, error.to_string()),
            false => WalkError::Disk(error),
        })
    }

    /// Returns the bytes of the next header, if the window has them.
    fn header_bytes(&self) -> Option<&[u8]> {
        let skipped = usize::try_from(self.position.checked_sub(self.window.0)?).ok()?;
        self.window.1.get(skipped..)?.get(..HEADER_BYTES)
    }

    /// Moves the window to the next header.
    fn move_window(&mut self) -> Result<(), WalkError> {
        self.make_ready(HEADER_BYTES as u64)?;
        let length = length_of(self.position..self.ready).min(HEADERS_WINDOW_BYTES);
        let is_trusted = self.position >= self.byte_range.trusted_from;
        let bytes = match is_trusted.then(|| self.file.slice(self.position, length)) {
            Some(Ok(bytes)) => bytes,
            // A file that is shorter than its published length may still have this header.
            _ => self.slice(HEADER_BYTES)?,
        };
        self.window = (self.position, bytes);
        Ok(())
    }

    /// Like [`Walk::peek`], but does not check the offsets.
    fn peek_unchecked(&mut self) -> Result<Option<BatchHeader>, WalkError> {
        let left = self.byte_range.limit.saturating_sub(self.position);
        if left == 0 {
            return Ok(None);
        }
        if left < HEADER_BYTES as u64 {
            return Err(self.bad(None, format!("the remaining {left} bytes are too short for a batch")));
        }
        if self.header_bytes().is_none() {
            self.move_window()?;
        }
        let bytes = self.header_bytes().unwrap_or_default();
        let header = BatchHeader::parse(bytes).map_err(|error| self.bad(None, error.to_string()))?;
        if header.total_bytes() as u64 > left {
            let bytes = header.total_bytes();
            return Err(
                self.bad(None, format!("a batch of {bytes} bytes exceeds the remaining {left} bytes"))
            );
        }
        Ok(Some(header))
    }

    /// Returns the next batch's header without advancing, or `None` at the end.
    pub(crate) fn peek(&mut self) -> Result<Option<BatchHeader>, WalkError> {
        let Some(header) = self.peek_unchecked()? else { return Ok(None) };
        self.check_gaps()?;
        let base = Offset(header.base_offset);
        let follows = if self.byte_range.gapless { base == self.offset } else { base >= self.offset };
        if !follows || header.next_offset() > self.byte_range.end.get() {
            let expected = self.offset;
            return Err(self.bad(None, format!("found a batch at offset {base}, expected {expected}")));
        }
        if base > self.offset && self.overlaps_next(&header)? {
            return Err(self.bad(Some(header), format!("the batch at offset {base} overlaps the next one")));
        }
        Ok(Some(header))
    }

    /// Returns whether the following batch starts before this one ends, at an offset that leaves room for this one. A
    /// raised base offset has no other sign, and would hide the intact batches below it.
    fn overlaps_next(&mut self, header: &BatchHeader) -> Result<bool, WalkError> {
        let length = header.total_bytes() + HEADER_BYTES;
        if self.position >= self.byte_range.trusted_from
            || self.position + length as u64 > self.byte_range.limit
        {
            return Ok(false);
        }
        let bytes = match self.make_ready(length as u64).and_then(|()| self.slice(length)) {
            // The scan reports unreadable bytes when it reaches them.
            Err(WalkError::Bad(_)) => return Ok(false),
            other => other?,
        };
        let next = BatchHeader::parse(bytes.get(header.total_bytes()..).unwrap_or_default());
        let last_offset_min = self.offset.get() + i64::from(header.last_offset_delta);
        Ok(next
            .is_ok_and(|next| last_offset_min < next.base_offset && next.base_offset < header.next_offset()))
    }

    /// Like [`Walk::peek`], but also rejects a batch that starts below the `known` corrupt range at its position. Without gap
    /// checksums, only a read from that batch's index entry can notice that its base offset has moved into the gap before it.
    pub(crate) fn peek_with_known(
        &mut self,
        known: &[DamagedRange],
    ) -> Result<Option<BatchHeader>, WalkError> {
        let Some(header) = self.peek()? else { return Ok(None) };
        match known
            .iter()
            .find(|range| range.position == self.position && header.base_offset < range.from.get())
        {
            Some(range) => Err(self.bad(Some(header), &range.detail)),
            None => Ok(Some(header)),
        }
    }

    /// Like [`Walk::peek`], but also verifies the batch's checksum. After that, only the offset and length fields that
    /// precede the checksum can still be wrong.
    pub(crate) fn peek_verified(&mut self) -> Result<Option<BatchHeader>, WalkError> {
        let Some(header) = self.peek()? else { return Ok(None) };
        self.batch(&header, None)?;
        Ok(Some(header))
    }

    /// Advances past the batch with this header.
    pub(crate) fn advance(&mut self, header: &BatchHeader) {
        self.position += header.total_bytes() as u64;
        self.offset = Offset(header.next_offset());
    }

    /// Advances to the first batch that ends after `offset` and returns its header, or `None` at the end.
    ///
    /// If no batch has the offset, verifies the batch before the gap, because a corrupt length or offset range looks like
    /// a gap too. The caller must verify the returned batch.
    pub(crate) fn seek(&mut self, offset: Offset) -> Result<Option<BatchHeader>, WalkError> {
        let mut skipped = None;
        let found = loop {
            match self.peek()? {
                Some(header) if header.next_offset() <= offset.get() => {
                    skipped = Some((self.offset, self.position, header));
                    self.advance(&header);
                }
                found => break found,
            }
        };
        let is_in_gap = offset < found.map_or(self.byte_range.end, |header| Offset(header.base_offset));
        if is_in_gap && let Some((offset, position, header)) = skipped {
            let byte_range = ByteRange { offset, position, ..self.byte_range };
            self.fork(byte_range).check(&header, None)?;
        }
        Ok(found)
    }

    /// Jumps forward to the batch with this offset and position.
    pub(crate) fn resume_at(&mut self, offset: Offset, position: u64) {
        self.offset = offset;
        self.position = position;
        self.byte_range.offset = offset;
        self.byte_range.position = position;
    }

    /// Rescans with checksums to find the first corrupt batch. A scan of headers alone may have been misled by a wrong
    /// field before it failed at `detected`.
    pub(crate) fn first_damage(&self, detected: Box<BadBatch>) -> Box<BadBatch> {
        let mut walk = self.fork(self.byte_range);
        while walk.position < detected.position {
            match walk.peek_verified() {
                Ok(Some(header)) => walk.advance(&header),
                Err(WalkError::Bad(first)) => return first,
                _ => break,
            }
        }
        detected
    }

    /// Ensures that the batch with this header can be served: it is in memory, and verified unless it was written
    /// recently.
    pub(crate) fn check(
        &mut self,
        header: &BatchHeader,
        epoch: Option<LeaderEpoch>,
    ) -> Result<(), WalkError> {
        if self.position >= self.byte_range.trusted_from {
            return self.make_ready(header.total_bytes() as u64);
        }
        self.batch(header, epoch).map(|_| ())
    }

    /// Returns the batch with this header without verifying it, if it ends exactly where the next batch begins or the range
    /// ends. Its length and offsets then hide no other batch.
    pub(crate) fn unverified_batch(&mut self, header: &BatchHeader) -> Option<Batch> {
        let offset = Offset(header.next_offset());
        let position = self.position + header.total_bytes() as u64;
        let next = self.fork(ByteRange { offset, position, ..self.byte_range }).peek().ok()?;
        if next.map_or(self.byte_range.end, |next| Offset(next.base_offset)) != offset {
            return None;
        }
        self.make_ready(header.total_bytes() as u64).ok()?;
        Batch::parse(self.slice(header.total_bytes()).ok()?).ok()
    }

    /// Returns the batch with this header, after verifying its checksum and epoch.
    pub(crate) fn batch(
        &mut self,
        header: &BatchHeader,
        epoch: Option<LeaderEpoch>,
    ) -> Result<Batch, WalkError> {
        self.make_ready(header.total_bytes() as u64)?;
        let bytes = self.slice(header.total_bytes())?;
        checked_batch(bytes, epoch).map_err(|detail| self.bad(Some(*header), detail))
    }
}

/// Parses `bytes` as one batch. Verifies its checksum and, if `epoch` is given, its leader epoch.
pub(crate) fn checked_batch(bytes: Bytes, epoch: Option<LeaderEpoch>) -> Result<Batch, String> {
    let batch = Batch::parse(bytes).map_err(|error| error.to_string())?;
    batch.check_crc().map_err(|error| error.to_string())?;
    let found = batch.header().leader_epoch;
    match epoch {
        Some(epoch) if epoch.get() != found => {
            Err(format!("a batch of leader epoch {found} where the log has epoch {epoch}"))
        }
        _ => Ok(batch),
    }
}
