//! Tests partitions on a real store in a real directory. The test steps the journal, so it controls what is synced and
//! when.

mod compacted;
mod fixture;
mod hung_disk;
mod read_failures;
mod retention;
mod schemas;
mod stats;
mod transactions;
mod validation;

use super::*;
use crate::{Acks, CommitDriver, DeleteRecordsError, Produced, ReplicasOptions};
use crate::{FetchWaker, OffsetQuery, Read, ReadRequest, Residency};
use bytes::Bytes;
use cairn_base::ids::LeaderEpoch;
use cairn_base::{
    clock::SystemClock,
    ids::{BrokerEpoch, BrokerId, ClusterId, DirectoryId, IncarnationId, PartitionIndex, TopicId},
};
use cairn_disk::OsDisk;
use cairn_metadata::{Endpoints, Registration};
use cairn_record::{Batch, BatchBuilder, BatchHeader, BatchOptions, Compression};
use fixture::{BROKER, Node, base_offset, batch, batch_of, error};
use std::{collections::BTreeMap, path::Path};
use uuid::Uuid;

#[test]
fn nothing_is_acknowledged_or_read_before_it_is_synced() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(5, &[]);
    let all = node.produce(partition, Acks::All, batch(&["a", "b"]));
    let leader = node.produce(partition, Acks::Leader, batch(&["c"]));
    let none = node.produce(partition, Acks::None, batch(&["d"]));
    assert_eq!((all.lock().len(), leader.lock().len()), (0, 0));
    assert_eq!(base_offset(&none), 3, "acks=0 waits for nothing");
    assert!(node.read(partition, 0).expect("readable").batches.is_empty());
    node.sync();
    assert_eq!((base_offset(&all), base_offset(&leader)), (0, 2));
    let read = node.read(partition, 0).expect("readable");
    assert_eq!((read.high_watermark, read.next_offset), (Offset(4), Offset(4)));
    let mut bytes = read.batches;
    let mut ends = Vec::new();
    while let Some(batch) = Batch::split_first(&mut bytes).expect("whole batches") {
        assert!(batch.crc_ok());
        assert_eq!(batch.header().leader_epoch, node.epoch(partition).get());
        ends.push(batch.header().base_offset);
    }
    assert_eq!(ends, [0, 2, 3]);
    assert!(matches!(node.read(partition, 5), Err(FetchError::OutOfRange { .. })));
    let status = node.replicas.describe(partition).expect("there");
    assert_eq!(
        (status.high_watermark, status.durable_end, status.log_end),
        (Offset(4), Offset(4), Offset(4))
    );
    assert!(status.problems.is_empty());
}

/// A label, and the partition's durable end at the time its batch was acknowledged.
type Seen = Arc<Mutex<Vec<(&'static str, Offset)>>>;

impl Node {
    fn produce_observed(&self, name: &'static str, partition: TopicPartition, acks: Acks, seen: &Seen) {
        let replicas = self.replicas.clone();
        let seen = Arc::clone(seen);
        let request = ProduceRequest { partition, leader_epoch: None, acks, batch: batch(&["x"]) };
        let done = move |response: Result<Produced, ProduceError>| {
            response.expect("acknowledged");
            seen.lock().push((name, replicas.describe(partition).expect("there").durable_end));
        };
        self.replicas.produce(request, Box::new(done));
    }
}

#[test]
fn async_is_acknowledged_before_the_sync_and_fsync_after_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let synced = node.create(5, &[]);
    let written = node.create(6, &[("durability", "async")]);
    let seen = Seen::default();
    node.produce_observed("fsync", synced, Acks::All, &seen);
    node.produce_observed("async", written, Acks::All, &seen);
    node.produce_observed("async, leader", written, Acks::Leader, &seen);
    assert_eq!(*seen.lock(), [], "not even written");
    assert!(node.replicas.step(), "one group has all three");
    let expected = [("async", Offset(0)), ("async, leader", Offset(0)), ("fsync", Offset(1))];
    assert_eq!(*seen.lock(), expected, "no async record was synced yet");
    assert_eq!(node.replicas.describe(written).expect("there").durable_end, Offset(2));
}

#[test]
fn durability_switch_applies_to_batches_in_flight() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(6, &[("durability", "async")]);
    let seen = Seen::default();
    node.produce_observed("sent as async", partition, Acks::All, &seen);
    node.alter(partition, "durability", "fsync");
    node.sync();
    node.produce_observed("fsync", partition, Acks::All, &seen);
    node.sync();
    node.alter(partition, "durability", "async");
    node.produce_observed("async", partition, Acks::All, &seen);
    node.sync();
    assert_eq!(*seen.lock(), [("sent as async", Offset(1)), ("fsync", Offset(2)), ("async", Offset(2))]);
}

#[test]
fn acknowledgements_arrive_once_and_in_order() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(5, &[]);
    let seen = Arc::new(Mutex::new(Vec::new()));
    for number in 0..50 {
        let seen = Arc::clone(&seen);
        let request = ProduceRequest { partition, leader_epoch: None, acks: Acks::All, batch: batch(&["x"]) };
        let done = move |response: Result<Produced, ProduceError>| {
            seen.lock().push((number, response.expect("acknowledged").base_offset.get()));
        };
        node.replicas.produce(request, Box::new(done));
        if number % 7 == 0 {
            node.sync();
        }
    }
    node.sync();
    assert_eq!(*seen.lock(), (0..50).map(|number| (number, number)).collect::<Vec<_>>());
}

#[test]
fn duplicate_gets_the_original_offset_once_that_is_committed() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(5, &[]);
    let sequenced = |sequence| batch_of(&["x", "y"], Some((7, 0, sequence)), 1000);
    let first = node.produce(partition, Acks::All, sequenced(0));
    let second = node.produce(partition, Acks::All, sequenced(2));
    let retry = node.produce(partition, Acks::All, sequenced(0));
    assert_eq!(retry.lock().len(), 0);
    node.sync();
    assert_eq!((base_offset(&first), base_offset(&second), base_offset(&retry)), (0, 2, 0));
    assert_eq!(base_offset(&node.produce(partition, Acks::All, sequenced(2))), 2, "committed already");
    let gap = error(&node.produce(partition, Acks::All, sequenced(9)));
    assert!(matches!(gap, ProduceError::OutOfOrderSequence { expected: 4, .. }), "{gap}");
    assert!(gap.nothing_appended());
}

#[test]
fn new_epoch_fails_parked_batches_as_unknown_and_fences_stale_clients() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(5, &[]);
    let before = node.epoch(partition);
    let parked = node.produce(partition, Acks::All, batch(&["x"]));
    node.register();
    assert!(node.epoch(partition) > before);
    let parked = error(&parked);
    assert!(matches!(parked, ProduceError::OutcomeUnknown(_)) && !parked.nothing_appended(), "{parked}");
    let request =
        ProduceRequest { partition, leader_epoch: Some(before), acks: Acks::All, batch: batch(&["x"]) };
    let fenced = error(&node.send(request));
    assert!(
        matches!(fenced, ProduceError::FencedLeaderEpoch { .. }) && fenced.nothing_appended(),
        "{fenced}"
    );
    node.propose(Command::FenceBroker {
        broker: BROKER,
        epoch: node.state.broker(BROKER).expect("there").epoch,
    });
    node.apply_images();
    assert!(matches!(error(&node.produce(partition, Acks::All, batch(&["x"]))), ProduceError::NotLeader));
    assert!(matches!(node.read(partition, 0), Err(FetchError::NotLeader)));
}

#[test]
fn restart_recovers_all_records_and_an_older_image_is_ignored() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(5, &[]);
    let old_image = node.state.clone();
    let response = node.produce(partition, Acks::All, batch(&["a", "b", "c"]));
    node.sync();
    assert_eq!(base_offset(&response), 0);
    let epoch = node.epoch(partition);
    let state = node.state.clone();
    node.replicas.close().expect("closed");
    assert!(matches!(error(&node.produce(partition, Acks::All, batch(&["d"]))), ProduceError::ShuttingDown));
    let node = Node::start(directory.path(), state);
    assert!(node.epoch(partition) > epoch);
    let read = node.read(partition, 0).expect("readable");
    assert_eq!(read.high_watermark, Offset(3));
    assert!(node.replicas.apply_image(&old_image).is_empty());
    assert_eq!(node.read(partition, 0).expect("readable").leader_epoch, node.epoch(partition));
    // The client read up to 3 in the old epoch. An epoch that never existed has no records.
    let request = |last_epoch: i32| ReadRequest {
        partition,
        offset: Offset(3),
        leader_epoch: None,
        last_epoch: Some(LeaderEpoch(last_epoch)),
        bytes_max: 1000,
        from_follower: false,
        isolation: crate::Isolation::ReadUncommitted,
    };
    node.replicas.read(&request(epoch.get()), Residency::MayBlock).expect("not truncated");
    let truncated = node.replicas.read(&request(node.epoch(partition).get() + 5), Residency::MayBlock);
    assert!(matches!(truncated, Err(FetchError::Truncated { .. })));
    node.replicas.close().expect("closed");
}

#[test]
fn missing_log_goes_offline_and_is_never_recreated() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(5, &[]);
    let state = node.state.clone();
    node.replicas.close().expect("closed");
    drop(node);
    let disk = OsDisk::shared();
    let data = directory.path().join("data");
    disk.rename(&data, &directory.path().join("lost")).expect("moved away");
    let node = Node::start(directory.path(), state);
    let offline = error(&node.produce(partition, Acks::All, batch(&["x"])));
    assert!(matches!(offline, ProduceError::Offline(_)), "{offline}");
    assert!(matches!(node.read(partition, 0), Err(FetchError::Offline(_))));
    let problems = node.replicas.describe(partition).expect("there").problems;
    assert!(problems[0].contains("is missing"), "{problems:?}");
}

#[test]
fn topic_is_deleted_by_a_deletion_record_but_not_by_absence() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let one = node.create(5, &[]);
    let two = node.create(6, &[]);
    let parked = node.produce(one, Acks::All, batch(&["x"]));
    node.sync();
    assert_eq!(base_offset(&parked), 0);
    node.propose(Command::DeleteTopic { topic: one.topic });
    node.apply_images();
    assert!(node.state.deleted.is_empty(), "confirmed once it was durable");
    assert!(matches!(error(&node.produce(one, Acks::All, batch(&["x"]))), ProduceError::UnknownPartition));
    assert!(node.replicas.describe(one).is_none());
    assert_eq!(node.replicas.inner.stores.first().log_ids().len(), 1);
    // An image that merely lacks the topic deletes nothing.
    let mut without = node.state.clone();
    without.topics.remove(&two.topic);
    without.index = without.index.next();
    node.replicas.apply_image(&without);
    assert_eq!(node.replicas.inner.stores.first().log_ids().len(), 1);
    node.produce(two, Acks::All, batch(&["x"]));
    node.sync();
    assert_eq!(node.read(two, 0).expect("still served").high_watermark, Offset(1));
}

#[test]
fn records_are_deleted_up_to_the_high_watermark_only() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(5, &[]);
    node.produce(partition, Acks::All, batch(&["a"]));
    node.produce(partition, Acks::All, batch(&["b"]));
    node.sync();
    node.produce(partition, Acks::All, batch(&["not synced"]));
    let delete = |before: Option<i64>| {
        let response = Arc::new(Mutex::new(None));
        let sink = Arc::clone(&response);
        let done = Box::new(move |result| *sink.lock() = Some(result));
        node.replicas.delete_records(partition, before.map(Offset), done);
        response.lock().take().expect("answered")
    };
    let beyond: Result<Offset, DeleteRecordsError> = delete(Some(3));
    let text = beyond.expect_err("beyond the high watermark").to_string();
    assert!(text.contains("0 to 2"), "{text}");
    assert_eq!(delete(Some(1)).expect("deleted"), Offset(1));
    assert_eq!(delete(Some(0)).expect("already"), Offset(1));
    assert!(matches!(node.read(partition, 0), Err(FetchError::OutOfRange { .. })));
    let earliest = node.replicas.list_offset(partition, OffsetQuery::Earliest, None).expect("known");
    assert_eq!(earliest.offset, Some(Offset(1)));
    assert!(node.read(partition, 1).expect("readable").next_offset > Offset(1));
}

#[test]
fn delete_records_is_rejected_for_a_compact_only_topic() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    for (number, policy) in [(5, "compact"), (6, "compact,delete")] {
        let partition = node.create(number, &[("cleanup.policy", policy)]);
        let response = Arc::new(Mutex::new(None));
        let sink = Arc::clone(&response);
        node.replicas.delete_records(partition, None, Box::new(move |result| *sink.lock() = Some(result)));
        let outcome = response.lock().take().expect("answered");
        let is_rejected = matches!(outcome, Err(DeleteRecordsError::CompactOnly));
        assert_eq!(is_rejected, policy == "compact", "{outcome:?}");
    }
}

#[derive(Default)]
struct WakeRecorder(Mutex<Vec<u64>>);

impl FetchWaker for WakeRecorder {
    fn wake(&self, token: u64) {
        self.0.lock().push(token);
    }
}

#[test]
fn fetch_at_the_end_is_woken_by_a_commit_or_topic_deletion() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(5, &[]);
    let woken = Arc::new(WakeRecorder::default());
    let waker: Arc<dyn FetchWaker> = Arc::clone(&woken) as _;
    assert!(node.replicas.wait_readable(partition, Offset(0), crate::Isolation::ReadUncommitted, &waker, 1));
    assert!(node.replicas.wait_readable(partition, Offset(0), crate::Isolation::ReadUncommitted, &waker, 2));
    node.replicas.cancel_wait(partition, &waker, 2);
    node.produce(partition, Acks::All, batch(&["x"]));
    assert!(woken.0.lock().is_empty(), "an uncommitted record is not readable");
    node.sync();
    assert_eq!(*woken.0.lock(), [1]);
    assert!(
        !node.replicas.wait_readable(partition, Offset(0), crate::Isolation::ReadUncommitted, &waker, 3),
        "readable already"
    );
    assert!(node.replicas.wait_readable(partition, Offset(1), crate::Isolation::ReadUncommitted, &waker, 4));
    node.propose(Command::DeleteTopic { topic: partition.topic });
    node.apply_images();
    assert_eq!(*woken.0.lock(), [1, 4]);
    assert!(!node.replicas.wait_readable(partition, Offset(1), crate::Isolation::ReadUncommitted, &waker, 5));
}

#[test]
fn partition_rejects_batches_until_its_log_is_confirmed() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let topic = TopicId(Uuid::from_u128(5));
    node.propose(Command::CreateTopic {
        assignment: Vec::new(),
        topic,
        name: "early".into(),
        partitions: 1,
        replication_factor: 1,
        configs: BTreeMap::new(),
        internal: false,
    });
    let partition = TopicPartition { topic, partition: PartitionIndex(0) };
    let applied = node.replicas.applied();
    let commands = node.replicas.apply_image(&node.state);
    assert!(matches!(commands.as_slice(), [Command::ConfirmLogs { .. }]), "{commands:?}");
    assert!(*applied.borrow() < node.state.index);
    assert!(matches!(error(&node.produce(partition, Acks::All, batch(&["x"]))), ProduceError::NotLeader));
    node.apply_images();
    assert_eq!(*applied.borrow(), node.state.index);
    let response = node.produce(partition, Acks::All, batch(&["x"]));
    node.sync();
    assert_eq!(base_offset(&response), 0);
}

#[test]
fn switch_to_fsync_is_confirmed_once_earlier_records_are_synced() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(directory.path(), ClusterState::new());
    let partition = node.create(5, &[("durability", "async")]);
    let parked = node.produce(partition, Acks::All, batch(&["x"]));
    let set = [("durability".to_string(), "fsync".to_string())].into();
    node.propose(Command::AlterTopic {
        assignment: Vec::new(),
        topic: partition.topic,
        partitions: None,
        set,
        reset: Vec::new(),
    });
    assert!(node.state.partition(partition).expect("there").fsync_unconfirmed.is_some());
    node.apply_images();
    assert_eq!(node.state.partition(partition).expect("there").fsync_unconfirmed, None);
    assert_eq!(base_offset(&parked), 0, "the switch synced it");
}
