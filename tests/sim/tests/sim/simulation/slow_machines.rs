//! One machine is slow while another fails.

use super::{env_number, planted::assert_found_as, run};
use cairn_metadata::{ClusterState, MetadataPlant};
use cairn_service::{Planted, ServiceBug};
use cairn_sim::simulator::{Plants, Scenario, simulate};

fn scenario() -> Scenario {
    Scenario { slow_machine: true, ..Scenario::default() }
}

#[test]
fn slow_broker_is_demoted_and_returns_when_another_fails() {
    let counts = run(scenario(), 24).demotions;
    if env_number("SIMULATION_SEED").is_none() {
        assert!(counts.slow > 0 && counts.operator > 0 && counts.recalled > 0, "{counts:?}");
        assert!(counts.deferred > 0 && counts.self_fenced > 0, "{counts:?}");
    }
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let run = || simulate(1, &scenario()).unwrap_or_else(|failure| panic!("{failure}"));
    assert_eq!(run(), run());
}

#[test]
fn finds_a_demotion_below_the_minimum_isr() {
    let plant = |state: &mut ClusterState| state.plant = Some(MetadataPlant::StandbyBelowMinIsr);
    let plants = Plants { metadata: Some(plant), ..Plants::default() };
    assert_found_as(Scenario { plants, ..scenario() }, "below its minimum");
}

#[test]
fn finds_a_broker_that_acknowledges_while_it_cannot_apply_metadata() {
    let plants = Plants { service: Planted::new(ServiceBug::BlockedReconcilerIgnored), ..Plants::default() };
    assert_found_as(Scenario { plants, ..scenario() }, "I50");
}
