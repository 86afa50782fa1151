//! When a broker dies, clients see a short delay and no error.

use super::{TIMEOUT, create_replicated, eventually, fixture, start_three};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, Producer, Record, StartAt};
use std::time::{Duration, Instant};

/// The number of leader kills per run, unless `CAIRN_FAILOVERS` overrides it.
const FAILOVERS: usize = 5;

pub(super) async fn wait_for_leader(client: &Client, topic: &str) -> Result<u8> {
    eventually("a leader, and all replicas in sync", async || {
        let partitions = client.admin().describe_topic(topic).await?.partitions;
        let first = partitions.first().context("a partition")?;
        let is_in_sync = first.isr.len() == first.replicas.len();
        Ok(first.leader.filter(|_| is_in_sync).and_then(|leader| u8::try_from(leader).ok()))
    })
    .await
}

async fn send(producer: &Producer, topic: &str, number: usize) -> Result<i64> {
    let delivery = producer.send(Record::to(topic).partition(0).value(number.to_string())).await?;
    Ok(tokio::time::timeout(TIMEOUT, delivery).await.context("an acknowledgement")??.offset)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn acknowledgements_resume_soon_after_a_leader_is_killed() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let client = cluster.client().await?;
    create_replicated(&client, "t", 1).await?;
    let producer = client.producer().build().await?;
    let configured = std::env::var("CAIRN_FAILOVERS").ok().and_then(|text| text.parse().ok());
    let mut gaps = Vec::new();
    let mut number = 0;
    for _ in 0..configured.unwrap_or(FAILOVERS) {
        for _ in 0..20 {
            ensure!(send(&producer, "t", number).await? == i64::try_from(number)?, "record {number}");
            number += 1;
        }
        let leader = wait_for_leader(&client, "t").await?;
        cluster.kill(leader)?;
        let killed = Instant::now();
        ensure!(send(&producer, "t", number).await? == i64::try_from(number)?, "record {number}");
        number += 1;
        gaps.push(killed.elapsed());
        cluster.start_one(leader)?;
    }
    gaps.sort();
    println!("from the kill to the next acknowledgement: {gaps:?}");
    let median = gaps.get(gaps.len() / 2).context("gaps")?;
    let worst = gaps.last().context("gaps")?;
    // The limits are generous because tests share the machine. The benchmarks have the measured times.
    ensure!(*median < Duration::from_secs(2) && *worst < Duration::from_secs(10), "{gaps:?}");

    let mut consumer = client.consumer().assign("t", [0]).from(StartAt::Beginning).build().await?;
    for expected in 0..number {
        let record = tokio::time::timeout(TIMEOUT, consumer.next_record()).await?.context("open")??;
        ensure!(record.value.as_deref() == Some(expected.to_string().as_bytes()), "{record:?}");
    }
    client.close().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_of_records_survives_each_broker_in_turn() -> Result<()> {
    const RECORDS: usize = 3000;
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let client = cluster.client().await?;
    create_replicated(&client, "t", 1).await?;
    let producer = client.producer().batch_bytes(2000).build().await?;
    let mut consumer = client.consumer().assign("t", [0]).from(StartAt::Beginning).build().await?;
    let reading = async {
        for expected in 0..RECORDS {
            let record = tokio::time::timeout(TIMEOUT, consumer.next_record()).await?.context("open")??;
            let text = expected.to_string();
            ensure!(record.value.as_deref() == Some(text.as_bytes()), "{record:?} instead of {text}");
        }
        Ok(())
    };
    let writing = async {
        let mut deliveries = Vec::new();
        for number in 0..RECORDS {
            let record = Record::to("t").partition(0).value(number.to_string());
            deliveries.push(producer.send(record).await?);
            if number % 1000 == 500 {
                let leader = wait_for_leader(&client, "t").await?;
                cluster.kill(leader)?;
                cluster.start_one(leader)?;
            }
            tokio::time::sleep(Duration::from_micros(300)).await;
        }
        for (number, delivery) in deliveries.into_iter().enumerate() {
            ensure!(delivery.await?.offset == i64::try_from(number)?, "record {number} is elsewhere");
        }
        Ok(())
    };
    tokio::try_join!(reading, writing)?;
    client.close().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_continues_after_its_coordinator_is_killed() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let client = cluster.client().await?;
    create_replicated(&client, "t", 1).await?;
    let producer = client.producer().build().await?;
    let mut member = client.consumer().group("g").topics(["t"]).manual_commit().build().await?;
    for round in 0..3_usize {
        send(&producer, "t", round).await?;
        let record = tokio::time::timeout(TIMEOUT, member.next_record()).await?.context("open")??;
        ensure!(record.offset == i64::try_from(round)?, "{record:?}");
        tokio::time::timeout(TIMEOUT, member.commit()).await??;
        let description = client.admin().describe_group("g").await?;
        let committed = description.offsets.first().context("a committed offset")?.offset;
        ensure!(committed == i64::try_from(round)? + 1, "{description:?}");
        let coordinator = u8::try_from(description.coordinator)?;
        cluster.kill(coordinator)?;
        let moved = eventually("another coordinator that knows the group", async || {
            let description = client.admin().describe_group("g").await?;
            Ok(Some(description).filter(|now| now.coordinator != u32::from(coordinator)))
        });
        let moved = moved.await?;
        ensure!(moved.offsets.first().map(|entry| entry.offset) == Some(committed), "{moved:?}");
        cluster.start_one(coordinator)?;
    }
    member.close().await?;
    client.close().await;
    Ok(())
}

/// The load is large enough that followers bypass the page cache. One follower is killed during the load, and the
/// leader after it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn followers_have_all_of_a_bulk_load_that_nobody_read_from_them() -> Result<()> {
    const RECORDS: usize = 2000;
    let value = |number: usize| format!("{number:09} ").repeat(1000);
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let client = cluster.client().await?;
    create_replicated(&client, "t", 1).await?;
    let first = wait_for_leader(&client, "t").await?;
    let follower = first % 3 + 1;
    let producer = client.producer().batch_bytes(30_000).build().await?;
    for number in 0..RECORDS {
        let delivery = producer.send(Record::to("t").value(value(number))).await?;
        if number % 10 == 9 {
            ensure!(delivery.await?.offset == i64::try_from(number)?, "record {number} is elsewhere");
        }
        if number == RECORDS / 2 {
            cluster.kill(follower)?;
            cluster.start_one(follower)?;
        }
    }
    wait_for_leader(&client, "t").await?;
    cluster.kill(first)?;
    let mut consumer = client.consumer().assign("t", [0]).from(StartAt::Beginning).build().await?;
    for expected in 0..RECORDS {
        let record = tokio::time::timeout(TIMEOUT, consumer.next_record()).await?.context("open")??;
        ensure!(record.value.as_deref() == Some(value(expected).as_bytes()), "record {expected} differs");
    }
    client.close().await;
    cluster.kill_all()?;
    for id in cluster.ids() {
        let mut verify = std::process::Command::new(crate::programs::cairn());
        let verified = verify.args(["verify", "--data-dir"]).arg(cluster.data(id)?).output()?;
        ensure!(verified.status.success(), "broker {id}: {verified:?}");
    }
    Ok(())
}
