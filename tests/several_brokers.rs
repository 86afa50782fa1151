//! End-to-end tests of three real brokers, through both protocols, the client library and the command line. They cover
//! leader and coordinator failover, leadership changes, and administration through any broker.

#![cfg(test)]

#[path = "several_brokers/administration.rs"]
mod administration;
#[path = "several_brokers/failover.rs"]
mod failover;
#[cfg(feature = "system-tools")]
#[path = "several_brokers/full_disk.rs"]
mod full_disk;
#[path = "several_brokers/healing.rs"]
mod healing;
#[path = "several_brokers/health.rs"]
mod health;
#[path = "several_brokers/kafka.rs"]
mod kafka;
#[path = "several_brokers/kafka_group.rs"]
mod kafka_group;
#[path = "several_brokers/probes.rs"]
mod probes;
#[path = "several_brokers/recovery.rs"]
mod recovery;
#[path = "several_brokers/slow_quorum.rs"]
mod slow_quorum;
#[path = "several_brokers/stuck.rs"]
mod stuck;
#[path = "several_brokers/tombstones.rs"]
mod tombstones;
#[path = "several_brokers/truncation.rs"]
mod truncation;

use anyhow::{Context as _, Result};
use cairn_client::{Client, NewTopic};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::CommandLine,
    scene::Scene,
};
use std::time::{Duration, Instant};

/// The timeout for every wait.
const WITHIN: Duration = Duration::from_secs(60);

fn scene() -> Result<Scene> {
    Scene::new(env!("CARGO_BIN_EXE_test-cairn-broker"), env!("CARGO_BIN_EXE_test-cairn"))
}

/// Starts three brokers, which may log warnings about each other's failures.
fn three(scene: &Scene) -> Result<Cluster> {
    Cluster::start(scene, &ClusterOptions::of(3).expecting_warnings())
}

/// Returns a command line connected to one broker.
fn cairn(cluster: &Cluster, broker: usize) -> Result<CommandLine> {
    let address = cluster.addresses().get(broker - 1).cloned().context("there is such a broker")?;
    Ok(CommandLine::new(env!("CARGO_BIN_EXE_test-cairn"), address))
}

/// Creates a topic with replicas on all three brokers.
async fn replicated(client: &Client, name: &str, partitions: u32) -> Result<()> {
    let topic = NewTopic::named(name).partitions(partitions).replication_factor(3);
    client.admin().create_topic(topic).await?;
    Ok(())
}

/// Polls until `ask` returns a value.
async fn eventually<T>(what: &str, ask: impl AsyncFn() -> Result<Option<T>>) -> Result<T> {
    let begun = Instant::now();
    loop {
        match ask().await {
            Ok(Some(found)) => return Ok(found),
            Ok(None) if begun.elapsed() < WITHIN => {}
            Err(_) if begun.elapsed() < WITHIN => {}
            last => return last?.with_context(|| format!("{what} within {WITHIN:?}")),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
