//! `cairn verify`: checks a stopped broker's data directory or, with `cluster`, tests a running cluster.

pub(crate) mod cluster;
#[cfg(target_os = "linux")]
pub(crate) mod offline;

#[cfg(target_os = "linux")]
pub(crate) use offline::run;

#[cfg(not(target_os = "linux"))]
use crate::{failure::Failure, output::Output};
use clap::{Args, Subcommand};
use cluster::VerifyClusterArgs;
use std::path::PathBuf;

/// Arguments of `verify`.
#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true, args_conflicts_with_subcommands = true)]
pub(crate) struct VerifyArgs {
    /// Data directory of a stopped broker, or a copy of one (Linux only)
    #[arg(long, value_name = "DIR", required = true)]
    data_dir: Option<PathBuf>,
    /// That broker's other data directories [default: where it last used them]
    #[arg(long, value_name = "DIRS", value_delimiter = ',')]
    extra_data_dirs: Vec<PathBuf>,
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

/// Fails, because the storage engine is not available on this operating system.
#[cfg(not(target_os = "linux"))]
pub(crate) fn run(_: &VerifyArgs, _: Output) -> Result<(), Failure> {
    Err(Failure::failed("`cairn verify --data-dir` runs only on Linux")
        .advise("run it on the broker's host, or test a running cluster with: cairn verify cluster"))
}
