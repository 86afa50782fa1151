//! Elections after a power failure of three brokers, which leaves brokers 2 and 3 in the ELR.

use crate::{
    Command, LogEnd, LogHistory, Reason, Registration, explain,
    testing::{Cluster, partition, set},
};
use cairn_base::{
    ids::{BrokerId, LeaderEpoch, Offset},
    levels::FeatureLevel,
};

fn after_power_failure(level: FeatureLevel) -> Cluster {
    let mut cluster = Cluster::with_brokers(3);
    cluster.state.feature_level = level;
    cluster.create_on(1, &[("min.insync.replicas", "2")], &[1, 2, 3]);
    (1..=3).for_each(|broker| cluster.fence(broker));
    assert!(cluster.record(1, 0).elr.same_members(&set(&[2, 3])));
    cluster
}

fn restart(cluster: &mut Cluster, broker: u32) {
    let registration = Registration { level_max: Some(FeatureLevel::LATEST), ..cluster.registration(broker) };
    cluster.start(registration);
}

fn report(cluster: &mut Cluster, broker: u32, last_epoch: i32, end: i64, history: LogHistory) {
    let ends = vec![LogEnd {
        partition: partition(1, 0),
        leader_epoch: cluster.record(1, 0).leader_epoch,
        last_epoch: LeaderEpoch(last_epoch),
        end: Offset(end),
        suspect: history.corrupt.is_some(),
        history: Some(history),
    }];
    let epoch = cluster.epoch(broker);
    cluster.apply(Command::ReportLogEnds { broker: BrokerId(broker), epoch, ends }).unwrap();
}

fn leader(cluster: &Cluster) -> Option<u32> {
    cluster.record(1, 0).leader.map(BrokerId::get)
}

/// Broker 2 is missing. Broker 3 has offsets 5 to 40 of epoch 0, and broker 1 has the given log.
fn compared_with(last_epoch: i32, end: i64, history: LogHistory) -> Cluster {
    let mut cluster = after_power_failure(FeatureLevel::LATEST);
    restart(&mut cluster, 3);
    report(&mut cluster, 3, 0, 40, same_start());
    assert_eq!(explain(&cluster.state, partition(1, 0))[0], Reason::Comparing { waiting_for: set(&[1, 2]) });
    restart(&mut cluster, 1);
    assert_eq!(leader(&cluster), None);
    report(&mut cluster, 1, last_epoch, end, history);
    cluster
}

fn same_start() -> LogHistory {
    LogHistory { start: Offset(5), ..LogHistory::default() }
}

fn first_epoch_ends_at(end: i64) -> LogHistory {
    LogHistory { previous_epoch: Some((LeaderEpoch(0), Offset(end))), ..same_start() }
}

#[test]
fn longer_of_two_eligible_logs_leads() {
    for (second_end, expected) in [(40, 3), (100, 2), (101, 2)] {
        let mut cluster = after_power_failure(FeatureLevel::LATEST);
        for (broker, end) in [(2, second_end), (3, 100)] {
            restart(&mut cluster, broker);
            report(&mut cluster, broker, 0, end, LogHistory::default());
        }
        assert_eq!(leader(&cluster), Some(expected));
        assert_eq!(cluster.record(1, 0).unconfirmed_epoch, None);
    }
}

#[test]
fn leader_with_a_forgotten_epoch_is_elected_above_it() {
    let mut cluster = after_power_failure(FeatureLevel::LATEST);
    for (broker, last_epoch) in [(2, 0), (3, 500)] {
        restart(&mut cluster, broker);
        report(&mut cluster, broker, last_epoch, 100 + i64::from(last_epoch), LogHistory::default());
    }
    assert_eq!(leader(&cluster), Some(3));
    assert!(cluster.record(1, 0).leader_epoch > LeaderEpoch(500));
}

#[test]
fn partition_returns_without_a_loss_while_one_broker_is_missing() {
    let logs = [
        (0, 30, same_start(), 3),
        (0, 40, same_start(), 3),
        (0, 100, same_start(), 1),
        (1, 100, first_epoch_ends_at(40), 1),
    ];
    for (last_epoch, end, history, expected) in logs {
        let cluster = compared_with(last_epoch, end, history);
        let record = cluster.record(1, 0);
        assert_eq!(leader(&cluster), Some(expected), "{record:?}");
        assert_eq!(record.unconfirmed_epoch, Some(record.leader_epoch));
        assert_eq!(record.loss_events, []);
    }
}

#[test]
fn election_skips_the_epochs_that_a_missing_replica_may_have() {
    let cluster = compared_with(0, 40, same_start());
    assert!(cluster.record(1, 0).leader_epoch > LeaderEpoch(100));
}

#[test]
fn contradictory_logs_wait_for_the_missing_eligible_replica() {
    let diverged = (1, first_epoch_ends_at(39));
    let missed_a_deletion = (0, LogHistory::default());
    let proves_a_rollback = (0, LogHistory { high_watermark: Offset(41), ..same_start() });
    for (last_epoch, history) in [diverged, missed_a_deletion, proves_a_rollback] {
        let mut cluster = compared_with(last_epoch, 100, history);
        let reasons = explain(&cluster.state, partition(1, 0));
        assert!(reasons.iter().all(|reason| reason.advice().contains("broker 2")), "{reasons:?}");
        assert_eq!(leader(&cluster), None, "{history:?}");
        restart(&mut cluster, 2);
        report(&mut cluster, 2, last_epoch, 100, same_start());
        assert_eq!(leader(&cluster), Some(2));
        assert_eq!(cluster.record(1, 0).loss_events, []);
    }
}

#[test]
fn replica_that_has_not_restarted_needs_no_comparison() {
    let mut cluster = after_power_failure(FeatureLevel::LATEST);
    restart(&mut cluster, 2);
    cluster.unfence(3);
    assert_eq!(leader(&cluster), Some(3));
}

#[test]
fn restarted_replica_leads_at_once_at_level_4() {
    let mut cluster = after_power_failure(FeatureLevel(4));
    restart(&mut cluster, 3);
    assert_eq!(leader(&cluster), Some(3));
}

#[test]
fn resigned_leader_hands_over_only_to_a_complete_log() {
    for (successor_end, expected) in [(90, 2), (89, 3)] {
        let mut cluster = after_power_failure(FeatureLevel::LATEST);
        cluster.unfence(3);
        restart(&mut cluster, 2);
        let resign = Command::ResignLeadership {
            partition: partition(1, 0),
            broker: BrokerId(3),
            broker_epoch: cluster.epoch(3),
            leader_epoch: cluster.record(1, 0).leader_epoch,
            partition_epoch: cluster.record(1, 0).partition_epoch,
        };
        cluster.apply(resign).unwrap();
        report(&mut cluster, 2, 0, successor_end, same_start());
        assert_eq!(leader(&cluster), None);
        report(&mut cluster, 3, 0, 100, LogHistory { high_watermark: Offset(90), ..same_start() });
        assert_eq!(leader(&cluster), Some(expected));
    }
}

/// Broker 3 was the only in-sync replica, and has restarted on another boot with corrupt batches in a log that ends at 40.
fn with_corrupt_last_leader(durability: &str, only_corrupt: bool) -> Cluster {
    let mut cluster = Cluster::with_brokers(3);
    cluster.state.feature_level = FeatureLevel::LATEST;
    cluster.create_on(1, &[("min.insync.replicas", "1"), ("durability", durability)], &[1, 2, 3]);
    (1..=3).for_each(|broker| cluster.fence(broker));
    let registration = Registration {
        level_max: Some(FeatureLevel::LATEST),
        boot_id: Some("another boot".into()),
        suspect_logs: vec![cluster.record(1, 0).log],
        ..cluster.registration(3)
    };
    cluster.start(registration);
    report(&mut cluster, 3, 1, 40, if only_corrupt { corrupt_up_to(30) } else { same_start() });
    cluster
}

fn corrupt_up_to(end: i64) -> LogHistory {
    LogHistory { corrupt: Some((Offset(10), Offset(end))), ..same_start() }
}

#[test]
fn corrupt_last_leader_resumes_after_a_comparison() {
    let mut cluster = with_corrupt_last_leader("fsync", true);
    assert_eq!(explain(&cluster.state, partition(1, 0))[0], Reason::Comparing { waiting_for: set(&[1, 2]) });
    restart(&mut cluster, 1);
    assert_eq!(leader(&cluster), None);
    report(&mut cluster, 1, 1, 30, same_start());
    restart(&mut cluster, 2);
    let record = cluster.record(1, 0);
    assert_eq!(leader(&cluster), Some(3));
    assert_eq!(record.unconfirmed_epoch, Some(record.leader_epoch));
    assert_eq!(record.loss_events, []);
    cluster.fence(3);
    assert_eq!(explain(&cluster.state, partition(1, 0))[0], Reason::WaitingFor { waiting_for: set(&[3]) });
}

#[test]
fn corrupt_last_leader_does_not_resume_if_that_could_lose_records() {
    let committed_more = LogHistory { high_watermark: Offset(41), ..same_start() };
    let cases = [
        ("async", true, 1, 30, same_start()),
        ("fsync", false, 1, 30, same_start()),
        ("fsync", true, 1, 29, same_start()),
        ("fsync", true, 0, 35, same_start()),
        ("fsync", true, 1, 40, corrupt_up_to(20)),
        ("fsync", true, 1, 41, same_start()),
        ("fsync", true, 0, 41, committed_more),
    ];
    for (durability, only_corrupt, last_epoch, end, history) in cases {
        let mut cluster = with_corrupt_last_leader(durability, only_corrupt);
        restart(&mut cluster, 1);
        report(&mut cluster, 1, last_epoch, end, history);
        assert_eq!(leader(&cluster), None, "{:?}", cluster.record(1, 0));
    }
}
