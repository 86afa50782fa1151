//! What a group member subscribes to and where it starts, what happens when its handler hangs, and what a pause costs.

use super::{TIMEOUT, fixture};
use anyhow::{Context as _, Result, bail, ensure};
use cairn_client::{
    Client, ConsumeError, GroupConsumer, GroupConsumerBuilder, GroupEvent, NewTopic, Record, StartAt,
};
use cairn_tests::{fixture::Fixture, process::BrokerProcess};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const GROUP: &str = "readers";
const PROCESSING_TIMEOUT: Duration = Duration::from_secs(1);

async fn start(fixture: &Fixture) -> Result<(BrokerProcess, Client)> {
    let command = fixture.small_broker().argument("--offsets-topic-partitions").argument("1");
    let broker = tokio::task::block_in_place(|| command.start())?;
    let client = Client::connect(broker.grpc_address()).await?;
    Ok((broker, client))
}

/// Creates a topic with one partition and one record.
pub(crate) async fn create(client: &Client, topic: &str) -> Result<()> {
    client.admin().create_topic(NewTopic::named(topic).partitions(1)).await?;
    write(client, topic).await
}

pub(crate) async fn write(client: &Client, topic: &str) -> Result<()> {
    let producer = client.producer().build().await?;
    producer.send_and_wait(Record::to(topic).value("value")).await?;
    Ok(())
}

fn member(client: &Client) -> GroupConsumerBuilder {
    client.consumer().group(GROUP)
}

/// Expects the next event, written as `orders at 0` for a record and as `assigned orders/0` for a change.
pub(crate) async fn expect(consumer: &mut GroupConsumer, expected: &str) -> Result<()> {
    let next = timeout(TIMEOUT, consumer.next_event()).await.with_context(|| format!("no {expected}"))?;
    let (change, partitions) = match next.context("the consumer has ended")?? {
        GroupEvent::Record(record) => {
            ensure!(
                format!("{} at {}", record.topic, record.offset) == expected,
                "{record:?}, not {expected}"
            );
            return Ok(());
        }
        GroupEvent::Assigned(partitions) => ("assigned", partitions),
        GroupEvent::Revoked(partitions) => ("revoked", partitions),
        GroupEvent::Lost(partitions) => ("lost", partitions),
    };
    let names: Vec<String> = partitions.iter().map(ToString::to_string).collect();
    ensure!(format!("{change} {}", names.join(" ")) == expected, "{change} {names:?}, not {expected}");
    Ok(())
}

pub(crate) async fn expect_first_record(consumer: &mut GroupConsumer, topic: &str) -> Result<()> {
    expect(consumer, &format!("assigned {topic}/0")).await?;
    expect(consumer, &format!("{topic} at 0")).await
}

async fn expect_build_error(builder: GroupConsumerBuilder, expected: &str) -> Result<()> {
    let error = Box::pin(builder.build()).await.err().with_context(|| format!("no error with {expected}"))?;
    ensure!(error.to_string().contains(expected), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hung_static_member_gives_up_its_partitions_and_commits_nothing() -> Result<()> {
    let fixture = fixture()?;
    let (_broker, client) = start(&fixture).await?;
    create(&client, "orders").await?;
    let builder = member(&client).topics(["orders"]).instance_id("hung");
    let mut hung = builder.processing_timeout(PROCESSING_TIMEOUT).build().await?;
    expect_first_record(&mut hung, "orders").await?;

    let mut standby = member(&client).topics(["orders"]).manual_commit().build().await?;
    expect_first_record(&mut standby, "orders").await?;
    standby.close().await?;

    expect(&mut hung, "lost orders/0").await?;
    expect_first_record(&mut hung, "orders").await?;
    let idle = timeout(2 * PROCESSING_TIMEOUT, hung.next_event()).await;
    ensure!(idle.is_err(), "waiting for a record does not count: {idle:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handler_that_is_always_too_slow_gets_an_error() -> Result<()> {
    let fixture = fixture()?;
    let (_broker, client) = start(&fixture).await?;
    create(&client, "orders").await?;
    let mut slow = member(&client).topics(["orders"]).processing_timeout(PROCESSING_TIMEOUT).build().await?;
    for _ in 0..3 {
        expect_first_record(&mut slow, "orders").await?;
        let member_id = slow.member_id();
        let leaving = async {
            while slow.member_id() == member_id {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(TIMEOUT, leaving).await.context("the member stays")?;
        expect(&mut slow, "lost orders/0").await?;
    }
    match timeout(TIMEOUT, slow.next_record()).await? {
        Some(Err(ConsumeError::Group(error))) if error.to_string().contains("processing_timeout") => Ok(()),
        other => bail!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn options_before_group_apply_or_fail() -> Result<()> {
    let fixture = fixture()?;
    let (_broker, client) = start(&fixture).await?;
    create(&client, "orders").await?;
    let from = |start| client.consumer().from(start).group(GROUP).topics(["orders"]);
    let mut consumer = from(StartAt::End).build().await?;
    expect(&mut consumer, "assigned orders/0").await?;
    write(&client, "orders").await?;
    expect(&mut consumer, "orders at 1").await?;
    // A topic that is created after the consumer starts at its beginning.
    create(&client, "refunds").await?;
    consumer.subscribe(["orders", "refunds"]).await?;
    expect_first_record(&mut consumer, "refunds").await?;

    expect_build_error(from(StartAt::Offset(3)), "`from`").await?;
    expect_build_error(client.consumer().assign_all("orders").group(GROUP).topics(["orders"]), "`assign`")
        .await?;
    expect_build_error(member(&client).topics(["^orders.*"]), "`pattern`").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pattern_follows_created_and_deleted_topics() -> Result<()> {
    let fixture = fixture()?;
    let (_broker, client) = start(&fixture).await?;
    expect_build_error(member(&client).pattern("orders("), "invalid regular expression").await?;
    create(&client, "old-orders-eu").await?;
    let mut consumer = member(&client).pattern("orders-.*").build().await?;
    for topic in ["orders-eu", "orders-us"] {
        create(&client, topic).await?;
        expect_first_record(&mut consumer, topic).await?;
    }
    client.admin().delete_topic("orders-eu").await?;
    expect(&mut consumer, "revoked orders-eu/0").await?;
    write(&client, "orders-us").await?;
    expect(&mut consumer, "orders-us at 1").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pattern_from_the_end_reads_a_topic_that_was_created_between_two_runs() -> Result<()> {
    let fixture = fixture()?;
    let (_broker, client) = start(&fixture).await?;
    create(&client, "orders-eu").await?;
    let builder = client.consumer().from(StartAt::End).group(GROUP).pattern("orders-.*");
    let mut consumer = builder.clone().build().await?;
    expect(&mut consumer, "assigned orders-eu/0").await?;
    ensure!(consumer.position("orders-eu", 0) == Some(1));
    consumer.close().await?;

    create(&client, "orders-us").await?;
    let mut consumer = builder.build().await?;
    while consumer.position("orders-us", 0).is_none() {
        timeout(TIMEOUT, consumer.next_event()).await?.context("the consumer has ended")??;
    }
    ensure!(consumer.position("orders-us", 0) == Some(0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_subscription_revokes_and_commits_removed_topics() -> Result<()> {
    let fixture = fixture()?;
    let (_broker, client) = start(&fixture).await?;
    create(&client, "orders").await?;
    create(&client, "refunds").await?;
    let mut consumer = member(&client).topics(["orders"]).build().await?;
    expect_first_record(&mut consumer, "orders").await?;

    ensure!(consumer.subscribe_pattern("refunds(").await.is_err(), "the pattern is invalid");
    write(&client, "orders").await?;
    expect(&mut consumer, "orders at 1").await?;

    consumer.subscribe(["refunds"]).await?;
    expect(&mut consumer, "revoked orders/0").await?;
    expect_first_record(&mut consumer, "refunds").await?;

    write(&client, "orders").await?;
    consumer.subscribe_pattern("orders|refunds").await?;
    expect(&mut consumer, "assigned orders/0").await?;
    expect(&mut consumer, "orders at 2").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pauses_do_not_download_records_again() -> Result<()> {
    const RECORDS: u64 = 2000;
    const VALUE_BYTES: usize = 1000;
    let fixture = fixture()?;
    let (_broker, client) = start(&fixture).await?;
    client.admin().create_topic(NewTopic::named("orders").partitions(1)).await?;
    let producer = client.producer().compression(cairn_client::Compression::None).build().await?;
    let mut deliveries = Vec::new();
    for _ in 0..RECORDS {
        deliveries.push(producer.send(Record::to("orders").value(vec![7; VALUE_BYTES])).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    let mut consumer = client.consumer().assign_all("orders").from(StartAt::Beginning).build().await?;
    for number in 0..RECORDS {
        let record = timeout(TIMEOUT, consumer.next_record()).await?.context("the consumer has ended")??;
        ensure!(record.offset == number.cast_signed(), "offset {} instead of {number}", record.offset);
        if number % 100 == 0 {
            consumer.pause("orders", 0)?;
            let paused = timeout(Duration::from_millis(20), consumer.next_record()).await;
            ensure!(paused.is_err(), "{paused:?}");
            let partitions = consumer.statistics().partitions;
            let states: Vec<_> = partitions.iter().map(|entry| (entry.is_paused, entry.lag)).collect();
            ensure!(states == [(true, Some(RECORDS - number - 1))], "{states:?}");
            consumer.resume("orders", 0)?;
        }
    }
    let statistics = consumer.statistics();
    ensure!(statistics.received_bytes < 2 * RECORDS * VALUE_BYTES as u64, "{statistics:?}");
    ensure!((statistics.buffered_bytes, statistics.reconnects) == (0, 0), "{statistics:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_of_several_topics_starts_at_its_own_offset() -> Result<()> {
    let fixture = fixture()?;
    let (_broker, client) = start(&fixture).await?;
    create(&client, "a").await?;
    create(&client, "b").await?;
    write(&client, "b").await?;
    let assigned = client.consumer().assign_all("a").assign_all("b").build().await?;
    ensure!([assigned.position("a", 0), assigned.position("b", 0)] == [Some(1), Some(2)]);

    let mut consumer = client.consumer().from(StartAt::End).group(GROUP).topics(["a", "b"]).build().await?;
    while consumer.assignment().len() < 2 {
        timeout(TIMEOUT, consumer.next_event()).await?.context("the consumer has ended")??;
    }
    ensure!([consumer.position("a", 0), consumer.position("b", 0)] == [Some(1), Some(2)]);
    Ok(())
}
