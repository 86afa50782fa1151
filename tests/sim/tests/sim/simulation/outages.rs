//! Automatic rebuilds, followed by a rebalance or by a quorum recovery from a stale voter, and their planted bugs.

use super::{planted::assert_found_as, run};
use cairn_metadata::{ClusterState, MetadataPlant};
use cairn_replication::{ReplicasOptions, ReplicationPlant};
use cairn_sim::simulator::{AfterRebuild, Plants, Scenario};

const SEEDS: u64 = 3;

fn scenario(sequel: AfterRebuild) -> Scenario {
    Scenario { after_rebuild: Some(sequel), ..Scenario::default() }
}

fn assert_found(sequel: AfterRebuild, plants: Plants, finding: &str) {
    assert_found_as(Scenario { plants, ..scenario(sequel) }, finding);
}

fn in_metadata(plant: fn(&mut ClusterState)) -> Plants {
    Plants { metadata: Some(plant), ..Plants::default() }
}

#[test]
fn rebuilds_and_rebalances_keep_the_invariants() {
    run(scenario(AfterRebuild::Rebalance), SEEDS);
}

#[test]
fn recovery_from_a_stale_voter_loses_no_record_of_an_intact_broker() {
    run(scenario(AfterRebuild::QuorumRecovery), SEEDS);
}

#[test]
fn finds_the_deletion_of_an_unassigned_log_after_a_recovery() {
    let plant = |options: &mut ReplicasOptions| options.plant = Some(ReplicationPlant::DeletionUnchecked);
    let plants = Plants { replicas: Some(plant), ..Plants::default() };
    assert_found(AfterRebuild::QuorumRecovery, plants, "deletes the only copy");
}

#[test]
fn finds_an_election_before_all_intact_brokers_have_reported() {
    let plants = in_metadata(|state| state.plant = Some(MetadataPlant::RecoveryElectsEarly));
    assert_found(AfterRebuild::QuorumRecovery, plants, "completeness");
}

#[test]
fn finds_a_move_that_completes_before_the_copy() {
    let plants = in_metadata(|state| state.plant = Some(MetadataPlant::MoveCompletesEarly));
    assert_found(AfterRebuild::Rebalance, plants, "before its replacement is in sync");
}

#[test]
fn finds_a_rebuild_that_adds_no_replica() {
    let plants = in_metadata(|state| state.plant = Some(MetadataPlant::RebuildAddsNoReplica));
    assert_found(AfterRebuild::Rebalance, plants, "the number of replicas changed");
}
