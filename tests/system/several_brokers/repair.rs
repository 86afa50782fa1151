//! Corruption on disk is detected and repaired from another broker, while clients can still read every record.

use super::{TIMEOUT, eventually, fixture};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic, Record, StartAt};
use cairn_sim::seed;
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    tree,
};
use rand::{RngExt as _, seq::IndexedRandom as _};
use std::{
    fs,
    path::{Path, PathBuf},
};

const RECORDS: usize = 2000;

/// Returns the full segments of the topic's only partition. Excludes the last segment: a corrupt byte after its end
/// affects no record and triggers no repair.
fn full_segments(directory: &Path) -> Result<Vec<PathBuf>> {
    let records = directory.join("data");
    let is_segment = |file: &PathBuf| file.extension().is_some_and(|kind| kind == "log");
    let mut segments: Vec<PathBuf> =
        tree::files(&records)?.into_iter().map(|file| records.join(file)).filter(is_segment).collect();
    segments.pop();
    Ok(segments)
}

async fn read_all(client: &Client) -> Result<()> {
    let mut consumer = client.consumer().assign("t", [0]).from(StartAt::Beginning).build().await?;
    for expected in 0..RECORDS {
        let record = tokio::time::timeout(TIMEOUT, consumer.next_record()).await?.context("open")??;
        ensure!(
            record.value.as_deref() == Some(value(expected).as_bytes()),
            "{record:?} instead of {expected}"
        );
    }
    Ok(())
}

fn value(number: usize) -> String {
    format!("{number} {}", "x".repeat(200))
}

/// A topic of several segments on all three brokers.
async fn fill(client: &Client) -> Result<()> {
    fill_topic(client, NewTopic::named("t").replication_factor(3)).await
}

async fn fill_topic(client: &Client, topic: NewTopic) -> Result<()> {
    client.admin().create_topic(topic.config("segment.bytes", "65536")).await?;
    let producer = client.producer().batch_bytes(2000).build().await?;
    let mut deliveries = Vec::new();
    for number in 0..RECORDS {
        deliveries.push(producer.send(Record::to("t").partition(0).value(value(number))).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumers_are_unaffected_by_corruption_that_replicas_can_repair() -> Result<()> {
    let fixture = fixture()?;
    let mut options = ClusterOptions::of(3).expecting_warnings();
    options.expected_warnings.push("damaged batches are quarantined".into());
    let mut cluster = Cluster::start(&fixture, &options)?;
    let client = cluster.client().await?;
    fill(&client).await?;
    let leader = super::failover::wait_for_leader(&client, "t").await?;
    cluster.stop(leader)?;
    let segments = full_segments(&cluster.data(leader)?)?;
    let segment = segments.get(segments.len() / 2).context("a full segment")?;
    tree::flip_bit(segment, fs::metadata(segment)?.len() / 2, 3)?;
    cluster.start_one(leader)?;
    // The corruption has not been detected yet, so the broker becomes leader again.
    super::failover::wait_for_leader(&client, "t").await?;
    client.admin().elect_preferred_leaders(&[("t".into(), 0)]).await?;
    eventually("the damaged replica leads", async || {
        let partitions = client.admin().describe_topic("t").await?.partitions;
        Ok(partitions.iter().all(|partition| partition.leader == Some(leader.into())).then_some(()))
    })
    .await?;
    read_all(&client).await?;
    eventually("a healed segment", async || Ok((!segment.exists()).then_some(()))).await?;
    client.close().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn last_complete_replica_leads_again_after_restarting_with_corruption() -> Result<()> {
    let fixture = fixture()?;
    let mut options = ClusterOptions::of(3).expecting_warnings();
    options.expected_warnings.push("damaged batches are quarantined".into());
    let mut cluster = Cluster::start(&fixture, &options)?;
    let client = cluster.client().await?;
    fill_topic(&client, NewTopic::named("t").replication_factor(2).config("min.insync.replicas", "1"))
        .await?;
    let first = super::failover::wait_for_leader(&client, "t").await?;
    // A clean stop writes the segments.
    cluster.stop(first)?;
    cluster.start_one(first)?;
    super::failover::wait_for_leader(&client, "t").await?;
    let partitions = client.admin().describe_topic("t").await?.partitions;
    let replicas = partitions.iter().flat_map(|partition| &partition.replicas);
    let second =
        replicas.filter_map(|id| u8::try_from(*id).ok()).find(|id| *id != first).context("a follower")?;
    cluster.stop(second)?;
    let segments = full_segments(&cluster.data(first)?)?;
    let segment = segments.get(segments.len() / 2).context("a full segment")?;
    tree::flip_bit(segment, fs::metadata(segment)?.len() / 2, 3)?;
    let is_corrupt = async || {
        let events = client.admin().cluster_status().await?.degraded;
        Ok(events.iter().any(|found| found.reason.contains("is damaged")).then_some(()))
    };
    tokio::select! {
        read = read_all(&client) => anyhow::bail!("the consumer must wait for the stopped replica: {read:?}"),
        found = eventually("the corruption is reported", is_corrupt) => found?,
    }
    cluster.stop(first)?;
    cluster.start_some(&[first, second])?;
    eventually("a healed segment", async || Ok((!segment.exists()).then_some(()))).await?;
    super::failover::wait_for_leader(&client, "t").await?;
    read_all(&client).await?;
    client.close().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn replicas_that_are_corrupt_in_different_places_repair_each_other() -> Result<()> {
    let fixture = fixture()?;
    let mut options = ClusterOptions::of(3).expecting_warnings().argument("--scrub-interval-ms", "200");
    options.expected_warnings.push("damaged batches are quarantined".into());
    let mut cluster = Cluster::start(&fixture, &options)?;
    let client = cluster.client().await?;
    fill(&client).await?;
    let mut segments = Vec::new();
    for broker in cluster.ids() {
        // A clean stop writes the segments.
        cluster.stop(broker)?;
        cluster.start_one(broker)?;
        super::failover::wait_for_leader(&client, "t").await?;
        let full = full_segments(&cluster.data(broker)?)?;
        segments.push(full.get(2 * segments.len()).context("a full segment")?.clone());
    }
    for segment in &segments {
        tree::flip_bit(segment, fs::metadata(segment)?.len() / 2, 3)?;
    }
    eventually("healed segments", async || {
        Ok(segments.iter().all(|segment| !segment.exists()).then_some(()))
    })
    .await?;
    read_all(&client).await?;
    client.close().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_records_are_repaired_from_another_broker() -> Result<()> {
    let mut random = seed::random();
    let fixture = fixture()?;
    let mut options = ClusterOptions::of(3).expecting_warnings().argument("--scrub-interval-ms", "200");
    options.expected_warnings.push("damaged batches are quarantined".into());
    let mut cluster = Cluster::start(&fixture, &options)?;
    let client = cluster.client().await?;
    fill(&client).await?;
    for broker in cluster.ids() {
        eventually("all replicas in sync", async || {
            let partitions = client.admin().describe_topic("t").await?.partitions;
            Ok(partitions.iter().all(|partition| partition.isr.len() == 3).then_some(()))
        })
        .await?;
        cluster.stop(broker)?;
        let directory = cluster.data(broker)?;
        ensure!(
            tree::verify_directory(&directory)?.damage.is_empty(),
            "broker {broker} has damage before there is any"
        );
        let segment = full_segments(&directory)?.choose(&mut random).cloned().context("a full segment")?;
        let position = random.random_range(0..fs::metadata(&segment)?.len());
        tree::flip_bit(&segment, position, random.random_range(0..8))?;
        ensure!(
            !tree::verify_directory(&directory)?.damage.is_empty(),
            "{} byte {position} is no damage",
            segment.display()
        );
        cluster.start_one(broker)?;
        // The repaired segment is a new file.
        eventually("a healed segment", async || Ok((!segment.exists()).then_some(()))).await?;
        read_all(&client).await?;
        cluster.stop(broker)?;
        let after = tree::verify_directory(&directory)?;
        ensure!(after.damage.is_empty(), "broker {broker}, {} byte {position}: {after:?}", segment.display());
        cluster.start_one(broker)?;
    }
    client.close().await;
    Ok(())
}
