//! Traffic counters and lookups of unread records.

use super::*;
use crate::{Unread, UnreadQuery};

#[test]
fn retried_batch_is_counted_once_and_its_sync_is_timed() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(5, &[]);
    let syncs_before = node.replicas.sync_stats().durations.count;
    let batch = batch_of(&["a", "b"], Some((7, 0, 0)), 1_000);
    node.produce(partition, Acks::All, batch.clone());
    node.produce(partition, Acks::All, batch.clone());
    node.sync();
    let traffic = node.replicas.topic_traffic()[&partition.topic];
    assert_eq!((traffic.produced_records, traffic.produced_bytes), (2, batch.len() as u64));
    assert_eq!(node.replicas.partition_traffic(), [(partition, traffic)]);
    assert_eq!(node.replicas.produced_records(), 2);
    assert!(node.replicas.sync_stats().durations.count > syncs_before);
}

#[test]
fn unread_returns_the_first_unread_timestamp_unless_the_caller_has_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(5, &[]);
    node.produce(partition, Acks::All, batch_of(&["a"], None, 1_000));
    node.produce(partition, Acks::All, batch_of(&["b"], None, 2_000));
    node.sync();
    let query = |offset, known| UnreadQuery { partition, offset: Offset(offset), known };
    let missing = TopicPartition { partition: PartitionIndex(9), ..partition };
    let queries = [
        query(0, None),
        query(1, Some(Offset(0))),
        query(1, Some(Offset(1))),
        query(2, None),
        UnreadQuery { partition: missing, ..query(0, None) },
    ];
    let results = node.replicas.unread(&queries);
    let arrived_ms = results[0].and_then(|first| first.arrived_ms);
    assert!(arrived_ms > Some(1_700_000_000_000), "the batches are new, whatever their timestamps");
    let found = |timestamp_ms: Option<i64>| {
        let arrived_ms = timestamp_ms.and(arrived_ms);
        Some(Unread { log_start: Offset(0), high_watermark: Offset(2), timestamp_ms, arrived_ms })
    };
    let expected = [found(Some(1_000)), found(Some(2_000)), found(None), found(None), None];
    assert_eq!(results, expected);
}

#[test]
fn unread_returns_the_timestamp_of_a_record_inside_a_batch() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(5, &[]);
    let mut builder = cairn_record::BatchBuilder::new(cairn_record::BatchOptions::default());
    for timestamp_ms in [3_000, 1_000, 9_000] {
        builder.append(timestamp_ms, None, Some(b"a"), &[]).expect("it fits");
    }
    node.produce(partition, Acks::All, builder.finish().expect("a batch"));
    node.sync();
    let queries = [0, 1, 2].map(|offset| UnreadQuery { partition, offset: Offset(offset), known: None });
    let results = node.replicas.unread(&queries).into_iter().flatten();
    assert_eq!(Vec::from_iter(results.filter_map(|unread| unread.timestamp_ms)), [3_000, 1_000, 9_000]);
}

#[test]
fn unread_stops_reading_at_its_budget_but_still_returns_offsets() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(5, &[]);
    node.produce(partition, Acks::All, batch_of(&[&"x".repeat(512 << 10)], None, 1_000));
    node.sync();
    let results = node.replicas.unread(&[UnreadQuery { partition, offset: Offset(0), known: None }; 100]);
    let results: Vec<Unread> = results.into_iter().map(|result| result.expect("led here")).collect();
    let read = results.iter().filter(|result| result.timestamp_ms.is_some()).count();
    assert!((32..=64).contains(&read), "{read} batches were read");
    assert!(results.iter().all(|result| result.high_watermark == Offset(1)));
}
