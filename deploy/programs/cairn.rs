//! The `cairn` command as `cargo install` builds it. Apart from the name services, keep it equal to `client/cli/src/main.rs`.

mod name_services;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    name_services::use_built_in();
    cairn_cli::run()
}
