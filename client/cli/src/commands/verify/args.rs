//! The arguments of `cairn verify`.

use crate::support::values::DurationArg;
use clap::{Args, Subcommand, value_parser};
use std::path::PathBuf;

/// Arguments of `verify cluster`.
#[derive(Debug, Args)]
pub(crate) struct VerifyClusterArgs {
    /// How long to produce records
    #[arg(long, value_name = "90s|5m|2h", default_value = "60s")]
    pub(super) duration: DurationArg,
    /// Name prefix of the test topic and group; a random suffix is added, and both are deleted afterwards
    #[arg(long, value_name = "TEXT", default_value = "cairn-verify")]
    pub(super) topic_prefix: String,
    /// Number of partitions of the test topic
    #[arg(long, value_name = "N", default_value_t = 6, value_parser = value_parser!(u32).range(1..=1000))]
    pub(super) partitions: u32,
    /// Number of replicas of each partition [default: the cluster's setting]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=100))]
    pub(super) replication_factor: Option<u32>,
    /// Number of producers; each is idempotent and has many batches in flight
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = value_parser!(u32).range(1..=1000))]
    pub(super) producers: u32,
    /// Records per second per producer. This command keeps about 200 bytes per record in memory until it exits
    #[arg(long, value_name = "PER_SECOND", default_value_t = 1000, value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub(super) rate: u32,
    /// Number of consumer group members
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u32).range(0..=100))]
    pub(super) members: u32,
    /// Test transactions instead: the group's members copy the records to a second topic in transactions and abort some on
    /// purpose; the check looks for aborted reads, torn transactions, losses and duplicates
    #[arg(long)]
    pub(super) transactions: bool,
    /// Test queues instead: the members accept, release and reject records; the check looks for lost records, lost dead letters
    /// and forgotten acknowledgements
    #[arg(long, conflicts_with = "transactions")]
    pub(super) queues: bool,
    /// Keep the test topic and group for inspection
    #[arg(long)]
    pub(super) keep: bool,
}

/// Arguments of `verify`.
#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true, args_conflicts_with_subcommands = true)]
pub(crate) struct VerifyArgs {
    /// Data directory of a stopped broker, or a copy of one (Linux only)
    #[arg(long, value_name = "DIR", required = true)]
    pub(super) data_dir: Option<PathBuf>,
    /// That broker's other data directories [default: where it last used them]
    #[arg(long, value_name = "DIRS", value_delimiter = ',')]
    pub(super) extra_data_dirs: Vec<PathBuf>,
    /// Verify a running cluster instead
    #[command(subcommand)]
    pub(crate) running: Option<Running>,
}

/// Subcommands of `verify`, which need a running cluster.
#[derive(Debug, Subcommand)]
pub(crate) enum Running {
    /// Produce, consume and commit for a while, and check that the cluster loses, duplicates and reorders no records,
    /// even if you inject faults meanwhile; exit 1 if the check fails
    Cluster(VerifyClusterArgs),
}
