//! Rewrites the offsets topic of a lost cluster for the cluster that restores it.

use crate::{
    record::{Key, decode_key, decode_offset, encode_offset},
    share::restored_record,
};
use bytes::Bytes;
use cairn_base::ids::{Offset, PartitionIndex, TopicPartition};
use cairn_record::{Batch, BatchBuilder, BatchError, BatchOptions, DecompressLimit};

/// Above anything that a coordinator writes.
const DECOMPRESS_LIMIT: DecompressLimit = DecompressLimit { bytes_max: 64 << 20 };

/// Returns the batch to restore in place of `batch`, if any. It has the same base offset and at most as many records.
///
/// * Each committed offset, and each delivery state of a share group, is capped at its partition's restored end. Otherwise
///   its group would skip new records.
/// * Leader epochs are removed, because a restored log can have other epochs.
/// * Members are dropped, so that no rebalance waits for their sessions.
/// * Each offset counts as committed at `now_ms`. Otherwise a group could expire before its members rejoin.
///
/// # Errors
/// The batch is malformed.
pub fn restored_offsets(
    batch: &Batch,
    now_ms: i64,
    restored_end: impl Fn(TopicPartition) -> Offset,
) -> Result<Option<Batch>, BatchError> {
    let header = batch.header();
    if header.is_control() {
        return Ok(Some(batch.clone()));
    }
    let compression = header.compression()?;
    let transactional = header.is_transactional();
    let mut builder =
        BatchBuilder::new(BatchOptions { compression, transactional, ..BatchOptions::default() });
    builder.set_producer(header.producer_id, header.producer_epoch, header.base_sequence);
    for record in batch.records(DECOMPRESS_LIMIT)? {
        let record = record?;
        let Some(key) = record.key else { continue };
        let value = if let Ok(Key::Offset { partition, .. }) = decode_key(&key) {
            record.value.map(|value| capped(&value, partition, now_ms, &restored_end).unwrap_or(value))
        } else if let Some(restored) = restored_record(&key, record.value.as_ref(), &restored_end) {
            restored.value
        } else {
            continue;
        };
        builder.append(record.timestamp_ms, Some(&key), value.as_deref(), &[])?;
    }
    if builder.is_empty() {
        return Ok(None);
    }
    let stamped = Batch::parse(builder.finish()?)?.stamp(header.base_offset, header.leader_epoch, None);
    Batch::parse(stamped.to_bytes()).map(Some)
}

fn capped(
    value: &Bytes,
    partition: i32,
    now_ms: i64,
    restored_end: impl Fn(TopicPartition) -> Offset,
) -> Option<Bytes> {
    let mut committed = decode_offset(value).ok()?;
    let partition = PartitionIndex(u32::try_from(partition).ok()?);
    let end = restored_end(TopicPartition { topic: committed.topic, partition });
    committed.offset = committed.offset.min(end.get());
    committed.leader_epoch = None;
    committed.committed_ms = now_ms;
    Some(encode_offset(&committed))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        batch::{Record, build_batch},
        record::{CommittedOffset, encode_key},
    };
    use cairn_base::ids::TopicId;

    fn commit(offset: Option<i64>, leader_epoch: Option<i32>) -> Record {
        let topic = TopicId(uuid::Uuid::from_u128(1));
        let committed =
            |offset| CommittedOffset { topic, offset, leader_epoch, metadata: "m".into(), committed_ms: 5 };
        let key = encode_key(&Key::Offset { group: "g".into(), topic: "t".into(), partition: 0 });
        Record { key, value: offset.map(|offset| encode_offset(&committed(offset))) }
    }

    fn batch(records: &[Record]) -> Batch {
        let options = BatchOptions {
            producer_id: 7,
            producer_epoch: 1,
            transactional: true,
            ..BatchOptions::default()
        };
        let batch = Batch::parse(build_batch(records, options, 5).unwrap()).unwrap();
        Batch::parse(batch.stamp(40, 2, None).to_bytes()).unwrap()
    }

    #[test]
    fn restore_restarts_the_retention_of_offsets() {
        let restored =
            restored_offsets(&batch(&[commit(Some(9), None)]), 77, |_| Offset(10)).unwrap().unwrap();
        let record = restored.records(DECOMPRESS_LIMIT).unwrap().next().unwrap().unwrap();
        assert_eq!(decode_offset(&record.value.unwrap()).unwrap().committed_ms, 77);
    }

    #[test]
    fn restore_caps_offsets_keeps_tombstones_and_drops_members() {
        let members =
            Record { key: encode_key(&Key::Group("g".into())), value: Some(Bytes::from_static(b"x")) };
        let queue = crate::share::ShareRecord::Group(Some(1)).encode("q");
        let deleted = commit(None, None);
        let source = [
            commit(Some(9), Some(3)),
            members.clone(),
            commit(Some(11), Some(3)),
            deleted.clone(),
            queue.clone(),
        ];
        let expected = [commit(Some(9), None), commit(Some(10), None), deleted, queue];
        assert_eq!(restored_offsets(&batch(&source), 5, |_| Offset(10)).unwrap(), Some(batch(&expected)));
        assert_eq!(restored_offsets(&batch(&[members]), 5, |_| Offset(10)).unwrap(), None);
    }
}
