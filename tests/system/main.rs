//! Tests of real broker processes that need nothing but the Rust toolchain, and the check of the manual's links.

#![cfg(test)]

mod bad_input;
mod balancer;
mod broker_input;
mod chaos;
mod client_library;
mod cluster;
mod cold_reads;
mod command_line;
mod conditional_appends;
mod deployment;
mod doctor;
mod events;
mod failed_directory;
mod flipped_bits;
mod formats;
mod function_deploy;
mod function_sandbox;
mod function_worker;
mod http_api;
mod kafka_listener;
mod kill_nine;
mod large_records;
mod link_access;
mod link_commands;
mod linked_topics;
mod links;
mod metrics;
mod mirror;
mod native_groups;
mod observed_health;
mod offset_expiry;
mod pause;
mod plain_records;
mod profiles;
mod programs;
mod queues;
mod real_data;
mod remedies;
mod restored_directory;
mod schemas;
mod seal_audit;
mod sealer;
mod security;
mod several_brokers;
mod several_directories;
mod shutdown;
mod tiering;
mod topic_settings;
mod traces;
mod transactions_client;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A temporary directory, and the programs to run in it.
fn fixture() -> anyhow::Result<cairn_tests::fixture::Fixture> {
    cairn_tests::fixture::Fixture::new(programs::broker(), programs::cairn())
}

/// Held while `cairn cluster up` runs. Two that start together would choose the same ports.
static CLUSTER_UP_PORTS: std::sync::Mutex<()> = std::sync::Mutex::new(());
