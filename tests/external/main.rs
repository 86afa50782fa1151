//! Tests that need programs beyond the Rust toolchain: strace, namespaces, Apache Kafka or clients in other languages.
//! `cargo test` runs them only when asked with `--test external`; `.ci/run` installs the programs and does so.

#![cfg(test)]

mod disk_full;
mod doctor;
mod full_disk_in_cluster;
mod hosts;
mod interop;
mod kafka_oracle;
mod manual;
mod nemesis;
#[path = "../system/programs.rs"]
mod programs;
mod regions;
mod sync_trace;
mod terminal;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A temporary directory, and the programs to run in it.
fn fixture() -> anyhow::Result<cairn_tests::fixture::Fixture> {
    cairn_tests::fixture::Fixture::new(programs::broker(), programs::cairn())
}
