//! Removes records from a batch for compaction. The offsets, offset range, producer and leader epoch are preserved.
//! Retained records are byte-identical, unless a delete horizon (KIP-534) becomes the base of their timestamps.

use crate::{
    Batch, BatchError, BatchHeader, Compression, DecompressLimit, HEADER_BYTES, LENGTH_PREFIX_BYTES,
    NO_TIMESTAMP_MS, RecordProblem, TimestampType, crc32c,
    header::{COMPRESSION_MASK, CRC_FROM, DELETE_HORIZON_BIT},
    records::RawRecord,
    varint::{Reader, put_varint, put_varlong, varlong_bytes},
};
use bytes::Bytes;
use std::ops::Range;

/// The parts of a record that determine whether compaction retains it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyedRecord<'a> {
    /// Absolute offset.
    pub offset: i64,
    /// The key, if it is not null.
    pub key: Option<&'a [u8]>,
    /// Whether the value is null, which deletes the key in a compacted topic.
    pub is_tombstone: bool,
}

/// The result of [`Batch::retain`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Retained {
    /// The batch is unchanged.
    Whole,
    /// A new batch with the same offset range, and with fewer records or a delete horizon.
    Rewritten(Batch),
    /// No record was retained.
    Nothing,
}

/// A retained record.
struct Kept {
    /// Its byte range in the decompressed records, including the length field.
    bytes: Range<usize>,
    timestamp_delta_ms: i64,
}

impl Batch {
    /// Calls `visit` for every record, in order.
    ///
    /// # Errors
    /// The same as for [`Batch::records`]. Some records may have been visited before the error.
    pub fn visit_records(
        &self,
        limit: DecompressLimit,
        mut visit: impl FnMut(KeyedRecord<'_>),
    ) -> Result<(), BatchError> {
        let plain = self.plain_records(limit)?;
        walk(self.header(), &plain, |record, _, _| visit(record))
    }

    /// Retains the records for which `keep` returns `true`, with the same codec. If a tombstone is retained and the
    /// batch has no delete horizon yet, sets it to `delete_horizon_ms`, if given. A horizon lengthens the timestamp
    /// deltas, so a compressed batch gets none if its records would then exceed `limit`.
    ///
    /// # Errors
    /// The same as for [`Batch::records`]; also fails if compression fails.
    pub fn retain(
        &self,
        limit: DecompressLimit,
        delete_horizon_ms: Option<i64>,
        mut keep: impl FnMut(KeyedRecord<'_>) -> bool,
    ) -> Result<Retained, BatchError> {
        let plain = self.plain_records(limit)?;
        let mut kept = Vec::new();
        let mut has_tombstone = false;
        let mut seen = 0_i32;
        walk(self.header(), &plain, |record, bytes, timestamp_delta_ms| {
            seen += 1;
            if keep(record) {
                has_tombstone |= record.is_tombstone;
                kept.push(Kept { bytes, timestamp_delta_ms });
            }
        })?;
        let horizon_ms = delete_horizon_ms.filter(|_| has_tombstone && !self.header().has_delete_horizon());
        if kept.is_empty() {
            return Ok(Retained::Nothing);
        }
        if horizon_ms.is_none() && usize::try_from(seen) == Ok(kept.len()) {
            return Ok(Retained::Whole);
        }
        match self.with_records(&plain, &kept, horizon_ms, limit) {
            Err(BatchError::DecompressedTooLarge { .. }) => self.with_records(&plain, &kept, None, limit),
            rewritten => rewritten,
        }
        .map(Retained::Rewritten)
    }

    /// Returns the batch without records. Its offset range, producer, sequence and max timestamp are preserved.
    #[must_use]
    pub fn emptied(&self) -> Batch {
        let header = BatchHeader {
            attributes: self.header().attributes & !(COMPRESSION_MASK | DELETE_HORIZON_BIT),
            base_timestamp_ms: NO_TIMESTAMP_MS,
            record_count: 0,
            ..*self.header()
        };
        assemble(header, vec![0; HEADER_BYTES])
    }

    /// Returns the batch without its producer id, epoch and sequence. Use this only on an [emptied](Self::emptied)
    /// batch.
    #[must_use]
    pub fn of_nobody(&self) -> Batch {
        let header = BatchHeader { producer_id: -1, producer_epoch: -1, base_sequence: -1, ..*self.header() };
        assemble(header, vec![0; HEADER_BYTES])
    }

    fn with_records(
        &self,
        plain: &[u8],
        kept: &[Kept],
        horizon_ms: Option<i64>,
        DecompressLimit { bytes_max }: DecompressLimit,
    ) -> Result<Batch, BatchError> {
        let mut header = *self.header();
        header.record_count = i32::try_from(kept.len()).unwrap_or(i32::MAX);
        if header.timestamp_type() == TimestampType::Create {
            let times =
                kept.iter().map(|kept| header.base_timestamp_ms.saturating_add(kept.timestamp_delta_ms));
            header.max_timestamp_ms = times.max().unwrap_or(NO_TIMESTAMP_MS);
        }
        let mut records = Vec::with_capacity(HEADER_BYTES + plain.len());
        records.resize(HEADER_BYTES, 0);
        for (index, kept) in (0..).zip(kept) {
            let bytes = plain.get(kept.bytes.clone()).unwrap_or_default();
            match horizon_ms {
                None => records.extend_from_slice(bytes),
                Some(horizon_ms) => put_rebased(&mut records, bytes, header.base_timestamp_ms, horizon_ms)
                    .map_err(|problem| BatchError::Record { index, position: kept.bytes.start, problem })?,
            }
        }
        if let Some(horizon_ms) = horizon_ms {
            header.base_timestamp_ms = horizon_ms;
            header.attributes |= DELETE_HORIZON_BIT;
        }
        match header.compression()? {
            Compression::None => Ok(assemble(header, records)),
            compression if records.len() - HEADER_BYTES > bytes_max => {
                Err(BatchError::DecompressedTooLarge { compression, bytes_max })
            }
            compression => Ok(assemble(header, compression.pack(&records)?)),
        }
    }

    /// Recompresses the records with another codec. Leaves them uncompressed if that codec does not reduce their size.
    ///
    /// # Errors
    /// The same as for [`Batch::records`]; also fails if compression fails.
    pub fn with_compression(
        &self,
        compression: Compression,
        limit: DecompressLimit,
    ) -> Result<Batch, BatchError> {
        if self.header().compression()? == compression {
            return Ok(self.clone());
        }
        let mut records = vec![0; HEADER_BYTES];
        records.extend_from_slice(&self.plain_records(limit)?);
        let mut header = *self.header();
        header.attributes &= !COMPRESSION_MASK;
        let packed = compression.pack(&records)?;
        if packed.len() >= records.len() {
            return Ok(assemble(header, records));
        }
        header.attributes |= i16::from(compression.id());
        Ok(assemble(header, packed))
    }
}

/// Calls `visit` with every record, its byte range in `plain` and its timestamp delta.
fn walk<'a>(
    header: &BatchHeader,
    plain: &'a [u8],
    mut visit: impl FnMut(KeyedRecord<'a>, Range<usize>, i64),
) -> Result<(), BatchError> {
    let mut reader = Reader::new(plain, 0);
    let mut expected_min = 0;
    for index in 0..header.record_count {
        let position = reader.position();
        let raw = RawRecord::read(&mut reader).and_then(|raw| {
            let offset_delta = raw.offset_delta;
            let expected_max = header.last_offset_delta;
            if offset_delta < expected_min || offset_delta > expected_max {
                return Err(RecordProblem::OffsetDelta { offset_delta, expected_min, expected_max });
            }
            header.record_timestamp(raw.timestamp_delta_ms).map(|_| raw)
        });
        let raw = raw.map_err(|problem| BatchError::Record { index, position, problem })?;
        expected_min = raw.offset_delta.saturating_add(1);
        let offset = header.base_offset.saturating_add(i64::from(raw.offset_delta));
        let record = KeyedRecord { offset, key: raw.key, is_tombstone: raw.value.is_none() };
        visit(record, position..reader.position(), raw.timestamp_delta_ms);
    }
    if reader.remaining() != 0 {
        let record_count = header.record_count;
        let extra_bytes = reader.remaining();
        return Err(BatchError::BytesAfterRecords { record_count, extra_bytes });
    }
    Ok(())
}

/// Appends a record with its timestamp delta rebased to `base_ms`.
fn put_rebased(
    out: &mut Vec<u8>,
    record: &[u8],
    old_base_ms: i64,
    base_ms: i64,
) -> Result<(), RecordProblem> {
    let mut field = Reader::new(record, 0);
    field.length()?;
    let attributes = field.byte()?;
    let timestamp_delta_ms = field.varlong()?;
    let overflow = RecordProblem::TimestampOverflow { timestamp_delta_ms };
    let timestamp_ms = old_base_ms.checked_add(timestamp_delta_ms).ok_or(overflow)?;
    let rebased_ms = timestamp_ms.checked_sub(base_ms).ok_or(overflow)?;
    let rest = field.take(field.remaining())?;
    let length = 1 + varlong_bytes(rebased_ms) + rest.len();
    put_varint(out, i32::try_from(length).or(Err(RecordProblem::VarintTooLong))?);
    out.push(attributes);
    put_varlong(out, rebased_ms);
    out.extend_from_slice(rest);
    Ok(())
}

/// Writes the header, with length and checksum, into the space at the start of `bytes`. The records come from a batch
/// whose length fit its field, and each has grown by at most a few bytes.
pub(crate) fn assemble(mut header: BatchHeader, mut bytes: Vec<u8>) -> Batch {
    let length = bytes.len().saturating_sub(LENGTH_PREFIX_BYTES);
    let Ok(length) = i32::try_from(length) else {
        panic!("a rewritten batch of {length} bytes is too large")
    };
    header.batch_length = length;
    for _ in 0..2 {
        if let Some(front) = bytes.first_chunk_mut::<HEADER_BYTES>() {
            *front = header.encode();
        }
        header.crc = crc32c(bytes.get(CRC_FROM..).unwrap_or_default());
    }
    match Batch::parse(Bytes::from(bytes)) {
        Ok(batch) => batch,
        Err(error) => panic!("a rewritten batch does not parse: {error}"),
    }
}
