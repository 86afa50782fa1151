//! A partition that has lost its replicas acknowledges nothing. Other partitions on the same broker are unaffected.

use super::{TIMEOUT, create_replicated, failover::wait_for_leader, fixture};
use anyhow::{Context as _, Result};
use cairn_client::{NewTopic, Record};
use cairn_tests::cluster::{Cluster, ClusterOptions};

const MEMORY_BYTES: usize = 1 << 20;
/// A producer has five batches in flight per partition. At this size they exceed the available memory.
const VALUE_BYTES: usize = 300_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_partition_does_not_block_other_partitions() -> Result<()> {
    let fixture = fixture()?;
    let memory = MEMORY_BYTES.to_string();
    let options = ClusterOptions::of(3)
        .expecting_warnings()
        .argument("--request-memory-bytes-max", &memory)
        .argument("--request-bytes-max", &memory);
    let mut cluster = tokio::task::block_in_place(|| Cluster::start(&fixture, &options))?;
    let client = cluster.client().await?;
    create_replicated(&client, "stuck", 1).await?;
    client.admin().create_topic(NewTopic::named("alone").partitions(3).replication_factor(1)).await?;
    let survivor = wait_for_leader(&client, "stuck").await?;
    let partitions = client.admin().describe_topic("alone").await?.partitions;
    let local = partitions.iter().find(|partition| partition.leader == Some(survivor.into()));
    let local = local.context("each broker has one")?.partition;
    let producer = client.producer().build().await?;
    producer.send(Record::to("alone").partition(local).value("before")).await?.await?;
    let stuck = client.producer().batch_bytes(VALUE_BYTES).build().await?;
    stuck.send(Record::to("stuck").partition(0).value("before")).await?.await?;

    for other in (1..=3).filter(|other| *other != survivor) {
        cluster.kill(other)?;
    }
    let mut pending = Vec::new();
    for _ in 0..3 * MEMORY_BYTES / VALUE_BYTES {
        let record = Record::to("stuck").partition(0).value(vec![7; VALUE_BYTES]);
        pending.push(stuck.send(record).await?);
    }
    // Wait until the stalled batches have filled all available memory.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    let delivery = producer.send(Record::to("alone").partition(local).value("after")).await?;
    tokio::time::timeout(TIMEOUT / 4, delivery).await.context("held up by the others")??;

    for other in (1..=3).filter(|other| *other != survivor) {
        cluster.start_one(other)?;
    }
    for delivery in pending {
        tokio::time::timeout(TIMEOUT, delivery).await.context("an acknowledgement")??;
    }
    client.close().await;
    Ok(())
}
