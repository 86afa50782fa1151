//! The CLI, built as a binary of this package because Cargo does not give tests another package's binaries. Unlike the
//! shipped program, it takes the doctor's threshold for a long transaction from `TEST_LONG_TRANSACTION_MS`.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    let long_transaction_ms =
        std::env::var("TEST_LONG_TRANSACTION_MS").ok().and_then(|text| text.parse().ok());
    cairn_cli::run_with_threshold(long_transaction_ms)
}
