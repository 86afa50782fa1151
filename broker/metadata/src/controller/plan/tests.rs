//! Tests of the controller's planner, with simulated time.

mod reachability;

use super::*;
use crate::DiskCondition;
use crate::explain;
use crate::{
    Heartbeat, LivenessOptions, Reason,
    testing::{Cluster, partition, set},
};
use cairn_base::ids::MetadataIndex;
use std::time::Duration;

fn at(ms: u64) -> Monotonic {
    Monotonic(Duration::from_millis(ms))
}

struct Fixture {
    cluster: Cluster,
    liveness: Liveness,
}

impl Fixture {
    fn new(brokers: u32) -> Self {
        let cluster = Cluster::with_brokers(brokers);
        Self { cluster, liveness: Liveness::new(LivenessOptions::default(), at(0)) }
    }

    fn heartbeat_from(&mut self, brokers: &[u32], ms: u64) {
        for broker in brokers {
            self.heartbeat_with_disk(*broker, DiskCondition::Healthy, ms);
        }
    }

    fn heartbeat_with_disk(&mut self, broker: u32, disk: DiskCondition, ms: u64) {
        let stream_id = u64::from(broker);
        let epoch = self.cluster.epoch(broker);
        let heartbeat = Heartbeat {
            broker: BrokerId(broker),
            epoch,
            applied: MetadataIndex(u64::MAX),
            disk,
            level_max: cairn_base::levels::FeatureLevel::FIRST,
            load: Default::default(),
        };
        self.liveness.record_heartbeat(stream_id, heartbeat, at(ms));
    }

    fn plan(&mut self, ms: u64) -> Vec<Command> {
        self.liveness.poll(&self.cluster.state, at(ms));
        plan(&self.cluster.state, &self.liveness, at(ms))
    }

    /// Applies planned commands until none remain, and returns the number of steps.
    fn converge(&mut self, ms: u64) -> usize {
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
    let mut fixture = Fixture::new(3);
    fixture.cluster.create_on(1, &[], &[1, 2, 3]);
    fixture.heartbeat_from(&[1, 2, 3], 0);
    assert_eq!(fixture.plan(100), []);
    fixture.liveness.record_disconnect(1, BrokerId(1), at(100));
    fixture.liveness.record_disconnect(2, BrokerId(2), at(100));
    assert_eq!(fixture.plan(349), []);
    let first = fixture.plan(350);
    assert!(matches!(first.as_slice(), [Command::FenceBroker { broker: BrokerId(1), .. }]), "{first:?}");
    assert_eq!(fixture.converge(350), 2);
    assert_eq!(fixture.cluster.record(1, 0).leader, Some(BrokerId(3)));
    fixture.heartbeat_from(&[1, 3], 800);
    let back = fixture.plan(800);
    assert!(matches!(back.as_slice(), [Command::UnfenceBroker { broker: BrokerId(1), .. }]), "{back:?}");
}

#[test]
fn broker_stays_fenced_until_it_applies_its_registration() {
    let mut fixture = Fixture::new(2);
    fixture.cluster.fence(2);
    fixture.heartbeat_from(&[1], 0);
    let broker = BrokerId(2);
    let epoch = fixture.cluster.epoch(2);
    let lagging = Heartbeat {
        broker,
        epoch,
        applied: MetadataIndex(epoch.get() - 1),
        disk: DiskCondition::Full,
        level_max: cairn_base::levels::FeatureLevel::FIRST,
        load: Default::default(),
    };
    fixture.liveness.record_heartbeat(7, lagging, at(0));
    let commands = fixture.plan(1);
    assert!(
        matches!(commands.as_slice(), [Command::ReportDisk { disk: DiskCondition::Full, .. }]),
        "{commands:?}"
    );
}

#[test]
fn preferred_leader_is_restored_after_stable_period() {
    let mut fixture = Fixture::new(3);
    fixture.cluster.create_on(1, &[], &[1, 2, 3]);
    fixture.cluster.fence(1);
    fixture.cluster.unfence(1);
    for topic_partition in [0, 1] {
        let record = fixture.cluster.record(1, topic_partition).clone();
        assert_eq!(record.leader, Some(BrokerId(2)));
    }
    fixture.cluster.change_isr(1, &[1, 2, 3]).expect("current");
    for ms in (0..5_000).step_by(500) {
        fixture.heartbeat_from(&[1, 2, 3], ms);
        assert_eq!(fixture.plan(ms), [], "at {ms}");
    }
    fixture.heartbeat_from(&[1, 2, 3], 5_000);
    let moves = fixture.plan(5_000);
    assert!(
        matches!(moves.as_slice(), [Command::MoveLeader { to: None, .. }]),
        "the other is not in sync: {moves:?}"
    );
    fixture.converge(5_000);
    assert_eq!(fixture.cluster.record(1, 0).leader, Some(BrokerId(1)));
}

#[test]
fn leadership_moves_off_full_disk_until_space_is_freed() {
    let mut fixture = Fixture::new(3);
    fixture.heartbeat_from(&[2, 3], 0);
    fixture.heartbeat_with_disk(1, DiskCondition::Full, 0);
    fixture.converge(0);
    fixture.cluster.create_on(1, &[], &[1, 2, 3]);
    assert_eq!(fixture.cluster.record(1, 0).leader, Some(BrokerId(1)), "the first one in sync");
    assert_eq!(fixture.converge(0), 1, "one step, and none back");
    assert_eq!(fixture.cluster.record(1, 0).leader, Some(BrokerId(2)));
    fixture.heartbeat_from(&[2, 3], 5_000);
    fixture.heartbeat_with_disk(1, DiskCondition::Full, 5_000);
    assert_eq!(fixture.plan(5_000), [], "the broker is stable but still full");
    fixture.heartbeat_from(&[1], 5_000);
    fixture.converge(5_000);
    assert_eq!(fixture.cluster.record(1, 0).leader, Some(BrokerId(1)));
    for broker in 1..=3 {
        fixture.heartbeat_with_disk(broker, DiskCondition::Full, 5_000);
    }
    assert_eq!(fixture.converge(5_000), 1, "all disks are full, so no leader is better");
}

#[test]
fn drain_limits_concurrent_reassignments() {
    let mut fixture = Fixture::new(4);
    for topic in 1..=40 {
        fixture.cluster.create_on(topic, &[], &[1, 2, 3]);
    }
    fixture.heartbeat_from(&[1, 2, 3, 4], 0);
    assert_eq!(fixture.converge(0), 0);
    let drain = Command::RetireBroker { broker: BrokerId(1), retiring: true };
    fixture.cluster.apply(drain).expect("known");
    assert_eq!(fixture.plan(0).len(), REASSIGNMENTS_MAX);
    assert_eq!(fixture.converge(0), 1, "and no more until those are done");
    assert_eq!(fixture.cluster.record(1, 0).target, set(&[4, 2, 3]));
    fixture.cluster.change_isr(1, &[1, 2, 3, 4]).expect("current");
    assert_eq!(fixture.cluster.record(1, 0).replicas, set(&[4, 2, 3]));
    assert_eq!(fixture.plan(0).len(), 1);
    let known = fixture.cluster.state.choose_replicas(partition(1, 0), &[BrokerId(2)], 1).expect("possible");
    assert_eq!(known, set(&[2]));
}

#[test]
fn rolling_replacement_keeps_leadership_balanced() {
    let mut fixture = Fixture::new(3);
    for topic in 1..=12 {
        fixture.cluster.create(topic, &[], 3).expect("valid");
    }
    for (new, old) in [(4, 1), (5, 2), (6, 3)] {
        let registration = fixture.cluster.registration(new);
        fixture.cluster.start(registration);
        fixture
            .cluster
            .apply(Command::RetireBroker { broker: BrokerId(old), retiring: true })
            .expect("known");
        let all: Vec<u32> = (1..=new).collect();
        for round in 0..40 {
            fixture.heartbeat_from(&all, round);
            if fixture.converge(round) == 0 {
                break;
            }
            for topic in 1..=12 {
                let record = fixture.cluster.record(topic, 0).clone();
                let isr: Vec<u32> = record.replicas.iter().map(BrokerId::get).collect();
                if !record.target.is_empty() {
                    fixture.cluster.change_isr(topic, &isr).expect("current");
                }
            }
        }
    }
    let leads = |broker: u32| {
        let first = |topic| fixture.cluster.record(topic, 0).replicas.iter().next();
        (1..=12).filter(|topic| first(*topic) == Some(BrokerId(broker))).count()
    };
    assert_eq!([4, 5, 6].map(leads).iter().sum::<usize>(), 12, "the old ones are empty");
    assert!([4, 5, 6].map(leads).iter().all(|leads| (2..=6).contains(leads)), "{:?}", [4, 5, 6].map(leads));
}

#[test]
fn single_broker_gets_no_commands() {
    let mut fixture = Fixture::new(1);
    fixture.cluster.create(1, &[], 1).expect("valid");
    assert_eq!(fixture.plan(0), []);
    assert_eq!(fixture.plan(1_000_000), []);
}

#[test]
fn draining_lost_target_broker_redirects_reassignments() {
    let mut fixture = Fixture::new(4);
    for topic in 1..=40 {
        fixture.cluster.create_on(topic, &[], &[1, 2, 3]);
    }
    let drain = |broker| Command::RetireBroker { broker: BrokerId(broker), retiring: true };
    fixture.heartbeat_from(&[1, 2, 3, 4], 0);
    fixture.cluster.apply(drain(1)).expect("known");
    fixture.converge(0);
    fixture.liveness.record_disconnect(4, BrokerId(4), at(0));
    fixture.cluster.fence(4);
    let registration = fixture.cluster.registration(5);
    fixture.cluster.start(registration);
    fixture.heartbeat_from(&[1, 2, 3, 5], 1);
    assert_eq!(
        fixture.plan(1).len(),
        REASSIGNMENTS_MAX,
        "reassignments to the lost broker do not block others"
    );
    fixture.cluster.apply(drain(4)).expect("known");
    fixture.converge(1);
    let state = &fixture.cluster.state;
    let targets: Vec<_> = partitions(state).map(|(_, record, _)| &record.target).collect();
    assert!(targets.iter().all(|target| !target.contains(BrokerId(4))), "{targets:?}");
    assert!(targets.iter().filter(|target| target.contains(BrokerId(5))).count() >= REASSIGNMENTS_MAX);
}

#[test]
fn reassignments_without_copying_do_not_block_drain() {
    let mut fixture = Fixture::new(3);
    for topic in 1..=40 {
        fixture.cluster.create_on(topic, &[], &[1, 2, 3]);
    }
    fixture.cluster.fence(2);
    for (topic, index) in (1..=40).flat_map(|topic| [(topic, 0), (topic, 1)]) {
        let partition_epoch = fixture.cluster.record(topic, index).partition_epoch;
        let fewer = Command::ReassignPartition {
            partition: partition(topic, index),
            partition_epoch,
            replicas: set(&[1, 2]),
        };
        fixture.cluster.apply(fewer).expect("current");
    }
    assert_eq!(fixture.cluster.record(1, 0).target, set(&[1, 2]), "two must be in sync, and one is gone");
    fixture.heartbeat_from(&[1, 3], 0);
    fixture.cluster.apply(Command::RetireBroker { broker: BrokerId(2), retiring: true }).expect("known");
    fixture.converge(0);
    let replicas: Vec<_> =
        partitions(&fixture.cluster.state).map(|(_, record, _)| &record.replicas).collect();
    assert!(replicas.iter().all(|replicas| **replicas == set(&[1, 3])), "{replicas:?}");
}

#[test]
fn leaderless_reassignments_do_not_block_drain() {
    let mut fixture = Fixture::new(4);
    fixture.cluster.create_on(50, &[], &[1]);
    for topic in 1..=20 {
        fixture.cluster.create_on(topic, &[], &[2]);
    }
    for (topic, index) in (1..=20).flat_map(|topic| [(topic, 0), (topic, 1)]) {
        let partition_epoch = fixture.cluster.record(topic, index).partition_epoch;
        let reassign = Command::ReassignPartition {
            partition: partition(topic, index),
            partition_epoch,
            replicas: set(&[3]),
        };
        fixture.cluster.apply(reassign).expect("current");
    }
    fixture.cluster.fence(2);
    assert_eq!(fixture.cluster.record(1, 0).leader, None);
    fixture.heartbeat_from(&[1, 3, 4], 0);
    fixture.cluster.apply(Command::RetireBroker { broker: BrokerId(1), retiring: true }).expect("known");
    fixture.converge(0);
    assert!(!fixture.cluster.record(50, 0).target.is_empty(), "the drain proceeds anyway");
}

#[test]
fn unclean_election_of_target_completes_reassignment() {
    let mut fixture = Fixture::new(3);
    fixture.cluster.create_on(1, &[], &[3]);
    fixture.heartbeat_from(&[1, 2], 0);
    fixture.cluster.fence(3);
    fixture.cluster.apply(Command::RetireBroker { broker: BrokerId(3), retiring: true }).expect("known");
    assert_eq!(fixture.converge(0), 0, "there is no replica to copy from");
    let partition_epoch = fixture.cluster.record(1, 0).partition_epoch;
    let moved =
        Command::ReassignPartition { partition: partition(1, 0), partition_epoch, replicas: set(&[1]) };
    fixture.cluster.apply(moved).expect("current");
    assert_eq!(fixture.converge(0), 0, "it still waits for a leader");
    let elected = Command::ElectUnclean {
        partition: partition(1, 0),
        partition_epoch: fixture.cluster.record(1, 0).partition_epoch,
        replica: BrokerId(1),
        accept_data_loss: true,
    };
    fixture.cluster.apply(elected).expect("the partition has no leader");
    assert_eq!(fixture.converge(0), 1);
    let record = fixture.cluster.record(1, 0);
    assert_eq!((record.leader, &record.replicas), (Some(BrokerId(1)), &set(&[1])), "{record:?}");
}

#[test]
fn replicas_are_not_moved_to_full_disk() {
    let mut fixture = Fixture::new(4);
    fixture.cluster.create_on(1, &[], &[1, 2, 3]);
    fixture.heartbeat_from(&[1, 2, 3], 0);
    fixture.heartbeat_with_disk(4, DiskCondition::Full, 0);
    fixture.converge(0);
    fixture.cluster.apply(Command::RetireBroker { broker: BrokerId(3), retiring: true }).expect("known");
    assert_eq!(fixture.plan(0), []);
    let reasons = explain(&fixture.cluster.state, partition(1, 0));
    assert!(reasons.contains(&Reason::NoDrainTarget { broker: BrokerId(3) }), "{reasons:?}");
    fixture.heartbeat_from(&[4], 1);
    fixture.converge(1);
    assert_eq!(fixture.cluster.record(1, 0).target, set(&[1, 2, 4]));
}

#[test]
fn internal_partition_gets_more_replicas_unless_its_leader_is_corrupt() {
    for is_corrupt in [false, true] {
        let mut fixture = Fixture::new(3);
        let create = Command::CreateTopic {
            topic: crate::testing::topic_id(1),
            name: "internal".into(),
            partitions: 1,
            replication_factor: 0,
            assignment: vec![set(&[1])],
            configs: crate::testing::map(&[]),
            internal: true,
        };
        fixture.cluster.apply(create).expect("created");
        if is_corrupt {
            let report = Command::ReportFitness {
                partition: partition(1, 0),
                broker: BrokerId(1),
                broker_epoch: fixture.cluster.epoch(1),
                partition_epoch: fixture.cluster.record(1, 0).partition_epoch,
                fitness: crate::ReplicaHealth::Damaged,
            };
            fixture.cluster.apply(report).expect("current");
        }
        fixture.heartbeat_from(&[1, 2, 3], 0);
        fixture.converge(0);
        let record = fixture.cluster.record(1, 0);
        assert_eq!((record.leader, record.target.is_empty()), (Some(BrokerId(1)), is_corrupt));
    }
}

#[test]
fn unclean_election_needs_the_setting_and_a_replica_that_stayed_connected() {
    let mut fixture = Fixture::new(2);
    let brokers = fixture.cluster.state.registrations().collect();
    let level = cairn_base::levels::FeatureLevel(2);
    fixture.cluster.apply(Command::RaiseLevel { level, brokers }).expect("accepted");
    let one_replica_suffices = ("min.insync.replicas", "1");
    fixture.cluster.create_on(
        1,
        &[one_replica_suffices, ("unclean.leader.election.enable", "true")],
        &[1, 2],
    );
    fixture.cluster.create_on(2, &[one_replica_suffices], &[1, 2]);
    // Broker 2 misses records, and returns only after broker 1 has failed.
    fixture.cluster.fence(2);
    fixture.cluster.fence(1);
    fixture.cluster.unfence(2);
    for ms in (0..5_000).step_by(100) {
        fixture.heartbeat_from(&[2], ms);
        assert_eq!(fixture.plan(ms), [], "after {ms} ms, broker 1 may still be starting");
    }
    fixture.heartbeat_from(&[2], 5_000);
    for command in fixture.plan(5_000) {
        fixture.cluster.apply(command).expect("accepted");
    }
    let elected = fixture.cluster.record(1, 0);
    assert_eq!((elected.leader, elected.loss_events.len()), (Some(BrokerId(2)), 1));
    assert_eq!(fixture.cluster.record(2, 0).leader, None, "this topic waits for its complete replica");
    assert_eq!(fixture.plan(5_100), []);
}
