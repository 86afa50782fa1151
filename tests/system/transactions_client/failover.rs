//! Transactions continue when their coordinator or a partition's leader is killed.

use super::{create_topics, expect_committed, record, written};
use anyhow::{Context as _, Result};
use cairn_client::{Client, TransactionError};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    waiting::eventually,
};
use std::time::Duration;
use tokio::task::block_in_place;

/// Restarts a broker, and waits until it is in sync so that another one may fail.
async fn restart(cluster: &mut Cluster, client: &Client, id: u8) -> Result<()> {
    block_in_place(|| cluster.start_one(id))?;
    eventually("all replicas in sync", async || {
        for topic in ["out", "__transaction_state"] {
            let partitions = client.admin().describe_topic(topic).await?.partitions;
            anyhow::ensure!(partitions.iter().all(|partition| partition.isr.len() == 3), "{partitions:?}");
        }
        Ok(Some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn open_transaction_commits_after_its_coordinator_or_leader_is_killed() -> Result<()> {
    let fixture = crate::fixture()?;
    let mut cluster =
        block_in_place(|| Cluster::start(&fixture, &ClusterOptions::of(3).expecting_warnings()))?;
    let client = cluster.client().await?;
    create_topics(&client).await?;
    let mut producer = client.producer().transactional("p").build().await?;

    let mut transaction = written(&mut producer, &["a", "b"]).await?;
    let coordinator = client.admin().describe_transaction("p").await?.context("unknown id")?.coordinator;
    cluster.kill(coordinator.try_into()?)?;
    transaction.send(record("out", 0, "c")).await?;
    transaction.commit().await?;
    restart(&mut cluster, &client, coordinator.try_into()?).await?;

    written(&mut producer, &["aborted"]).await?.abort().await?;
    let mut transaction = written(&mut producer, &["d", "e"]).await?;
    let leader = client.admin().describe_topic("out").await?.partitions[0].leader.context("no leader")?;
    cluster.kill(leader.try_into()?)?;
    transaction.send(record("out", 0, "f")).await?;
    transaction.commit().await?;
    expect_committed(&client, &["a", "b", "c", "d", "e", "f"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn commit_with_unknown_outcome_is_retried_after_a_restart() -> Result<()> {
    let fixture = crate::fixture()?;
    let mut cluster =
        block_in_place(|| Cluster::start(&fixture, &ClusterOptions::of(1).expecting_warnings()))?;
    let patient = cluster.client().await?;
    create_topics(&patient).await?;
    // The first transactional id creates the coordinators' topic, which may outlast the short request timeout.
    patient.producer().transactional("p").build().await?;
    let client = Client::builder(cluster.addresses()).request_timeout(Duration::from_secs(3)).build().await?;
    let mut producer = client.producer().transactional("p").build().await?;
    let transaction = written(&mut producer, &["a", "b"]).await?;
    cluster.kill(1)?;
    let mut result = transaction.commit().await;
    assert!(matches!(result, Err(TransactionError::OutcomeUnknown { .. })), "{result:?}");
    block_in_place(|| cluster.start_one(1))?;
    for _ in 0..20 {
        result = producer.retry_commit().await;
        if !matches!(result, Err(TransactionError::OutcomeUnknown { .. })) {
            break;
        }
    }
    result?;
    written(&mut producer, &["c"]).await?.commit().await?;
    expect_committed(&patient, &["a", "b", "c"]).await
}
