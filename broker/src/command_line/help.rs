//! Arranges `--help` and `--help-all`. clap wraps them at the terminal's width.

use super::exit_code;
use clap::Command;

/// The flags of `--help`, in its order.
const COMMON: &[&str] = &[
    "dev",
    "data-dir",
    "listen-kafka",
    "advertise-kafka",
    "listen-grpc",
    "listen-http",
    "security-dir",
    "broker-id",
    "quorum",
    "config",
    "print-config",
    "help-all",
];

const ABOUT: &str = "A durable message log for Kafka, gRPC and HTTP clients. It needs no configuration. \
    By default, the schema registry is at http://127.0.0.1:9644 and the console at http://127.0.0.1:9644/console/.";
const SOURCES: &str = "Every setting is also an environment variable (--listen-grpc: CAIRN_LISTEN_GRPC) and a key of the \
    TOML file (listen-grpc). Flags override the environment, which overrides the file.";

/// Returns the command as `--help` shows it.
pub(super) fn common(command: Command) -> Command {
    introduce(command).after_help(SOURCES).mut_args(|flag| {
        match COMMON.iter().position(|name| flag.get_id() == name) {
            Some(position) => flag.help_heading("Common flags").display_order(position),
            None => flag.hide(true),
        }
    })
}

/// Returns the command as `--help-all` shows it.
pub(super) fn all(command: Command) -> Command {
    let codes = exit_code::MEANINGS.map(|(exit, meaning)| format!("  {}  {meaning}\n", exit as u8));
    introduce(command).after_help(format!("Exit codes:\n{}\n{SOURCES}", codes.concat()))
}

fn introduce(command: Command) -> Command {
    command.about(ABOUT).override_usage("cairn-broker [FLAGS]")
}
