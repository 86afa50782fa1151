//! Recognizes the retry of a conditional append. Does no I/O.
//!
//! A conditional batch can only be stored at its expected offset, and its first record carries an id that the writer chose.
//! The committed record at that offset therefore shows whether an earlier attempt succeeded, on any leader and without
//! producer state.
//!
//! Records that a broker has encoded with a schema can differ between attempts. Their first record also carries a digest of the
//! request before its encoding.

use bytes::Bytes;
use cairn_record::{Batch, BatchError, DecompressLimit, Header, Record};

/// The last header of a conditional batch's first record. Its value is the append id.
pub const APPEND_ID_HEADER: &str = "cairn-append-id";
/// The header that precedes [`APPEND_ID_HEADER`] if the request has a digest.
pub const APPEND_DIGEST_HEADER: &str = "cairn-append-digest";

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

/// Compares the conditional batch `sent` with `stored`, the committed batches that a read at `expected` has returned. If the
/// stored write has the request's `digest`, their records need not be equal. It may decompress one batch.
pub fn identify_write(sent: Bytes, digest: Option<&[u8]>, expected: i64, stored: Bytes) -> StoredWrite {
    compare(sent, digest, expected, stored).unwrap_or(StoredWrite::Unknown)
}

fn compare(
    sent: Bytes,
    digest: Option<&[u8]>,
    expected: i64,
    mut stored: Bytes,
) -> Result<StoredWrite, BatchError> {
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
    let is_same_request = digest.is_some() && digest == stored_digest(&first).as_deref();
    let mut next = Some(first);
    let mut timestamps_ms = Vec::new();
    for (offset, record) in (expected..).zip(sent.records(DECOMPRESS_LIMIT)?) {
        let record = record?;
        let Some(kept) = next.take_if(|kept| kept.offset == offset) else {
            timestamps_ms.push(-1);
            continue;
        };
        if !is_same_request && !has_same_content(&kept, &record) {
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

fn stored_digest(first: &Record) -> Option<Bytes> {
    let before_id = first.headers.iter().count().checked_sub(2)?;
    first.headers.iter().nth(before_id).filter(|header| header.key == APPEND_DIGEST_HEADER)?.value
}

/// Ignores the timestamps, which each attempt can take from the clock, and the digest, which earlier releases did not store.
fn has_same_content(stored: &Record, sent: &Record) -> bool {
    let is_content = |header: &Header| header.key != APPEND_DIGEST_HEADER;
    stored.key == sent.key
        && stored.value == sent.value
        && stored.headers.iter().filter(is_content).eq(sent.headers.iter().filter(is_content))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_record::{BatchBuilder, BatchOptions};

    fn batch(value: &str, digest: Option<&str>) -> Bytes {
        let digest = digest.map(|digest| (APPEND_DIGEST_HEADER, Some(digest.as_bytes())));
        let headers: Vec<_> = digest.into_iter().chain([(APPEND_ID_HEADER, Some("id".as_bytes()))]).collect();
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(5, None, Some(value.as_bytes()), &headers).unwrap();
        builder.finish().unwrap()
    }

    #[test]
    fn retry_needs_the_same_digest_or_the_same_records() {
        for (stored_digest, sent_digest, sent_value, is_retry) in [
            (Some("a"), Some("a"), "encoded differently", true),
            (Some("a"), Some("b"), "encoded differently", false),
            (None, Some("a"), "encoded differently", false),
            (None, None, "encoded differently", false),
            (Some("a"), Some("b"), "value", true),
            (None, Some("a"), "value", true),
            (Some("a"), None, "value", true),
        ] {
            let sent = batch(sent_value, sent_digest);
            let found =
                identify_write(sent, sent_digest.map(str::as_bytes), 0, batch("value", stored_digest));
            let expected = if is_retry { StoredWrite::Same(vec![5]) } else { StoredWrite::ReusedId };
            assert_eq!(found, expected, "{stored_digest:?}, {sent_digest:?}, {sent_value}");
        }
    }
}
