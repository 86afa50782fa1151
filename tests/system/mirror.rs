//! `cairn mirror` between real clusters: what it copies, crashes, group offsets, losses, failing topics, its state and credentials.

mod copying;
mod crashes;
mod groups;
mod isolation;
mod losses;
mod outages;
mod schemas;
mod security;
mod state;

use anyhow::Result;
use cairn_client::{Client, NewTopic};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::CommandLine,
    fixture::Fixture,
    mirror::MirrorProcess,
};

/// One cluster with a client.
struct Site {
    cluster: Cluster,
    client: Client,
    _fixture: Fixture,
}

impl Site {
    async fn start(brokers: u8) -> Result<Self> {
        let fixture = crate::fixture()?;
        let options = ClusterOptions::of(brokers)
            .argument("--offsets-topic-partitions", "1")
            .argument("--compaction-interval-ms", "200ms")
            .expecting_warnings();
        let cluster = Cluster::start(&fixture, &options)?;
        Ok(Self { client: cluster.client().await?, cluster, _fixture: fixture })
    }

    /// Starts two single brokers. The first has the topic `t`.
    async fn pair(partitions: u32) -> Result<(Self, Self)> {
        let source = Self::start(1).await?;
        let target = Self::start(1).await?;
        source.client.admin().create_topic(NewTopic::named("t").partitions(partitions)).await?;
        Ok((source, target))
    }

    fn mirror_to(&self, target: &Self, arguments: &str) -> Result<MirrorProcess> {
        let arguments = format!("--refresh-interval 100ms --commit-interval 10ms {arguments}");
        MirrorProcess::start(
            crate::programs::cairn(),
            &self.cluster.addresses(),
            &target.cluster.addresses(),
            &arguments,
        )
    }

    /// Runs a mirror with `--exit-at-end`, and expects this exit code.
    async fn copy_to(&self, target: &Self, arguments: &str, code: i32) -> Result<MirrorProcess> {
        let mut mirror = self.mirror_to(target, &format!("--exit-at-end {arguments}"))?;
        assert_eq!(mirror.exit_code(false).await?, Some(code), "{}", mirror.output());
        Ok(mirror)
    }

    /// Returns the report of `cairn mirror status` on the only mirror that writes to this site.
    fn status(&self, arguments: &str) -> Result<serde_json::Value> {
        let line = format!(
            "mirror status --output json --target {} {arguments}",
            self.cluster.addresses().join(",")
        );
        CommandLine::new(crate::programs::cairn(), "127.0.0.1:1")
            .run(line.split_whitespace())?
            .expect_code(0)?
            .json()
    }
}
