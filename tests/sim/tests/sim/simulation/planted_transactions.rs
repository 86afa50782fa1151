//! One test per planted bug in transactions and groups. The transactional workload must find each of them.
//! `planted` covers the cleaning floor, which markers share with tombstones.

use super::planted::assert_found_with;
use cairn_coordinator::{CoordinatorBug, GroupOptions, Planted};
use cairn_replication::{ReplicasOptions, ReplicationPlant};
use cairn_sim::simulator::{Plants, Scenario};
use cairn_storage::options::StoreBug;

fn assert_found(plants: Plants) {
    assert_found_with(Scenario { transactions: true, plants, ..Scenario::default() });
}

fn while_cut_off(plants: Plants) {
    assert_found_with(Scenario { transactions: true, stale_resolvers: true, plants, ..Scenario::default() });
}

fn in_coordinators(plant: fn(&mut GroupOptions)) {
    assert_found(Plants { coordinators: Some(plant), ..Plants::default() });
}

fn in_replicas(plant: fn(&mut ReplicasOptions)) {
    assert_found(Plants { replicas: Some(plant), ..Plants::default() });
}

#[test]
fn finds_marker_before_its_decision() {
    in_coordinators(|options| options.planted = Planted::new(Some(CoordinatorBug::MarkerBeforeDecision)));
}

#[test]
fn finds_abort_without_a_proof() {
    let plant: fn(&mut GroupOptions) =
        |options| options.planted = Planted::new(Some(CoordinatorBug::AbortWithoutProof));
    while_cut_off(Plants { coordinators: Some(plant), ..Plants::default() });
}

#[test]
fn finds_repeated_request_without_a_proof() {
    let plant: fn(&mut GroupOptions) =
        |options| options.planted = Planted::new(Some(CoordinatorBug::RepeatWithoutProof));
    while_cut_off(Plants { coordinators: Some(plant), ..Plants::default() });
}

#[test]
fn finds_group_response_without_a_proof() {
    let plant: fn(&mut GroupOptions) =
        |options| options.planted = Planted::new(Some(CoordinatorBug::GroupWithoutProof));
    while_cut_off(Plants { coordinators: Some(plant), ..Plants::default() });
}

#[test]
fn finds_leader_response_without_a_proof() {
    let plant: fn(&mut ReplicasOptions) =
        |options| options.plant = Some(ReplicationPlant::LeadershipNotProved);
    while_cut_off(Plants { replicas: Some(plant), ..Plants::default() });
}

#[test]
fn finds_fenced_producer_told_the_current_epoch() {
    in_coordinators(|options| options.planted = Planted::new(Some(CoordinatorBug::FencedToldEpoch)));
}

#[test]
fn finds_offsets_applied_in_marker_order() {
    in_coordinators(|options| options.planted = Planted::new(Some(CoordinatorBug::OffsetsInMarkerOrder)));
}

#[test]
fn finds_stable_offsets_that_ignore_writes_in_flight() {
    in_coordinators(|options| options.planted = Planted::new(Some(CoordinatorBug::StableIgnoresInFlight)));
}

#[test]
fn finds_echoed_epoch_that_confirms() {
    in_coordinators(|options| options.planted = Planted::new(Some(CoordinatorBug::EchoConfirms)));
}

#[test]
fn finds_confirmation_that_is_not_written() {
    in_coordinators(|options| options.planted = Planted::new(Some(CoordinatorBug::ConfirmationNotPersisted)));
}

#[test]
fn finds_migration_that_forgets_holdings() {
    in_coordinators(|options| options.planted = Planted::new(Some(CoordinatorBug::MigrationForgetsHoldings)));
}

#[test]
fn finds_grant_that_is_not_rechecked() {
    in_replicas(|options| options.plant = Some(ReplicationPlant::GrantNotRechecked));
}

#[test]
fn finds_repeated_marker() {
    in_replicas(|options| options.plant = Some(ReplicationPlant::MarkerRepeated));
}

#[test]
fn finds_repeated_marker_confirmed_early() {
    in_replicas(|options| options.plant = Some(ReplicationPlant::RepeatedMarkerNotAwaited));
}

#[test]
fn finds_stable_offset_released_at_the_append() {
    in_replicas(|options| options.store.planted_bug = Some(StoreBug::StableAtMarkerAppend));
}

#[test]
fn finds_aborted_entries_lost_by_a_checkpoint() {
    in_replicas(|options| options.store.planted_bug = Some(StoreBug::AbortedNotCheckpointed));
}

#[test]
fn finds_transactions_kept_by_a_truncation() {
    in_replicas(|options| options.store.planted_bug = Some(StoreBug::TransactionsKeptByTruncation));
}

#[test]
fn finds_aborted_record_that_supersedes() {
    in_replicas(|options| options.store.planted_bug = Some(StoreBug::AbortedSupersedes));
}
