//! Tests which reassignments are accepted, and the reasons given for the others.

use super::*;
use crate::fixture::{PARTITION, apply, epoch, fence, registration, three_brokers};
use cairn_base::ids::{IncarnationId, TopicId};
use cairn_metadata::Registration;
use std::collections::BTreeMap;
use uuid::Uuid;

#[test]
fn stuck_drain_reports_its_reasons() {
    let mut state = three_brokers();
    assert_eq!(
        (drain_progress(&state, BrokerId(3)).remaining, drain_progress(&state, BrokerId(9)).remaining),
        (1, 0)
    );
    apply(&mut state, &Command::RetireBroker { broker: BrokerId(3), retiring: true });
    let progress = drain_progress(&state, BrokerId(3));
    // Three replicas need three brokers.
    assert_eq!((progress.remaining, progress.stuck, progress.reasons.len()), (1, 1, 1), "{progress:?}");
    let many = Command::CreateTopic {
        topic: TopicId(Uuid::from_u128(10)),
        name: "many".into(),
        partitions: 150,
        replication_factor: 3,
        assignment: vec![[1, 2, 3].map(BrokerId).into_iter().collect(); 150],
        configs: BTreeMap::new(),
        internal: false,
    };
    apply(&mut state, &many);
    let progress = drain_progress(&state, BrokerId(3));
    assert_eq!((progress.remaining, progress.stuck, progress.reasons.len()), (151, 151, REASONS_MAX));
}

fn plan(state: &ClusterState, to: &Placement) -> Result<Option<Command>, Rejection> {
    let record = state.partition(PARTITION).expect("there");
    plan_reassignment(state, PARTITION, record, to).map(|(_, command)| command)
}

/// Reassigns the partition to `brokers`, then sets its ISR to `isr`.
fn reassign_to(state: &mut ClusterState, brokers: &[u32], isr: &[u32]) {
    let to = Placement::Explicit(brokers.iter().copied().map(BrokerId).collect());
    let command = plan(state, &to).expect("possible").expect("another place");
    apply(state, &command);
    let record = state.partition(PARTITION).expect("there").clone();
    let leader = record.leader.expect("led");
    let change = Command::ChangePartition {
        partition: PARTITION,
        broker: leader,
        broker_epoch: epoch(state, leader.get()),
        leader_epoch: record.leader_epoch,
        partition_epoch: record.partition_epoch,
        isr: isr.iter().map(|broker| (BrokerId(*broker), epoch(state, *broker))).collect(),
    };
    apply(state, &change);
}

#[test]
fn sole_replica_on_a_dead_broker_blocks_drain_but_can_be_reassigned() {
    let mut state = three_brokers();
    reassign_to(&mut state, &[1], &[1]);
    fence(&mut state, 1);
    apply(&mut state, &Command::RetireBroker { broker: BrokerId(1), retiring: true });
    let progress = drain_progress(&state, BrokerId(1));
    assert_eq!((progress.remaining, progress.stuck), (1, 1), "{progress:?}");
    assert!(matches!(progress.reasons.as_slice(), [(_, _, Reason::WaitingFor { .. })]), "{progress:?}");
    let target = Placement::Explicit(BrokerSet::one(BrokerId(2)));
    assert!(plan(&state, &target).expect("possible").is_some());
}

#[test]
fn corrupt_sole_replica_keeps_a_drain_from_starting() {
    let mut state = three_brokers();
    let broker = BrokerId(1);
    reassign_to(&mut state, &[1], &[1]);
    assert!(check_drain(&state, broker).unwrap().is_none());
    let report = Command::ReportFitness {
        partition: PARTITION,
        broker,
        broker_epoch: epoch(&state, 1),
        partition_epoch: state.partition(PARTITION).unwrap().partition_epoch,
        fitness: cairn_metadata::ReplicaHealth::Damaged,
    };
    apply(&mut state, &report);
    let progress = check_drain(&state, broker).unwrap().expect("rejected");
    assert!(matches!(progress.reasons.as_slice(), [(_, _, Reason::Damaged { .. })]), "{progress:?}");
}

#[test]
fn drain_to_a_fenced_broker_is_reported_as_stuck() {
    let mut state = three_brokers();
    reassign_to(&mut state, &[1], &[1]);
    let command = plan(&state, &Placement::Explicit(BrokerSet::one(BrokerId(2)))).expect("possible");
    apply(&mut state, &command.expect("another place"));
    assert_eq!(drain_progress(&state, BrokerId(1)).stuck, 0, "it is being copied");
    fence(&mut state, 2);
    let progress = drain_progress(&state, BrokerId(1));
    let [(_, _, reason)] = &progress.reasons[..] else { panic!("{progress:?}") };
    assert!(matches!(reason, Reason::BrokerDown { broker: BrokerId(2) }), "{reason:?}");
}

#[test]
fn cancel_is_rejected_while_only_an_adding_replica_may_be_complete() {
    let mut state = three_brokers();
    reassign_to(&mut state, &[1], &[1]);
    reassign_to(&mut state, &[1, 2, 3], &[1, 2]);
    fence(&mut state, 1);
    assert_eq!(state.partition(PARTITION).expect("there").leader, Some(BrokerId(2)), "it leads alone");
    fence(&mut state, 2);
    let log = state.partition(PARTITION).expect("there").log;
    let returned = Registration {
        incarnation: IncarnationId(Uuid::from_u128(99)),
        disk_epoch: Some(epoch(&state, 2)),
        suspect_logs: vec![log],
        ..registration(2)
    };
    apply(&mut state, &Command::RegisterBroker(returned));
    let record = state.partition(PARTITION).expect("there");
    assert!(record.leader.is_none() && record.isr.is_empty() && record.elr.is_empty(), "{record:?}");

    let rejected = plan(&state, &Placement::Cancel).expect_err("broker 1 would lead").to_string();
    assert!(rejected.contains("on broker 2,") && rejected.contains("--unclean"), "{rejected}");
    plan(&state, &Placement::Explicit(BrokerSet::one(BrokerId(1)))).expect_err("equivalent to cancelling");
    let without_3 = Placement::Explicit([1, 2].map(BrokerId).into_iter().collect());
    plan(&state, &without_3).expect("broker 3 never had everything");

    let returned = epoch(&state, 1);
    apply(&mut state, &Command::UnfenceBroker { broker: BrokerId(1), epoch: returned });
    let accepted = Command::ElectUnclean {
        partition: PARTITION,
        partition_epoch: state.partition(PARTITION).expect("there").partition_epoch,
        replica: BrokerId(1),
        accept_data_loss: true,
    };
    apply(&mut state, &accepted);
    plan(&state, &Placement::Cancel).expect("the loss was accepted");
}

#[test]
fn leaderless_partition_keeps_at_least_min_isr_replicas() {
    let mut state = three_brokers();
    let [one, two] = [&[1][..], &[1, 2]]
        .map(|brokers| Placement::Explicit(brokers.iter().copied().map(BrokerId).collect()));
    plan(&state, &one).expect("its leader has everything");
    let log = state.partition(PARTITION).expect("there").log;
    for broker in 1..=3 {
        let returned = Registration {
            incarnation: IncarnationId(Uuid::from_u128(100 + u128::from(broker))),
            disk_epoch: Some(epoch(&state, broker)),
            suspect_logs: vec![log],
            ..registration(broker)
        };
        fence(&mut state, broker);
        apply(&mut state, &Command::RegisterBroker(returned));
    }
    let record = state.partition(PARTITION).expect("there");
    assert_eq!((record.leader, record.min_isr), (None, 2));
    assert!(record.isr.is_empty() && record.elr.is_empty(), "{record:?}");
    let rejected = plan(&state, &one).expect_err("it would lead without a comparison").to_string();
    assert!(rejected.contains("on 2 of its replicas"), "{rejected}");
    plan(&state, &two).expect("one of them has everything");
}

#[test]
fn drain_needs_a_running_spare_broker_that_no_other_drain_needs() {
    let mut state = three_brokers();
    apply(&mut state, &Command::RegisterBroker(registration(4)));
    fence(&mut state, 3);
    let rejected = check_drain(&state, BrokerId(3)).unwrap().expect("broker 4 is still fenced");
    assert!(matches!(rejected.reasons.as_slice(), [(_, _, Reason::NoDrainTarget { .. })]), "{rejected:?}");
    let epoch = epoch(&state, 4);
    apply(&mut state, &Command::UnfenceBroker { broker: BrokerId(4), epoch });
    assert!(check_drain(&state, BrokerId(3)).unwrap().is_none(), "broker 4 can take the replica");
    apply(&mut state, &Command::RetireBroker { broker: BrokerId(3), retiring: true });
    let rejected = check_drain(&state, BrokerId(4)).expect_err("it is the only target").to_string();
    assert!(rejected.contains("the drain of broker 3 needs it"), "{rejected}");
}
