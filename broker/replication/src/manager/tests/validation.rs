//! Batch validation, and the effect of topic settings on a batch.

use super::*;

#[test]
fn invalid_batches_are_rejected_and_not_appended() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(5, &[("max.message.bytes", "1024")]);
    let unknown = TopicPartition { partition: PartitionIndex(1), ..partition };
    assert!(matches!(
        error(&node.produce(unknown, Acks::All, batch(&["x"]))),
        ProduceError::UnknownPartition
    ));
    let long = "x".repeat(2000);
    assert!(matches!(
        error(&node.produce(partition, Acks::All, batch(&[&long]))),
        ProduceError::TooLarge { .. }
    ));
    let mut damaged = batch(&["hello"]).to_vec();
    *damaged.last_mut().expect("bytes") ^= 1;
    assert!(matches!(error(&node.produce(partition, Acks::All, damaged.into())), ProduceError::Corrupt(_)));
    assert!(matches!(error(&node.produce(partition, Acks::All, Bytes::new())), ProduceError::Corrupt(_)));
    let ahead = SystemClock::shared().wall_ms() + 3_700_000;
    let ahead = error(&node.produce(partition, Acks::All, batch_of(&["x"], None, ahead)));
    assert!(matches!(ahead, ProduceError::InvalidTimestamp { .. }) && !ahead.retryable(), "{ahead}");
    let epoch = node.epoch(partition);
    let request = |leader_epoch: i32| ProduceRequest {
        partition,
        leader_epoch: Some(LeaderEpoch(leader_epoch)),
        acks: Acks::All,
        batch: batch(&["x"]),
    };
    let newer = error(&node.send(request(epoch.get() + 1)));
    assert!(matches!(newer, ProduceError::UnknownLeaderEpoch { .. }), "{newer}");
    assert_eq!(node.replicas.describe(partition).expect("there").log_end, Offset(0));
}

#[test]
fn rejection_lists_the_records_with_invalid_timestamps() {
    const HOUR_MS: i64 = 3_600_000;
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(5, &[("message.timestamp.before.max.ms", "3600000")]);
    let now_ms = SystemClock::shared().wall_ms();
    let rejected = |hours: &[i64]| {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        for hours in hours {
            builder.append(now_ms + hours * HOUR_MS, None, Some(b"x"), &[]).expect("it fits");
        }
        let batch = builder.finish().expect("a batch");
        error(&node.produce(partition, Acks::All, batch)).records().to_vec()
    };
    assert_eq!(rejected(&[0, 2, -2, 3]), [1, 3], "future timestamps are reported first, from the header");
    assert_eq!(rejected(&[0, -2, 0, 0, -3]), [1, 4], "then timestamps that are too old");
}

#[test]
fn batches_are_stored_with_the_topics_compression() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(5, &[("compression.type", "zstd")]);
    let text = "a cairn is a pile of stones; ".repeat(20);
    let done = node.produce(partition, Acks::All, batch(&[&text, &text]));
    node.sync();
    assert_eq!(base_offset(&done), 0);
    node.alter(partition, "compression.type", "uncompressed");
    let mut stored = node.read(partition, 0).expect("readable").batches;
    let packed = Batch::split_first(&mut stored).expect("whole").expect("a batch");
    assert!(packed.crc_ok() && packed.total_bytes() < text.len());
    assert_eq!(packed.header().compression(), Ok(Compression::Zstd));
    let sent = BatchHeader { base_offset: 0, leader_epoch: -1, ..*packed.header() };
    let again = Bytes::from([&sent.encode()[..], &packed.body()].concat());
    let done = node.produce(partition, Acks::All, again);
    node.sync();
    assert_eq!(base_offset(&done), 2);
    let plain = Batch::parse(node.read(partition, 2).expect("readable").batches).expect("a batch");
    assert_eq!((plain.header().compression(), plain.header().record_count), (Ok(Compression::None), 2));
    assert!(plain.total_bytes() > 2 * text.len());
}
