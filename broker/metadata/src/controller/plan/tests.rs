//! Tests of the controller's planner, with simulated time.

use super::*;
use crate::explain;
use crate::{
    Heartbeat, LivenessOptions, Reason,
    testing::{Cluster, partition, set},
};
use cairn_base::ids::MetadataIndex;

fn at(ms: u64) -> Monotonic {
    Monotonic(Duration::from_millis(ms))
}

struct Scene {
    cluster: Cluster,
    liveness: Liveness,
}

impl Scene {
    fn new(brokers: u32) -> Self {
        let cluster = Cluster::with_brokers(brokers);
        Self { cluster, liveness: Liveness::new(LivenessOptions::default(), at(0)) }
    }

    fn heard(&mut self, brokers: &[u32], ms: u64) {
        for broker in brokers {
            self.heard_of_disk(*broker, DiskCondition::Healthy, ms);
        }
    }

    fn heard_of_disk(&mut self, broker: u32, disk: DiskCondition, ms: u64) {
        let (link, epoch) = (u64::from(broker), self.cluster.epoch(broker));
        let heartbeat = Heartbeat {
            broker: BrokerId(broker),
            epoch,
            applied: MetadataIndex(u64::MAX),
            disk,
            level_max: cairn_base::levels::FeatureLevel::FIRST,
        };
        self.liveness.heard(link, heartbeat, at(ms));
    }

    fn plan(&mut self, ms: u64) -> Vec<Command> {
        self.liveness.look(&self.cluster.state, at(ms));
        let commands = plan(&self.cluster.state, &self.liveness, at(ms));
        self.liveness.returns.note(&self.cluster.state, &commands, at(ms));
        commands
    }

    /// The first partition's leader resigns for lack of followers, then rejoins the ISR under the new leader.
    fn resign(&mut self) {
        let record = self.cluster.record(1, 0).clone();
        let broker = record.leader.expect("led");
        let resignation = Command::ResignLeadership {
            partition: partition(1, 0),
            broker,
            broker_epoch: self.cluster.epoch(broker.get()),
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
        };
        self.cluster.apply(resignation).expect("current");
        assert_ne!(self.cluster.record(1, 0).leader, Some(broker));
        self.cluster.change_isr(1, &[1, 2]).expect("current");
    }

    /// Applies planned commands until none remain, and returns the number of steps.
    fn settle(&mut self, ms: u64) -> usize {
        for step in 0..100 {
            let commands = self.plan(ms);
            if commands.is_empty() {
                return step;
            }
            for command in commands {
                self.cluster.apply(command.clone()).unwrap_or_else(|error| panic!("{command:?}: {error}"));
            }
        }
        panic!("the plan does not converge");
    }
}

#[test]
fn dead_brokers_are_fenced_one_at_a_time_and_unfenced_on_return() {
    let mut scene = Scene::new(3);
    scene.cluster.create_on(1, &[], &[1, 2, 3]);
    scene.heard(&[1, 2, 3], 0);
    assert_eq!(scene.plan(100), []);
    scene.liveness.dropped(1, BrokerId(1), at(100));
    scene.liveness.dropped(2, BrokerId(2), at(100));
    assert_eq!(scene.plan(349), []);
    let first = scene.plan(350);
    assert!(matches!(first.as_slice(), [Command::FenceBroker { broker: BrokerId(1), .. }]), "{first:?}");
    assert_eq!(scene.settle(350), 2);
    assert_eq!(scene.cluster.record(1, 0).leader, Some(BrokerId(3)));
    scene.heard(&[1, 3], 800);
    let back = scene.plan(800);
    assert!(matches!(back.as_slice(), [Command::UnfenceBroker { broker: BrokerId(1), .. }]), "{back:?}");
}

#[test]
fn broker_stays_fenced_until_it_applies_its_registration() {
    let mut scene = Scene::new(2);
    scene.cluster.fence(2);
    scene.heard(&[1], 0);
    let (broker, epoch) = (BrokerId(2), scene.cluster.epoch(2));
    let behind = Heartbeat {
        broker,
        epoch,
        applied: MetadataIndex(epoch.get() - 1),
        disk: DiskCondition::Full,
        level_max: cairn_base::levels::FeatureLevel::FIRST,
    };
    scene.liveness.heard(7, behind, at(0));
    let commands = scene.plan(1);
    assert!(
        matches!(commands.as_slice(), [Command::ReportDisk { disk: DiskCondition::Full, .. }]),
        "{commands:?}"
    );
}

#[test]
fn preferred_leader_is_restored_after_stable_period() {
    let mut scene = Scene::new(3);
    scene.cluster.create_on(1, &[], &[1, 2, 3]);
    scene.cluster.fence(1);
    scene.cluster.unfence(1);
    for topic_partition in [0, 1] {
        let record = scene.cluster.record(1, topic_partition).clone();
        assert_eq!(record.leader, Some(BrokerId(2)));
    }
    scene.cluster.change_isr(1, &[1, 2, 3]).expect("current");
    for ms in (0..5_000).step_by(500) {
        scene.heard(&[1, 2, 3], ms);
        assert_eq!(scene.plan(ms), [], "at {ms}");
    }
    scene.heard(&[1, 2, 3], 5_000);
    let moves = scene.plan(5_000);
    assert!(
        matches!(moves.as_slice(), [Command::MoveLeader { to: None, .. }]),
        "the other is not in sync: {moves:?}"
    );
    scene.settle(5_000);
    assert_eq!(scene.cluster.record(1, 0).leader, Some(BrokerId(1)));
}

#[test]
fn repeatedly_lost_preferred_leadership_backs_off() {
    let mut scene = Scene::new(2);
    scene.cluster.create_on(1, &[], &[1, 2]);
    scene.heard(&[1, 2], 0);
    scene.heard(&[1, 2], 5_000);
    scene.resign();
    assert_eq!(scene.settle(5_000), 1, "the first failure may be transient");
    assert_eq!(scene.cluster.record(1, 0).leader, Some(BrokerId(1)));
    scene.resign();
    for ms in [6_000, 35_000, 604_999] {
        scene.heard(&[1, 2], ms);
        assert_eq!(scene.plan(ms), [], "at {ms}");
    }
    scene.heard(&[1, 2], 605_000);
    assert_eq!(scene.settle(605_000), 1);
    scene.resign();
    // A reconnect clears the backoff, because the cause may have been the old connection.
    scene.liveness.dropped(1, BrokerId(1), at(606_000));
    scene.heard(&[1, 2], 606_100);
    scene.heard(&[1, 2], 611_100);
    assert_eq!(scene.settle(611_100), 1);
    assert_eq!(scene.cluster.record(1, 0).leader, Some(BrokerId(1)));
}

#[test]
fn leadership_moves_off_full_disk_until_space_is_freed() {
    let mut scene = Scene::new(3);
    scene.heard(&[2, 3], 0);
    scene.heard_of_disk(1, DiskCondition::Full, 0);
    scene.settle(0);
    scene.cluster.create_on(1, &[], &[1, 2, 3]);
    assert_eq!(scene.cluster.record(1, 0).leader, Some(BrokerId(1)), "the first one in sync");
    assert_eq!(scene.settle(0), 1, "one step, and none back");
    assert_eq!(scene.cluster.record(1, 0).leader, Some(BrokerId(2)));
    scene.heard(&[2, 3], 5_000);
    scene.heard_of_disk(1, DiskCondition::Full, 5_000);
    assert_eq!(scene.plan(5_000), [], "the broker is stable but still full");
    scene.heard(&[1], 5_000);
    scene.settle(5_000);
    assert_eq!(scene.cluster.record(1, 0).leader, Some(BrokerId(1)));
    for broker in 1..=3 {
        scene.heard_of_disk(broker, DiskCondition::Full, 5_000);
    }
    assert_eq!(scene.settle(5_000), 1, "all disks are full, so no leader is better");
}

#[test]
fn drain_limits_concurrent_reassignments() {
    let mut scene = Scene::new(4);
    for topic in 1..=40 {
        scene.cluster.create_on(topic, &[], &[1, 2, 3]);
    }
    scene.heard(&[1, 2, 3, 4], 0);
    assert_eq!(scene.settle(0), 0);
    let retire = Command::RetireBroker { broker: BrokerId(1), retiring: true };
    scene.cluster.apply(retire).expect("known");
    assert_eq!(scene.plan(0).len(), MOVING_MAX);
    assert_eq!(scene.settle(0), 1, "and no more until those are done");
    assert_eq!(scene.cluster.record(1, 0).target, set(&[4, 2, 3]));
    scene.cluster.change_isr(1, &[1, 2, 3, 4]).expect("current");
    assert_eq!(scene.cluster.record(1, 0).replicas, set(&[4, 2, 3]));
    assert_eq!(scene.plan(0).len(), 1);
    let known = scene.cluster.state.choose_replicas(partition(1, 0), &[BrokerId(2)], 1).expect("possible");
    assert_eq!(known, set(&[2]));
}

#[test]
fn rolling_replacement_keeps_leadership_balanced() {
    let mut scene = Scene::new(3);
    for topic in 1..=12 {
        scene.cluster.create(topic, &[], 3).expect("valid");
    }
    for (new, old) in [(4, 1), (5, 2), (6, 3)] {
        let registration = scene.cluster.registration(new);
        scene.cluster.start(registration);
        scene.cluster.apply(Command::RetireBroker { broker: BrokerId(old), retiring: true }).expect("known");
        let all: Vec<u32> = (1..=new).collect();
        for round in 0..40 {
            scene.heard(&all, round);
            if scene.settle(round) == 0 {
                break;
            }
            for topic in 1..=12 {
                let record = scene.cluster.record(topic, 0).clone();
                let isr: Vec<u32> = record.replicas.iter().map(BrokerId::get).collect();
                if !record.target.is_empty() {
                    scene.cluster.change_isr(topic, &isr).expect("current");
                }
            }
        }
    }
    let leads = |broker: u32| {
        let first = |topic| scene.cluster.record(topic, 0).replicas.iter().next();
        (1..=12).filter(|topic| first(*topic) == Some(BrokerId(broker))).count()
    };
    assert_eq!([4, 5, 6].map(leads).iter().sum::<usize>(), 12, "the old ones are empty");
    assert!([4, 5, 6].map(leads).iter().all(|leads| (2..=6).contains(leads)), "{:?}", [4, 5, 6].map(leads));
}

#[test]
fn single_broker_gets_no_commands() {
    let mut scene = Scene::new(1);
    scene.cluster.create(1, &[], 1).expect("valid");
    assert_eq!(scene.plan(0), []);
    assert_eq!(scene.plan(1_000_000), []);
}

#[test]
fn draining_lost_target_broker_redirects_reassignments() {
    let mut scene = Scene::new(4);
    for topic in 1..=40 {
        scene.cluster.create_on(topic, &[], &[1, 2, 3]);
    }
    let retire = |broker| Command::RetireBroker { broker: BrokerId(broker), retiring: true };
    scene.heard(&[1, 2, 3, 4], 0);
    scene.cluster.apply(retire(1)).expect("known");
    scene.settle(0);
    scene.liveness.dropped(4, BrokerId(4), at(0));
    scene.cluster.fence(4);
    let registration = scene.cluster.registration(5);
    scene.cluster.start(registration);
    scene.heard(&[1, 2, 3, 5], 1);
    assert_eq!(scene.plan(1).len(), MOVING_MAX, "reassignments to the lost broker do not block others");
    scene.cluster.apply(retire(4)).expect("known");
    scene.settle(1);
    let state = &scene.cluster.state;
    let targets: Vec<_> = partitions(state).map(|(_, record, _)| &record.target).collect();
    assert!(targets.iter().all(|target| !target.contains(BrokerId(4))), "{targets:?}");
    assert!(targets.iter().filter(|target| target.contains(BrokerId(5))).count() >= MOVING_MAX);
}

#[test]
fn reassignments_without_copying_do_not_block_drain() {
    let mut scene = Scene::new(3);
    for topic in 1..=40 {
        scene.cluster.create_on(topic, &[], &[1, 2, 3]);
    }
    scene.cluster.fence(2);
    for (topic, index) in (1..=40).flat_map(|topic| [(topic, 0), (topic, 1)]) {
        let partition_epoch = scene.cluster.record(topic, index).partition_epoch;
        let fewer = Command::ReassignPartition {
            partition: partition(topic, index),
            partition_epoch,
            replicas: set(&[1, 2]),
        };
        scene.cluster.apply(fewer).expect("current");
    }
    assert_eq!(scene.cluster.record(1, 0).target, set(&[1, 2]), "two must be in sync, and one is gone");
    scene.heard(&[1, 3], 0);
    scene.cluster.apply(Command::RetireBroker { broker: BrokerId(2), retiring: true }).expect("known");
    scene.settle(0);
    let replicas: Vec<_> = partitions(&scene.cluster.state).map(|(_, record, _)| &record.replicas).collect();
    assert!(replicas.iter().all(|replicas| **replicas == set(&[1, 3])), "{replicas:?}");
}

#[test]
fn leaderless_reassignments_do_not_block_drain() {
    let mut scene = Scene::new(4);
    scene.cluster.create_on(50, &[], &[1]);
    for topic in 1..=20 {
        scene.cluster.create_on(topic, &[], &[2]);
    }
    for (topic, index) in (1..=20).flat_map(|topic| [(topic, 0), (topic, 1)]) {
        let partition_epoch = scene.cluster.record(topic, index).partition_epoch;
        let away = Command::ReassignPartition {
            partition: partition(topic, index),
            partition_epoch,
            replicas: set(&[3]),
        };
        scene.cluster.apply(away).expect("current");
    }
    scene.cluster.fence(2);
    assert_eq!(scene.cluster.record(1, 0).leader, None);
    scene.heard(&[1, 3, 4], 0);
    scene.cluster.apply(Command::RetireBroker { broker: BrokerId(1), retiring: true }).expect("known");
    scene.settle(0);
    assert!(!scene.cluster.record(50, 0).target.is_empty(), "the drain proceeds anyway");
}

#[test]
fn unclean_election_of_target_completes_reassignment() {
    let mut scene = Scene::new(3);
    scene.cluster.create_on(1, &[], &[3]);
    scene.heard(&[1, 2], 0);
    scene.cluster.fence(3);
    scene.cluster.apply(Command::RetireBroker { broker: BrokerId(3), retiring: true }).expect("known");
    assert_eq!(scene.settle(0), 0, "there is no replica to copy from");
    let partition_epoch = scene.cluster.record(1, 0).partition_epoch;
    let moved =
        Command::ReassignPartition { partition: partition(1, 0), partition_epoch, replicas: set(&[1]) };
    scene.cluster.apply(moved).expect("current");
    assert_eq!(scene.settle(0), 0, "it still waits for a leader");
    let elected = Command::ElectUnclean {
        partition: partition(1, 0),
        partition_epoch: scene.cluster.record(1, 0).partition_epoch,
        replica: BrokerId(1),
        accept_data_loss: true,
    };
    scene.cluster.apply(elected).expect("the partition has no leader");
    assert_eq!(scene.settle(0), 1);
    let record = scene.cluster.record(1, 0);
    assert_eq!((record.leader, &record.replicas), (Some(BrokerId(1)), &set(&[1])), "{record:?}");
}

#[test]
fn replicas_are_not_moved_to_full_disk() {
    let mut scene = Scene::new(4);
    scene.cluster.create_on(1, &[], &[1, 2, 3]);
    scene.heard(&[1, 2, 3], 0);
    scene.heard_of_disk(4, DiskCondition::Full, 0);
    scene.settle(0);
    scene.cluster.apply(Command::RetireBroker { broker: BrokerId(3), retiring: true }).expect("known");
    assert_eq!(scene.plan(0), []);
    let said = explain(&scene.cluster.state, partition(1, 0));
    assert!(said.contains(&Reason::NowhereToGo { broker: BrokerId(3) }), "{said:?}");
    scene.heard(&[4], 1);
    scene.settle(1);
    assert_eq!(scene.cluster.record(1, 0).target, set(&[1, 2, 4]));
}
