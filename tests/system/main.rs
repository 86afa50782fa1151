//! Tests of real broker processes that need nothing but the Rust toolchain.

#![cfg(test)]

mod bad_input;
mod broker_input;
mod client_library;
mod cluster;
mod cold_reads;
mod command_line;
mod failed_directory;
mod flipped_bits;
mod formats;
mod kafka_listener;
mod kill_nine;
mod native_groups;
mod pause;
mod real_data;
mod several_brokers;
mod shutdown;
