//! The broker, built as a binary of this package because Cargo does not give tests another package's binaries.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    cairn_broker::command_line::run(std::env::args_os())
}
