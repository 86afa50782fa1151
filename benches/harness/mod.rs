//! Shared benchmark code: baselines that measure the machine's own limits, and basic statistics. Absolute times are noisy
//! on a rate-limited disk, so each benchmark prints the ratio to a baseline whose measurement is interleaved in the same
//! run.

pub mod raw_disk;

pub use cairn_tests::{figures, process_usage};
// Only the benchmarks use it. Cargo.toml says why it is no dev-dependency.
use criterion as _;

/// Returns the program `name` in the directory `CAIRN_BIN`, or else `built`, which Cargo built with the benchmark.
pub fn program(name: &str, built: &str) -> String {
    std::env::var("CAIRN_BIN").map_or_else(|_| built.into(), |directory| format!("{directory}/{name}"))
}
