//! Real brokers on separate hosts are killed, paused, disconnected, run out of space and wiped while clients of both
//! protocols keep running. Nothing acknowledged may be lost, duplicated or reordered, transactions must be atomic, and the
//! cluster must recover fully. Scenarios run one at a time, because each needs the whole machine.

use anyhow::Result;
use cairn_sim::seed;
use cairn_tests::{
    fixture::Fixture,
    nemesis::{self, FAULTS, Fault, functions::FunctionFault},
    sandbox,
};
use rand::seq::IndexedRandom as _;
use rand_chacha::ChaCha8Rng;

const CYCLES: u32 = 3;
/// The cycles of each fault in the long scenarios with transactions.
const LONG_CYCLES: usize = 5;

fn in_sandbox(scenario: impl AsyncFnOnce(&Fixture, &mut ChaCha8Rng) -> Result<()>) -> Result<()> {
    if !sandbox::enter()? {
        return Ok(());
    }
    let fixture = crate::fixture()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(scenario(&fixture, &mut seed::random()))
}

fn run_scenario(brokers: u8, fault: Fault) -> Result<()> {
    in_sandbox(async |fixture, random| {
        let (summary, outcome) = nemesis::run(fixture, brokers, fault, CYCLES, random).await;
        println!("{}: {summary:?}", fault.name());
        outcome
    })
}

/// Injects the faults that `choose` returns while clients of both protocols run transactions.
fn run_transactions(choose: impl FnOnce(&mut ChaCha8Rng) -> Vec<Fault>) -> Result<()> {
    in_sandbox(async |fixture, random| {
        let faults = choose(random);
        for summary in Box::pin(nemesis::transactions::run(fixture, &faults, random)).await? {
            println!("{summary}");
        }
        Ok(())
    })
}

#[test]
fn one_broker_is_killed() -> Result<()> {
    run_scenario(3, Fault::KillOne)
}

#[test]
fn one_of_five_brokers_is_killed() -> Result<()> {
    run_scenario(5, Fault::KillOne)
}

#[test]
fn all_brokers_are_killed() -> Result<()> {
    run_scenario(3, Fault::KillAll)
}

#[test]
fn the_controller_is_killed() -> Result<()> {
    run_scenario(3, Fault::KillController)
}

#[test]
fn a_broker_stands_still() -> Result<()> {
    run_scenario(3, Fault::Pause)
}

#[test]
fn a_cable_is_pulled() -> Result<()> {
    run_scenario(3, Fault::LinkDown)
}

#[test]
fn one_direction_is_lost() -> Result<()> {
    run_scenario(3, Fault::OneWay)
}

#[test]
fn cut_link_between_two_brokers() -> Result<()> {
    run_scenario(3, Fault::CutLink)
}

#[test]
fn cut_off_broker_still_has_clients() -> Result<()> {
    run_scenario(3, Fault::CutOff)
}

#[test]
fn a_third_of_what_brokers_send_is_lost() -> Result<()> {
    run_scenario(3, Fault::BadLinks)
}

#[test]
fn disks_are_full() -> Result<()> {
    run_scenario(3, Fault::DiskFull)
}

#[test]
fn a_disk_is_replaced_by_an_empty_one() -> Result<()> {
    run_scenario(3, Fault::Wipe)
}

#[test]
fn all_brokers_are_restarted_in_turn() -> Result<()> {
    run_scenario(3, Fault::RollingRestart)
}

#[test]
fn transactions_survive_kills_and_a_pause() -> Result<()> {
    run_transactions(|_| vec![Fault::KillOne, Fault::Pause, Fault::KillAll])
}

#[test]
fn transactions_survive_cuts_between_brokers() -> Result<()> {
    run_transactions(|_| vec![Fault::CutOff, Fault::CutLink])
}

#[test]
#[ignore = "takes minutes: .ci/extended transactions-nemesis"]
fn transactions_survive_every_fault_repeatedly() -> Result<()> {
    run_transactions(|_| FAULTS.iter().flat_map(|(fault, _)| [*fault; LONG_CYCLES]).collect())
}

#[test]
#[ignore = "takes minutes: .ci/extended transactions-nemesis"]
fn transactions_survive_random_faults() -> Result<()> {
    run_transactions(|random| {
        (0..30).filter_map(|_| FAULTS.choose(random)).map(|(fault, _)| *fault).collect()
    })
}

fn run_queues(faults: &[Fault]) -> Result<()> {
    in_sandbox(async |fixture, random| {
        println!("{}", Box::pin(nemesis::queues::run(fixture, faults, random)).await?);
        Ok(())
    })
}

#[test]
fn queues_survive_a_cut_off_broker_and_kills() -> Result<()> {
    run_queues(&[Fault::CutOff, Fault::KillAll])
}

#[test]
#[ignore = "takes minutes: .ci/extended queues-nemesis"]
fn queues_survive_every_fault_repeatedly() -> Result<()> {
    run_queues(&FAULTS.iter().flat_map(|(fault, _)| [*fault; CYCLES as usize]).collect::<Vec<_>>())
}

/// Injects the faults that `choose` returns while two workers run functions.
fn run_functions(choose: impl FnOnce(&mut ChaCha8Rng) -> Vec<FunctionFault>) -> Result<()> {
    in_sandbox(async |fixture, random| {
        let program = crate::programs::cairn();
        let faults = choose(random);
        println!("{}", Box::pin(nemesis::functions::run(fixture, program, &faults, random)).await?);
        Ok(())
    })
}

#[test]
fn functions_survive_kills_and_a_stale_worker() -> Result<()> {
    use FunctionFault::*;
    run_functions(|_| vec![KillSandboxes, PauseSandboxes, KillWorker, PauseWorker, Brokers(Fault::KillOne)])
}

#[test]
#[ignore = "takes minutes: .ci/extended functions-nemesis"]
fn functions_survive_every_fault_of_workers_repeatedly() -> Result<()> {
    run_functions(|_| FunctionFault::OF_WORKERS.repeat(CYCLES as usize))
}

#[test]
#[ignore = "takes minutes: .ci/extended functions-nemesis"]
fn functions_survive_every_fault_of_brokers_repeatedly() -> Result<()> {
    run_functions(|_| FunctionFault::of_brokers().collect::<Vec<_>>().repeat(CYCLES as usize))
}

#[test]
#[ignore = "takes minutes: .ci/extended functions-nemesis"]
fn functions_survive_random_faults() -> Result<()> {
    let all: Vec<_> = FunctionFault::of_brokers().chain(FunctionFault::OF_WORKERS).collect();
    run_functions(|random| (0..30).filter_map(|_| all.choose(random)).copied().collect())
}
