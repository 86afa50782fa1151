//! A partition that has lost its replicas acknowledges nothing. Other partitions on the same broker are unaffected.

use super::{WITHIN, failover::leader, replicated, scene};
use anyhow::{Context as _, Result};
use cairn_client::{NewTopic, Record};
use cairn_tests::cluster::{Cluster, ClusterOptions};

const MEMORY_BYTES: usize = 1 << 20;
/// A producer has five batches in flight per partition. At this size they exceed the available memory.
const VALUE_BYTES: usize = 300_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_partition_does_not_block_other_partitions() -> Result<()> {
    let scene = scene()?;
    let memory = MEMORY_BYTES.to_string();
    let options = ClusterOptions::of(3)
        .expecting_warnings()
        .argument("--request-memory-bytes-max", &memory)
        .argument("--request-bytes-max", &memory);
    let mut cluster = tokio::task::block_in_place(|| Cluster::start(&scene, &options))?;
    let client = cluster.client().await?;
    replicated(&client, "stuck", 1).await?;
    client.admin().create_topic(NewTopic::named("alone").partitions(3).replication_factor(1)).await?;
    let survivor = leader(&client, "stuck").await?;
    let alone = client.admin().describe_topic("alone").await?.partitions;
    let here = alone.iter().find(|partition| partition.leader == Some(survivor.into()));
    let here = here.context("each broker has one")?.partition;
    let producer = client.producer().build().await?;
    producer.send(Record::to("alone").partition(here).value("before")).await?.await?;
    let stuck = client.producer().batch_bytes(VALUE_BYTES).build().await?;
    stuck.send(Record::to("stuck").partition(0).value("before")).await?.await?;

    for other in (1..=3).filter(|other| *other != survivor) {
        cluster.kill(other)?;
    }
    let mut unanswered = Vec::new();
    for _ in 0..3 * MEMORY_BYTES / VALUE_BYTES {
        let record = Record::to("stuck").partition(0).value(vec![7; VALUE_BYTES]);
        unanswered.push(stuck.send(record).await?);
    }
    // Wait until the stalled batches have filled all available memory.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    let delivery = producer.send(Record::to("alone").partition(here).value("after")).await?;
    tokio::time::timeout(WITHIN / 4, delivery).await.context("held up by the others")??;

    for other in (1..=3).filter(|other| *other != survivor) {
        cluster.start_one(other)?;
    }
    for delivery in unanswered {
        tokio::time::timeout(WITHIN, delivery).await.context("an acknowledgement")??;
    }
    client.close().await;
    Ok(())
}
