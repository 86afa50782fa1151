//! Imports into a linked partition, and its promotion.

use super::*;
use crate::{ImportRequest, Imported, Isolation, LinkRejection};
use cairn_base::ids::ProducerId;
use cairn_record::{
    Arrival, Batch,
    import::{FOREIGN_PRODUCER_BIT, SourceBatches},
};

const LINK: &str = "old";
const SOURCE_PRODUCER: i64 = 7;

fn linked(configs: &[(&str, &str)]) -> (Cluster, TopicPartition) {
    let mut cluster = Cluster::start(3);
    cluster.state.feature_level = FeatureLevel::LATEST;
    let partition = cluster.create(5, 3, configs);
    cluster.propose(Command::LinkTopic { topic: partition.topic, link: LINK.into() }).unwrap();
    cluster.apply_images();
    cluster.run_until_idle();
    (cluster, partition)
}

fn promote(cluster: &mut Cluster, partition: TopicPartition) {
    cluster.propose(Command::PromoteTopic { topic: partition.topic, link: LINK.into() }).unwrap();
    cluster.apply_images();
}

fn stored(base_offset: i64, batch: Bytes) -> Bytes {
    Batch::parse(batch).unwrap().stamp(base_offset, 40, None).to_bytes()
}

/// The first record of a source's transaction.
fn transactional(offset: i64) -> Bytes {
    let options = BatchOptions { producer_epoch: 0, base_sequence: 0, ..BatchOptions::default() };
    let mut builder =
        BatchBuilder::new(BatchOptions { producer_id: SOURCE_PRODUCER, transactional: true, ..options });
    builder.append(1000, None, Some(b"open"), &[]).unwrap();
    stored(offset, builder.finish().unwrap())
}

fn import(
    cluster: &mut Cluster,
    partition: TopicPartition,
    expected_end: i64,
    log_start: i64,
    batches: &[Bytes],
) -> Result<Imported, ProduceError> {
    let source = SourceBatches::new(batches.concat().into(), Vec::new());
    import_source(cluster, partition, expected_end, log_start, source)
}

fn import_source(
    cluster: &mut Cluster,
    partition: TopicPartition,
    expected_end: i64,
    log_start: i64,
    source: SourceBatches,
) -> Result<Imported, ProduceError> {
    let request = ImportRequest {
        partition,
        leader_epoch: None,
        link: LINK.into(),
        expected_end: Offset(expected_end),
        log_start: Offset(log_start),
        source,
    };
    let response = Arc::new(Mutex::new(None));
    let sink = Arc::clone(&response);
    let done = move |result: Result<Imported, ProduceError>| *sink.lock() = Some(result);
    cluster.member(cluster.leader(partition)).replicas.import(request, Box::new(done));
    cluster.advance_time(Duration::from_millis(200));
    let result = response.lock().take();
    result.expect("a response")
}

fn apply_source_start(
    cluster: &mut Cluster,
    partition: TopicPartition,
    start: i64,
) -> Result<Offset, DeleteRecordsError> {
    let (sender, receiver) = std::sync::mpsc::channel();
    let done = move |result: Result<Offset, DeleteRecordsError>| drop(sender.send(result));
    cluster.leading(partition).apply_source_start(partition, LINK, Offset(start), Box::new(done));
    cluster.advance_time(Duration::from_millis(200));
    receiver.try_recv().expect("a result")
}

fn read_committed(cluster: &Cluster, partition: TopicPartition, offset: i64) -> Read {
    let request = ReadRequest {
        partition,
        offset: Offset(offset),
        leader_epoch: None,
        last_epoch: None,
        bytes_max: 1 << 20,
        from_follower: false,
        isolation: Isolation::ReadCommitted,
    };
    cluster.member(cluster.leader(partition)).replicas.read(&request, Residency::MayBlock).unwrap()
}

fn assert_equal_replicas(cluster: &Cluster, partition: TopicPartition) {
    for follower in cluster.followers(partition) {
        assert_eq!(cluster.bytes(follower, partition), cluster.bytes(cluster.leader(partition), partition));
    }
}

#[test]
fn import_keeps_offsets_on_all_replicas_and_applies_only_at_the_log_end() {
    let (mut cluster, partition) = linked(&[]);
    let batches = [stored(2, batch(&["a", "b"])), stored(1 << 40, batch(&["c"]))];
    let end = Offset((1 << 40) + 1);
    assert_eq!(
        import(&mut cluster, partition, 0, 0, &batches).unwrap(),
        Imported { end, is_deferred: false }
    );
    for expected in [-1, 0, end.get() + 1] {
        let conflict = import(&mut cluster, partition, expected, 0, &batches);
        assert!(matches!(conflict, Err(ProduceError::OffsetConflict { end: found, .. }) if found == end));
    }
    let rejected = cluster.produce(partition, Acks::All, batch(&["own"]));
    assert!(matches!(rejected.lock()[..], [Err(ProduceError::Link(LinkRejection::ReadOnly { .. }))]));
    assert_eq!(read_committed(&cluster, partition, 0).next_offset, end);
    assert_equal_replicas(&cluster, partition);
}

#[test]
fn source_start_beyond_the_end_drops_open_transactions_before_any_batch_follows() {
    let (mut cluster, partition) = linked(&[("cleanup.policy", "compact")]);
    import(&mut cluster, partition, 0, 0, &[transactional(0)]).unwrap();
    assert_eq!(read_committed(&cluster, partition, 0).last_stable_offset, Offset(0));
    let batches = [stored(99, batch(&["deleted", "a", "b"]))];
    for expected in [1, 100] {
        let deferred = import(&mut cluster, partition, expected, 100, &batches).unwrap();
        assert_eq!(deferred, Imported { end: Offset(100), is_deferred: true });
    }
    assert_eq!(apply_source_start(&mut cluster, partition, 100).unwrap(), Offset(100));
    assert_eq!(import(&mut cluster, partition, 100, 100, &batches).unwrap().end, Offset(102));
    let read = read_committed(&cluster, partition, 100);
    assert_eq!((read.log_start, read.next_offset), (Offset(100), Offset(102)));
    assert_equal_replicas(&cluster, partition);
}

#[test]
fn source_start_of_a_tiered_partition_passes_its_pointer_and_its_open_transaction() {
    let mut cluster = Cluster::start(3);
    cluster.add_store();
    let partition = cluster.create(5, 3, &[("remote.storage.enable", "true")]);
    cluster.commit(Command::LinkTopic { topic: partition.topic, link: LINK.into() });
    import(&mut cluster, partition, 0, 0, &[stored(0, batch(&["a", "b"])), transactional(2)]).unwrap();
    assert_eq!(cluster.upload(partition).end, Offset(2), "the upload stops at the open transaction");
    cluster.apply_images();

    let batches = [stored(100, batch(&["c"]))];
    let deferred = Imported { end: Offset(100), is_deferred: true };
    assert_eq!(import(&mut cluster, partition, 3, 100, &batches).unwrap(), deferred);
    let Err(DeleteRecordsError::Tiered { command, .. }) = apply_source_start(&mut cluster, partition, 100)
    else {
        panic!("the deletion bypassed the pointer");
    };
    cluster.commit(*command);
    let early = import(&mut cluster, partition, 100, 100, &batches).unwrap();
    assert_eq!(early, deferred, "the local logs still have the transaction");
    assert_eq!(apply_source_start(&mut cluster, partition, 100).unwrap(), Offset(100));
    assert_eq!(import(&mut cluster, partition, 100, 100, &batches).unwrap().end, Offset(101));
    for broker in 1..=3 {
        let status = cluster.status(broker, partition);
        assert_eq!([status.log_start, status.local_start], [Offset(100); 2]);
    }
    let backlog = cluster.leading(partition).backlog(partition, Offset(100)).unwrap();
    assert_eq!(backlog.end, Offset(101), "uploads continue");
    assert_equal_replicas(&cluster, partition);
}

#[test]
fn leader_below_the_minimum_isr_rejects_imports_and_still_deletes() {
    let (mut cluster, partition) = linked(&[("min.insync.replicas", "2")]);
    import(&mut cluster, partition, 0, 0, &[stored(0, batch(&["a", "b"]))]).unwrap();
    for follower in cluster.followers(partition) {
        cluster.kill(follower);
        cluster.fence(follower);
    }
    let rejected = import(&mut cluster, partition, 2, 100, &[]);
    assert!(matches!(rejected, Err(ProduceError::NotEnoughReplicas { .. })), "{rejected:?}");
    let unconfirmed = apply_source_start(&mut cluster, partition, 2);
    assert!(matches!(unconfirmed, Err(DeleteRecordsError::NotEnoughReplicas { .. })), "{unconfirmed:?}");
    assert_eq!(cluster.status(cluster.leader(partition), partition).local_start, Offset(2));
}

#[test]
fn next_leader_aborts_a_foreign_transaction_whose_marker_was_lost() {
    let (mut cluster, partition) = linked(&[("min.insync.replicas", "2")]);
    import(&mut cluster, partition, 0, 0, &[transactional(0)]).unwrap();
    let leader = cluster.leader(partition);
    assert!(cluster.member(leader).replicas.open_transactions().is_empty(), "no coordinator knows it");
    promote(&mut cluster, partition);
    assert_eq!(cluster.status(leader, partition).log_end, Offset(2));
    cluster.kill(leader);
    cluster.fence(leader);
    let own = cluster.produce(partition, Acks::All, sequenced(&["own"], Some((SOURCE_PRODUCER, 0, 0))));
    cluster.advance_time(Duration::from_millis(200));
    assert_eq!(base_offset(&own), 2, "the source's producer of the same number is another one");
    let foreign = SOURCE_PRODUCER | FOREIGN_PRODUCER_BIT;
    let read = read_committed(&cluster, partition, 0);
    assert_eq!((read.last_stable_offset, read.aborted[0].producer_id), (Offset(3), foreign));

    let late = import(&mut cluster, partition, 3, 0, &[stored(3, batch(&["late"]))]);
    assert!(matches!(late, Err(ProduceError::Link(LinkRejection::NotLinked))), "{late:?}");
    let forged = cluster.produce(partition, Acks::All, sequenced(&["forged"], Some((foreign, 0, 0))));
    assert!(matches!(forged.lock()[..], [Err(ProduceError::Invalid(_))]));
    assert!(
        ProducerId(FOREIGN_PRODUCER_BIT).is_foreign() && !ProducerId(FOREIGN_PRODUCER_BIT - 1).is_foreign()
    );
}

#[test]
fn every_replica_of_a_copy_keeps_the_age_that_the_source_shows() {
    const NOW_MS: i64 = 1_700_000_000_000;
    let days_ago = |days: i64| NOW_MS - days * 86_400_000;
    let reported = Arrival::new(0, days_ago(3), days_ago(3), NOW_MS);
    for (timestamp_ms, arrival, expected) in
        [(days_ago(6), Some(reported), [0, 1]), (days_ago(6), None, [1, 1]), (NOW_MS / 1000, None, [0, 0])]
    {
        let (mut cluster, partition) = linked(&[]);
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(timestamp_ms, None, Some(b"value"), &[]).unwrap();
        let mut source = SourceBatches::new(stored(0, builder.finish().unwrap()), Vec::new());
        source.arrival = arrival;
        import_source(&mut cluster, partition, 0, 0, source).unwrap();
        for broker in 1..=3 {
            assert_eq!(
                ages::older_than(&cluster, broker, partition, [5, 2]),
                expected,
                "{timestamp_ms} {arrival:?}"
            );
        }
    }
}
