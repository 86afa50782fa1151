//! Imports into a linked topic and its promotion (M1 to M4), and the planted bugs of the import path.

use super::{env_number, planted::assert_found_as, run};
use cairn_replication::{ReplicasOptions, ReplicationPlant};
use cairn_sim::simulator::{Path, Plants, Report, Scenario, simulate};

/// The seeds after which a case counts as not reached.
const SEEDS_MAX: u64 = 200;

/// A case that a scenario must reach, and its count in a report.
type Case = (&'static str, fn(&Report) -> u64);

const DELETION: Case = ("a start within the copy", |report| report.link.deletions);
const JUMP: Case = ("a start beyond the copy's end", |report| report.link.jumps);
const CONFLICT: Case = ("a conflict", |report| report.link.conflicts);
const FULL_DISK: Case = ("an import on a full disk", |report| report.link.full_disks);
const HIDDEN: Case = ("a hidden aborted record", |report| report.link.hidden);
const LOSS: Case = ("a lost tail", |report| report.link.losses);
const ORDERLY: Case = ("an orderly promotion", |report| report.link.orderly);
const ABORT: Case = ("an open transaction at a promotion", |report| report.link.aborted);
const REMOTE_ABORT: Case =
    ("a remote read of aborted records", |report| report.tiering.count(Path::RemoteAbort));
const RESET: Case = ("a reset to the tiered prefix", |report| report.tiering.count(Path::Reset));

fn links() -> Scenario {
    Scenario { link: true, ..Scenario::default() }
}

/// Runs `seeds` seeds, and then more until each of `cases` has been reached.
fn run_through(scenario: Scenario, seeds: u64, cases: &[Case]) {
    let mut report = run(scenario, seeds);
    let mut further = seeds + 1..SEEDS_MAX;
    let mut missing = cases.to_vec();
    loop {
        missing.retain(|(_, count)| count(&report) == 0);
        let Some((name, _)) = missing.first().filter(|_| env_number("SIMULATION_SEED").is_none()) else {
            return;
        };
        let seed = further.next().unwrap_or_else(|| panic!("no seed reaches {name}"));
        report = simulate(seed, &scenario).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

#[test]
fn copy_equals_its_source_under_random_faults() {
    run_through(links(), 13, &[DELETION, JUMP, CONFLICT, FULL_DISK, HIDDEN, ORDERLY, ABORT]);
}

#[test]
fn tiered_copy_equals_its_source() {
    run_through(Scenario { tiering: true, ..links() }, 5, &[DELETION, JUMP, REMOTE_ABORT, ORDERLY, ABORT]);
}

#[test]
fn imports_continue_after_a_lost_tail() {
    run_through(Scenario { unclean_election: true, ..links() }, 3, &[LOSS]);
}

#[test]
fn imports_continue_after_a_reset_to_the_tiered_prefix() {
    run_through(Scenario { tiering: true, unclean_election: true, ..links() }, 3, &[RESET]);
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for scenario in [links(), Scenario { tiering: true, ..links() }] {
        let run = || simulate(1, &scenario).unwrap_or_else(|failure| panic!("{failure}"));
        assert_eq!(run(), run());
    }
}

fn assert_found(plant: fn(&mut ReplicasOptions), finding: &str) {
    let scenario = Scenario { plants: Plants { replicas: Some(plant), ..Plants::default() }, ..links() };
    assert_found_as(scenario, finding);
}

/// The log ignores the transactions of low ids, so a `read_committed` reader gets aborted or undecided records.
#[test]
fn finds_unchanged_producer_ids() {
    assert_found(|options| options.plant = Some(ReplicationPlant::UnchangedProducerIds), "M1: offset");
}

/// Each importer regularly sends an import that skips a batch.
#[test]
fn finds_an_import_whose_expected_end_is_not_checked() {
    assert_found(|options| options.plant = Some(ReplicationPlant::ImportEndUnchecked), "M1: ");
}

/// Each importer keeps importing at the committed end until a leader rejects it.
#[test]
fn finds_an_import_after_the_promotion() {
    let finding = "imported after the promotion";
    assert_found(|options| options.plant = Some(ReplicationPlant::ImportAfterPromotion), finding);
}
