//! Reads of a compacted log return records, and no batch that a client cannot get past.

use super::*;
use cairn_record::Retained;

/// Appends a batch of three records, of which compaction has left the first `kept`.
fn append_compacted(node: &Node, partition: TopicPartition, kept: i64) {
    let log = node.replicas.log(partition).expect("there");
    let sent = Batch::parse(batch(&["a", "b", "c"])).expect("a batch");
    let limit = DecompressLimit { bytes_max: 1000 };
    let rest = match sent.retain(limit, None, |record| record.offset < kept).expect("readable") {
        Retained::Whole => sent,
        Retained::Rewritten(rest) => rest,
        Retained::Nothing => sent.emptied(),
    };
    let stamped = rest.stamp(log.end().get(), node.epoch(partition).get(), None);
    log.append_as_follower(&Batch::parse(stamped.to_bytes()).expect("a batch")).expect("appended");
}

fn request(partition: TopicPartition, offset: i64, bytes_max: usize) -> ReadRequest {
    let offset = Offset(offset);
    ReadRequest {
        partition,
        offset,
        leader_epoch: None,
        last_epoch: None,
        bytes_max,
        from_follower: false,
        isolation: crate::Isolation::ReadUncommitted,
    }
}

/// Returns each batch's base offset and record count, and the next offset.
fn read_batches(node: &Node, request: &ReadRequest) -> (Vec<(i64, i32)>, i64) {
    let read = node.replicas.read(request, Residency::MayBlock).expect("readable");
    let mut rest = read.batches;
    let mut batches = Vec::new();
    while let Some(batch) = Batch::split_first(&mut rest).expect("whole batches") {
        batches.push((batch.header().base_offset, batch.header().record_count));
    }
    (batches, read.next_offset.get())
}

#[test]
fn read_skips_to_new_records_and_stops_before_an_empty_batch() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(5, &[("cleanup.policy", "compact")]);
    [0, 0, 1, 0, 3, 3, 0, 0].into_iter().for_each(|kept| append_compacted(&node, partition, kept));
    node.sync();
    for bytes_max in [1, 1 << 20] {
        let read = |offset| read_batches(&node, &request(partition, offset, bytes_max));
        assert_eq!(read(0), (vec![(6, 1)], 9), "two empty batches come first");
        assert_eq!(read(6), (vec![(6, 1)], 9));
        let further = if bytes_max == 1 { (vec![(12, 3)], 15) } else { (vec![(12, 3), (15, 3)], 18) };
        assert_eq!(read(7), further, "the batch that covers 7 has only record 6 left");
        assert_eq!(read(9), further);
        assert_eq!(read(18), (vec![(21, 0)], 24), "no records are left: the last batch leads to the end");
        assert_eq!(read(24), (vec![], 24));
    }
}

#[test]
fn skipping_many_empty_batches_needs_a_blocking_read() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(5, &[("cleanup.policy", "compact")]);
    (0..100).for_each(|_| append_compacted(&node, partition, 0));
    append_compacted(&node, partition, 3);
    node.sync();
    let one_by_one = request(partition, 0, 1);
    assert_eq!(read_batches(&node, &one_by_one), (vec![(300, 3)], 303));
    let at_once = node.replicas.read(&one_by_one, Residency::Required);
    assert!(matches!(at_once, Err(FetchError::WouldBlock)), "{at_once:?}");
}
