//! The 61-byte batch header. A parsed [`BatchHeader`] has a valid offset range and a length that covers at least the
//! header. Parsing does not validate the records or the checksum.

use crate::{BatchError, Compression, RecordProblem};
use bytes::{Buf, BufMut};

/// Size of the header, from the base offset through the record count.
pub const HEADER_BYTES: usize = 61;
/// Size of the base offset and batch length fields, which the batch length excludes.
pub const LENGTH_PREFIX_BYTES: usize = 12;
/// Producer id of a batch without one.
pub const NO_PRODUCER_ID: i64 = -1;
/// Producer epoch of a batch without a producer id.
pub const NO_PRODUCER_EPOCH: i16 = -1;
/// Base sequence of a batch without a producer id.
pub const NO_SEQUENCE: i32 = -1;
/// Timestamp of a record without one.
pub const NO_TIMESTAMP_MS: i64 = -1;

pub(crate) const MAGIC: i8 = 2;
/// The byte position at which the checksummed part starts.
pub const CRC_FROM: usize = 21;
pub(crate) const COMPRESSION_MASK: i16 = 0b111;
pub(crate) const APPEND_TIME_BIT: i16 = 1 << 3;
pub(crate) const TRANSACTIONAL_BIT: i16 = 1 << 4;
pub(crate) const CONTROL_BIT: i16 = 1 << 5;
pub(crate) const DELETE_HORIZON_BIT: i16 = 1 << 6;
const BATCH_LENGTH_MIN: i32 = 49;

/// The source of a batch's timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TimestampType {
    /// The producer set a timestamp for each record.
    Create,
    /// The broker set the append time. Every record has the batch's max timestamp.
    LogAppend,
}

/// The fields of a batch's header, in their order on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// Offset of the first record. Compaction does not change it, even if it removes that record.
    pub base_offset: i64,
    /// Bytes from the leader epoch to the end of the batch.
    pub batch_length: i32,
    /// Epoch of the leader that appended the batch; -1 from a producer.
    pub leader_epoch: i32,
    /// Message format, 2.
    pub magic: i8,
    /// CRC-32C of everything from the attributes on.
    pub crc: u32,
    /// Bits: 0–2 compression, 3 append time, 4 transactional, 5 control, 6 delete horizon.
    pub attributes: i16,
    /// Offset of the last record minus the base offset. Compaction does not change it.
    pub last_offset_delta: i32,
    /// The base for the records' timestamp deltas, in ms.
    pub base_timestamp_ms: i64,
    /// The greatest timestamp in the batch, in ms; with append time the timestamp of every record.
    pub max_timestamp_ms: i64,
    /// Idempotent producer, or -1.
    pub producer_id: i64,
    /// Epoch of the producer, or -1.
    pub producer_epoch: i16,
    /// Sequence of the first record, or -1.
    pub base_sequence: i32,
    /// The number of records.
    pub record_count: i32,
}

impl BatchHeader {
    /// Parses the header at the start of `bytes`, ignoring any later bytes. Does not verify the checksum.
    ///
    /// # Errors
    /// Fails on fewer than 61 bytes, an unsupported magic, a length below 49, or invalid offsets or counts.
    pub fn parse(bytes: &[u8]) -> Result<Self, BatchError> {
        let Some(fixed) = bytes.first_chunk::<HEADER_BYTES>() else {
            return Err(BatchError::Truncated { needed_bytes: HEADER_BYTES, have_bytes: bytes.len() });
        };
        let mut field = fixed.as_slice();
        let header = Self {
            base_offset: field.get_i64(),
            batch_length: field.get_i32(),
            leader_epoch: field.get_i32(),
            magic: field.get_i8(),
            crc: field.get_u32(),
            attributes: field.get_i16(),
            last_offset_delta: field.get_i32(),
            base_timestamp_ms: field.get_i64(),
            max_timestamp_ms: field.get_i64(),
            producer_id: field.get_i64(),
            producer_epoch: field.get_i16(),
            base_sequence: field.get_i32(),
            record_count: field.get_i32(),
        };
        header.check()?;
        Ok(header)
    }

    fn check(&self) -> Result<(), BatchError> {
        let Self { base_offset, last_offset_delta, record_count, batch_length, magic, .. } = *self;
        if magic != MAGIC {
            return Err(BatchError::UnsupportedMagic { magic });
        }
        if batch_length < BATCH_LENGTH_MIN {
            return Err(BatchError::BatchLength { batch_length });
        }
        // The offset after the last record must not overflow either.
        let end = base_offset.checked_add(i64::from(last_offset_delta)).and_then(|last| last.checked_add(1));
        if base_offset < 0 || last_offset_delta < 0 || end.is_none() {
            return Err(BatchError::OffsetRange { base_offset, last_offset_delta });
        }
        if record_count < 0 || i64::from(record_count) > i64::from(last_offset_delta) + 1 {
            return Err(BatchError::RecordCount { record_count, last_offset_delta });
        }
        Ok(())
    }

    /// Encodes the header as 61 bytes.
    #[must_use]
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut out = [0; HEADER_BYTES];
        let mut field = out.as_mut_slice();
        field.put_i64(self.base_offset);
        field.put_i32(self.batch_length);
        field.put_i32(self.leader_epoch);
        field.put_i8(self.magic);
        field.put_u32(self.crc);
        field.put_i16(self.attributes);
        field.put_i32(self.last_offset_delta);
        field.put_i64(self.base_timestamp_ms);
        field.put_i64(self.max_timestamp_ms);
        field.put_i64(self.producer_id);
        field.put_i16(self.producer_epoch);
        field.put_i32(self.base_sequence);
        field.put_i32(self.record_count);
        out
    }

    /// Returns the size of the whole batch in bytes.
    #[must_use]
    pub fn total_bytes(&self) -> usize {
        LENGTH_PREFIX_BYTES.saturating_add(usize::try_from(self.batch_length).unwrap_or(0))
    }

    /// Returns the offset of the last record.
    #[must_use]
    pub fn last_offset(&self) -> i64 {
        self.base_offset.saturating_add(i64::from(self.last_offset_delta))
    }

    /// Returns the first offset after this batch.
    #[must_use]
    pub fn next_offset(&self) -> i64 {
        self.last_offset().saturating_add(1)
    }

    /// Returns the compression codec of the records.
    ///
    /// # Errors
    /// Fails if the codec id in the attributes is unknown.
    pub fn compression(&self) -> Result<Compression, BatchError> {
        // The mask leaves 0 to 7.
        let id = u8::try_from(self.attributes & COMPRESSION_MASK).unwrap_or(u8::MAX);
        Compression::from_id(id).ok_or(BatchError::UnknownCompression { id })
    }

    /// Returns the source of the timestamps.
    #[must_use]
    pub fn timestamp_type(&self) -> TimestampType {
        if self.attributes & APPEND_TIME_BIT == 0 { TimestampType::Create } else { TimestampType::LogAppend }
    }

    /// Whether the batch belongs to a transaction.
    #[must_use]
    pub fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL_BIT != 0
    }

    /// Whether the batch holds a control record (commit, abort, …) instead of application records.
    #[must_use]
    pub fn is_control(&self) -> bool {
        self.attributes & CONTROL_BIT != 0
    }

    /// Whether the base timestamp is a delete horizon (KIP-534).
    #[must_use]
    pub fn has_delete_horizon(&self) -> bool {
        self.attributes & DELETE_HORIZON_BIT != 0
    }

    /// Returns the sequence of the last record, wrapping from `i32::MAX` to 0, or -1 if the batch has no sequence.
    #[must_use]
    pub fn last_sequence(&self) -> i32 {
        if self.base_sequence < 0 {
            return NO_SEQUENCE;
        }
        // The sum of two 31-bit numbers cannot overflow an i64. The mask performs the wraparound.
        let sum = i64::from(self.base_sequence) + i64::from(self.last_offset_delta);
        i32::try_from(sum & i64::from(i32::MAX)).unwrap_or(NO_SEQUENCE)
    }

    /// Returns the timestamp of a record with this delta.
    pub(crate) fn record_timestamp(&self, timestamp_delta_ms: i64) -> Result<i64, RecordProblem> {
        match self.timestamp_type() {
            TimestampType::LogAppend => Ok(self.max_timestamp_ms),
            TimestampType::Create => self
                .base_timestamp_ms
                .checked_add(timestamp_delta_ms)
                .ok_or(RecordProblem::TimestampOverflow { timestamp_delta_ms }),
        }
    }
}
