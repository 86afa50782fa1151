//! One test per planted bug in `Partitions`, `Transactions` and `Groups`. `queues` has those in `Queues`.

use super::planted::assert_found_with;
use cairn_service::{Planted, ServiceBug};
use cairn_sim::simulator::{Plants, Scenario};

fn assert_found(scenario: Scenario, bug: ServiceBug) {
    assert_found_with(Scenario {
        plants: Plants { service: Planted::new(bug), ..Plants::default() },
        ..scenario
    });
}

fn transactions() -> Scenario {
    Scenario { transactions: true, ..Scenario::default() }
}

fn cut_off() -> Scenario {
    Scenario { stale_resolvers: true, ..transactions() }
}

#[test]
fn finds_a_lookup_without_a_proof() {
    assert_found(cut_off(), ServiceBug::LookupWithoutProof);
}

#[test]
fn finds_an_append_that_ignores_its_condition() {
    assert_found(Scenario { conditional: true, ..Scenario::default() }, ServiceBug::ConditionIgnored);
}

#[test]
fn finds_offsets_committed_outside_their_transaction() {
    assert_found(transactions(), ServiceBug::OffsetsOutsideTransaction);
}

#[test]
fn finds_a_failed_marker_that_counts_as_written() {
    assert_found(transactions(), ServiceBug::FailedMarkerCounted);
}

#[test]
fn finds_offsets_returned_without_a_proof() {
    assert_found(cut_off(), ServiceBug::OffsetsWithoutProof);
}

#[test]
fn finds_unstable_offsets_that_are_not_reported() {
    assert_found(transactions(), ServiceBug::UnstableOffsetsOmitted);
}
