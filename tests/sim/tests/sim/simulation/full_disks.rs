//! Disks that fill up while transactions are open.

use super::{planted::assert_found_with, run};
use cairn_replication::{ReplicasOptions, ReplicationPlant};
use cairn_sim::simulator::{Plants, Scenario};
use cairn_storage::options::StoreBug;

fn scenario(replicas: Option<fn(&mut ReplicasOptions)>) -> Scenario {
    let plants = Plants { replicas, ..Plants::default() };
    Scenario { transactions: true, full_disks: true, plants, ..Scenario::default() }
}

#[test]
fn records_can_be_deleted_while_disks_stay_full() {
    run(scenario(None), 5);
}

#[test]
fn finds_transactions_that_may_not_use_the_reserve() {
    assert_found_with(scenario(Some(|options| {
        options.store.planted_bug = Some(StoreBug::ReserveDeniedToTransactions)
    })));
}

#[test]
fn finds_deletion_that_waits_for_a_blocked_marker() {
    assert_found_with(scenario(Some(|options| {
        options.plant = Some(ReplicationPlant::DeletionAwaitsMarkers)
    })));
}
