//! Runs ordinary consumer programs that stop with work in progress. None may commit an unfinished record.

use crate::fixture;
use anyhow::{Context as _, Result, bail, ensure};
use cairn_client::{
    Client, ConsumeError, ConsumedRecord, GroupConsumer, GroupConsumerBuilder, NewTopic, Record,
};
use cairn_tests::{fixture::Fixture, process::BrokerProcess};
use futures_util::{StreamExt as _, stream};
use std::{future::pending, time::Duration};
use tokio::{
    sync::{Notify, mpsc, oneshot},
    task::JoinSet,
    time::{sleep, timeout},
};

pub(super) const TOPIC: &str = "work";
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
const COMMIT_INTERVAL: Duration = Duration::from_millis(20);
/// Long enough for several automatic commits.
pub(super) const QUIET_PERIOD: Duration = Duration::from_millis(300);

/// A broker with one topic. Each program uses a group of its own.
pub(super) struct Scenario {
    pub(super) client: Client,
    _broker: BrokerProcess,
    _fixture: Fixture,
}

impl Scenario {
    /// Writes `records` records to each partition. A record's key is its offset modulo 5.
    pub(super) async fn start(partitions: u32, records: i64) -> Result<Self> {
        let fixture = fixture()?;
        let options = ["--offsets-topic-partitions", "3", "--group-initial-rebalance-delay-ms", "0"];
        let command =
            options.iter().fold(fixture.small_broker(), |command, option| command.argument(*option));
        let broker = tokio::task::block_in_place(|| command.start())?;
        let client = Client::connect(broker.grpc_address()).await?;
        client.admin().create_topic(NewTopic::named(TOPIC).partitions(partitions)).await?;
        let producer = client.producer().build().await?;
        let mut deliveries = Vec::new();
        for partition in 0..partitions {
            for offset in 0..records {
                let record = Record::to(TOPIC).partition(partition).key((offset % 5).to_string());
                deliveries.push(producer.send(record.value("v")).await?);
            }
        }
        for delivery in deliveries {
            delivery.await?;
        }
        Ok(Self { client, _broker: broker, _fixture: fixture })
    }

    pub(super) fn member(&self, group: &str) -> GroupConsumerBuilder {
        self.client.consumer().group(group).topics([TOPIC]).auto_commit(COMMIT_INTERVAL)
    }

    /// Returns the group's committed offsets in partition order.
    pub(super) async fn committed(&self, group: &str) -> Result<Vec<i64>> {
        let mut offsets = self.client.admin().describe_group(group).await?.offsets;
        offsets.sort_by_key(|entry| entry.partition);
        Ok(offsets.iter().map(|entry| entry.offset).collect())
    }

    pub(super) async fn expect_committed(&self, group: &str, expected: &[i64]) -> Result<()> {
        let committed = self.committed(group).await?;
        ensure!(committed == expected, "{group} committed {committed:?}, expected {expected:?}");
        Ok(())
    }

    /// Waits for these offsets, and checks that they stay.
    pub(super) async fn settles_at(&self, group: &str, expected: &[i64]) -> Result<()> {
        let reached = async {
            while self.committed(group).await.ok().is_none_or(|committed| committed != expected) {
                sleep(COMMIT_INTERVAL).await;
            }
        };
        // The check below reports the offsets if they were not reached.
        let _ = timeout(TIMEOUT, reached).await;
        sleep(QUIET_PERIOD).await;
        self.expect_committed(group, expected).await
    }

    /// Polls a consumer that has no further records until its offsets settle.
    async fn poll_until(&self, consumer: &mut GroupConsumer, group: &str, expected: i64) -> Result<()> {
        let expected = [expected];
        tokio::select! {
            next = consumer.next_record() => bail!("unexpected {next:?}"),
            settled = self.settles_at(group, &expected) => settled,
        }
    }
}

async fn next(consumer: &mut GroupConsumer) -> Result<ConsumedRecord> {
    Ok(timeout(TIMEOUT, consumer.next_record()).await?.context("the client is closed")??)
}

async fn hang_on_third(record: ConsumedRecord) {
    if record.offset == 3 {
        pending::<()>().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_does_not_commit_a_cancelled_or_failed_record() -> Result<()> {
    let scenario = Scenario::start(1, 10).await?;
    // No periodic commit is due, so `close` makes the only one that moves the offset.
    let member = |group: &str| scenario.member(group).auto_commit(10 * TIMEOUT).build();

    let mut consumer = member("cancelled").await?;
    let stop = Notify::new();
    let work = async {
        while let Ok(record) = next(&mut consumer).await {
            if record.offset == 3 {
                stop.notify_one();
            }
            hang_on_third(record).await;
        }
    };
    tokio::select! {
        () = stop.notified() => {}
        () = work => bail!("the consumer failed"),
    }
    consumer.close().await?;
    scenario.expect_committed("cancelled", &[3]).await?;

    for (group, commits, expected) in [("failed", false, 3), ("skipped", true, 4)] {
        let mut consumer = member(group).await?;
        while next(&mut consumer).await?.offset != 3 {}
        if commits {
            consumer.commit().await?;
        }
        consumer.close().await?;
        scenario.expect_committed(group, &[expected]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_handlers_are_committed_up_to_the_first_unfinished_one() -> Result<()> {
    let scenario = Scenario::start(1, 10).await?;

    let consumer = scenario.member("stream").build().await?;
    let records = stream::unfold(consumer, |mut consumer| async move {
        let record = consumer.next_record().await?.ok()?;
        Some((record, consumer))
    });
    tokio::select! {
        () = records.for_each_concurrent(16, hang_on_third) => bail!("the consumer failed"),
        settled = scenario.settles_at("stream", &[3]) => settled?,
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spawned_task_finishes_a_record_only_if_the_loop_waits_for_it() -> Result<()> {
    let scenario = Scenario::start(1, 10).await?;
    let mut consumer = scenario.member("g").build().await?;
    let mut tasks = JoinSet::new();
    for _ in 0..3 {
        let record = next(&mut consumer).await?;
        tasks.spawn_blocking(move || {
            drop(record);
            anyhow::Ok(())
        });
        tasks.join_next().await.context("a task")???;
    }

    // This task fails while the loop goes on.
    let value = next(&mut consumer).await?.value;
    let (reply, database) = oneshot::channel::<()>();
    tasks.spawn(async move {
        database.await?;
        drop(value);
        anyhow::Ok(())
    });
    next(&mut consumer).await?;
    drop(reply);
    ensure!(tasks.join_next().await.context("a task")??.is_err());
    let result = timeout(TIMEOUT, consumer.next_record()).await?;
    ensure!(
        matches!(result, Some(Err(ConsumeError::RecordDroppedElsewhere { offset: 3, .. }))),
        "{result:?}"
    );

    // A program that ignores the error commits nothing more.
    while next(&mut consumer).await?.offset != 9 {}
    scenario.poll_until(&mut consumer, "g", 3).await?;
    consumer.close().await?;
    scenario.expect_committed("g", &[3]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_in_a_channel_or_a_batch_are_committed_once_dropped() -> Result<()> {
    let scenario = Scenario::start(1, 10).await?;
    let mut consumer = scenario.member("g").build().await?;
    let (sender, mut receiver) = mpsc::channel(10);
    for _ in 0..10 {
        sender.send(next(&mut consumer).await?).await?;
    }
    scenario.poll_until(&mut consumer, "g", 0).await?;
    let mut batch = Vec::new();
    receiver.recv_many(&mut batch, 10).await;
    let value = batch[4].value.clone();
    let clone = batch[6].clone();
    let _cached = batch[2].untracked();
    batch.clear();
    scenario.poll_until(&mut consumer, "g", 4).await?;
    drop(value);
    scenario.poll_until(&mut consumer, "g", 6).await?;
    drop(clone);
    scenario.poll_until(&mut consumer, "g", 10).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kept_or_panicked_record_is_reported_and_not_committed() -> Result<()> {
    let scenario = Scenario::start(1, 2).await?;

    let mut consumer = scenario.member("kept").processing_timeout(Duration::from_secs(3)).build().await?;
    next(&mut consumer).await?;
    let _kept = next(&mut consumer).await?;
    let result = timeout(TIMEOUT, consumer.next_record()).await?;
    ensure!(matches!(result, Some(Err(ConsumeError::RecordUnfinished { offset: 1, .. }))), "{result:?}");
    consumer.close().await?;
    scenario.expect_committed("kept", &[1]).await?;

    let mut consumer = scenario.member("panicked").build().await?;
    let record = next(&mut consumer).await?;
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        let record = record;
        assert!(record.offset != 0, "this panic is expected");
    });
    tasks.join_next().await;
    let result = timeout(TIMEOUT, consumer.next_record()).await?;
    ensure!(matches!(result, Some(Err(ConsumeError::RecordPanicked { offset: 0, .. }))), "{result:?}");
    next(&mut consumer).await?;
    scenario.poll_until(&mut consumer, "panicked", 0).await
}
