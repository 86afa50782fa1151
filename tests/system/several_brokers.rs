//! End-to-end tests of three real brokers, through both protocols, the client library and the command line. They cover
//! leader and coordinator failover, leadership changes, and administration through any broker.

mod administration;
mod clocks;
mod coordinator_loss;
mod cut_link;
mod cut_off;
mod demotion;
mod failover;
mod frozen;
mod health;
mod kafka;
mod kafka_group;
mod misrouted;
mod patterns;
mod probes;
mod rebuild;
mod recovery;
mod repair;
mod replica_counts;
mod slow_quorum;
mod snapshot;
mod stalled_partition;
mod stopped_replicas;
mod survivors;
mod throttles;
mod tombstones;
mod truncation;

use crate::fixture;
use anyhow::{Context as _, Result};
use cairn_client::{AdminError, Client, NewTopic};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::CommandLine,
    fixture::Fixture,
    waiting::eventually,
};
use std::time::Duration;

/// The timeout for every wait.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts three brokers, which may log warnings about each other's failures.
fn start_three(fixture: &Fixture) -> Result<Cluster> {
    Cluster::start(fixture, &ClusterOptions::of(3).expecting_warnings())
}

/// Returns a command line connected to one broker.
fn cairn(cluster: &Cluster, broker: usize) -> Result<CommandLine> {
    let address = cluster.addresses().get(broker - 1).cloned().context("there is such a broker")?;
    Ok(CommandLine::new(crate::programs::cairn(), address))
}

/// Creates a topic with replicas on all three brokers. Retries, because a stalled broker leaves the outcome unknown, and a
/// fenced one takes no replica.
async fn create_replicated(client: &Client, name: &str, partitions: u32) -> Result<()> {
    eventually("the topic's creation", async || {
        let topic = NewTopic::named(name).partitions(partitions).replication_factor(3);
        match client.admin().create_topic(topic).await {
            Ok(_) | Err(AdminError::TopicExists { .. }) => Ok(Some(())),
            Err(error) => Err(error.into()),
        }
    })
    .await
}
