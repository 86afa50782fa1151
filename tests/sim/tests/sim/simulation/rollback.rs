//! One disk goes back in time, also during a power failure of all machines.

use super::{planted::assert_found_as, run};
use cairn_metadata::{ClusterState, MetadataPlant};
use cairn_sim::simulator::{Plants, Scenario};

fn scenario() -> Scenario {
    Scenario { disk_rollback: true, ..Scenario::default() }
}

#[test]
fn no_record_is_lost_when_a_disk_goes_back() {
    assert!(run(scenario(), 15).rollbacks > 0);
}

#[test]
fn transactions_keep_their_invariants_when_a_disk_goes_back() {
    assert!(run(Scenario { transactions: true, ..scenario() }, 3).rollbacks > 0);
}

#[test]
fn finds_a_restarted_replica_that_is_trusted() {
    let plant = |state: &mut ClusterState| state.plant = Some(MetadataPlant::RestartedReplicaTrusted);
    let plants = Plants { metadata: Some(plant), ..Plants::default() };
    assert_found_as(Scenario { plants, ..scenario() }, "completeness");
}
