//! A key that is deleted while a broker is down stays deleted when that broker leads again.

use super::{TIMEOUT, eventually, fixture};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic, Record, StartAt};
use cairn_tests::cluster::{Cluster, ClusterOptions};
use std::time::Duration;

/// Writes one record, in a segment of its own.
async fn write(client: &Client, record: Record) -> Result<()> {
    tokio::time::sleep(Duration::from_millis(20)).await;
    let producer = client.producer().build().await?;
    tokio::time::timeout(TIMEOUT, producer.send(record.partition(0)).await?).await??;
    Ok(())
}

/// Returns, for each record of the key `deleted`, whether it has a value.
async fn records_of_deleted_key(client: &Client) -> Result<Vec<bool>> {
    let mut consumer = client.consumer().assign("t", [0]).from(StartAt::Beginning).build().await?;
    let mut found = Vec::new();
    loop {
        let record = tokio::time::timeout(TIMEOUT, consumer.next_record()).await?.context("open")??;
        match record.key.as_deref() {
            Some(b"deleted") => found.push(record.value.is_some()),
            Some(b"last") => return Ok(found),
            _ => {}
        }
    }
}

async fn wait_for_records(client: &Client, label: &str, expected: &[bool]) -> Result<()> {
    eventually(label, async || Ok((records_of_deleted_key(client).await? == expected).then_some(()))).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_deleted_while_a_broker_is_down_stays_deleted() -> Result<()> {
    let fixture = fixture()?;
    let options = ClusterOptions::of(3).expecting_warnings().argument("--compaction-interval-ms", "50");
    let mut cluster = Cluster::start(&fixture, &options)?;
    let client = cluster.client().await?;
    let configs = [
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "0"),
        ("min.cleanable.dirty.ratio", "0"),
        ("segment.ms", "1"),
    ];
    let topic = NewTopic::named("t").replication_factor(3);
    let topic = configs.into_iter().fold(topic, |topic, (name, value)| topic.config(name, value));
    client.admin().create_topic(topic).await?;
    write(&client, Record::to("t").key("deleted").value("value")).await?;
    let absent = super::failover::wait_for_leader(&client, "t").await?;
    cluster.kill(absent)?;
    write(&client, Record::to("t").key("deleted").null_value()).await?;
    write(&client, Record::to("t").key("last").value("value")).await?;
    eventually("a compacted value", async || {
        Ok((!records_of_deleted_key(&client).await?.contains(&true)).then_some(()))
    })
    .await?;
    // Each of these closes a segment, so that more rounds pass over the expired tombstone.
    for _ in 0..10 {
        write(&client, Record::to("t").key("other").value("value")).await?;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    ensure!(records_of_deleted_key(&client).await? == [false], "the tombstone waits for broker {absent}");

    // From here on the partition is idle, and the returning broker only follows.
    cluster.start_one(absent)?;
    wait_for_records(&client, "a dropped tombstone", &[]).await?;
    eventually("the returned broker leads", async || {
        client.admin().elect_preferred_leaders(&[("t".into(), 0)]).await?;
        Ok((super::failover::wait_for_leader(&client, "t").await? == absent).then_some(()))
    })
    .await?;
    ensure!(!records_of_deleted_key(&client).await?.contains(&true), "the deleted value is back");
    wait_for_records(&client, "a dropped tombstone on the returned broker", &[]).await?;
    client.close().await;
    Ok(())
}
