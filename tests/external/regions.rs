//! The three set-ups of `docs/operate/regions.md`, in network namespaces that are joined by links with delay. Each test prints the
//! figures that it measures. `CAIRN_BIN` may name a directory with the programs to measure.

mod edge;
mod link;
mod standby;
mod zones;

use anyhow::Result;
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    fixture::Fixture,
};

/// Returns the path of `cairn`.
fn cairn() -> String {
    std::env::var("CAIRN_BIN").map_or(env!("CARGO_BIN_EXE_test-cairn").into(), |bin| format!("{bin}/cairn"))
}

/// A cluster with its directory.
struct Site {
    cluster: Cluster,
    _fixture: Fixture,
}

impl Site {
    /// Starts brokers with their default settings and these flags. With `hosts`, each has its own namespace and rack.
    fn start(brokers: u8, hosts: bool, flags: &[(&str, &str)]) -> Result<Self> {
        let fixture = match std::env::var("CAIRN_BIN") {
            Ok(bin) => Fixture::new(&format!("{bin}/cairn-broker"), &cairn())?,
            Err(_) => crate::fixture()?,
        };
        let options =
            ClusterOptions { hosts, racks: hosts, arguments: Vec::new(), ..ClusterOptions::of(brokers) };
        let options = flags.iter().fold(options, |options, (name, value)| options.argument(name, value));
        let cluster =
            tokio::task::block_in_place(|| Cluster::start(&fixture, &options.expecting_warnings()))?;
        Ok(Self { cluster, _fixture: fixture })
    }
}
