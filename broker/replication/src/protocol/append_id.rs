//! Recognizes the retry of a conditional append. Does no I/O.
//!
//! A conditional batch can only be stored at its expected offset, and its first record carries an id that the writer chose.
//! The committed record at that offset therefore shows whether an earlier attempt succeeded, on any leader and without
//! producer state.

use bytes::Bytes;
use cairn_record::{Batch, BatchError, DecompressLimit, Record};

/// The last header of a conditional batch's first record. Its value is the append id.
pub const APPEND_ID_HEADER: &str = "cairn-append-id";

/// The most that any broker accepts from a producer.
const DECOMPRESS_LIMIT: DecompressLimit = DecompressLimit { bytes_max: 256 << 20 };

/// Which write is stored at the expected offset of a conditional batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoredWrite {
    /// An earlier attempt of the same write. It has each record's stored timestamp, or -1 if compaction removed the record.
    Same(Vec<i64>),
    /// A write with the same id and different keys, values or headers.
    ReusedId,
    /// Another write, so no attempt of this one can succeed.
    Other,
    /// The record at that offset is deleted or unreadable.
    Unknown,
}

/// Compares the conditional batch `sent` with `stored`, the committed batches that a read at `expected` has returned. It may
/// decompress one batch.
pub fn identify_write(sent: Bytes, expected: i64, stored: Bytes) -> StoredWrite {
    compare(sent, expected, stored).unwrap_or(StoredWrite::Unknown)
}

fn compare(sent: Bytes, expected: i64, mut stored: Bytes) -> Result<StoredWrite, BatchError> {
    let Some(stored) = Batch::split_first(&mut stored)? else { return Ok(StoredWrite::Unknown) };
    stored.check_crc()?;
    let header = stored.header();
    if !(header.base_offset..header.next_offset()).contains(&expected) {
        return Ok(StoredWrite::Unknown);
    }
    // Compaction keeps a batch's offsets, so no batch began inside this one.
    if header.base_offset < expected {
        return Ok(StoredWrite::Other);
    }
    let mut stored_records = stored.records(DECOMPRESS_LIMIT)?;
    let Some(first) = stored_records.next().transpose()?.filter(|first| first.offset == expected) else {
        return Ok(StoredWrite::Unknown);
    };
    let sent = Batch::parse(sent)?;
    let id = sent.records(DECOMPRESS_LIMIT)?.next().transpose()?.as_ref().and_then(append_id);
    if id.is_none() || id != append_id(&first) {
        return Ok(StoredWrite::Other);
    }
    if sent.header().last_offset_delta != header.last_offset_delta {
        return Ok(StoredWrite::ReusedId);
    }
    let mut next = Some(first);
    let mut timestamps_ms = Vec::new();
    for (offset, record) in (expected..).zip(sent.records(DECOMPRESS_LIMIT)?) {
        let record = record?;
        let Some(kept) = next.take_if(|kept| kept.offset == offset) else {
            timestamps_ms.push(-1);
            continue;
        };
        // Timestamps may differ, because each attempt can take them from the clock.
        if (&kept.key, &kept.value, &kept.headers) != (&record.key, &record.value, &record.headers) {
            return Ok(StoredWrite::ReusedId);
        }
        timestamps_ms.push(kept.timestamp_ms);
        next = stored_records.next().transpose()?;
    }
    Ok(StoredWrite::Same(timestamps_ms))
}

fn append_id(record: &Record) -> Option<Bytes> {
    record.headers.iter().last().filter(|header| header.key == APPEND_ID_HEADER)?.value
}
