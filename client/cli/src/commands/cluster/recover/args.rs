//! The arguments of `cairn cluster recover`.

use clap::Args;
use std::path::PathBuf;

/// Which directory to recover from, and what is known about the other brokers.
#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// The data directory of a stopped voter that kept its data, or a restored backup of one
    #[arg(long, value_name = "DIR")]
    pub(super) data_dir: PathBuf,
    /// That voter's other data directories [default: where it last used them]
    #[arg(long, value_name = "DIRS", value_delimiter = ',')]
    pub(super) extra_data_dirs: Vec<PathBuf>,
    /// Other voters that still have their data [default: none]
    #[arg(long, value_name = "BROKERS", value_delimiter = ',')]
    pub(super) intact: Vec<u32>,
    /// Brokers without a vote that lost their data [default: none]
    #[arg(long, value_name = "BROKERS", value_delimiter = ',')]
    pub(super) lost: Vec<u32>,
    /// Brokers that have their data, but joined the cluster after this directory's metadata ends [default: none]
    #[arg(long, value_name = "BROKERS", value_delimiter = ',')]
    pub(super) joined: Vec<u32>,
    /// The generation to start; needed if the cluster was recovered after this directory was copied [default: the next one]
    #[arg(long, value_name = "N")]
    pub(super) generation: Option<u32>,
    /// Apply the recovery; whatever the intact brokers lack is lost permanently. Without this flag the command only prints its plan
    #[arg(long)]
    pub(super) accept_data_loss: bool,
}
