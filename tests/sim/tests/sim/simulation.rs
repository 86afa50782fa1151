//! Simulates entire clusters on virtual time with many seeds, and checks that the simulator finds each planted bug.

mod conditional;
mod directories;
mod full_disks;
mod lasting_faults;
mod links;
mod outages;
mod planted;
mod planted_service;
mod planted_transactions;
mod queues;
mod rollback;
mod slow_machines;
mod tiering;
mod wrong_clock;

use cairn_sim::simulator::{FaultProfile, Report, Scenario, simulate, simulate_all};
use std::time::Instant;

fn env_number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

/// `SIMULATION_SEED` repeats one seed and prints the full trace. `SIMULATION_SEEDS` sets the number of seeds and
/// `SIMULATION_FIRST` the first one. `SIMULATION_FAILURES` continues until that many seeds have failed.
fn run(scenario: Scenario, seeds: u64) -> Report {
    let started = Instant::now();
    let replay_seed = env_number("SIMULATION_SEED");
    let scenario = Scenario { full_trace: replay_seed.is_some(), ..scenario };
    let first = replay_seed.or_else(|| env_number("SIMULATION_FIRST")).unwrap_or(1);
    let count = if replay_seed.is_some() { 1 } else { env_number("SIMULATION_SEEDS").unwrap_or(seeds) };
    let failures_max = env_number("SIMULATION_FAILURES").unwrap_or(1);
    let outcome = simulate_all(first..first + count, &scenario, usize::try_from(failures_max).unwrap_or(1));
    let report = match outcome {
        Ok(report) => report,
        Err(failures) => {
            let others =
                failures.iter().skip(1).map(|other| format!("seed {}: {}\n", other.seed, other.finding));
            panic!(
                "{}{}",
                others.collect::<String>(),
                failures.first().map_or(String::new(), ToString::to_string)
            )
        }
    };
    println!("{count} seeds in {:.1} s: {report:?}", started.elapsed().as_secs_f64());
    let has_worked = if scenario.queues {
        report.queues.accepted > 10 * count
    } else if scenario.link {
        report.link.imports > 5 * count
    } else if scenario.transactions {
        report.transactions > 3 * count
    } else {
        report.acknowledged > 20 * count
    };
    assert!(replay_seed.is_some() || has_worked, "the clusters did next to nothing");
    report
}

#[test]
fn invariants_hold_when_most_brokers_are_observers() {
    run(Scenario { observers: true, ..Scenario::default() }, 3);
}

/// `.ci/extended simulation` runs more seeds.
#[test]
fn no_seed_breaks_an_invariant() {
    run(Scenario::default(), 25);
}

/// Disk and power failures dominate all other faults, as the bugs in `planted` require.
#[test]
fn no_seed_breaks_an_invariant_while_disks_fail() {
    run(Scenario { faults: FaultProfile::Disks, ..Scenario::default() }, 10);
}

#[test]
fn corrupt_records_are_never_served_or_skipped() {
    run(Scenario { faults: FaultProfile::Corruption, ..Scenario::default() }, 13);
}

#[test]
fn deleted_keys_stay_deleted_in_compacted_topics() {
    run(Scenario { only_compacted: true, ..Scenario::default() }, 13);
}

#[test]
fn transactions_and_groups_keep_their_invariants() {
    run(Scenario { transactions: true, ..Scenario::default() }, 15);
}

#[test]
fn transactions_and_groups_keep_their_invariants_while_a_broker_is_cut_off() {
    run(Scenario { transactions: true, stale_resolvers: true, ..Scenario::default() }, 5);
}

#[test]
fn transactions_and_groups_keep_their_invariants_while_disks_fail() {
    run(Scenario { transactions: true, faults: FaultProfile::Disks, ..Scenario::default() }, 5);
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for (seed, transactions) in [(1, false), (77, false), (2, true)] {
        let run = || {
            simulate(seed, &Scenario { transactions, ..Scenario::default() })
                .unwrap_or_else(|failure| panic!("{failure}"))
        };
        assert_eq!(run(), run(), "seed {seed}");
    }
}
