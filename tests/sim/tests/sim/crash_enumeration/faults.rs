//! Injects EIO and ENOSPC at every disk call of a run, and fills the disk temporarily.

use super::env_number;
use cairn_sim::{
    faulty_disk::FaultKind,
    storage::{Settings, enumerate_faults, run_on_full_disk},
};

fn short_settings() -> Settings {
    Settings { actions: 60, ..Settings::default() }
}

fn check(kind: FaultKind) {
    for seed in 1..=2 {
        let report =
            enumerate_faults(seed, &short_settings(), kind).unwrap_or_else(|error| panic!("{error:#}"));
        println!("{kind:?}, seed {seed}: {report:?}");
        assert!(report.fenced > 0 && report.not_opened > 0 && report.runs > report.fenced);
    }
}

#[test]
fn eio_at_any_call_fences_the_store_without_data_loss() {
    check(FaultKind::Eio);
}

#[test]
fn enospc_at_any_call_rejects_or_fences_without_data_loss() {
    check(FaultKind::Enospc);
}

/// `TEST_SEED` replays one seed; `FULL_DISKS` sets the number of seeds.
#[test]
fn full_disk_rejects_writes_until_space_is_freed() {
    let seeds = env_number("FULL_DISKS").unwrap_or(100);
    let replay_seed = env_number("TEST_SEED");
    let mut compactions = 0;
    for seed in replay_seed.map_or(1..=seeds, |seed| seed..=seed) {
        compactions += run_on_full_disk(seed, &Settings::default())
            .unwrap_or_else(|error| panic!("seed {seed}: {error:#}"));
    }
    println!("{compactions} compactions in these runs");
    assert!(replay_seed.is_some() || compactions > 0, "the cleaner never ran");
}
