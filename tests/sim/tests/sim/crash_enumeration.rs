//! Simulates a power failure at every mutating disk call of random workloads. Recovers each possible disk state and
//! compares it with what was acknowledged. To test the checker itself, it must find each planted bug.

mod erasure;
mod faults;
mod full_ring;
mod full_start;
mod lost_cache;
mod new_directory;
mod planted;
mod quorum_recovery;
mod reserve_claims;

use cairn_sim::storage::{CrashReport, CrashTest, Settings, enumerate_crashes};
use parking_lot::Mutex;
use std::{
    sync::atomic::{AtomicU64, Ordering},
    thread::{self, available_parallelism},
    time::Instant,
};

/// Minimum number of states that a test run recovers and compares. `.ci/extended simulation` checks more.
const STATES_MIN: u64 = 10_000;

fn env_number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

fn crash_test(seed: u64) -> CrashTest {
    CrashTest { seed, samples: 3, settings: Settings::default(), plant: None }
}

/// Like [`crash_test`], with only async logs.
fn async_crash_test(seed: u64) -> CrashTest {
    CrashTest { settings: Settings { async_share: 1.0, ..Settings::default() }, ..crash_test(seed) }
}

/// `TEST_SEED` repeats one seed, and `CRASH_STATES` raises the number of states. Runs one worker per core.
#[test]
fn acknowledged_data_survives_a_power_failure_at_any_call() {
    let started = Instant::now();
    let replay_seed = env_number("TEST_SEED");
    let states_min = if replay_seed.is_some() { 1 } else { env_number("CRASH_STATES").unwrap_or(STATES_MIN) };
    let next_seed = AtomicU64::new(replay_seed.unwrap_or(1));
    let sum = Mutex::new(CrashReport::default());
    let work = || {
        while sum.lock().states < states_min {
            let seed = next_seed.fetch_add(1, Ordering::Relaxed);
            let test = if seed.is_multiple_of(3) { async_crash_test(seed) } else { crash_test(seed) };
            let report = enumerate_crashes(&test).unwrap_or_else(|error| {
                panic!("{error:#}\nreplay with: TEST_SEED={seed} cargo test -p cairn-sim power_failure_at_any_call")
            });
            let mut sum = sum.lock();
            sum.states += report.states;
            sum.within_recovery += report.within_recovery;
            sum.calls += report.calls;
        }
    };
    let workers = if replay_seed.is_some() { 1 } else { available_parallelism().map_or(1, usize::from) };
    thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(work);
        }
    });
    let sum = sum.into_inner();
    let seconds = started.elapsed().as_secs_f64();
    let seeds = next_seed.into_inner() - 1;
    println!("{sum:?} in {seconds:.1} s, last seed {seeds}");
}
