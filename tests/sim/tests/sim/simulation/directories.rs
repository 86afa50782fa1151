//! Brokers with several data directories that go missing, return as old copies or are replaced, and the bugs planted there.

use super::{planted::assert_found_with, run};
use cairn_replication::ReplicasOptions;
use cairn_sim::simulator::{Plants, Scenario, simulate};
use cairn_storage::options::StoreBug;

fn scenario() -> Scenario {
    Scenario { several_directories: true, ..Scenario::default() }
}

fn assert_found(plant: fn(&mut ReplicasOptions)) {
    assert_found_with(Scenario {
        plants: Plants { replicas: Some(plant), ..Plants::default() },
        ..scenario()
    });
}

#[test]
fn no_seed_breaks_an_invariant_while_directories_change() {
    run(scenario(), 8);
}

/// The complete replicas have deleted all their records, and an outdated one still has some.
#[test]
fn advised_election_does_not_reuse_deleted_offsets() {
    simulate(85, &scenario()).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let run = || simulate(1, &scenario()).unwrap_or_else(|failure| panic!("{failure}"));
    assert_eq!(run(), run());
}

#[test]
fn finds_an_outdated_directory_that_is_trusted() {
    assert_found(|options| options.store.planted_bug = Some(StoreBug::OutdatedDirectoryTrusted));
}

#[test]
fn finds_a_missing_directory_that_is_forgotten() {
    assert_found(|options| options.store.planted_bug = Some(StoreBug::MissingDirectoryForgotten));
}

#[test]
fn finds_a_returned_directory_that_is_distrusted() {
    assert_found(|options| options.store.planted_bug = Some(StoreBug::ReturnedDirectoryDistrusted));
}

/// With this seed, a log returns from a backup to a leader that has forgotten which tombstones were dropped.
#[test]
fn restored_log_does_not_revive_a_deleted_key() {
    simulate(80_420, &scenario()).unwrap_or_else(|failure| panic!("{failure}"));
}
