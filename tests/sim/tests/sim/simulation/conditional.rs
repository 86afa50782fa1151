//! Races conditional writers through crashes and cut-off leaders, and checks that the simulator finds each planted bug.

use super::{planted::assert_found_with, run};
use cairn_replication::{ReplicasOptions, ReplicationPlant};
use cairn_sim::simulator::{ConditionalCounts, Plants, Scenario};

fn scenario(is_cut_off: bool) -> Scenario {
    Scenario { conditional: true, stale_resolvers: is_cut_off, ..Scenario::default() }
}

fn assert_found(is_cut_off: bool, plant: fn(&mut ReplicasOptions)) {
    assert_found_with(Scenario {
        plants: Plants { replicas: Some(plant), ..Plants::default() },
        ..scenario(is_cut_off)
    });
}

#[test]
fn at_most_one_racing_write_succeeds() {
    for (is_cut_off, seeds) in [(false, 30), (true, 10)] {
        let ConditionalCounts { written, recognized, conflicts } =
            run(scenario(is_cut_off), seeds).conditional;
        assert!(written > recognized && recognized > 0 && conflicts > 0, "some outcome never occurred");
    }
}

#[test]
fn finds_a_condition_on_the_high_watermark() {
    assert_found(false, |options| options.plant = Some(ReplicationPlant::ConditionOnHighWatermark));
}

#[test]
fn finds_a_conflict_from_uncommitted_records() {
    assert_found(false, |options| options.plant = Some(ReplicationPlant::ConflictBeforeCommit));
}

#[test]
fn finds_a_conflict_from_a_replaced_leader() {
    assert_found(true, |options| options.plant = Some(ReplicationPlant::LeadershipNotProved));
}
