//! The `cairn` binary. The code is in the library so that tests can build the same program.

/// The broker's allocator, which reuses the memory of receive buffers.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    cairn_cli::run()
}
