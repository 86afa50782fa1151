//! When one of three disks is full, other brokers take over its broker's leadership and clients are unaffected. The
//! broker leads again once it has space.

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic, Producer, Record};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::CommandLine,
    sandbox,
    waiting::eventually,
};
use std::fs;

const TOPIC: &str = "t";
const PARTITIONS: u32 = 6;
const VICTIM: u32 = 3;
const DISK_BYTES: u64 = 192 << 20;
const VALUE_BYTES: usize = 5_000;
/// The most warnings that a broker may log while its disk is full, for any duration. Guards against several warnings
/// per partition and second.
const WARNINGS_MAX: usize = 20;

/// Sends one record to each partition and waits for all acknowledgements.
async fn send(producer: &Producer) -> Result<()> {
    let mut deliveries = Vec::new();
    for partition in 0..PARTITIONS {
        let record = Record::to(TOPIC).partition(partition).value(vec![7; VALUE_BYTES]);
        deliveries.push(producer.send(record).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(())
}

/// Partitions that the victim leads.
async fn leader_count(client: &Client) -> Result<usize> {
    let partitions = client.admin().describe_topic(TOPIC).await?.partitions;
    Ok(partitions.iter().filter(|partition| partition.leader == Some(VICTIM)).count())
}

fn warnings(cluster: &Cluster) -> Result<usize> {
    let output = cluster.broker(u8::try_from(VICTIM)?)?.output();
    Ok(output.lines().filter(|line| line.contains(r#""level":"WARN""#)).count())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn others_lead_while_a_disk_is_full() -> Result<()> {
    if !sandbox::enter()? {
        return Ok(());
    }
    let fixture = fixture()?;
    let options = ClusterOptions {
        hosts: true,
        disk_bytes: Some(DISK_BYTES),
        ..ClusterOptions::of(3).expecting_warnings()
    };
    let cluster = tokio::task::block_in_place(|| Cluster::start(&fixture, &options))?;
    let client = cluster.client().await?;
    client.admin().create_topic(NewTopic::named(TOPIC).partitions(PARTITIONS).replication_factor(3)).await?;
    let producer = client.producer().build().await?;
    send(&producer).await?;
    ensure!(leader_count(&client).await? > 0, "it leads none");

    let ballast = cluster.fill_disk(u8::try_from(VICTIM)?)?;
    eventually("others lead", async || {
        send(&producer).await?;
        Ok((leader_count(&client).await? == 0).then_some(()))
    })
    .await?;
    let before = warnings(&cluster)?;
    for _ in 0..100 {
        send(&producer).await?;
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    let cairn = CommandLine::new(crate::programs::cairn(), cluster.addresses()[0].clone());
    let status = tokio::task::block_in_place(|| cairn.run(["cluster", "status"])?.expect_code(0))?;
    let text = status.text()?;
    ensure!(text.contains("the data directory of broker 3 is full"), "{text}");
    ensure!(!text.contains("catching up"), "{text}");
    let logged = warnings(&cluster)? - before;
    ensure!(logged < WARNINGS_MAX, "{logged} warnings: {}", cluster.broker(3)?.output());

    fs::remove_file(ballast).context("the ballast")?;
    eventually("it leads again", async || {
        send(&producer).await?;
        Ok((leader_count(&client).await? > 0).then_some(()))
    })
    .await?;
    client.close().await;
    Ok(())
}
