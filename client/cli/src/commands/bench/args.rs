//! The options that several benchmarks share.

use clap::value_parser;

/// The default record size.
pub(super) const RECORD_BYTES_DEFAULT: u32 = 1024;

/// The connection limit. Each connection needs a task and buffers.
const CONNECTIONS_MAX: u64 = 1024;

/// The topic and the number of records.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct LoadArgs {
    /// Topic to use; it must already exist
    pub(crate) topic: String,
    /// Number of records
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    pub(crate) records: u64,
}

/// The target rate.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct RateArgs {
    /// Total records per second [default: as fast as possible]
    #[arg(long, value_name = "PER_SECOND", value_parser = value_parser!(u64).range(1..))]
    pub(crate) rate: Option<u64>,
}

/// The number of connections.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct ConnectionArgs {
    /// Number of connections that share the load, each with its own client
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u64).range(1..=CONNECTIONS_MAX))]
    pub(crate) connections: u64,
}
