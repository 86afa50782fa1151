//! Expiry of the offsets of unused groups and deleted topics. The tests have no partition to write to, so they detect
//! an attempted write by its rejection.

mod many_groups;
mod retained_offsets;

use super::*;
use crate::{
    GroupOptions,
    group::Waiter,
    groups::{Groups, PartitionKey},
    native::{ConsumerHeartbeat, tests::cluster},
    partitioned::{Event, Machine as _},
    record::CommittedOffset,
    shard::{AfterWrite, Shard},
};
use cairn_base::{
    budget::Budgets,
    clock::{Clock, SharedClock},
    ids::{BrokerId, LeaderEpoch, PartitionIndex, TopicId, TopicPartition},
    testing::ManualClock,
};
use cairn_disk::OsDisk;
use cairn_metadata::{ClusterState, Topic};
use cairn_replication::{AppendWorkers, CommitDriver, Replicas, ReplicasOptions, ReplicasSetup};
use std::{collections::BTreeMap, time::Duration};
use tokio::sync::watch;
use uuid::Uuid;

const EXPIRE_EVERY: Duration = Duration::from_secs(600);
const DAY: Duration = Duration::from_secs(24 * 3600);
const DAY_MS: i64 = 24 * 3_600_000;

/// A cluster with a topic of this name.
fn cluster_with(name: &str) -> ClusterState {
    let id = TopicId(Uuid::from_u128(3));
    let name = name.to_string();
    let mut image = ClusterState::new();
    image.names.insert(name.clone(), id);
    let configs = BTreeMap::new();
    let partitions = Default::default();
    let topic = Topic {
        id,
        name,
        internal: false,
        replication_factor: 1,
        configs,
        defaults: Arc::default(),
        earlier_producers_below: Default::default(),
        link: None,
        partitions,
    };
    image.topics.insert(id, Arc::new(topic));
    image
}

fn worker(path: &std::path::Path, clock: SharedClock) -> Worker {
    let (replicas, _) = Replicas::open(ReplicasSetup {
        disk: OsDisk::shared(),
        path: path.join("data"),
        broker: BrokerId(1),
        options: ReplicasOptions::default(),
        clock: Arc::clone(&clock),
        driver: CommitDriver::Stepped,
        workers: AppendWorkers::Inline,
    })
    .expect("the replicas open");
    let (_, images) = watch::channel(Arc::new(cluster_with("topic")));
    let (_, worker) = Coordinator::new(CoordinatorParts {
        broker: BrokerId(1),
        replicas,
        clock,
        images,
        on_written: Arc::new(|| ()),
        groups: GroupOptions::default(),
        retention: DAY * 7,
        budgets: Budgets::new(1 << 20),
    });
    worker
}

/// Returns an empty group with one committed offset, in a deleted topic whose name is in use again.
fn unused_group(now_ms: i64) -> Groups {
    let key: PartitionKey = ("topic".into(), 0);
    let committed = CommittedOffset {
        topic: TopicId(Uuid::from_u128(1)),
        offset: 5,
        leader_epoch: Some(1),
        metadata: String::new(),
        committed_ms: now_ms,
    };
    let mut groups = Groups::new(GroupOptions::default());
    groups.on_committed("idle", [(key, committed)].into(), now_ms);
    groups
}

/// Gives the worker a shard that is still loading and has replayed these groups so far.
fn add_shard(worker: &Worker, groups: Groups) -> Arc<Shard> {
    let partition = TopicPartition { topic: TopicId(Uuid::from_u128(2)), partition: PartitionIndex(0) };
    let mut state = ShardState::new(&worker.0.context.options, partition.partition, LeaderEpoch(1));
    state.groups = groups;
    worker.0.add_shard(partition, state)
}

fn finish_loading(worker: &Worker, shard: &Arc<Shard>) {
    let mut state = shard.state.lock();
    state.finish_loading(shard, &worker.0.context);
    state.is_loaded = true;
}

#[test]
fn forward_clock_jump_does_not_expire_offsets_early() {
    let directory = tempfile::tempdir().expect("a directory");
    let clock = Arc::new(ManualClock::at(20_000 * DAY_MS));
    let mut worker = worker(directory.path(), Arc::clone(&clock) as SharedClock);
    finish_loading(&worker, &add_shard(&worker, unused_group(clock.wall_ms())));
    let mut expires = |elapsed| {
        clock.advance(elapsed);
        worker.0.expire();
        worker.0.events.try_recv().is_ok()
    };
    assert!(!expires(EXPIRE_EVERY), "the group was used today");
    clock.jump_wall(8 * DAY_MS);
    assert!(!expires(EXPIRE_EVERY), "the wall clock jumped 8 days in 10 minutes");
    for _ in 0..7 {
        assert!(!expires(EXPIRE_EVERY), "little more than an hour has passed");
    }
    assert!(!expires(DAY * 6), "the group was used less than a week ago");
    assert!(expires(DAY), "a week has passed");
}

/// Loading reads the oldest records first, so an active group can look unused until it finishes.
#[test]
fn groups_do_not_expire_while_loading() {
    let directory = tempfile::tempdir().expect("a directory");
    let clock = Arc::new(ManualClock::at(20_000 * DAY_MS));
    let mut worker = worker(directory.path(), Arc::clone(&clock) as SharedClock);
    let shard = add_shard(&worker, unused_group(clock.wall_ms()));
    clock.advance(DAY * 8);
    worker.0.expire();
    assert!(worker.0.events.try_recv().is_err(), "later records may show that the group is in use");
    finish_loading(&worker, &shard);
    worker.0.expire();
    assert!(worker.0.events.try_recv().is_ok(), "the group expires once loaded");
}

fn join_without_topics(groups: &mut Groups, group: &str) {
    let heartbeat = ConsumerHeartbeat { member_id: "m".into(), ..ConsumerHeartbeat::default() };
    let cluster = crate::native::Cluster { session_timeout: DAY * 100, ..cluster(&|_| None) };
    groups.consumer_heartbeat(group, Waiter(0), &heartbeat, &cluster, Default::default());
}

#[test]
fn group_does_not_expire_while_its_commit_is_in_flight() {
    check_commit_in_flight(|_| ());
}

#[test]
fn dropped_topic_does_not_expire_while_its_commit_is_in_flight() {
    check_commit_in_flight(|groups| join_without_topics(groups, "idle"));
}

fn check_commit_in_flight(prepare: impl FnOnce(&mut Groups)) {
    let directory = tempfile::tempdir().expect("a directory");
    let clock = Arc::new(ManualClock::at(20_000 * DAY_MS));
    let mut worker = worker(directory.path(), Arc::clone(&clock) as SharedClock);
    let mut groups = unused_group(clock.wall_ms());
    let offsets = groups.copy_offsets("idle", None);
    let records = groups.set_offsets("idle", &offsets).expect("the group is empty");
    prepare(&mut groups);
    let shard = add_shard(&worker, groups);
    finish_loading(&worker, &shard);
    worker.0.expire();
    clock.advance(DAY * 8);

    let _response = shard.commit(&mut shard.state.lock(), &worker.0.context, "idle", &records, offsets);
    // The commit stays in flight until the shard receives this result.
    let Ok(Event::Written(_, action, result)) = worker.0.events.try_recv() else {
        panic!("expected the result of the commit")
    };
    worker.0.expire();
    assert!(worker.0.events.try_recv().is_err(), "no tombstone follows the commit");

    shard.state.lock().on_written(&shard, &worker.0.context, action, result);
    worker.0.expire();
    assert!(worker.0.events.try_recv().is_ok(), "the group expires after the commit has failed");
}

#[test]
fn only_offsets_of_deleted_topics_are_removed() {
    let directory = tempfile::tempdir().expect("a directory");
    let clock = Arc::new(ManualClock::at(20_000 * DAY_MS));
    let mut worker = worker(directory.path(), Arc::clone(&clock) as SharedClock);
    let mut groups = unused_group(clock.wall_ms());
    let committed = groups.offsets("idle").next().expect("an offset").1.clone();
    groups.on_committed("idle", [(("deleted".to_string(), 0), committed)].into(), clock.wall_ms());
    let shard = add_shard(&worker, groups);
    worker.0.expire();
    assert!(worker.0.events.try_recv().is_err(), "nothing is deleted while loading");
    finish_loading(&worker, &shard);
    worker.0.expire();
    let outcome = worker.0.events.try_recv().expect("a deletion is written");
    let Event::Written(_, AfterWrite::DeleteOffsets { group, keys, .. }, _) = outcome else {
        panic!("expected an offset deletion")
    };
    assert_eq!((group.as_str(), keys), ("idle", vec![("deleted".to_string(), 0)]));
    assert!(worker.0.events.try_recv().is_err(), "no other write");
}
