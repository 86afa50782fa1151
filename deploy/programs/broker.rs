//! The broker as `cargo install` builds it. Apart from the name services, keep it equal to `broker/src/main.rs` on Linux.

#[cfg(target_os = "linux")]
mod name_services;

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    name_services::use_built_in();
    cairn_broker::run(std::env::args_os())
}

/// Cargo cannot limit a binary to one operating system, and a compile error would also prevent installing `cairn`.
#[cfg(not(target_os = "linux"))]
#[expect(clippy::print_stderr, reason = "the program does nothing else")]
fn main() -> ExitCode {
    eprintln!(
        "error: cairn-broker runs only on Linux; connect to a broker there with: cairn --broker HOST:PORT"
    );
    ExitCode::FAILURE
}
