//! The broker binary. All logic is in the library, so that tests can start the same broker.

use std::process::ExitCode;

/// Batches are received into buffers as large as a frame. The system allocator returns such buffers to the kernel when
/// they are freed, so every receive causes page faults, which make up half of its cost. Transparent huge pages are off
/// (`no_thp`): they double an idle broker's memory and give no speedup under load.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    cairn_broker::run(std::env::args_os())
}
