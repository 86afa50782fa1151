//! Encodes batches. A batch is encoded once, outside any lock, and every attempt sends the same bytes. It is re-encoded
//! from those bytes only after an identity change or a partial rejection.

use super::{BatchOutcome, window::Identity};
use crate::{batcher::PendingBatch, config::DECOMPRESSED_BATCH_BYTES_MAX};
use bytes::Bytes;
use cairn_proto::record::{
    Batch, BatchBuilder, BatchError, BatchHeader, BatchOptions, DecompressLimit, HEADER_BYTES, Header,
    NO_PRODUCER_EPOCH, NO_PRODUCER_ID, crc32c,
};
use std::{mem, sync::Arc, time::Instant};

/// The producer identity and base sequence to encode in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) identity: Option<Identity>,
    pub(crate) sequence: i32,
}

/// A batch that has been assigned a sequence number.
#[derive(Debug)]
pub(crate) struct InFlight {
    pub(crate) outcome: Arc<BatchOutcome>,
    pub(crate) opened_at: Instant,
    pub(crate) reserved_bytes: usize,
    pub(crate) number: u64,
    /// The number of times that the batch was sent.
    pub(crate) attempts: u32,
    encoding: Encoding,
}

#[derive(Debug)]
enum Encoding {
    Builder(Box<BatchBuilder>),
    /// A task is encoding the batch outside the lock.
    Busy,
    Bytes(Bytes, Stamp),
    /// The encoded batch and the indexes of the records to omit when it is resent.
    Filtered(Bytes, Vec<i32>),
}

/// Encoding work to run outside the lock before the batch can be sent.
#[derive(Debug)]
pub(crate) enum EncodeJob {
    Encode(Box<BatchBuilder>, Stamp),
    Restamp(Bytes, Stamp),
    Omit(Bytes, Vec<i32>, Stamp),
}

/// Whether a batch can be sent.
#[derive(Debug)]
pub(crate) enum Prepared {
    Bytes(Bytes),
    Work(EncodeJob),
    Busy,
}

impl InFlight {
    pub(crate) fn new(batch: PendingBatch) -> Self {
        Self {
            outcome: batch.outcome,
            opened_at: batch.opened_at,
            reserved_bytes: batch.reserved_bytes,
            number: batch.number,
            attempts: 0,
            encoding: Encoding::Builder(Box::new(batch.builder)),
        }
    }

    /// Returns the bytes for this stamp, or the work that produces them.
    pub(crate) fn prepare(&mut self, stamp: Stamp) -> Prepared {
        if let Encoding::Bytes(bytes, known) = &self.encoding
            && *known == stamp
        {
            return Prepared::Bytes(bytes.clone());
        }
        match mem::replace(&mut self.encoding, Encoding::Busy) {
            Encoding::Builder(builder) => Prepared::Work(EncodeJob::Encode(builder, stamp)),
            Encoding::Bytes(bytes, _) => Prepared::Work(EncodeJob::Restamp(bytes, stamp)),
            Encoding::Filtered(bytes, records) => Prepared::Work(EncodeJob::Omit(bytes, records, stamp)),
            Encoding::Busy => Prepared::Busy,
        }
    }

    /// Marks records of a sent batch to be omitted when it is resent.
    pub(crate) fn omit_records(&mut self, records: Vec<i32>) {
        self.encoding = match mem::replace(&mut self.encoding, Encoding::Busy) {
            Encoding::Bytes(bytes, _) => Encoding::Filtered(bytes, records),
            // Not reached: a batch that was sent is encoded.
            other => other,
        };
    }

    /// Stores the result of the encoding work.
    pub(crate) fn set_encoded(&mut self, bytes: Bytes, stamp: Stamp) {
        self.encoding = Encoding::Bytes(bytes, stamp);
    }
}

impl EncodeJob {
    /// Encodes the batch.
    pub(crate) fn run(self) -> Result<(Bytes, Stamp), BatchError> {
        match self {
            Self::Encode(mut builder, stamp) => {
                if let Some(identity) = stamp.identity {
                    builder.set_producer(identity.producer_id, identity.epoch, stamp.sequence);
                }
                builder.finish_smallest().map(|bytes| (bytes, stamp))
            }
            Self::Restamp(bytes, stamp) => restamp(&bytes, stamp).map(|bytes| (bytes, stamp)),
            Self::Omit(bytes, records, stamp) => {
                Self::Encode(Box::new(omit_from_batch(bytes, &records)?), stamp).run()
            }
        }
    }
}

/// Returns a builder with the batch's records except those at the `omitted` indexes.
fn omit_from_batch(bytes: Bytes, omitted: &[i32]) -> Result<BatchBuilder, BatchError> {
    let batch = Batch::parse(bytes)?;
    let compression = batch.header().compression()?;
    let mut rest = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
    let limit = DecompressLimit { bytes_max: DECOMPRESSED_BATCH_BYTES_MAX };
    for (index, record) in (0..).zip(batch.records(limit)?) {
        let record = record?;
        if omitted.binary_search(&index).is_ok() {
            continue;
        }
        let headers: Vec<Header> = record.headers.iter().collect();
        let headers = headers.iter().map(|header| (&*header.key, header.value.as_deref()));
        rest.append_raw(record.timestamp_ms, record.key.as_deref(), record.value.as_deref(), headers)?;
    }
    Ok(rest)
}

/// Copies a batch with a different producer id, epoch and base sequence.
fn restamp(bytes: &Bytes, stamp: Stamp) -> Result<Bytes, BatchError> {
    const CHECKED_FROM: usize = 21;
    let mut header = BatchHeader::parse(bytes)?;
    header.producer_id = stamp.identity.map_or(NO_PRODUCER_ID, |identity| identity.producer_id);
    header.producer_epoch = stamp.identity.map_or(NO_PRODUCER_EPOCH, |identity| identity.epoch);
    header.base_sequence = stamp.sequence;
    let mut copy = bytes.to_vec();
    let put = |copy: &mut [u8], header: &BatchHeader| {
        if let Some(front) = copy.first_chunk_mut::<HEADER_BYTES>() {
            *front = header.encode();
        }
    };
    put(&mut copy, &header);
    header.crc = crc32c(copy.get(CHECKED_FROM..).unwrap_or_default());
    put(&mut copy, &header);
    Ok(Bytes::from(copy))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_proto::record::Compression;

    #[test]
    fn omitting_records_preserves_the_others() {
        let mut builder =
            BatchBuilder::new(BatchOptions { compression: Compression::Lz4, ..BatchOptions::default() });
        let value = [b'v'; 100];
        for timestamp_ms in 0..4 {
            builder
                .append(timestamp_ms, Some(b"k"), Some(&value), &[("h", None), ("h", Some(&value[..2]))])
                .unwrap();
        }
        let stamp = Stamp { identity: None, sequence: -1 };
        let (bytes, _) = EncodeJob::Encode(Box::new(builder), stamp).run().unwrap();
        let (rest, _) = EncodeJob::Omit(bytes.clone(), vec![0, 2], stamp).run().unwrap();
        let limit = DecompressLimit { bytes_max: 1_000 };
        let records = |bytes| {
            let batch = Batch::parse(bytes).unwrap();
            batch.validate_produced(limit).unwrap();
            assert_eq!(batch.header().compression(), Ok(Compression::Lz4));
            let records = batch.records(limit).unwrap().map(Result::unwrap);
            let fields =
                records.map(|record| (record.timestamp_ms, record.key, record.value, record.headers));
            fields.collect::<Vec<_>>()
        };
        let all = records(bytes);
        let rest = records(rest);
        assert_eq!(rest, [all[1].clone(), all[3].clone()]);
    }

    #[test]
    fn restamp_changes_only_producer_fields() {
        let identity = |producer_id, epoch| Some(Identity { producer_id, epoch, generation: 1 });
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(7, Some(b"k"), Some(b"v"), &[]).unwrap();
        let first = Stamp { identity: identity(5, 0), sequence: 40 };
        let (bytes, _) = EncodeJob::Encode(Box::new(builder), first).run().unwrap();
        let second = Stamp { identity: identity(6, 2), sequence: 0 };
        let (again, stamp) = EncodeJob::Restamp(bytes.clone(), second).run().unwrap();
        assert_eq!(stamp, second);
        let old = Batch::parse(bytes).unwrap();
        let new = Batch::parse(again).unwrap();
        new.validate_produced(DecompressLimit { bytes_max: 1_000 }).unwrap();
        assert_eq!(old.body(), new.body());
        let header = new.header();
        assert_eq!((header.producer_id, header.producer_epoch, header.base_sequence), (6, 2, 0));
        assert_eq!(header.base_timestamp_ms, old.header().base_timestamp_ms);
    }
}
