//! Decodes fetched batches into a bounded page of plain records. Does no I/O.
//!
//! Invariant: the page holds every selected record between the requested position and the page's next position. A page ends
//! before an unreadable record, so the next read reports it.

use super::{HEADERS_MAX, INLINE_BYTES_MAX};
use bytes::Bytes;
use cairn_proto::{
    record::{Batch, BatchError, BatchHeader, Compression, DecompressLimit, Header, Record},
    v1,
};
use cairn_service::leaders::Position;
use prost::Message as _;
use std::{collections::BTreeSet, ops::ControlFlow};

/// The leader limited each batch's decompressed size when it appended the batch, so this only has to be no lower.
const DECOMPRESS_LIMIT: DecompressLimit = DecompressLimit { bytes_max: 1 << 30 };

/// The limits of a page. The first record may exceed `bytes_max`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) records_max: usize,
    pub(crate) bytes_max: usize,
}

/// Consecutive records, and the position after them.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) records: Vec<v1::StoredRecord>,
    pub(crate) next: Position,
    bytes: usize,
    headers: usize,
}

/// Offsets that cannot be returned as plain records.
#[derive(Debug, thiserror::Error)]
#[error("cannot decode offsets {from} to {to} (exclusive): {reason}. Read from offset {to} to skip them")]
pub(crate) struct Unreadable {
    pub(crate) from: i64,
    pub(crate) to: i64,
    reason: String,
}

/// What the batch headers show about a page before it is decoded.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Survey {
    /// The offset after the last batch, if the batches span fewer offsets than the page may have records.
    pub(super) short_end: Option<i64>,
    /// An upper bound on the bytes to decode, or `None` if some are compressed.
    plain_bytes: Option<usize>,
}

/// Surveys the page of at most `records_max` records from the offset `start` on.
pub(super) fn survey(mut batches: &[u8], start: i64, records_max: usize) -> Survey {
    let wanted = i64::try_from(records_max).unwrap_or(i64::MAX);
    let mut plain_bytes = Some(0);
    let mut end = start;
    // A lower bound, because a transaction may have been aborted.
    let mut records = 0;
    while records < wanted
        && let Ok(header) = BatchHeader::parse(batches)
    {
        let is_plain = matches!(header.compression(), Ok(Compression::None));
        plain_bytes = plain_bytes.filter(|_| is_plain).map(|bytes| bytes + header.total_bytes());
        if !header.is_transactional() && !header.is_control() {
            let skipped = start.saturating_sub(header.base_offset).max(0);
            records += i64::from(header.record_count).saturating_sub(skipped).max(0);
        }
        end = header.next_offset();
        batches = batches.get(header.total_bytes()..).unwrap_or_default();
    }
    Survey { short_end: (end.saturating_sub(start) < wanted).then_some(end), plain_bytes }
}

/// Whether [`records`] is quick enough for a network thread.
pub(crate) fn is_quick(batches: &[u8], start: i64, records_max: usize) -> bool {
    survey(batches, start, records_max).plain_bytes.is_some_and(|bytes| bytes <= INLINE_BYTES_MAX)
}

/// Returns the records of `batches` from `start` on, except those of the `aborted` transactions. Fails only if the first
/// of them is unreadable.
pub(crate) fn records(
    batches: Bytes,
    aborted: &[v1::AbortedTransaction],
    start: Position,
    bounds: Bounds,
) -> Result<Page, Unreadable> {
    selected(batches, aborted, start, bounds, |_| ControlFlow::Continue(true))
}

/// Like [`records`], but keeps only those for which `select` returns true. The page ends before a record for which it breaks.
pub(super) fn selected(
    batches: Bytes,
    aborted: &[v1::AbortedTransaction],
    start: Position,
    bounds: Bounds,
    select: impl FnMut(&Record) -> ControlFlow<(), bool>,
) -> Result<Page, Unreadable> {
    let mut page = Page { records: Vec::new(), next: start, bytes: 0, headers: 0 };
    match page.fill(batches, aborted, bounds, select) {
        Err(unreadable) if page.records.is_empty() => Err(unreadable),
        _ => Ok(page),
    }
}

impl Page {
    fn fill(
        &mut self,
        mut batches: Bytes,
        aborted: &[v1::AbortedTransaction],
        bounds: Bounds,
        mut select: impl FnMut(&Record) -> ControlFlow<(), bool>,
    ) -> Result<(), Unreadable> {
        let mut aborted = aborted.iter().peekable();
        let mut aborting = BTreeSet::new();
        while let Some(batch) =
            Batch::split_first(&mut batches).map_err(|error| self.unreadable(0, &error))?
        {
            if self.records.len() >= bounds.records_max && !batch.header().is_control() {
                return Ok(());
            }
            let end = batch.header().next_offset();
            let last_epoch = batch.header().leader_epoch;
            let last_epoch = (last_epoch >= 0).then_some(last_epoch);
            batch.check_crc().map_err(|error| self.unreadable(end, &error))?;
            while let Some(begun) = aborted.next_if(|aborted| aborted.first_offset < end) {
                aborting.insert(begun.producer_id);
            }
            let header = batch.header();
            // Control batches hold transaction markers and no application data.
            if header.is_control() {
                aborting.remove(&header.producer_id);
            } else if !(header.is_transactional() && aborting.contains(&header.producer_id)) {
                for record in batch.records(DECOMPRESS_LIMIT).map_err(|error| self.unreadable(end, &error))? {
                    let record = record.map_err(|error| self.unreadable(end, &error))?;
                    if record.offset < self.next.offset {
                        continue;
                    }
                    let Some(is_selected) = select(&record).continue_value() else {
                        // Pass the gap that compaction may have left before the record.
                        if record.offset > self.next.offset {
                            self.next = Position { offset: record.offset, last_epoch };
                        }
                        return Ok(());
                    };
                    if !is_selected {
                        self.next = Position { offset: record.offset.saturating_add(1), last_epoch };
                    } else if !self.push(record, last_epoch, bounds)? {
                        return Ok(());
                    }
                }
            }
            // Compaction may have removed the batch's last records.
            if end > self.next.offset {
                self.next = Position { offset: end, last_epoch };
            }
        }
        Ok(())
    }

    /// Adds a record. Returns false if it does not fit.
    fn push(&mut self, record: Record, last_epoch: Option<i32>, bounds: Bounds) -> Result<bool, Unreadable> {
        let Record { offset, timestamp_ms, key, value, headers } = record;
        let end = offset.saturating_add(1);
        if headers.len() > HEADERS_MAX {
            let reason = format!("the record has more than {HEADERS_MAX} headers; Log.Fetch can read it");
            return Err(Unreadable { from: offset, to: end, reason });
        }
        self.headers += headers.len();
        if self.records.len() >= bounds.records_max || self.headers > HEADERS_MAX {
            return Ok(false);
        }
        let headers = headers.iter().map(plain_header).collect();
        let record = v1::StoredRecord { offset, timestamp_ms, key, value, headers };
        let length = record.encoded_len();
        self.bytes += 1 + prost::length_delimiter_len(length) + length;
        if self.bytes > bounds.bytes_max && !self.records.is_empty() {
            return Ok(false);
        }
        self.records.push(record);
        self.next = Position { offset: end, last_epoch };
        Ok(true)
    }

    /// The error for the offsets from the current position to `end`, which cover at least one offset.
    fn unreadable(&self, end: i64, error: &BatchError) -> Unreadable {
        let from = self.next.offset;
        Unreadable { from, to: end.max(from.saturating_add(1)), reason: error.to_string() }
    }
}

fn plain_header(header: Header) -> v1::RecordHeader {
    match header.key_str() {
        Ok(key) => v1::RecordHeader { key: key.to_owned(), value: header.value, raw_key: Bytes::new() },
        Err(_) => v1::RecordHeader { key: String::new(), value: header.value, raw_key: header.key },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_proto::record::{BatchBuilder, BatchOptions, Compression};

    /// A page's offsets, next offset and last epoch.
    type Summary = (Vec<i64>, i64, Option<i32>);

    const ALL: Bounds = Bounds { records_max: usize::MAX, bytes_max: usize::MAX };

    /// A compressed batch of three records with values of 1,000 bytes.
    fn batch(base_offset: i64, leader_epoch: i32, headers: usize) -> Vec<u8> {
        let options = BatchOptions { compression: Compression::Lz4, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        for _ in 0..3 {
            builder.append(1, None, Some(&[0; 1000]), &vec![("", None); headers]).unwrap();
        }
        let batch = Batch::parse(builder.finish().unwrap()).unwrap();
        batch.stamp(base_offset, leader_epoch, None).to_bytes().to_vec()
    }

    fn read(batches: &[Vec<u8>], offset: i64, bounds: Bounds) -> Result<Summary, (i64, i64)> {
        let page = records(batches.concat().into(), &[], Position { offset, last_epoch: None }, bounds);
        let page = page.map_err(|unreadable| (unreadable.from, unreadable.to))?;
        Ok((
            page.records.iter().map(|record| record.offset).collect(),
            page.next.offset,
            page.next.last_epoch,
        ))
    }

    #[test]
    fn page_starts_and_ends_within_batches() {
        let log = [batch(0, 1, 0), batch(10, 2, 0)];
        assert_eq!(read(&log, 2, ALL), Ok((vec![2, 10, 11, 12], 13, Some(2))));
        assert_eq!(read(&log, 1, Bounds { records_max: 2, ..ALL }), Ok((vec![1, 2], 3, Some(1))));
        assert_eq!(read(&log, 0, Bounds { bytes_max: 2500, ..ALL }), Ok((vec![0, 1], 2, Some(1))));
        assert_eq!(read(&log, 11, Bounds { bytes_max: 1, ..ALL }), Ok((vec![11], 12, Some(2))));
        assert_eq!(read(&[], 13, ALL), Ok((vec![], 13, None)));
    }

    #[test]
    fn corrupt_batch_ends_the_page_and_fails_the_next_read() {
        let mut log = [batch(0, 1, 0), batch(3, 1, 0), batch(6, 1, 0)];
        *log[1].last_mut().unwrap() ^= 1;
        assert_eq!(read(&log, 0, ALL), Ok((vec![0, 1, 2], 3, Some(1))));
        assert_eq!(read(&log[1..], 3, ALL), Err((3, 6)));
    }

    #[test]
    fn survey_covers_only_the_batches_that_the_page_needs() {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(1, None, None, &[]).unwrap();
        let plain = builder.finish().unwrap();
        let log = [plain.to_vec(), batch(1, 1, 0)].concat();
        assert_eq!(survey(&log, 0, 1), Survey { short_end: None, plain_bytes: Some(plain.len()) });
        assert_eq!(survey(&log, 0, 4), Survey { short_end: None, plain_bytes: None });
        assert_eq!(survey(&log[plain.len()..], 2, 3), Survey { short_end: Some(4), plain_bytes: None });
    }

    #[test]
    fn headers_of_a_page_are_bounded() {
        assert_eq!(read(&[batch(0, 1, HEADERS_MAX / 2)], 0, ALL), Ok((vec![0, 1], 2, Some(1))));
        assert_eq!(read(&[batch(0, 1, HEADERS_MAX + 1)], 0, ALL), Err((0, 1)));
    }

    #[test]
    fn header_key_that_is_not_utf8_is_kept() {
        let header = plain_header(Header { key: Bytes::from_static(b"\xff"), value: None });
        assert_eq!((header.key.as_str(), &header.raw_key[..]), ("", &b"\xff"[..]));
    }
}
