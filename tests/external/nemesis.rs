//! Real brokers on separate hosts are killed, paused, disconnected, run out of space and wiped while clients of both
//! protocols keep running. Nothing acknowledged may be lost, duplicated or reordered, and the cluster must recover
//! fully. Scenarios run one at a time, because each needs the whole machine.

use anyhow::Result;
use cairn_sim::seed;
use cairn_tests::{
    fixture::Fixture,
    nemesis::{self, Fault},
    sandbox,
};
use parking_lot::Mutex;

const CYCLES: u32 = 3;

static SERIAL: Mutex<()> = Mutex::new(());

fn run_scenario(brokers: u8, fault: Fault) -> Result<()> {
    let _serial = SERIAL.lock();
    if !sandbox::enter()? {
        return Ok(());
    }
    let fixture = Fixture::new(env!("CARGO_BIN_EXE_test-cairn-broker"), env!("CARGO_BIN_EXE_test-cairn"))?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let mut random = seed::random();
    let (summary, outcome) = runtime.block_on(nemesis::run(&fixture, brokers, fault, CYCLES, &mut random));
    println!("{}: {summary:?}", fault.name());
    outcome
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
