//! A batch stamped for a log: a new 61-byte header and the producer's unchanged body. The stamped batch has a valid
//! checksum if and only if the original had.

use crate::{
    BatchHeader, Crc32c, HEADER_BYTES, checksum,
    header::{APPEND_TIME_BIT, CRC_FROM},
};
use bytes::{Bytes, BytesMut};

/// A batch whose base offset, leader epoch and optional append time the leader has set. The body is not copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StampedBatch {
    header: BatchHeader,
    header_bytes: [u8; HEADER_BYTES],
    body: Bytes,
}

impl StampedBatch {
    pub(crate) fn new(
        sent: &BatchHeader,
        body: Bytes,
        base_offset: i64,
        leader_epoch: i32,
        append_time_ms: Option<i64>,
    ) -> Self {
        let mut header = BatchHeader { base_offset, leader_epoch, ..*sent };
        let mut header_bytes = header.encode();
        if let Some(append_time_ms) = append_time_ms {
            let old = header_bytes;
            header.attributes |= APPEND_TIME_BIT;
            header.max_timestamp_ms = append_time_ms;
            header_bytes = header.encode();
            header.crc =
                checksum::replace_prefix(header.crc, covered(&old), covered(&header_bytes), body.len());
            header_bytes = header.encode();
        }
        Self { header, header_bytes, body }
    }

    /// Returns the original batch with a different max timestamp in its header.
    pub(crate) fn with_max_timestamp(sent: &BatchHeader, body: Bytes, max_timestamp_ms: i64) -> Self {
        Self::with_header(sent, BatchHeader { max_timestamp_ms, ..*sent }, body)
    }

    /// Returns the batch `sent` with another header, whose checksum this sets.
    #[must_use]
    pub fn with_header(sent: &BatchHeader, mut header: BatchHeader, body: Bytes) -> Self {
        let old = sent.encode();
        let new = header.encode();
        header.crc = checksum::replace_prefix(sent.crc, covered(&old), covered(&new), body.len());
        Self { header, header_bytes: header.encode(), body }
    }

    /// Returns the stamped header.
    #[must_use]
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Returns the encoded 61-byte header.
    #[must_use]
    pub fn header_bytes(&self) -> &[u8; HEADER_BYTES] {
        &self.header_bytes
    }

    /// Returns the bytes after the header, as the producer sent them.
    #[must_use]
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// Returns the size of the whole batch in bytes.
    #[must_use]
    pub fn total_bytes(&self) -> usize {
        HEADER_BYTES.saturating_add(self.body.len())
    }

    /// Whether the checksum matches the bytes.
    #[must_use]
    pub fn crc_ok(&self) -> bool {
        let mut crc = Crc32c::new();
        crc.update(covered(&self.header_bytes));
        crc.update(&self.body);
        crc.finish() == self.header.crc
    }

    /// Copies the batch into one buffer. Hot paths should write the header and body separately instead.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(self.total_bytes());
        bytes.extend_from_slice(&self.header_bytes);
        bytes.extend_from_slice(&self.body);
        bytes.freeze()
    }
}

/// Returns the part of the header that the checksum covers.
fn covered(header_bytes: &[u8; HEADER_BYTES]) -> &[u8] {
    header_bytes.get(CRC_FROM..).unwrap_or_default()
}
