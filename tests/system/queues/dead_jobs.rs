//! A queue with default settings keeps every job: its start, its retries, and its dead jobs through failovers and upgrades.

use super::{GROUP, TOPIC, configure, expect_counts, join, next, produce, start};
use anyhow::{Result, ensure};
use cairn_client::{Client, DeadJobSelection, DeadJobsResult, GroupError, NewTopic, QueueConsumer, Record};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    reading::read_all,
    waiting::eventually,
};
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

/// Waits until the queue lists these partitions and offsets, in pages of two.
async fn expect_listed(client: &Client, expected: &[(u32, i64)]) -> Result<()> {
    eventually("the queue lists its dead jobs", async || {
        let mut listed = Vec::new();
        let mut from = None;
        loop {
            let page = client.admin().list_dead_jobs(GROUP, &DeadJobSelection::all(), from, 2).await?;
            listed.extend(page.jobs.iter().map(|job| (job.partition, job.offset)));
            from = page.next;
            if from.is_none() {
                break;
            }
        }
        ensure!(listed == expected, "{listed:?}");
        let partitions = client.admin().describe_queue(GROUP).await?.partitions;
        ensure!(partitions.iter().map(|state| state.dead_jobs).sum::<u64>() == listed.len() as u64);
        Ok(Some(()))
    })
    .await
}

fn total(results: &[DeadJobsResult]) -> Result<u64> {
    ensure!(results.iter().all(|result| result.error.is_none()), "{results:?}");
    Ok(results.iter().map(|result| result.jobs).sum())
}

/// Accepts `count` first deliveries, and returns their partitions and offsets in ascending order.
async fn accept(queue: &mut QueueConsumer, count: usize) -> Result<Vec<(u32, i64)>> {
    let mut accepted = Vec::new();
    for _ in 0..count {
        let message = next(queue).await?;
        assert_eq!(message.delivery_count(), 1);
        accepted.push((message.record().partition, message.record().offset));
        message.accept().await?;
    }
    accepted.sort_unstable();
    Ok(accepted)
}

/// Joins, takes `count` jobs, rejects those with the value `bad`, and leaves.
async fn reject_bad(client: &Client, count: usize) -> Result<()> {
    let mut queue = join(client).await?;
    for _ in 0..count {
        let message = next(&mut queue).await?;
        let is_bad = message.record().value.as_deref() == Some(b"bad");
        if is_bad { message.reject().await } else { message.accept().await }?;
    }
    queue.close().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn new_queue_runs_waiting_jobs_skips_aborted_ones_and_backs_off() -> Result<()> {
    let fixture = crate::fixture()?;
    let (_cluster, client) = start(&fixture, 1, 1).await?;
    let mut producer = client.producer().transactional("shop").build().await?;
    let mut transaction = producer.begin();
    transaction.send(Record::to(TOPIC).value("aborted")).await?;
    transaction.flush().await?;
    transaction.abort().await?;
    produce(&client, 0, &["waiting"]).await?;

    let mut queue = join(&client).await?;
    let first = next(&mut queue).await?;
    assert_eq!(first.record().value.as_deref(), Some(&b"waiting"[..]));
    let released = Instant::now();
    drop(first);
    assert_eq!(next(&mut queue).await?.delivery_count(), 2);
    assert!(released.elapsed() >= Duration::from_secs(1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_jobs_outlive_a_failover_and_a_redrive_reaches_only_their_queue() -> Result<()> {
    let fixture = crate::fixture()?;
    let (mut cluster, client) = start(&fixture, 3, 3).await?;
    let admin = client.admin();
    let all = DeadJobSelection::all();
    configure(&client, &[("share.record.lock.duration.ms", "600000")]).await?;
    let unknown = admin.redrive_dead_jobs("missing", &all).await;
    assert!(matches!(unknown, Err(GroupError::Unknown { .. })), "{unknown:?}");
    for partition in 0..3 {
        produce(&client, partition, &["bad", "good", "bad"]).await?;
    }
    let mut billing = client.queue("billing").topics([TOPIC]).build().await?;
    accept(&mut billing, 9).await?;
    billing.close().await;
    reject_bad(&client, 9).await?;
    expect_counts(&client, [0, 0, 6]).await?;

    // No worker is connected, and one partition has a new leader.
    let coordinator = admin.describe_queue(GROUP).await?.coordinator;
    block_in_place(|| cluster.kill(coordinator.try_into()?))?;
    expect_listed(&client, &[(0, 0), (0, 2), (1, 0), (1, 2), (2, 0), (2, 2)]).await?;
    eventually("every leader counts its dead jobs", async || {
        Ok((total(&admin.discard_dead_jobs(GROUP, &all.clone().dry_run(true)).await?)? == 6).then_some(()))
    })
    .await?;
    let chosen = DeadJobSelection::offsets(TOPIC, 1, [0, 1]);
    assert_eq!(total(&admin.discard_dead_jobs(GROUP, &chosen).await?)?, 1);
    assert_eq!(total(&admin.redrive_dead_jobs(GROUP, &DeadJobSelection::partition(TOPIC, 0)).await?)?, 2);
    expect_counts(&client, [2, 0, 6]).await?;
    let mut queue = join(&client).await?;
    assert_eq!(accept(&mut queue, 2).await?, [(0, 0), (0, 2)]);

    // Retention takes a dead job. Two redrives share the others, while the worker waits.
    admin.delete_records(TOPIC, 2, Some(1)).await?;
    expect_listed(&client, &[(1, 2), (2, 2)]).await?;
    let (first, second) =
        tokio::try_join!(admin.redrive_dead_jobs(GROUP, &all), admin.redrive_dead_jobs(GROUP, &all))?;
    assert_eq!(total(&first)? + total(&second)?, 2);
    assert_eq!(accept(&mut queue, 2).await?, [(1, 2), (2, 2)]);
    assert_eq!(admin.redrive_dead_jobs(GROUP, &all).await?, []);
    expect_counts(&client, [0, 0, 6]).await?;
    assert_eq!(admin.describe_queue(GROUP).await?.partitions[2].lost, 1);
    assert_eq!(read_all(&client, TOPIC).await?.len(), 8);
    let billing = admin.describe_queue("billing").await?.partitions;
    assert!(billing.iter().all(|state| state.start_offset == 3), "{billing:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn level_5_stops_a_partition_instead_of_dropping_its_dead_jobs() -> Result<()> {
    let fixture = crate::fixture()?;
    let options = ClusterOptions::of(1).expecting_warnings().argument("--offsets-topic-partitions", "1");
    let options = options.argument("--feature-level-max", "5");
    let mut cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
    let client = cluster.client().await?;
    let admin = client.admin();
    admin.create_topic(NewTopic::named(TOPIC).partitions(1)).await?;
    configure(&client, &[("share.partition.max.record.locks", "2")]).await?;
    produce(&client, 0, &["bad", "good", "bad", "later"]).await?;
    reject_bad(&client, 3).await?;

    block_in_place(|| cluster.kill(1).and_then(|()| cluster.start_one(1)))?;
    expect_listed(&client, &[(0, 0), (0, 2)]).await?;
    let state = admin.describe_queue(GROUP).await?.partitions.remove(0);
    assert_eq!((state.dead_jobs_full, state.unfinished), (true, 0));
    let letters = admin.redrive_dead_jobs(GROUP, &DeadJobSelection::from_letters(TOPIC, 0, [1])).await?;
    assert!(letters[0].error.as_ref().is_some_and(|error| error.contains("level 6")), "{letters:?}");
    assert_eq!(total(&admin.redrive_dead_jobs(GROUP, &DeadJobSelection::all()).await?)?, 2);
    assert_eq!(accept(&mut join(&client).await?, 3).await?, [(0, 0), (0, 2), (0, 3)]);
    Ok(())
}
