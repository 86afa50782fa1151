//! The CLI, built as a binary of this package because Cargo does not give tests another package's binaries.

fn main() -> std::process::ExitCode {
    cairn_cli::run()
}
