//! One complete batch as a view of shared bytes. The header is parsed once and matches the length of the bytes. The
//! bytes are never modified or copied.

use crate::{
    BatchError, BatchHeader, Compression, DecompressLimit, HEADER_BYTES, RecordIter, RecordRules,
    StampedBatch, crc32c, header::CRC_FROM,
};
use bytes::Bytes;

/// One complete record batch. Clones share the bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    header: BatchHeader,
    /// Exactly `header.total_bytes()` bytes.
    bytes: Bytes,
}

impl Batch {
    /// Parses `bytes` as exactly one batch.
    ///
    /// # Errors
    /// Fails if the header is invalid (see [`BatchHeader::parse`]) or declares a different length.
    pub fn parse(bytes: Bytes) -> Result<Self, BatchError> {
        let header = BatchHeader::parse(&bytes)?;
        let batch_bytes = header.total_bytes();
        if bytes.len() < batch_bytes {
            return Err(BatchError::Truncated { needed_bytes: batch_bytes, have_bytes: bytes.len() });
        }
        if bytes.len() > batch_bytes {
            return Err(BatchError::TrailingBytes { batch_bytes, have_bytes: bytes.len() });
        }
        Ok(Self { header, bytes })
    }

    /// Removes the first batch from a run of batches. Returns `None` if `bytes` is empty.
    ///
    /// # Errors
    /// Fails if `bytes` does not start with a complete batch. `bytes` is then unchanged.
    pub fn split_first(bytes: &mut Bytes) -> Result<Option<Self>, BatchError> {
        if bytes.is_empty() {
            return Ok(None);
        }
        let header = BatchHeader::parse(bytes)?;
        let batch_bytes = header.total_bytes();
        if bytes.len() < batch_bytes {
            return Err(BatchError::Truncated { needed_bytes: batch_bytes, have_bytes: bytes.len() });
        }
        Ok(Some(Self { header, bytes: bytes.split_to(batch_bytes) }))
    }

    /// Returns the parsed header.
    #[must_use]
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Returns the whole batch, including the header.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns the records in wire format, which may be compressed.
    #[must_use]
    pub fn body(&self) -> Bytes {
        self.bytes.slice(HEADER_BYTES..)
    }

    /// Returns the size of the whole batch in bytes.
    #[must_use]
    pub fn total_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Whether the checksum matches the bytes.
    #[must_use]
    pub fn crc_ok(&self) -> bool {
        self.computed_crc() == self.header.crc
    }

    /// Verifies the checksum.
    ///
    /// # Errors
    /// Fails with the stored and the computed checksum if they differ.
    pub fn check_crc(&self) -> Result<(), BatchError> {
        let computed = self.computed_crc();
        if computed == self.header.crc {
            Ok(())
        } else {
            Err(BatchError::Checksum { stored: self.header.crc, computed })
        }
    }

    fn computed_crc(&self) -> u32 {
        crc32c(self.bytes.get(CRC_FROM..).unwrap_or_default())
    }

    /// Returns an iterator over the records. A compressed batch is decompressed up front, subject to `limit`. Records
    /// are zero-copy slices of the uncompressed bytes.
    ///
    /// # Errors
    /// Fails if the codec is unknown, or if the body does not decompress or exceeds the limit. The iterator yields an
    /// `Err` for a malformed record.
    pub fn records(&self, limit: DecompressLimit) -> Result<RecordIter, BatchError> {
        Ok(RecordIter::new(self.header, self.plain_records(limit)?))
    }

    /// Returns the decompressed bytes of the records.
    pub(crate) fn plain_records(&self, limit: DecompressLimit) -> Result<Bytes, BatchError> {
        let compression = self.header.compression()?;
        let body = self.body();
        // A batch emptied by compaction has no body, regardless of its compression attribute.
        if compression == Compression::None || (body.is_empty() && self.header.record_count == 0) {
            return Ok(body);
        }
        compression.decompress(&body, limit)
    }

    /// Checks that a producer may send this batch. It must have:
    ///
    /// * a correct checksum, base offset 0 and at least one record;
    /// * records that end exactly at the last byte, with offset deltas 0, 1, 2, …;
    /// * no control or append-time bit;
    /// * a consistent producer id, epoch and sequence;
    /// * a max timestamp equal to the highest record timestamp.
    ///
    /// Compressed records are decompressed for this check only, subject to `limit`. They must be in a form that the
    /// common Kafka clients can read.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn validate_produced(&self, limit: DecompressLimit) -> Result<(), BatchError> {
        self.validate_produced_under(limit, RecordRules::default())
    }

    /// Like [`validate_produced`](Self::validate_produced), with a topic's additional rules for each record. The
    /// general rules are checked before keys, so that the error can list all records without a key.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn validate_produced_under(
        &self,
        limit: DecompressLimit,
        rules: RecordRules,
    ) -> Result<(), BatchError> {
        crate::validate::produced(self, limit, rules, |_, _| ())
    }

    /// Like [`validate_produced_under`](Self::validate_produced_under), and passes each record to `visit`, so that a
    /// caller with rules of its own need not decompress the batch again.
    ///
    /// # Errors
    /// Returns the first violation. After a [`ProducedProblem::MaxTimestamp`], `visit` has still seen every record.
    ///
    /// [`ProducedProblem::MaxTimestamp`]: crate::ProducedProblem::MaxTimestamp
    pub fn validate_produced_with(
        &self,
        limit: DecompressLimit,
        rules: RecordRules,
        visit: &mut crate::RecordVisitor<'_>,
    ) -> Result<(), BatchError> {
        crate::validate::produced(self, limit, rules, |index, record| visit(index, record.key, record.value))
    }

    /// Like [`validate_produced_with`](Self::validate_produced_with), for rules that also need a record's headers.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn validate_produced_with_headers(
        &self,
        limit: DecompressLimit,
        rules: RecordRules,
        visit: &mut crate::RawRecordVisitor<'_>,
    ) -> Result<(), BatchError> {
        crate::validate::produced(self, limit, rules, visit)
    }

    /// Returns a copy of this batch with a corrected max timestamp, to repair a [`ProducedProblem::MaxTimestamp`].
    ///
    /// [`ProducedProblem::MaxTimestamp`]: crate::ProducedProblem::MaxTimestamp
    #[must_use]
    pub fn with_max_timestamp(&self, max_timestamp_ms: i64) -> Self {
        let changed = StampedBatch::with_max_timestamp(&self.header, self.body(), max_timestamp_ms);
        Self { header: *changed.header(), bytes: changed.to_bytes() }
    }

    /// Stamps the batch with its base offset and leader epoch for appending to a log. An append time, if given, becomes
    /// the timestamp of every record.
    #[must_use]
    pub fn stamp(&self, base_offset: i64, leader_epoch: i32, append_time_ms: Option<i64>) -> StampedBatch {
        StampedBatch::new(&self.header, self.body(), base_offset, leader_epoch, append_time_ms)
    }
}
