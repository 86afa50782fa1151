//! The arguments of `cairn chaos`.

use super::fault::Fault;
use crate::support::values::DurationArg;
use clap::{ArgGroup, Args, Subcommand, value_parser};
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  cairn chaos run --local                            every local fault once
  cairn chaos run --local --random --duration 30m    random faults; --seed N repeats them
  cairn chaos run --inject 'ssh $CHAOS_BROKER_HOST sudo systemctl stop cairn-broker' \\
                  --heal 'ssh $CHAOS_BROKER_HOST sudo systemctl start cairn-broker'

The commands of --inject and --heal run in `sh`, with CHAOS_BROKER_ID, CHAOS_BROKER_HOST, CHAOS_BROKER_ADDRESS and
CHAOS_BROKER_RACK in their environment.
";

/// Arguments of `chaos`.
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
pub(crate) struct ChaosArgs {
    #[command(subcommand)]
    pub(super) command: ChaosCommand,
}

/// Subcommands of `chaos`.
#[derive(Debug, Subcommand)]
pub(super) enum ChaosCommand {
    /// Inject one fault at a time under load, and report detection, recovery, client pauses and lost records
    #[command(after_help = EXAMPLES)]
    Run(RunArgs),
}

/// Arguments of `chaos run`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("cluster").required(true).args(["local", "inject"]))]
pub(super) struct RunArgs {
    /// Start three brokers on this machine and inject the built-in faults; --broker is ignored
    #[arg(long)]
    pub(super) local: bool,
    /// Comma-separated faults for --local [default: all except those of the store]
    #[arg(long, value_name = "FAULT", value_delimiter = ',', ignore_case = true, conflicts_with = "inject")]
    pub(super) fault: Vec<Fault>,
    /// The broker program for --local [default: cairn-broker next to this program or on the PATH]
    #[arg(long, value_name = "FILE", conflicts_with = "inject")]
    pub(super) broker_program: Option<PathBuf>,
    /// Shell command that injects a fault into one broker of a running cluster; it runs once for each broker
    #[arg(long, value_name = "COMMAND")]
    pub(super) inject: Option<String>,
    /// Shell command that ends the fault. Omit it if the fault ends by itself
    #[arg(long, value_name = "COMMAND", conflicts_with = "local")]
    pub(super) heal: Option<String>,
    /// Time limit for --inject and for --heal
    #[arg(long, value_name = "DURATION", default_value = "60s", conflicts_with = "local")]
    pub(super) command_timeout: DurationArg,
    /// Heal the fault and stop if a running cluster acknowledges no record for this long
    #[arg(long, value_name = "DURATION", default_value = "30s", conflicts_with = "local")]
    pub(super) max_pause: DurationArg,
    /// Also disturb a cluster whose quorum or topics cannot spare a broker
    #[arg(long, conflicts_with = "local")]
    pub(super) allow_downtime: bool,
    /// Comma-separated IDs of the brokers to choose from [default: all]
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    pub(super) target: Vec<u32>,
    /// Choose faults, brokers and hold times at random until --duration has passed
    #[arg(long)]
    pub(super) random: bool,
    /// How long --random keeps starting new faults
    #[arg(long, value_name = "DURATION", default_value = "10m", requires = "random")]
    pub(super) duration: DurationArg,
    /// Seed of all choices [default: random, and printed]
    #[arg(long, value_name = "N")]
    pub(super) seed: Option<u64>,
    /// How long each fault lasts; with --random, the longest time
    #[arg(long, value_name = "DURATION", default_value = "15s")]
    pub(super) hold: DurationArg,
    /// Time without faults after each recovery, in which leaderships return to their preferred brokers
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    pub(super) interval: DurationArg,
    /// Stop if the cluster is not healthy this long after a fault has ended
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    pub(super) recovery_timeout: DurationArg,
    /// Records per second of each of the two producers. This command keeps about 200 bytes per record in memory
    #[arg(long, value_name = "PER_SECOND", default_value_t = 500, value_parser = value_parser!(u32).range(100..=1_000_000))]
    pub(super) rate: u32,
    /// Keep the test topic and group, or the data and logs of --local
    #[arg(long)]
    pub(super) keep: bool,
}

impl RunArgs {
    /// Whether the run includes a fault of the object store.
    pub(super) fn needs_store(&self) -> bool {
        self.fault.iter().any(|fault| fault.of_store().is_some())
    }
}
