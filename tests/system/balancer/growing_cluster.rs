//! A cluster of three voters that two more brokers can join, and helpers to query it.

use anyhow::{Context as _, Result, ensure};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::CommandLine,
    fixture::{Fixture, SMALL_JOURNAL_FLAGS},
    http::Http,
    process::BrokerProcess,
    waiting::eventually,
};
use std::time::Duration;
use tokio::{net::TcpStream, task::block_in_place};

pub(super) struct GrowingCluster {
    pub(super) cluster: Cluster,
}

impl GrowingCluster {
    /// Starts brokers 1 to 3.
    pub(super) fn start(fixture: &Fixture) -> Result<Self> {
        let mut cluster = Cluster::stopped(fixture, &ClusterOptions::of(5))?;
        let addresses = cluster.addresses();
        let at = |id: u8, port: &str| addresses[usize::from(id) - 1].replace(":9095", port);
        let quorum = [1, 2, 3].map(|id| format!("{id}@{}", at(id, ":9096"))).join(",");
        for id in cluster.ids() {
            let broker_id = id.to_string();
            let own =
                [("--broker-id", &*broker_id), ("--quorum", &*quorum), ("--offsets-topic-partitions", "5")];
            let command = fixture
                .broker_on(cluster.data(id)?)
                .internal_address(at(id, ":9096"))
                .expecting_warning(r#""level":"WARN""#)
                .expecting_warning("was removed from the cluster");
            let flags = SMALL_JOURNAL_FLAGS.into_iter().chain(own);
            cluster.set_command(
                id,
                flags.fold(command, |command, (name, value)| command.argument(name).argument(value)),
            )?;
        }
        block_in_place(|| cluster.start_some(&[1, 2, 3]))?;
        Ok(Self { cluster })
    }

    /// Starts brokers 4 and 5.
    pub(super) fn grow(&mut self) -> Result<()> {
        block_in_place(|| self.cluster.start_all())
    }

    /// A command line that knows all addresses.
    pub(super) fn cairn(&self) -> CommandLine {
        CommandLine::new(crate::programs::cairn(), self.cluster.addresses().join(","))
    }

    /// Checks that a decommissioned broker exits, and that it cannot join again with its data directory.
    pub(super) async fn expect_exit_and_rejected_restart(&self, id: u8) -> Result<()> {
        let process = self.cluster.broker(id)?;
        eventually("the broker exits", async || {
            let is_closed = TcpStream::connect(process.grpc_address()).await.is_err();
            Ok((is_closed && process.output().contains("was removed from the cluster")).then_some(()))
        })
        .await?;
        let command = self.cluster.command_of(id)?;
        let (status, output) =
            block_in_place(|| command.run_until_exit(process.grpc_address(), Duration::from_secs(30)))?;
        ensure!(status.code() == Some(6) && output.contains("was decommissioned"), "{status}: {output}");
        Ok(())
    }
}

/// Runs a command that must succeed, and returns its JSON output.
pub(super) fn json(cairn: &CommandLine, command: &str) -> Result<serde_json::Value> {
    let arguments = ["--output", "json"].into_iter().chain(command.split(' '));
    block_in_place(|| cairn.run(arguments))?.expect_code(0).context(command.to_owned())?.json()
}

/// Scrapes a metric that has no labels.
pub(super) async fn metric(broker: &BrokerProcess, name: &str) -> Result<Option<u64>> {
    let (_, text) = Http::new(broker.http_address(), None).get("/metrics").await?;
    Ok(text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok()))
}
