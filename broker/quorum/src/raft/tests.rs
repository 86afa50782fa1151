//! Tests the quorum on real directories: openraft's storage suite, and several brokers in one process.

mod cluster;
pub(crate) mod network;
mod storage_suite;
