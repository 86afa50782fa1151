//! Tests of multi-broker commands: reassignments, drains, disk failures, power loss and unclean elections.

use super::*;
use crate::{
    Command, DiskCondition, Durability, LogEnd, LossCause, RecoveryState, Registration, TopicConfig, explain,
    model::command::Rules,
    testing::{Cluster, map, partition, set, topic_id},
};
use cairn_base::ids::{LeaderEpoch, Offset, PartitionEpoch};

const PARTITION: (u128, u32) = (1, 0);

fn current_epoch(cluster: &Cluster) -> PartitionEpoch {
    cluster.record(PARTITION.0, PARTITION.1).partition_epoch
}

fn reassign(cluster: &mut Cluster, to: &[u32]) -> Result<Outcome, Rejection> {
    let partition_epoch = current_epoch(cluster);
    cluster.apply(Command::ReassignPartition {
        partition: partition(1, 0),
        partition_epoch,
        replicas: set(to),
    })
}

#[test]
fn reassignment_completes_when_new_replicas_are_in_sync() {
    let mut cluster = Cluster::with_brokers(5);
    cluster.create_on(1, &[], &[1, 2, 3]);
    let before = cluster.record(1, 0).clone();
    reassign(&mut cluster, &[4, 2, 5]).expect("valid");
    let reassigning = cluster.record(1, 0).clone();
    assert_eq!((reassigning.replicas.clone(), reassigning.leader), (set(&[1, 2, 3, 4, 5]), before.leader));
    assert_eq!((reassigning.adding.clone(), reassigning.removing.clone()), (set(&[4, 5]), set(&[1, 3])));
    assert_eq!((reassigning.leader_epoch, reassigning.min_isr), (before.leader_epoch, 2));
    cluster.change_isr(1, &[1, 2, 3, 4]).expect("current");
    assert_eq!(cluster.record(1, 0).replicas.len(), 5, "one is still missing");
    cluster.change_isr(1, &[1, 2, 3, 4, 5]).expect("current");
    let done = cluster.record(1, 0).clone();
    assert_eq!((done.replicas, done.isr, done.leader), (set(&[4, 2, 5]), set(&[2, 4, 5]), Some(BrokerId(4))));
    assert!(done.adding.is_empty() && done.removing.is_empty() && done.target.is_empty());
    assert_eq!(done.leader_epoch, reassigning.leader_epoch.next());
}

#[test]
fn reassignment_can_be_cancelled_or_replaced() {
    let mut cluster = Cluster::with_brokers(5);
    cluster.create_on(1, &[], &[1, 2, 3]);
    let cancel = |cluster: &mut Cluster| {
        let partition_epoch = current_epoch(cluster);
        cluster.apply(Command::CancelReassignment { partition: partition(1, 0), partition_epoch })
    };
    assert!(matches!(cancel(&mut cluster), Err(Rejection::NoReassignment { .. })));
    reassign(&mut cluster, &[4, 5, 1]).expect("valid");
    cluster.change_isr(1, &[1, 4]).expect("current");
    assert!(matches!(cancel(&mut cluster), Err(Rejection::TooFewInSync { in_sync: 1, min_isr: 2, .. })));
    assert!(matches!(reassign(&mut cluster, &[1, 5]), Err(Rejection::TooFewInSync { .. })));
    cluster.change_isr(1, &[1, 2, 4]).expect("current");
    cancel(&mut cluster).expect("two are left");
    let record = cluster.record(1, 0).clone();
    assert_eq!((record.replicas, record.isr), (set(&[1, 2, 3]), set(&[1, 2])));
    reassign(&mut cluster, &[2, 1, 3]).expect("another order");
    assert_eq!(
        (cluster.record(1, 0).replicas.clone(), cluster.record(1, 0).target.clone()),
        (set(&[2, 1, 3]), set(&[]))
    );
    assert!(matches!(reassign(&mut cluster, &[9]), Err(Rejection::UnknownBroker { .. })));
    let stale = Command::ReassignPartition {
        partition: partition(1, 0),
        partition_epoch: PartitionEpoch(0),
        replicas: set(&[1]),
    };
    assert!(matches!(cluster.apply(stale), Err(Rejection::StalePartitionEpoch { .. })));
}

#[test]
fn corrupt_leader_can_become_the_sole_replica_from_level_6() {
    for (level, target, remaining) in
        [(5, &[1][..], &[1, 2, 3][..]), (6, &[1], &[1]), (6, &[1, 2], &[1, 2, 3])]
    {
        let mut cluster = Cluster::with_brokers(3);
        let brokers = cluster.state.registrations().collect();
        let level = cairn_base::levels::FeatureLevel(level);
        cluster.apply(Command::RaiseLevel { level, brokers }).expect("raised");
        cluster.create_on(1, &[], &[1, 2, 3]);
        cluster.fence(2);
        cluster.fence(3);
        let report = Command::ReportFitness {
            partition: partition(1, 0),
            broker: BrokerId(1),
            broker_epoch: cluster.epoch(1),
            partition_epoch: current_epoch(&cluster),
            fitness: crate::ReplicaHealth::Damaged,
        };
        cluster.apply(report).expect("current");
        reassign(&mut cluster, target).expect("valid");
        let record = cluster.record(1, 0);
        assert_eq!((&record.replicas, record.leader), (&set(remaining), Some(BrokerId(1))));
    }
}

#[test]
fn longest_log_of_a_dropped_replica_is_not_elected() {
    let mut cluster = Cluster::with_brokers(4);
    cluster.create_on(1, &[("min.insync.replicas", "2")], &[1, 2]);
    let partition = partition(1, 0);
    reassign(&mut cluster, &[1, 3, 4]).expect("valid");
    cluster.change_isr(1, &[1, 3]).expect("valid");
    cluster.fence(1);
    cluster.fence(3);
    for broker in [1, 3] {
        let suspect_logs = vec![cluster.record(1, 0).log];
        let registration = Registration { suspect_logs, ..cluster.registration(broker) };
        cluster.start(registration);
    }
    for (broker, end) in [(1, 5), (3, 9)] {
        let ends = vec![LogEnd {
            partition,
            leader_epoch: cluster.record(1, 0).leader_epoch,
            last_epoch: LeaderEpoch(0),
            end: Offset(end),
            suspect: false,
            history: None,
        }];
        let epoch = cluster.epoch(broker);
        cluster.apply(Command::ReportLogEnds { broker: BrokerId(broker), epoch, ends }).expect("current");
    }
    let partition_epoch = current_epoch(&cluster);
    cluster.apply(Command::CancelReassignment { partition, partition_epoch }).expect("current");
    let record = cluster.record(1, 0);
    assert_eq!((&record.replicas, record.leader), (&set(&[1, 2]), None));
}

#[test]
fn restarted_replica_that_completes_a_reassignment_leads_from_level_6() {
    for (level, leader) in [(5, None), (6, Some(BrokerId(2)))] {
        let level = cairn_base::levels::FeatureLevel(level);
        let mut cluster = Cluster::with_brokers(3);
        cluster.state.feature_level = level;
        cluster.create_on(1, &[("min.insync.replicas", "2")], &[1, 2, 3]);
        cluster.change_isr(1, &[1]).expect("valid");
        for broker in [2, 3] {
            let registration = Registration { level_max: Some(level), ..cluster.registration(broker) };
            cluster.start(registration);
        }
        reassign(&mut cluster, &[2, 3]).expect("valid");
        cluster.change_isr(1, &[1, 2, 3]).expect("valid");
        let record = cluster.record(1, 0);
        assert_eq!((record.leader, &record.isr), (leader, &set(&[2, 3])));
    }
}

#[test]
fn only_complete_replica_cannot_be_dropped() {
    let mut cluster = Cluster::with_brokers(3);
    cluster.create_on(1, &[], &[1]);
    reassign(&mut cluster, &[1, 2, 3]).expect("valid");
    cluster.change_isr(1, &[1, 2]).expect("current");
    cluster.fence(1);
    assert_eq!(cluster.record(1, 0).isr, set(&[2]), "it takes records alone from here on");
    cluster.fence(2);
    assert_eq!((cluster.record(1, 0).isr.clone(), cluster.record(1, 0).elr.clone()), (set(&[]), set(&[2])));
    let partition_epoch = current_epoch(&cluster);
    let cancel = Command::CancelReassignment { partition: partition(1, 0), partition_epoch };
    assert!(matches!(cluster.apply(cancel), Err(Rejection::TooFewInSync { in_sync: 0, min_isr: 1, .. })));
    assert!(matches!(reassign(&mut cluster, &[1, 3]), Err(Rejection::TooFewInSync { .. })));
    cluster.unfence(2);
    assert_eq!(cluster.record(1, 0).leader, Some(BrokerId(2)));
}

/// Replay must reproduce the state that brokers acted on, even where the old rules were wrong.
#[test]
fn format_1_log_replays_under_original_rules() {
    let mut cluster = Cluster::with_brokers(3);
    cluster.create_on(1, &[("durability", "async")], &[1]);
    let logged = |cluster: &mut Cluster, command: Command| {
        let index = cluster.state.index.next();
        cluster.state.apply_with_rules(Rules::First, index, &command)
    };
    let alter = |partitions, set| Command::AlterTopic {
        topic: topic_id(1),
        partitions,
        assignment: Vec::new(),
        set,
        reset: Vec::new(),
    };
    logged(&mut cluster, alter(None, map(&[("durability", "fsync")]))).expect("valid");
    let partition = partition(1, 0);
    let partition_epoch = current_epoch(&cluster);
    let confirm = |partition_epoch| Command::ConfirmDurability {
        partition,
        replica: None,
        leader_epoch: LeaderEpoch(0),
        partition_epoch,
        durability: Durability::Fsync,
    };
    let replicas = set(&[1, 2]);
    logged(&mut cluster, Command::ReassignPartition { partition, partition_epoch, replicas }).expect("valid");
    let late = logged(&mut cluster, confirm(partition_epoch));
    assert!(matches!(late, Err(Rejection::StalePartitionEpoch { .. })));
    let now = current_epoch(&cluster);
    logged(&mut cluster, confirm(now)).expect("current");
    assert_eq!(cluster.record(1, 0).election_durability(), Durability::Fsync);
    logged(&mut cluster, alter(Some(3), map(&[]))).expect("valid");
    assert_eq!(cluster.record(1, 2).replicas.len(), 2, "as many as the one that moved");
    cluster.change_isr(1, &[1, 2]).expect("current");
}

#[test]
fn min_isr_falls_at_once_and_rises_when_reassignment_completes() {
    let mut cluster = Cluster::with_brokers(3);
    cluster.create_on(1, &[], &[1, 2, 3]);
    reassign(&mut cluster, &[2]).expect("valid");
    let record = cluster.record(1, 0).clone();
    assert_eq!((record.replicas, record.isr, record.min_isr), (set(&[2]), set(&[2]), 1));
    let topic_factor =
        |cluster: &Cluster| cluster.state.topic(topic_id(1)).expect("there").replication_factor;
    assert_eq!(topic_factor(&cluster), 3, "as many as the other partition has");
    let partition_epoch = cluster.record(1, 1).partition_epoch;
    let other =
        Command::ReassignPartition { partition: partition(1, 1), partition_epoch, replicas: set(&[3]) };
    cluster.apply(other).expect("valid");
    assert_eq!(topic_factor(&cluster), 1);
    reassign(&mut cluster, &[2, 1, 3]).expect("valid");
    assert_eq!(cluster.record(1, 0).min_isr, 1, "writes go on meanwhile");
    cluster.change_isr(1, &[1, 2, 3]).expect("current");
    assert_eq!(cluster.record(1, 0).min_isr, 2);
}

#[test]
fn controlled_shutdown_hands_over_and_allows_immediate_registration() {
    let mut cluster = Cluster::with_brokers(3);
    cluster.create_on(1, &[], &[1, 2, 3]);
    let registration = cluster.registration(1);
    let mut duplicate = registration.clone();
    duplicate.directories = cluster.registration(9).directories;
    let rejected = cluster.apply(Command::RegisterBroker(duplicate));
    assert_eq!(rejected, Err(Rejection::SessionActive { broker: BrokerId(1) }));
    // A delayed registration from an earlier incarnation.
    let late = Registration { disk_epoch: None, ..registration.clone() };
    let rejected = cluster.apply(Command::RegisterBroker(late));
    assert_eq!(rejected, Err(Rejection::SessionActive { broker: BrokerId(1) }));
    let epoch = cluster.epoch(1);
    cluster.apply(Command::BeginShutdown { broker: BrokerId(1), epoch }).expect("registered");
    let record = cluster.record(1, 0).clone();
    assert_eq!((record.leader, record.isr, record.elr), (Some(BrokerId(2)), set(&[2, 3]), set(&[])));
    let Ok(Outcome::Registered { epoch }) = cluster.apply(Command::RegisterBroker(registration)) else {
        panic!("it has left")
    };
    cluster.apply(Command::UnfenceBroker { broker: BrokerId(1), epoch }).expect("registered");
    cluster.change_isr(1, &[1, 2, 3]).expect("current");
    let current = current_epoch(&cluster);
    let to = |to| Command::MoveLeader { partition: partition(1, 0), partition_epoch: current, to };
    cluster.apply(to(None)).expect("the preferred one is in sync");
    assert_eq!(cluster.record(1, 0).leader, Some(BrokerId(1)));
    cluster.apply(to(None)).expect("already done");
    assert!(matches!(cluster.apply(to(Some(BrokerId(3)))), Err(Rejection::StalePartitionEpoch { .. })));
}

#[test]
fn full_disk_leads_last_and_failed_disk_only_as_last_resort() {
    let mut cluster = Cluster::with_brokers(2);
    cluster.create_on(1, &[], &[1, 2]);
    cluster.create_on(2, &[], &[1]);
    let disk = |cluster: &mut Cluster, broker: u32, disk| {
        let epoch = cluster.epoch(broker);
        cluster.apply(Command::ReportDisk { broker: BrokerId(broker), epoch, disk }).expect("registered");
        let record = cluster.record(1, 0).clone();
        (record.leader.map(|leader| leader.get()), record.isr, record.elr)
    };
    assert_eq!(disk(&mut cluster, 1, DiskCondition::Full), (Some(2), set(&[1, 2]), set(&[])));
    assert_eq!(disk(&mut cluster, 2, DiskCondition::Full), (Some(2), set(&[1, 2]), set(&[])), "all are full");
    assert_eq!(disk(&mut cluster, 2, DiskCondition::Failed), (Some(1), set(&[1]), set(&[2])));
    assert_eq!(
        disk(&mut cluster, 1, DiskCondition::Failed),
        (Some(1), set(&[1]), set(&[2])),
        "no replica is better"
    );
    assert_eq!(cluster.record(2, 0).leader, Some(BrokerId(1)), "reads go on");
}

#[test]
fn resigned_leader_is_elected_last() {
    let mut cluster = Cluster::with_brokers(3);
    cluster.create_on(1, &[], &[1, 2, 3]);
    let resign = |cluster: &mut Cluster| {
        let record = cluster.record(1, 0).clone();
        let leader = record.leader.expect("led");
        cluster.apply(Command::ResignLeadership {
            partition: partition(1, 0),
            broker: leader,
            broker_epoch: cluster.epoch(leader.get()),
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
        })
    };
    resign(&mut cluster).expect("current");
    let record = cluster.record(1, 0).clone();
    assert_eq!((record.leader, record.isr, record.elr), (Some(BrokerId(2)), set(&[2, 3]), set(&[])));
    resign(&mut cluster).expect("current");
    let record = cluster.record(1, 0).clone();
    assert_eq!((record.leader, record.isr, record.elr), (Some(BrokerId(3)), set(&[3]), set(&[2])));
    cluster.fence(2);
    let before = cluster.record(1, 0).clone();
    resign(&mut cluster).expect("current");
    assert_eq!(cluster.record(1, 0), &before, "no other replica can lead");
}

/// Returns a cluster in which all brokers lost power and no replica is provably complete.
fn after_power_loss(durability: &str) -> Cluster {
    let mut cluster = Cluster::with_brokers(3);
    cluster.create_on(1, &[("durability", durability)], &[1, 2, 3]);
    for broker in 1..=3 {
        cluster.fence(broker);
    }
    let log = cluster.record(1, 0).log;
    for broker in 1..=3 {
        let mut registration = cluster.registration(broker);
        registration.boot_id = Some("another boot".into());
        if durability == "fsync" {
            registration.suspect_logs = vec![log];
        }
        cluster.start(registration);
    }
    cluster
}

fn report(cluster: &mut Cluster, broker: u32, last_epoch: i32, end: i64, suspect: bool) {
    let leader_epoch = cluster.record(1, 0).leader_epoch;
    let end = LogEnd {
        history: None,
        partition: partition(1, 0),
        leader_epoch,
        last_epoch: LeaderEpoch(last_epoch),
        end: Offset(end),
        suspect,
    };
    let epoch = cluster.epoch(broker);
    assert!(cluster.state.unreported_log_ends(BrokerId(broker)).contains(&partition(1, 0)));
    cluster
        .apply(Command::ReportLogEnds { broker: BrokerId(broker), epoch, ends: vec![end] })
        .expect("registered");
}

#[test]
fn async_power_loss_requires_unclean_election() {
    let mut cluster = after_power_loss("async");
    assert_eq!(cluster.record(1, 0).recovery_state, RecoveryState::Suspect(LossCause::UncleanShutdown));
    report(&mut cluster, 1, 0, 10, false);
    report(&mut cluster, 3, 0, 12, false);
    report(&mut cluster, 2, 0, 11, false);
    assert_eq!(cluster.record(1, 0).leader, None, "not without an operator");
    assert!(cluster.state.unreported_log_ends(BrokerId(1)).iter().all(|wanted| wanted.partition.get() == 1));
    let elect = |cluster: &mut Cluster, accept_data_loss| {
        let partition_epoch = current_epoch(cluster);
        cluster.apply(Command::ElectUnclean {
            partition: partition(1, 0),
            partition_epoch,
            replica: BrokerId(3),
            accept_data_loss,
        })
    };
    assert!(matches!(elect(&mut cluster, false), Err(Rejection::LossNotAccepted { .. })));
    elect(&mut cluster, true).expect("the loss was accepted explicitly");
    let record = cluster.record(1, 0).clone();
    assert_eq!((record.leader, record.isr, record.elr), (Some(BrokerId(3)), set(&[3]), set(&[])));
    let event = record.loss_events.first().expect("the loss is recorded");
    assert_eq!((event.cause, event.leader_epoch), (LossCause::Accepted, record.leader_epoch));
    assert!(elect(&mut cluster, true).is_err(), "it has a leader");
}

/// Returns a cluster that waits for the log ends of brokers 2 and 3 to elect a leader automatically.
fn awaiting_log_ends() -> Cluster {
    let mut cluster = after_power_loss("fsync");
    assert_eq!(cluster.record(1, 0).unfit, set(&[1, 2, 3]));
    for broker in [1, 2, 3] {
        let fit = Command::ReportFitness {
            partition: partition(1, 0),
            broker: BrokerId(broker),
            broker_epoch: cluster.epoch(broker),
            partition_epoch: current_epoch(&cluster),
            fitness: crate::ReplicaHealth::Fit,
        };
        cluster.apply(fit).expect("current");
    }
    cluster
}

#[test]
fn fsync_elects_automatically_from_two_intact_log_ends() {
    let mut cluster = awaiting_log_ends();
    report(&mut cluster, 1, 0, 90, true);
    report(&mut cluster, 2, 0, 10, false);
    assert_eq!(cluster.record(1, 0).leader, None, "one is not enough");
    report(&mut cluster, 3, 1, 5, false);
    let record = cluster.record(1, 0).clone();
    assert_eq!((record.leader, record.leaderless), (Some(BrokerId(3)), None), "the later epoch decides");
    assert_eq!(record.loss_events.first().map(|event| event.cause), Some(LossCause::DamagedLog));
}

#[test]
fn automatic_election_ranks_an_emptied_log_by_its_end_from_level_4() {
    let elected = |level: u32, rival_end: i64| {
        let mut cluster = awaiting_log_ends();
        let level = cairn_base::levels::FeatureLevel(level);
        let brokers = cluster.state.registrations().collect();
        cluster.apply(Command::RaiseLevel { level, brokers }).expect("accepted");
        report(&mut cluster, 2, 0, rival_end, false);
        report(&mut cluster, 3, -1, 100, false);
        cluster.record(1, 0).leader
    };
    assert_eq!(elected(4, 60), Some(BrokerId(3)), "broker 2 would reuse offsets 60 to 99");
    assert_eq!(elected(4, 100), Some(BrokerId(2)), "a tie goes to the log with records");
    assert_eq!(elected(4, 120), Some(BrokerId(2)), "only broker 2 has offsets 100 to 119");
    assert_eq!(elected(3, 60), Some(BrokerId(2)), "logged commands keep their results");
}

#[test]
fn broker_must_be_fenced_and_empty_before_removal() {
    let mut cluster = Cluster::with_brokers(2);
    cluster.create_on(1, &[], &[1, 2]);
    let remove = Command::RemoveBroker { broker: BrokerId(1) };
    cluster.apply(remove.clone()).expect_err("it runs");
    cluster.apply(Command::RetireBroker { broker: BrokerId(1), retiring: true }).expect("known");
    assert_eq!(cluster.record(1, 0).leader, Some(BrokerId(2)), "others lead at once");
    cluster.fence(1);
    let rejected = cluster.apply(remove.clone()).expect_err("it holds replicas");
    assert!(rejected.to_string().contains("2 partitions"), "{rejected}");
    cluster.apply(Command::DeleteTopic { topic: topic_id(1) }).expect("there");
    cluster.apply(remove).expect("empty");
    assert_eq!(cluster.state.deleted.get(&topic_id(1)).expect("not yet").remaining, set(&[2]));
    assert_eq!(cluster.state.broker(BrokerId(1)), None);
}

#[test]
fn topic_created_during_drain_reports_missing_replicas() {
    let mut cluster = Cluster::with_brokers(3);
    let drain = |draining| Command::RetireBroker { broker: BrokerId(3), retiring: draining };
    cluster.apply(drain(true)).expect("known");
    let created = cluster.create(1, &[], 0).expect("two are enough to begin with");
    assert!(matches!(created, Outcome::TopicCreated { replication_factor: 2, .. }), "{created:?}");
    let reasons = |cluster: &Cluster| -> Vec<String> {
        explain(&cluster.state, partition(1, 0)).iter().map(ToString::to_string).collect()
    };
    cluster.apply(drain(false)).expect("known");
    let lacks = "2 of 3 replicas: there were no other brokers when the topic was made";
    assert_eq!(reasons(&cluster), [lacks], "also when the drain is over");
    let more = Command::AlterTopic {
        topic: topic_id(1),
        partitions: Some(3),
        assignment: Vec::new(),
        set: map(&[]),
        reset: Vec::new(),
    };
    cluster.apply(more).expect("a place for as many as the others have");
    assert_eq!(cluster.record(1, 2).replicas.len(), 2);
    for index in 0..3 {
        let partition = partition(1, index);
        let replicas = set(&[1, 2, 3]);
        let partition_epoch = cluster.record(1, index).partition_epoch;
        cluster.apply(Command::ReassignPartition { partition, partition_epoch, replicas }).expect("current");
        assert!(!reasons(&cluster).iter().any(|reason| reason == lacks));
    }

    cluster.apply(drain(true)).expect("known");
    let rejected = cluster.create(2, &[], 3).expect_err("asked for");
    assert!(
        rejected.to_string().contains("use 1 to 2") && rejected.to_string().contains("drained: 3"),
        "{rejected}"
    );
}

#[test]
fn topic_creation_is_rejected_while_all_brokers_are_fenced() {
    let mut cluster = Cluster::with_brokers(3);
    (1..=3).for_each(|broker| cluster.fence(broker));
    for factor in [0, 3] {
        assert_eq!(cluster.create(1, &[], factor), Err(Rejection::NobodyReady));
    }
    cluster.unfence(1);
    cluster.create(1, &[], 3).expect("the others catch up");
}

#[test]
fn defaults_depend_on_cluster_size() {
    for (brokers, factor, min_isr) in [(1, 1, 1), (2, 1, 1), (3, 3, 2), (5, 3, 2)] {
        let mut cluster = Cluster::with_brokers(brokers);
        let created = cluster.create(1, &[], 0).expect("valid");
        assert!(
            matches!(created, Outcome::TopicCreated { replication_factor, .. } if replication_factor == factor)
        );
        assert_eq!(cluster.record(1, 0).min_isr, min_isr);
    }
    let mut cluster = Cluster::with_brokers(3);
    cluster.fence(2);
    cluster.create(1, &[], 0).expect("two are enough to begin with");
    let record = cluster.record(1, 0);
    assert_eq!((record.replicas.len(), record.isr.len(), record.elr.len()), (3, 2, 0));
    let config = TopicConfig::parse(&map(&[])).expect("defaults");
    assert_eq!(config.durability, Durability::Fsync);
}

#[test]
fn one_command_fails_over_ten_thousand_partitions_quickly() {
    let mut cluster = Cluster::with_brokers(3);
    cluster
        .apply(Command::CreateTopic {
            topic: topic_id(1),
            name: "large".into(),
            partitions: 10_000,
            replication_factor: 3,
            assignment: Vec::new(),
            configs: map(&[]),
            internal: false,
        })
        .expect("valid");
    let before = cluster.state.clone();
    let clock = cairn_base::clock::SystemClock::shared();
    let time_fencing = |_| {
        cluster.state = before.clone();
        let started = clock.now();
        cluster.fence(1);
        clock.now().since(started)
    };
    // The fastest run excludes stalls of a busy machine.
    let took = (0..5).map(time_fencing).min().expect("five runs");
    println!("fencing a broker with 10,000 replicas took {took:?}");
    assert!(took.as_millis() < 1_000, "{took:?}");
    let topic = cluster.state.topic(topic_id(1)).expect("there");
    assert!(topic.partitions.iter().all(|record| record.leader.is_some_and(|leader| leader != BrokerId(1))));
    let mut led = [0_u32; 4];
    for record in &topic.partitions {
        led[record.leader.map_or(0, |leader| usize::try_from(leader.get()).expect("small"))] += 1;
    }
    assert!(led[2].abs_diff(led[3]) <= 2, "leadership is split evenly: {led:?}");
    let earlier = before.topic(topic_id(1)).expect("there");
    assert_eq!(topic.changed_since(earlier).count(), 10_000);
    let after_fencing = cluster.state.clone();
    let started = clock.now();
    for _ in 0..1_000 {
        cluster.change_isr(1, &[3]).or_else(|_| cluster.change_isr(1, &[2])).expect("one of both leads");
        cluster.change_isr(1, &[2, 3]).expect("current");
    }
    println!("2,000 changes of one partition of them took {:?}", clock.now().since(started));
    let after = cluster.state.topic(topic_id(1)).expect("there");
    assert_eq!(after.changed_since(after_fencing.topic(topic_id(1)).expect("there")).count(), 1);
}
