//! Queues on real brokers, and the fixture that their tests share.

mod command_line;
mod dead_jobs;
mod delivery;
mod rust_client;
mod unary;

use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic, QueueConsumer, QueueMessage, Record};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    fixture::Fixture,
    waiting::eventually,
};
use std::time::Duration;
use tokio::task::block_in_place;

pub(crate) const TOPIC: &str = "jobs";
pub(crate) const GROUP: &str = "workers";
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts a cluster whose brokers may log warnings, with the topic [`TOPIC`].
pub(crate) async fn start(fixture: &Fixture, brokers: u8, partitions: u32) -> Result<(Cluster, Client)> {
    let options =
        ClusterOptions::of(brokers).expecting_warnings().argument("--offsets-topic-partitions", "3");
    let cluster = block_in_place(|| Cluster::start(fixture, &options))?;
    let client = cluster.client().await?;
    client.admin().create_topic(NewTopic::named(TOPIC).partitions(partitions)).await?;
    Ok((cluster, client))
}

/// Makes the queue [`GROUP`] start at the first record of [`TOPIC`], with these settings.
pub(crate) async fn configure(client: &Client, settings: &[(&str, &str)]) -> Result<()> {
    let admin = client.admin();
    if !settings.is_empty() {
        admin.alter_queue_settings(GROUP, settings, &[]).await?;
    }
    let partitions = 0..admin.describe_topic(TOPIC).await?.summary.partitions;
    let offsets = partitions.map(|partition| (TOPIC.to_owned(), partition, 0));
    // The coordinator may not know the new topic yet.
    eventually("the queue is reset", async || Ok(Some(admin.reset_queue(GROUP, offsets.clone()).await?)))
        .await
}

/// Appends one record for each value to a partition of [`TOPIC`].
pub(crate) async fn produce(client: &Client, partition: u32, values: &[&str]) -> Result<()> {
    let producer = client.producer().build().await?;
    let mut deliveries = Vec::new();
    for value in values {
        deliveries.push(producer.send(Record::to(TOPIC).partition(partition).value_copy(value)).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(())
}

/// Joins [`GROUP`] with a subscription to [`TOPIC`].
pub(crate) async fn join(client: &Client) -> Result<QueueConsumer> {
    Ok(client.queue(GROUP).topics([TOPIC]).build().await?)
}

/// Waits for the next message.
pub(crate) async fn next(queue: &mut QueueConsumer) -> Result<QueueMessage> {
    let next = tokio::time::timeout(MESSAGE_TIMEOUT, queue.next_message()).await.context("no message")?;
    Ok(next.context("the queue ended")??)
}

/// Waits until [`GROUP`] has these totals of waiting, unfinished and dead records.
pub(crate) async fn expect_counts(client: &Client, expected: [u64; 3]) -> Result<()> {
    eventually("the queue has the expected counts", async || {
        let partitions = client.admin().describe_queue(GROUP).await?.partitions;
        let mut totals = [0; 3];
        for partition in &partitions {
            let counts = [partition.waiting.context("no leader")?, partition.unfinished, partition.dead];
            totals = std::array::from_fn(|index| totals[index] + counts[index]);
        }
        ensure!(totals == expected, "expected {expected:?}: {partitions:?}");
        Ok(Some(()))
    })
    .await
}
