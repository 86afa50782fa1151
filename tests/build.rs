//! Gives this package's test programs more threads than `harness/schedule.rs` has slots. A test that waits for a slot
//! blocks its thread, and the spare threads let later tests pass it. `--test-threads` overrides the number.

fn main() {
    // Cargo also sets this variable when it runs the package's programs.
    println!("cargo::rustc-env=RUST_TEST_THREADS=32");
    println!("cargo::rerun-if-changed=build.rs");
}
