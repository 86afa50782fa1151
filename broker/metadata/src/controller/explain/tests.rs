//! Tests of the status text for stopped brokers, failed disks and reassignments.

use super::*;
use crate::{
    Command,
    testing::{Cluster, map, partition, set},
};

fn explanations(cluster: &Cluster) -> Vec<String> {
    let reasons = explain(&cluster.state, partition(1, 0));
    reasons.iter().map(|reason| format!("{reason}. {}", reason.advice())).collect()
}

#[test]
fn healthy_partition_has_no_reasons() {
    let mut cluster = Cluster::with_brokers(3);
    cluster.create_on(1, &[], &[1, 2, 3]);
    assert_eq!(explanations(&cluster), Vec::<String>::new());
    assert_eq!(explain(&cluster.state, partition(9, 0)), []);
}

#[test]
fn standby_replica_is_not_said_to_catch_up() {
    let mut cluster = Cluster::with_brokers(3);
    cluster.state.feature_level = cairn_base::levels::FeatureLevel::LATEST;
    cluster.create_on(1, &[], &[1, 2, 3]);
    let broker = BrokerId(3);
    cluster
        .apply(Command::SetDemotion { broker, from: None, to: Some(crate::Demotion::Slow) })
        .expect("accepted");
    assert_eq!(explain(&cluster.state, partition(1, 0)), [Reason::Standby { broker }]);
}

#[test]
fn missing_brokers_are_named_with_advice() {
    let mut cluster = Cluster::with_brokers(3);
    cluster.create_on(1, &[], &[1, 2, 3]);
    cluster.fence(1);
    assert_eq!(explanations(&cluster).len(), 1);
    assert!(
        explanations(&cluster)[0]
            .starts_with("the replica on broker 1 is behind: the broker is not running. Start")
    );
    cluster.unfence(1);
    assert!(explanations(&cluster)[0].contains("broker 1 is catching up"));
    cluster.fence(2);
    assert!(
        explanations(&cluster)[0]
            .starts_with("1 of at least 2 replicas in sync: writes with acks=all are refused")
    );
    cluster.fence(3);
    let no_leader = explanations(&cluster)[0].clone();
    assert!(
        no_leader.contains("on brokers 2, 3, which are not running. Start one of the brokers 2, 3."),
        "{no_leader}"
    );
}

#[test]
fn zero_throttle_is_named_only_if_it_selects_the_copy() {
    for (setting, list, name, rate, is_paused) in [
        (LEADER_REPLICAS, "1:1,0:1", LEADER_RATE, "0", true),
        (FOLLOWER_REPLICAS, "*", FOLLOWER_RATE, "0", true),
        (FOLLOWER_REPLICAS, "*", FOLLOWER_RATE, "1", false),
        (FOLLOWER_REPLICAS, "*", LEADER_RATE, "0", false),
        (FOLLOWER_REPLICAS, "0:1,10:3,0:33", FOLLOWER_RATE, "0", false),
    ] {
        let mut cluster = Cluster::with_brokers(3);
        cluster.state.feature_level = cairn_base::levels::FeatureLevel(3);
        cluster.create_on(1, &[(setting, list)], &[1, 2, 3]);
        [2, 3].into_iter().for_each(|broker| cluster.fence(broker));
        cluster.unfence(3);
        std::sync::Arc::make_mut(&mut cluster.state.throttles).defaults = map(&[(name, rate)]);
        let named: Vec<bool> =
            explanations(&cluster).iter().map(|line| line.contains(LEADER_REPLICAS)).collect();
        assert_eq!(named, [is_paused, false, is_paused], "{list} with {name}={rate}");
    }
}

#[test]
fn damaged_replica_advice_names_stopped_complete_replica() {
    let mut cluster = Cluster::with_brokers(3);
    cluster.create_on(1, &[], &[1, 2]);
    cluster.fence(2);
    let mut registration = cluster.registration(1);
    registration.suspect_logs = vec![cluster.record(1, 0).log];
    cluster.start(registration);
    let record = cluster.record(1, 0);
    assert_eq!((&record.elr, &record.unfit), (&set(&[2]), &set(&[1])));
    let lines = explanations(&cluster);
    let damaged = lines.iter().find(|line| line.contains("broker 1 is damaged")).expect("it is damaged");
    assert!(damaged.contains("Start broker 2: the missing records are repaired from there."), "{lines:?}");
}

#[test]
fn drain_without_target_broker_is_reported() {
    let mut cluster = Cluster::with_brokers(3);
    cluster.create_on(1, &[], &[1, 2, 3]);
    cluster.apply(Command::RetireBroker { broker: BrokerId(1), retiring: true }).expect("known");
    assert!(
        explanations(&cluster)[0].contains("no other broker can take its replica"),
        "{:?}",
        explanations(&cluster)
    );
    let registration = cluster.registration(4);
    cluster.start(registration);
    assert_eq!(explanations(&cluster), Vec::<String>::new());
    let partition_epoch = cluster.record(1, 0).partition_epoch;
    let replicas = set(&[2, 3, 4]);
    cluster
        .apply(Command::ReassignPartition { partition: partition(1, 0), partition_epoch, replicas })
        .expect("current");
    assert!(explanations(&cluster).iter().any(|line| line.starts_with("moving to brokers 2, 3, 4")));
}

#[test]
fn adding_replica_is_reported_only_if_its_broker_is_down() {
    let mut cluster = Cluster::with_brokers(4);
    cluster.create_on(1, &[], &[1, 2, 3]);
    let partition_epoch = cluster.record(1, 0).partition_epoch;
    let replicas = set(&[2, 3, 4]);
    cluster
        .apply(Command::ReassignPartition { partition: partition(1, 0), partition_epoch, replicas })
        .expect("current");
    let reassigning = Reason::Reassigning { to: set(&[2, 3, 4]), is_paused: false };
    assert_eq!(explain(&cluster.state, partition(1, 0)), std::slice::from_ref(&reassigning));
    cluster.fence(4);
    let down = Reason::BrokerDown { broker: BrokerId(4) };
    assert_eq!(explain(&cluster.state, partition(1, 0)), [down, reassigning]);
}

#[test]
fn manual_election_is_advised_if_too_few_replicas_are_trusted() {
    let mut cluster = Cluster::with_brokers(3);
    cluster.create_on(1, &[], &[1, 2, 3]);
    let mut record = cluster.record(1, 0).clone();
    record.leader = None;
    record.isr = set(&[]);
    record.last_elr = set(&[1, 2, 3]);
    record.leaderless = Some(Default::default());
    record.recovery_state = RecoveryState::Suspect(LossCause::DamagedLog);
    let cases = [
        (set(&[1]), set(&[]), "Start its other brokers"),
        (set(&[1, 2]), set(&[]), "disks mounted"),
        (set(&[1]), set(&[2]), "disks mounted"),
    ];
    for (suspects, unfit, expected) in cases {
        record.suspects = suspects;
        record.unfit = unfit;
        let advice = explain_no_leader(&ClusterState::new(), &record).advice();
        assert!(advice.contains(expected), "{advice}");
    }
}

#[test]
fn corrupt_replica_is_advised_only_if_it_keeps_more_records() {
    use cairn_base::ids::{LeaderEpoch, Offset};
    let mut cluster = Cluster::with_brokers(2);
    cluster.create_on(1, &[], &[1, 2]);
    let mut record = cluster.record(1, 0).clone();
    record.leader = None;
    record.isr = set(&[]);
    record.last_elr = set(&[1]);
    record.unfit = set(&[1]);
    record.recovery_state = RecoveryState::Suspect(LossCause::DamagedLog);
    let report = |broker, end| crate::ReportedLogEnd {
        broker: BrokerId(broker),
        broker_epoch: cluster.epoch(broker),
        last_epoch: LeaderEpoch(0),
        end: Offset(end),
        suspect: broker == 1,
        history: None,
    };
    record.last_known_leader = None;
    let cases = [
        (11, 5, "elect broker 1"),
        (10, 5, "elect broker 2"),
        (12, 11, "elect broker 2"),
        (30, 11, "elect broker 1"),
    ];
    for (end, corrupt_end, expected) in cases {
        let history =
            Some(crate::LogHistory { corrupt: Some((Offset(4), Offset(corrupt_end))), ..Default::default() });
        let log_ends = vec![report(2, 10), crate::ReportedLogEnd { history, ..report(1, end) }];
        record.leaderless = Some(Box::new(crate::Leaderless { log_ends, ..Default::default() }));
        let advice = explain_no_leader(&cluster.state, &record).advice();
        assert!(advice.contains(expected), "{advice}");
    }
}
