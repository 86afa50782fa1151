//! Transaction markers: control batches whose one record ends a producer's transaction in a partition.
//!
//! ```text
//! key    version 0 (2), type: 0 abort, 1 commit (2)
//! value  version 0 (2), coordinator epoch (4), transaction number (8)
//! ```
//!
//! Sizes in parentheses are bytes. The transaction number is Cairn's addition to Kafka's layout; clients ignore it.

use crate::{
    Batch, BatchBuilder, BatchHeader, BatchOptions, Compression, HEADER_BYTES, NO_SEQUENCE,
    header::{CONTROL_BIT, TRANSACTIONAL_BIT},
    records::RawRecord,
    retain::assemble,
    varint::Reader,
};
use bytes::Buf as _;

/// The content of a transaction marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// Whether the transaction committed. Otherwise it aborted.
    pub commits: bool,
    /// The leader epoch of the coordinator that sent the marker, or -1 if the partition's leader wrote it by itself.
    pub coordinator_epoch: i32,
    /// Counts the transactions of a transactional id, from 1. 0 if the marker has no number.
    pub number: i64,
}

impl Marker {
    /// Returns the marker in a batch, or `None` if it holds none. `body` is what follows the header.
    #[must_use]
    pub fn parse(header: &BatchHeader, body: &[u8]) -> Option<Self> {
        if !header.is_control() || header.compression() != Ok(Compression::None) {
            return None;
        }
        let record = RawRecord::read(&mut Reader::new(body, 0)).ok()?;
        let commits = match record.key?.get(2..4)? {
            [0, 0] => false,
            [0, 1] => true,
            _ => return None,
        };
        let mut value = record.value.and_then(|value| value.get(2..)).unwrap_or_default();
        let coordinator_epoch = value.try_get_i32().unwrap_or(-1);
        Some(Self { commits, coordinator_epoch, number: value.try_get_i64().unwrap_or(0) })
    }

    /// Builds the control batch, with base offset 0.
    #[must_use]
    pub fn to_batch(self, producer_id: i64, producer_epoch: i16, timestamp_ms: i64) -> Batch {
        let key = [0, 0, 0, u8::from(self.commits)];
        let value = [&[0, 0][..], &self.coordinator_epoch.to_be_bytes(), &self.number.to_be_bytes()].concat();
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.set_producer(producer_id, producer_epoch, NO_SEQUENCE);
        let appended = builder.append(timestamp_ms, Some(&key), Some(&value), &[]);
        match appended.and_then(|_| builder.finish()).and_then(Batch::parse) {
            Ok(batch) => batch.with_attributes(TRANSACTIONAL_BIT | CONTROL_BIT),
            Err(error) => panic!("one small record fits a batch: {error}"),
        }
    }
}

impl Batch {
    /// Returns the marker in this batch, if it holds one.
    #[must_use]
    pub fn marker(&self) -> Option<Marker> {
        Marker::parse(self.header(), self.bytes().get(HEADER_BYTES..)?)
    }

    /// Returns the batch without the transactional and control attributes, so that it needs no marker.
    #[must_use]
    pub fn without_transaction(&self) -> Batch {
        self.with_attributes(self.header().attributes & !(TRANSACTIONAL_BIT | CONTROL_BIT))
    }

    fn with_attributes(&self, attributes: i16) -> Batch {
        if attributes == self.header().attributes {
            return self.clone();
        }
        assemble(BatchHeader { attributes, ..*self.header() }, self.bytes().to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marker_round_trips_and_a_plain_batch_holds_none() {
        for commits in [false, true] {
            let marker = Marker { commits, coordinator_epoch: 7, number: 1 << 40 };
            let batch = marker.to_batch(9, 3, 1000);
            let header = batch.header();
            assert!(batch.crc_ok() && header.is_control() && header.is_transactional());
            assert_eq!((header.producer_id, header.producer_epoch, header.base_sequence), (9, 3, -1));
            assert_eq!(batch.marker(), Some(marker));
            let plain = batch.without_transaction();
            assert!(plain.crc_ok() && !plain.header().is_transactional());
            assert_eq!((plain.marker(), batch.emptied().marker()), (None, None));
        }
    }
}
