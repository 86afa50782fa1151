//! The body of the fuzz target for the formats.

use super::{
    index::{Chunk, Index},
    manifest::{Entry, EpochStart, Manifest, Page},
    names::{ObjectId, ObjectName},
};
use cairn_base::ids::{ClusterId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use cairn_replication::AbortedTransaction;
use uuid::Uuid;

/// Returns a valid object of each kind, to mutate.
pub fn samples() -> (Index, Page, Manifest) {
    let id = ObjectId { cluster: ClusterId(Uuid::from_u128(1)), epoch: LeaderEpoch(2), sequence: 3 };
    let partition = TopicPartition { topic: TopicId(Uuid::from_u128(4)), partition: PartitionIndex(5) };
    let [start, middle, end] = [10, 20, 30].map(Offset);
    let chunk = |start, end, position| Chunk { start, end, position, bytes: 70, max_timestamp_ms: 6, crc: 7 };
    let chunks = vec![chunk(start, middle, 0), chunk(middle, end, 70)];
    let aborted = vec![AbortedTransaction { producer_id: 8, first_offset: start, marker_offset: end }];
    let entry = |start, end| Entry {
        id,
        start,
        end,
        bytes: 140,
        index_bytes: 90,
        max_timestamp_ms: 6,
        last_append_ms: 9,
    };
    let pages = vec![entry(start, middle)];
    let objects = vec![entry(middle, end)];
    let epochs = vec![EpochStart { epoch: id.epoch, start }];
    (
        Index { start, end, chunks, aborted, producers: "snapshot".into() },
        Page { id, objects: pages.clone() },
        Manifest { partition, id, is_backup: false, start, end, epochs, pages, objects },
    )
}

/// Decodes `data` as every kind of object, also with its checksum corrected. Panics unless whatever decodes encodes to
/// the same bytes.
pub fn objects(data: &[u8]) {
    let framed = data.split_last_chunk::<4>().map_or(data, |(framed, _)| framed);
    let sealed = [framed, &crc32fast::hash(framed).to_le_bytes()].concat();
    for bytes in [data, &sealed] {
        if let Ok(index) = Index::decode(bytes) {
            assert_eq!(index.encode(), bytes);
        }
        if let Ok(page) = Page::decode(bytes) {
            assert_eq!(page.encode(), bytes);
        }
        if let Ok(manifest) = Manifest::decode(bytes) {
            assert_eq!(manifest.encode(), bytes);
            assert_eq!(manifest.pointer().is_empty(), manifest.objects.is_empty());
        }
    }
    if let Some(name) = str::from_utf8(data).ok().and_then(ObjectName::parse) {
        assert_eq!(name.to_string().as_bytes(), data);
    }
}
