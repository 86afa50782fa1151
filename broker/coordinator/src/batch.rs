//! Builds the record batch for a coordinator write. A group's state is one record that holds the metadata of all its
//! members. With many members and many topics it would exceed the batch size limit, but it repeats the same topic
//! names, so large batches are compressed.

use crate::blocking::run_sized;
use bytes::Bytes;
use cairn_record::{BatchBuilder, BatchError, BatchOptions, Compression};

/// Smaller writes are not compressed, because offset commits are frequent.
const COMPRESSED_FROM_BYTES: usize = 64 << 10;
/// Maximum bytes of keys and values in one write. Every coordinator must be able to decompress the batch when it loads
/// the partition, whatever limit its broker sets for producers.
pub(crate) const WRITE_BYTES_MAX: usize = 32 << 20;

/// A record to append to a coordinator's topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    /// The encoded key.
    pub(crate) key: Bytes,
    /// The key's new value, or `None` for a tombstone.
    pub(crate) value: Option<Bytes>,
}

/// Builds one batch from all the records.
///
/// # Errors
/// The records are too many or too large for one batch.
pub(crate) fn build_batch(
    records: &[Record],
    options: BatchOptions,
    now_ms: i64,
) -> Result<Bytes, BatchError> {
    let bytes_of = |record: &Record| record.key.len() + record.value.as_ref().map_or(0, Bytes::len);
    let bytes = records.iter().map(bytes_of).sum::<usize>();
    if bytes > WRITE_BYTES_MAX {
        return Err(BatchError::DecompressedTooLarge {
            compression: Compression::Zstd,
            bytes_max: WRITE_BYTES_MAX,
        });
    }
    let is_large = bytes >= COMPRESSED_FROM_BYTES;
    // Only zstd has a window large enough to match the previous member's metadata.
    let compression = if is_large { Compression::Zstd } else { Compression::None };
    let mut builder = BatchBuilder::new(BatchOptions { compression, ..options });
    for Record { key, value } in records {
        builder.append(now_ms, Some(key), value.as_deref(), &[])?;
    }
    run_sized(bytes, || builder.finish_smallest())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subscription::encode_subscription;
    use cairn_record::{Batch, DecompressLimit};

    #[test]
    fn write_that_a_coordinator_could_not_load_is_rejected() {
        let record = Record { key: Bytes::from_static(b"k"), value: Some(vec![0; WRITE_BYTES_MAX].into()) };
        assert!(matches!(
            build_batch(&[record], BatchOptions::default(), 0),
            Err(BatchError::DecompressedTooLarge { .. })
        ));
    }

    #[test]
    fn metadata_of_15_members_with_2000_topics_fits_one_batch() {
        let topics = (0..2000).map(|topic| format!("team-{topic:04}.orders-of-the-day.events.v1")).collect();
        let metadata = Bytes::from(encode_subscription(&topics).repeat(15));
        assert!(metadata.len() > 1 << 20, "{} bytes", metadata.len());
        let record = Record { key: Bytes::from_static(b"group"), value: Some(metadata.clone()) };
        let bytes = build_batch(&[record], BatchOptions::default(), 1000).expect("a batch");
        assert!(bytes.len() < 1 << 18, "{} bytes", bytes.len());
        let batch = Batch::parse(bytes).expect("intact");
        let mut records = batch.records(DecompressLimit { bytes_max: 2 << 20 }).expect("readable");
        assert_eq!(records.next().expect("a record").expect("intact").value, Some(metadata));
    }
}
