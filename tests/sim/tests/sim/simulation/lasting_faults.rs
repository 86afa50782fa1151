//! Checks progress while a network fault lasts, and that the check finds each planted bug.

use super::{
    planted::{assert_found_as, assert_found_with},
    run,
};
use cairn_metadata::{ClusterState, MetadataPlant};
use cairn_replication::{ReplicasOptions, ReplicationPlant};
use cairn_service::{Planted, ServiceBug};
use cairn_sim::simulator::{LastingFault, Plants, Scenario};

const SEEDS: u64 = 4;

fn scenario(fault: LastingFault) -> Scenario {
    Scenario { lasting_fault: Some(fault), ..Scenario::default() }
}

fn assert_controller_bug_found(fault: LastingFault, plant: fn(&mut ClusterState)) {
    assert_found_with(Scenario {
        plants: Plants { metadata: Some(plant), ..Plants::default() },
        ..scenario(fault)
    });
}

#[test]
fn writes_resume_while_a_broker_accepts_no_connections() {
    run(scenario(LastingFault::NoInbound), SEEDS);
}

#[test]
fn writes_resume_while_a_broker_cannot_connect() {
    run(scenario(LastingFault::NoOutbound), SEEDS);
}

#[test]
fn writes_resume_while_connections_reach_the_wrong_broker() {
    run(scenario(LastingFault::WrongBroker), SEEDS);
}

#[test]
fn writes_resume_while_a_link_is_cut() {
    run(scenario(LastingFault::CutLink), SEEDS);
}

#[test]
fn transactions_resume_while_a_link_is_cut() {
    run(Scenario { transactions: true, ..scenario(LastingFault::CutLink) }, 2);
}

#[test]
fn controller_without_a_majority_fences_no_healthy_broker() {
    run(scenario(LastingFault::ControllerWithoutMajority), SEEDS);
}

#[test]
fn frozen_controller_gets_no_observer_fenced() {
    run(Scenario { observers: true, ..scenario(LastingFault::FrozenController) }, SEEDS);
}

#[test]
fn finds_an_observer_that_waits_longer_than_the_new_controller() {
    let plants = Plants { has_unrelated_timeouts: true, ..Plants::default() };
    let frozen = Scenario { observers: true, plants, ..scenario(LastingFault::FrozenController) };
    assert_found_as(frozen, "the healthy broker");
}

#[test]
fn finds_an_unreachable_broker_that_keeps_leading() {
    assert_controller_bug_found(LastingFault::NoInbound, |state| {
        state.plant = Some(MetadataPlant::UnreachableLeaderKept)
    });
}

#[test]
fn finds_leadership_that_returns_to_an_unreachable_broker() {
    assert_controller_bug_found(LastingFault::NoInbound, |state| {
        state.plant = Some(MetadataPlant::UnreachableLeaderPreferred)
    });
}

#[test]
fn finds_a_controller_that_fences_without_a_majority() {
    let plants = Plants { fences_without_majority: true, ..Plants::default() };
    assert_found_with(Scenario { plants, ..scenario(LastingFault::ControllerWithoutMajority) });
}

#[test]
fn finds_a_leader_that_waits_for_a_cut_link() {
    let plant = |options: &mut ReplicasOptions| options.plant = Some(ReplicationPlant::DownLinkAwaited);
    let plants = Plants { replicas: Some(plant), ..Plants::default() };
    assert_found_with(Scenario { plants, ..scenario(LastingFault::CutLink) });
}

/// Requires a seed in which a flow stops without relays, and continues with them.
fn assert_missing_relay_found(queues: bool) {
    let healthy = Scenario { transactions: true, queues, ..scenario(LastingFault::CutLink) };
    let plants = Plants { service: Planted::new(ServiceBug::NoRelay), ..Plants::default() };
    assert_found_as(Scenario { plants, ..healthy }, "has made no progress");
}

#[test]
fn finds_a_queue_that_a_cut_link_stops() {
    assert_missing_relay_found(true);
}

#[test]
fn finds_transactions_that_a_cut_link_stops() {
    assert_missing_relay_found(false);
}
