//! Shared benchmark code: baselines that measure the machine's own limits, and basic statistics. Absolute times are noisy
//! on a rate-limited disk, so each benchmark prints the ratio to a baseline whose measurement is interleaved in the same
//! run.

pub mod raw_disk;

pub use cairn_tests::{figures, process_usage};
