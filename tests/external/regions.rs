//! The three set-ups of `docs/operate/regions.md`, in network namespaces that are joined by links with delay. Each test prints the
//! figures that it measures.

mod edge;
mod link;
mod standby;
mod zones;

use anyhow::Result;
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    fixture::Fixture,
};

/// A cluster with its directory.
struct Site {
    cluster: Cluster,
    _fixture: Fixture,
}

impl Site {
    /// Starts brokers with their default settings and these flags. With `hosts`, each has its own namespace and rack.
    fn start(brokers: u8, hosts: bool, flags: &[(&str, &str)]) -> Result<Self> {
        let fixture = crate::fixture()?;
        let options =
            ClusterOptions { hosts, racks: hosts, arguments: Vec::new(), ..ClusterOptions::of(brokers) };
        let options = flags.iter().fold(options, |options, (name, value)| options.argument(name, value));
        let cluster =
            tokio::task::block_in_place(|| Cluster::start(&fixture, &options.expecting_warnings()))?;
        Ok(Self { cluster, _fixture: fixture })
    }
}
