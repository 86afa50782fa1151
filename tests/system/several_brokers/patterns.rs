//! Rust members follow a pattern and change their subscription while their coordinator is killed.

use super::{TIMEOUT, create_replicated, fixture};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, GroupConsumer, Record};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    waiting::eventually,
};
use std::collections::BTreeSet;
use tokio::time::timeout;

const GROUP: &str = "readers";
const PARTITIONS: u32 = 3;

async fn write(client: &Client, topic: &str) -> Result<()> {
    let producer = client.producer().build().await?;
    for partition in 0..PARTITIONS {
        producer.send_and_wait(Record::to(topic).partition(partition).value("value")).await?;
    }
    Ok(())
}

/// Reads with both members until they have returned the given offset of each topic in every partition, and nothing else.
async fn expect(members: &mut [GroupConsumer; 2], expected: &[(&str, i64)]) -> Result<()> {
    let mut missing = BTreeSet::new();
    for (topic, offset) in expected {
        missing.extend((0..PARTITIONS).map(|partition| format!("{topic}/{partition} at {offset}")));
    }
    let [first, second] = members;
    while !missing.is_empty() {
        let next = async {
            tokio::select! {
                next = first.next_record() => next,
                next = second.next_record() => next,
            }
        };
        let next = timeout(TIMEOUT, next).await.with_context(|| format!("missing {missing:?}"))?;
        let record = next.context("a member has ended")??;
        let name = format!("{}/{} at {}", record.topic, record.partition, record.offset);
        ensure!(missing.remove(&name), "{name} is not one of {missing:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscriptions_survive_the_coordinators_kill() -> Result<()> {
    let fixture = fixture()?;
    let options = ClusterOptions::of(3).argument("--offsets-topic-partitions", "1").expecting_warnings();
    let mut cluster = Cluster::start(&fixture, &options)?;
    let client = cluster.client().await?;
    for topic in ["orders-eu", "refunds"] {
        create_replicated(&client, topic, PARTITIONS).await?;
    }
    let builder = client.consumer().group(GROUP).pattern("orders-.*");
    let mut members = [builder.clone().build().await?, builder.build().await?];
    write(&client, "orders-eu").await?;
    expect(&mut members, &[("orders-eu", 0)]).await?;
    let coordinator = eventually("the coordinator", async || {
        Ok(Some(u8::try_from(client.admin().describe_group(GROUP).await?.coordinator)?))
    })
    .await?;

    // The coordinator dies around the time at which it matches the new topic.
    create_replicated(&client, "orders-us", PARTITIONS).await?;
    cluster.kill(coordinator)?;
    members[0].subscribe_pattern("orders-.*|refunds").await?;
    for topic in ["orders-eu", "orders-us", "refunds"] {
        write(&client, topic).await?;
    }
    expect(&mut members, &[("orders-eu", 1), ("orders-us", 0), ("refunds", 0)]).await?;

    // The new coordinator matches new topics too.
    cluster.start_one(coordinator)?;
    create_replicated(&client, "orders-asia", PARTITIONS).await?;
    write(&client, "orders-asia").await?;
    expect(&mut members, &[("orders-asia", 0)]).await?;
    client.close().await;
    Ok(())
}
