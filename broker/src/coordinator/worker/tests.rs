//! When offsets of unused groups and of deleted topics are forgotten. There is no partition to write to: whether something was
//! to be written shows in the refusals that come back.

use super::*;
use crate::{
    clock::Clock,
    coordinator::{groups::Place, record::CommittedOffset, shard::Then},
    disk::OsDisk,
    ids::{LeaderEpoch, TopicId},
    metadata::Topic,
    replication::{CommitDriver, Lanes, ReplicasOptions, ReplicasSetup},
};
use parking_lot::Mutex;
use uuid::Uuid;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Wall and monotonic time, each moved by hand.
struct Hands(Mutex<(Duration, Duration)>);

impl Hands {
    fn advance(&self, wall: Duration, monotonic: Duration) {
        let mut hands = self.0.lock();
        *hands = (hands.0 + wall, hands.1 + monotonic);
    }
}

impl Clock for Hands {
    fn wall_ms(&self) -> i64 {
        i64::try_from(self.0.lock().0.as_millis()).expect("a short test")
    }
    fn now(&self) -> Monotonic {
        Monotonic(self.0.lock().1)
    }
    fn sleep(&self, _: Duration) {}
}

/// A cluster with a topic of this name.
fn cluster_with(name: &str) -> ClusterState {
    let (id, name) = (TopicId(Uuid::from_u128(3)), name.to_string());
    let mut image = ClusterState::new();
    image.names.insert(name.clone(), id);
    let (configs, partitions) = (BTreeMap::new(), Default::default());
    let topic = Topic {
        id,
        name,
        internal: false,
        replication_factor: 1,
        configs,
        earlier_producers_below: Default::default(),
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
        lanes: Lanes::Inline,
    })
    .expect("it opens");
    let (_, images) = watch::channel(Arc::new(cluster_with("kept")));
    let (_, worker) = Coordinator::new(CoordinatorParts {
        broker: BrokerId(1),
        replicas,
        clock,
        images,
        on_written: Arc::new(|| ()),
        groups: GroupOptions::default(),
        retention: DAY * 7,
    });
    worker
}

/// A group that has read something and has no member now.
fn unused_group(now_ms: i64) -> Groups {
    let place: Place = ("topic".into(), 0);
    let committed = CommittedOffset {
        topic: TopicId(Uuid::from_u128(1)),
        offset: 5,
        leader_epoch: Some(1),
        metadata: String::new(),
        committed_ms: now_ms,
    };
    let mut groups = Groups::new(GroupOptions::default());
    groups.committed("idle", [(place, committed)].into(), now_ms);
    groups
}

/// Has the worker lead a partition of the internal topic, of which these groups were read so far.
fn lead(worker: &Worker, groups: Groups) -> Arc<Shard> {
    let partition = TopicPartition { topic: TopicId(Uuid::from_u128(2)), partition: PartitionIndex(0) };
    let shard = Shard::new(partition, LeaderEpoch(1), groups);
    worker.coordinator.inner.shards.write().led.insert(partition.partition, Arc::clone(&shard));
    shard
}

#[test]
fn a_clock_that_jumps_forward_forgets_no_offsets_before_their_time() {
    let directory = tempfile::tempdir().expect("a directory");
    let hands = Arc::new(Hands(Mutex::new((DAY * 20_000, Duration::ZERO))));
    let mut worker = worker(directory.path(), Arc::clone(&hands) as SharedClock);
    lead(&worker, unused_group(hands.wall_ms())).finish_loading(hands.now());
    let mut forgets = |wall, monotonic| {
        hands.advance(wall, monotonic);
        worker.expire();
        worker.outcomes.try_recv().is_ok()
    };
    assert!(!forgets(EXPIRE_EVERY, EXPIRE_EVERY), "it was used today");
    assert!(!forgets(DAY * 8, EXPIRE_EVERY), "ten minutes are no eight days");
    for _ in 0..7 {
        assert!(!forgets(EXPIRE_EVERY, EXPIRE_EVERY), "nor is an hour and a little more");
    }
    assert!(!forgets(DAY * 6, DAY * 6), "it was used less than a week ago");
    assert!(forgets(DAY, DAY), "it has been a week now");
}

/// Of a group that commits all the time, its oldest records are read first.
#[test]
fn groups_that_are_still_being_read_forget_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let hands = Arc::new(Hands(Mutex::new((DAY * 20_000, Duration::ZERO))));
    let mut worker = worker(directory.path(), Arc::clone(&hands) as SharedClock);
    let shard = lead(&worker, unused_group(hands.wall_ms()));
    hands.advance(DAY * 8, DAY * 8);
    worker.expire();
    assert!(worker.outcomes.try_recv().is_err(), "the rest may say that it is in use");
    shard.finish_loading(hands.now());
    worker.expire();
    assert!(worker.outcomes.try_recv().is_ok(), "that was all of it");
}

#[test]
fn offsets_of_deleted_topics_are_forgotten_and_others_are_not() {
    let directory = tempfile::tempdir().expect("a directory");
    let hands = Arc::new(Hands(Mutex::new((DAY * 20_000, Duration::ZERO))));
    let mut worker = worker(directory.path(), Arc::clone(&hands) as SharedClock);
    let mut groups = unused_group(hands.wall_ms());
    let committed = groups.offsets("idle").next().expect("an offset").1.clone();
    groups.committed("idle", [(("kept".to_string(), 0), committed)].into(), hands.wall_ms());
    let shard = lead(&worker, groups);
    worker.forget_deleted_topics();
    assert!(worker.outcomes.try_recv().is_err(), "not while they are being read");
    shard.finish_loading(hands.now());
    worker.forget_deleted_topics();
    let outcome = worker.outcomes.try_recv().expect("something is forgotten");
    let Then::ForgetOffsets { group, places, .. } = outcome.then else { panic!("more than offsets") };
    assert_eq!((group.as_str(), places), ("idle", vec![("topic".to_string(), 0)]));
    assert!(worker.outcomes.try_recv().is_err(), "and nothing else");
}
