//! Chooses and prints one seed per test run, so that a failure can be replayed.

use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use std::time::{SystemTime, UNIX_EPOCH};

/// The environment variable that holds the seed to replay.
const VARIABLE: &str = "TEST_SEED";

/// Returns a random generator for this test, seeded from the environment variable `TEST_SEED` if it is set and randomly otherwise.
pub fn random() -> ChaCha8Rng {
    let replay_seed = std::env::var(VARIABLE).ok().and_then(|text| text.parse().ok());
    let seed = replay_seed.unwrap_or_else(|| {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        since_epoch.as_secs() ^ u64::from(since_epoch.subsec_nanos()) << 20
    });
    let mut line = std::io::stderr().lock();
    let _ = std::io::Write::write_fmt(&mut line, format_args!("seed {seed}; {}\n", replay_hint(seed)));
    ChaCha8Rng::seed_from_u64(seed)
}

/// The command that reruns the current test with this seed. Call it on the test's own thread, which has the test's name.
pub fn replay_hint(seed: u64) -> String {
    let program = std::env::current_exe().unwrap_or_default();
    let program = program.file_name().unwrap_or_default().to_string_lossy();
    let target = program.split('-').next().unwrap_or_default();
    let thread = std::thread::current();
    let test = thread.name().unwrap_or_default();
    format!("replay with: {VARIABLE}={seed} cargo test --workspace --test {target} -- --exact {test}")
}
