//! Tests the balancer's commands and decommissioning.

use crate::{
    ClusterState, Command, Registration, new_cluster_id, snapshot,
    testing::{Cluster, uuid},
};
use cairn_base::{
    ids::{BrokerId, ClusterId, DirectoryId},
    levels::FeatureLevel,
};
use uuid::Uuid;

fn at_latest_level(brokers: u32) -> Cluster {
    let mut cluster = Cluster::with_brokers(brokers);
    let brokers = cluster.state.registrations().collect();
    cluster.apply(Command::RaiseLevel { level: FeatureLevel::LATEST, brokers }).unwrap();
    cluster
}

fn switch(continuous: bool) -> Command {
    Command::AlterBalancer { continuous: Some(continuous), broker_bytes_per_second: None }
}

fn assert_survives_a_snapshot(state: &ClusterState) {
    assert_eq!(&snapshot::decode::<()>(&snapshot::encode::<()>(state, None)).unwrap().0, state);
}

#[test]
fn continuous_balancing_is_on_by_default_only_for_a_new_cluster() {
    let mut cluster = at_latest_level(1);
    cluster.state.cluster = Some(ClusterId(Uuid::new_v4()));
    assert!(!cluster.state.balancer.is_continuous(cluster.state.cluster), "the first release formed it");
    cluster.state.cluster = Some(new_cluster_id(Uuid::new_v4()));
    assert!(cluster.state.balancer.is_continuous(cluster.state.cluster));
    cluster.apply(switch(false)).unwrap();
    assert!(!cluster.state.balancer.is_continuous(cluster.state.cluster));
    assert_survives_a_snapshot(&cluster.state);
}

#[test]
fn commands_are_rejected_at_level_one() {
    let mut cluster = Cluster::with_brokers(2);
    for command in [
        switch(true),
        Command::StartRebalance { automatic: false },
        Command::FinishRebalance { since: cluster.state.index },
        Command::CancelRebalance,
        Command::DecommissionBroker { broker: BrokerId(2) },
    ] {
        assert!(cluster.state.encode_proposal(&command).is_err(), "{command:?}");
        assert!(cluster.apply(command).unwrap_err().to_string().contains("need feature level 2"));
    }
}

#[test]
fn switching_off_cancels_only_an_automatic_rebalance() {
    let mut cluster = at_latest_level(2);
    assert!(cluster.apply(Command::StartRebalance { automatic: true }).is_err());
    for is_requested in [false, true] {
        cluster.apply(switch(true)).unwrap();
        cluster.apply(Command::StartRebalance { automatic: true }).unwrap();
        if is_requested {
            cluster.apply(Command::StartRebalance { automatic: false }).unwrap();
        }
        cluster.apply(switch(false)).unwrap();
        let balancer = cluster.state.balancer;
        assert_eq!((balancer.rebalance.is_some(), balancer.cancelled), (is_requested, !is_requested));
        assert_survives_a_snapshot(&cluster.state);
    }
}

#[test]
fn delayed_finish_does_not_end_a_later_rebalance() {
    let mut cluster = at_latest_level(2);
    cluster.apply(Command::StartRebalance { automatic: false }).unwrap();
    let first = cluster.state.index;
    cluster.apply(Command::CancelRebalance).unwrap();
    cluster.apply(Command::StartRebalance { automatic: false }).unwrap();
    let second = cluster.state.index;
    cluster.apply(Command::FinishRebalance { since: first }).unwrap();
    assert!(cluster.state.balancer.rebalance.is_some());
    cluster.apply(Command::FinishRebalance { since: second }).unwrap();
    assert_eq!((cluster.state.balancer.rebalance, cluster.state.balancer.cancelled), (None, false));
}

#[test]
fn decommissioning_needs_a_drained_broker_and_bars_its_directory() {
    let mut cluster = at_latest_level(3);
    cluster.create_on(1, &[], &[1, 2]);
    let decommission = |broker| Command::DecommissionBroker { broker: BrokerId(broker) };
    assert!(cluster.apply(decommission(3)).unwrap_err().to_string().contains("is not draining"));
    assert!(cluster.apply(decommission(9)).is_err());
    for broker in [2, 3] {
        cluster.apply(Command::RetireBroker { broker: BrokerId(broker), retiring: true }).unwrap();
    }
    assert!(cluster.apply(decommission(2)).unwrap_err().to_string().contains("holds replicas"));
    let epoch = cluster.epoch(3);
    cluster.apply(decommission(3)).unwrap();
    cluster.apply(decommission(3)).expect("repeating it succeeds");
    assert!(cluster.state.has_ended(BrokerId(3), epoch));
    assert_survives_a_snapshot(&cluster.state);

    let same = Registration { level_max: Some(FeatureLevel::LATEST), ..cluster.registration(3) };
    let rejection = cluster.apply(Command::RegisterBroker(same.clone())).unwrap_err();
    assert!(rejection.to_string().contains("was decommissioned"), "{rejection}");
    cluster.start(Registration { directories: vec![DirectoryId(uuid(99))], ..same });
    assert!(!cluster.state.broker(BrokerId(3)).unwrap().retiring && cluster.state.decommissioned.is_empty());
}
