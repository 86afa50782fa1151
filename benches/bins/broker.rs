//! The broker as a binary of the benchmark package, so that Cargo builds an optimized copy for the benchmarks.

/// The broker's allocator, which reuses the memory of receive buffers.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    cairn_broker::run(std::env::args_os())
}
