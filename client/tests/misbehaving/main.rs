//! Tests the client against an in-memory broker with fault injection.

#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "this crate is all test code, where a panic fails the test; clippy exempts only test functions"
)]

mod admin;
mod cluster;
mod consumer;
mod fake;
mod groups;
mod producer;
mod silent_address;
