//! Batch errors. Each variant carries the relevant values, so that a caller can map it to an error code and a user can
//! locate the bad byte. None of them indicates a bug in Cairn.

use crate::Compression;

/// Why a record batch cannot be parsed, accepted or built.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BatchError {
    /// The bytes end before the batch does.
    #[error("the batch is truncated: it needs {needed_bytes} bytes and has {have_bytes}")]
    Truncated {
        /// The size of the header, or the declared size of the batch.
        needed_bytes: usize,
        /// The number of bytes available.
        have_bytes: usize,
    },
    /// One batch was expected and more bytes follow it.
    #[error(
        "{have_bytes} bytes were sent as one batch, but the batch ends after {batch_bytes}: send exactly one batch"
    )]
    TrailingBytes {
        /// Length of the first batch.
        batch_bytes: usize,
        /// The number of bytes available.
        have_bytes: usize,
    },
    /// The message format is not v2.
    #[error("message format {magic} is not supported: use format 2 (record batches, clients since 2017)")]
    UnsupportedMagic {
        /// The magic byte found.
        magic: i8,
    },
    /// The declared length is too small for the header.
    #[error("the batch length field is {batch_length}; the minimum is 49")]
    BatchLength {
        /// The declared length, counted from byte 12.
        batch_length: i32,
    },
    /// The base offset or last offset delta is negative, or their sum overflows.
    #[error("base offset {base_offset} with last offset delta {last_offset_delta} is not a valid range")]
    OffsetRange {
        /// Base offset of the header.
        base_offset: i64,
        /// Last offset delta of the header.
        last_offset_delta: i32,
    },
    /// More records than offsets, or a negative count.
    #[error("a record count of {record_count} does not fit a last offset delta of {last_offset_delta}")]
    RecordCount {
        /// Record count of the header.
        record_count: i32,
        /// Last offset delta of the header.
        last_offset_delta: i32,
    },
    /// The checksum does not match the bytes.
    #[error(
        "the batch is corrupt: its stored checksum is {stored:#010x}, but the computed one is {computed:#010x}"
    )]
    Checksum {
        /// CRC-32C in the header.
        stored: u32,
        /// CRC-32C of the bytes.
        computed: u32,
    },
    /// The compression bits do not name a known codec.
    #[error("compression codec {id} is unknown: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd")]
    UnknownCompression {
        /// The codec's number in the attributes.
        id: u8,
    },
    /// The batch needs Zstandard, which this build does not include. The batch may be valid.
    #[error("this build has no zstd codec: enable the Cargo feature `zstd`")]
    ZstdDisabled,
    /// The compressed records do not decompress.
    #[error("the records are not valid {compression}: {reason}")]
    Decompress {
        /// The codec of the batch.
        compression: Compression,
        /// The codec's error message.
        reason: String,
    },
    /// The decompressed records exceed the limit.
    #[error(
        "the {compression} records decompress to more than the allowed {bytes_max} bytes: send smaller batches"
    )]
    DecompressedTooLarge {
        /// The codec of the batch.
        compression: Compression,
        /// The limit in bytes.
        bytes_max: usize,
    },
    /// Compression failed: the codec ran out of memory or rejected its parameters.
    #[error("the records could not be compressed with {compression}: {reason}")]
    Compress {
        /// The codec of the batch.
        compression: Compression,
        /// The codec's error message.
        reason: String,
    },
    /// A record is malformed.
    #[error("record {index} of the batch is malformed at byte {position} of the records: {problem}")]
    Record {
        /// The zero-based index of the record.
        index: i32,
        /// The byte position in the decompressed records.
        position: usize,
        /// What is wrong with the record.
        problem: RecordProblem,
    },
    /// Bytes follow the last record.
    #[error("{extra_bytes} bytes follow the last of {record_count} records")]
    BytesAfterRecords {
        /// Record count of the header.
        record_count: i32,
        /// The number of extra bytes.
        extra_bytes: usize,
    },
    /// The batch is well-formed, but a producer must not send it.
    #[error("the batch cannot be accepted from a producer: {0}")]
    Produced(#[from] ProducedProblem),
    /// Some records have no key, and the topic is compacted.
    #[error("{} of its records have no key (the first is record {}), which a compacted topic requires", indexes.len(), indexes.first().unwrap_or(&0))]
    Keyless {
        /// The zero-based indexes of the records, ascending; at most the first 1000.
        indexes: Vec<i32>,
    },
    /// The record does not fit in the builder's batch.
    #[error("the batch is full: {record_count} records and {bytes} bytes with this one; start another batch")]
    Full {
        /// The number of records in the batch, excluding the rejected one.
        record_count: i32,
        /// The size that the batch would have.
        bytes: usize,
    },
    /// A timestamp is too far from the batch's first timestamp to encode as a delta.
    #[error("timestamp {timestamp_ms} is too far from the batch's base timestamp {base_timestamp_ms}")]
    TimestampSpan {
        /// Timestamp of the rejected record.
        timestamp_ms: i64,
        /// Timestamp of the first record.
        base_timestamp_ms: i64,
    },
    /// A batch begins before the end of the previous one.
    #[error("the batch at offset {base_offset} overlaps the previous one, which ends at {previous_end}")]
    Overlap {
        /// Base offset of the batch.
        base_offset: i64,
        /// The offset after the previous batch.
        previous_end: i64,
    },
}

impl BatchError {
    /// Whether resending the same batch may succeed. Only a checksum error, which can arise in transit, is retryable.
    #[must_use]
    pub fn retryable(&self) -> bool {
        matches!(self, Self::Checksum { .. })
    }
}

/// What is wrong inside one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecordProblem {
    /// The input ends in the middle of this record.
    #[error("unexpected end of input")]
    Truncated,
    /// A varint has more bytes or bits than its type allows.
    #[error("a variable-length number is too long")]
    VarintTooLong,
    /// A length that is negative where null is not allowed, or below -1.
    #[error("a length of {length} is not allowed")]
    NegativeLength {
        /// The declared length or count.
        length: i32,
    },
    /// A length or count exceeds the remaining bytes.
    #[error("a length of {length} is declared, but only {remaining_bytes} bytes remain")]
    LengthBeyondEnd {
        /// The declared length or count.
        length: i32,
        /// Bytes that remain in the record.
        remaining_bytes: usize,
    },
    /// The record's fields end before its declared length.
    #[error("{extra_bytes} bytes follow the record's last field")]
    BytesAfterFields {
        /// The number of extra bytes.
        extra_bytes: usize,
    },
    /// The offset delta is out of the batch's range, or not in order.
    #[error("its offset delta is {offset_delta}, expected {expected_min} to {expected_max}")]
    OffsetDelta {
        /// The delta found.
        offset_delta: i32,
        /// Lowest delta allowed here.
        expected_min: i32,
        /// Highest delta allowed here.
        expected_max: i32,
    },
    /// The base timestamp plus the delta overflows.
    #[error("timestamp delta {timestamp_delta_ms} overflows")]
    TimestampOverflow {
        /// The delta found.
        timestamp_delta_ms: i64,
    },
}

/// A well-formed batch that a producer may not send.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProducedProblem {
    /// The batch has no records.
    #[error("it has no records")]
    Empty,
    /// The base offset is not 0. Only the broker assigns offsets.
    #[error("its base offset is {base_offset}; a producer must send 0")]
    BaseOffset {
        /// Base offset found.
        base_offset: i64,
    },
    /// Count and last offset delta disagree; only compaction leaves gaps.
    #[error(
        "its record count is {record_count} and its last offset delta is {last_offset_delta}; the delta \
         must be one less than the count"
    )]
    LastOffsetDelta {
        /// Record count found.
        record_count: i32,
        /// Last offset delta found.
        last_offset_delta: i32,
    },
    /// Control batches are written by brokers only.
    #[error("it has the control bit, which only brokers set")]
    Control,
    /// Append time is stamped by brokers only.
    #[error("it has the append-time bit, which only brokers set")]
    AppendTime,
    /// Attribute bits are set that have no meaning in a produced batch.
    #[error("its attributes {attributes:#06x} have bits that no producer sets (only 0x0017 may be set)")]
    Attributes {
        /// Attributes found.
        attributes: i16,
    },
    /// The producer id, epoch and sequence are inconsistent.
    #[error(
        "producer id {producer_id} with epoch {producer_epoch} and sequence {base_sequence} is \
         inconsistent: all three must be -1, or all three at least 0"
    )]
    Producer {
        /// Producer id found.
        producer_id: i64,
        /// Producer epoch found.
        producer_epoch: i16,
        /// Base sequence found.
        base_sequence: i32,
    },
    /// A transaction needs a producer id.
    #[error("it is transactional and has no producer id")]
    TransactionWithoutProducer,
    /// A record's timestamp is before the Unix epoch. Validation accepts such timestamps, so it never returns this.
    #[error("record {index} has timestamp {timestamp_ms} ms; it must be -1 (none) or not negative")]
    Timestamp {
        /// The zero-based index of the record.
        index: i32,
        /// The record's timestamp.
        timestamp_ms: i64,
    },
    /// A record's timestamp is further in the past than the topic allows.
    #[error("record {index} has timestamp {timestamp_ms} ms, which is before {timestamp_min_ms} ms")]
    TooOld {
        /// The zero-based index of the record.
        index: i32,
        /// The record's timestamp.
        timestamp_ms: i64,
        /// The earliest allowed timestamp.
        timestamp_min_ms: i64,
    },
    /// The header's max timestamp differs from the highest record timestamp.
    #[error("its header has a max timestamp of {declared_ms} ms, but its records have {actual_ms} ms")]
    MaxTimestamp {
        /// Max timestamp of the header.
        declared_ms: i64,
        /// Max timestamp of the records.
        actual_ms: i64,
    },
    /// The producer id is of the kind that only imported batches have.
    #[error(
        "its producer id {producer_id} belongs to another cluster: restart the producer, so that it gets a new id"
    )]
    ForeignProducer {
        /// Producer id found.
        producer_id: i64,
    },
}
