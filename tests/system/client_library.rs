//! Tests the client library against the real broker: consumers that seek, pause and continue across restarts, and
//! producers whose broker pauses or restarts with batches in flight. The library's own tests cover misbehaving brokers,
//! with a fake one.

mod advertised;
mod dropped_transactions;
mod finished_records;
mod process;
mod producing;
mod service;
mod slow_link;
pub(crate) mod subscriptions;
mod typed;

use crate::fixture;
use anyhow::{Context as _, Result, bail, ensure};
use cairn_client::{
    Client, Compression, ConsumeError, Consumer, NewTopic, ProduceError, Producer, Record, StartAt,
};
use cairn_sim::seed;
use cairn_tests::fixture::stop_cleanly;
use rand::Rng as _;
use rustix::process::Signal;
use std::time::{Duration, Instant};

const TOPIC: &str = "library";
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait when checking that no record arrives.
const QUIET_PERIOD: Duration = Duration::from_millis(300);
/// Records carry current timestamps, because time-based retention is on by default.
const SECOND_MS: i64 = 1000;

async fn next(consumer: &mut Consumer) -> Result<(u32, i64, String)> {
    let next =
        tokio::time::timeout(TIMEOUT, consumer.next_record()).await.context("the consumer stands still")?;
    let record = next.context("the client is closed")??;
    let value = String::from_utf8(record.value.context("a value")?.to_vec())?;
    Ok((record.partition, record.offset, value))
}

/// Expects the records `from..to` of partition 0, in order.
async fn expect_records(consumer: &mut Consumer, from: i64, to: i64) -> Result<()> {
    for number in from..to {
        let (partition, offset, value) = next(consumer).await?;
        ensure!(
            partition == 0 && offset == number && value == number.to_string(),
            "{partition} {offset} {value:?}"
        );
    }
    Ok(())
}

async fn expect_no_record(consumer: &mut Consumer) -> Result<()> {
    match tokio::time::timeout(QUIET_PERIOD, consumer.next_record()).await {
        Err(_elapsed) => Ok(()),
        Ok(record) => bail!("{record:?} came"),
    }
}

/// Sends the numbers to partition 0, each with its timestamp, without waiting for acknowledgements.
async fn send(producer: &Producer, from: i64, to: i64, base_ms: i64) -> Result<Vec<cairn_client::Delivery>> {
    let mut deliveries = Vec::new();
    for number in from..to {
        let record = Record::to(TOPIC).partition(0).value(number.to_string());
        deliveries.push(producer.send(record.timestamp_ms(base_ms + number * SECOND_MS)).await?);
    }
    Ok(deliveries)
}

fn hours_ago_ms() -> Result<i64> {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?;
    Ok(i64::try_from(now.as_millis())? - 10_000 * SECOND_MS)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumer_seeks_pauses_and_continues_across_restarts() -> Result<()> {
    let fixture = fixture()?;
    let command = fixture.small_broker();
    let mut broker = tokio::task::block_in_place(|| command.start_restartable())?;
    let address = broker.grpc_address().to_owned();
    let client = Client::connect(&address).await?;
    client.admin().create_topic(NewTopic::named(TOPIC).partitions(2)).await?;
    // Small batches without linger keep several in flight at all times, including when the broker stops.
    let producer = client.producer().linger(Duration::ZERO).batch_bytes(256).build().await?;
    let base_ms = hours_ago_ms()?;
    let sent = send(&producer, 0, 100, base_ms).await?;
    let mut consumer = client.consumer().assign_all(TOPIC).from(StartAt::Beginning).build().await?;
    expect_records(&mut consumer, 0, 40).await?;

    for round in 0..2 {
        // One crash and one clean shutdown, both with records in flight.
        let in_flight = send(&producer, 100 + round * 100, 200 + round * 100, base_ms).await?;
        broker = tokio::task::block_in_place(|| {
            if round == 0 {
                broker.kill()?
            } else {
                stop_cleanly(broker)?
            }
            command.start_at(&address)
        })?;
        for (delivery, number) in in_flight.into_iter().zip(100 + round * 100..) {
            ensure!(delivery.await?.offset == number, "record {number} stands elsewhere");
        }
        expect_records(&mut consumer, 40 + round * 100, 140 + round * 100).await?;
    }
    for delivery in sent {
        delivery.await?;
    }
    expect_records(&mut consumer, 240, 300).await?;
    expect_no_record(&mut consumer).await?;

    consumer.seek(TOPIC, 0, StartAt::Timestamp(base_ms + 170 * SECOND_MS - 1)).await?;
    expect_records(&mut consumer, 170, 180).await?;
    consumer.seek(TOPIC, 0, StartAt::Timestamp(base_ms + 100_000_000)).await?;
    expect_no_record(&mut consumer).await?;
    consumer.seek(TOPIC, 0, StartAt::Offset(299)).await?;
    expect_records(&mut consumer, 299, 300).await?;

    consumer.pause(TOPIC, 0)?;
    for delivery in send(&producer, 300, 400, base_ms).await? {
        delivery.await?;
    }
    expect_no_record(&mut consumer).await?;
    // The other partition continues.
    producer.send(Record::to(TOPIC).partition(1).value("other")).await?.await?;
    ensure!(next(&mut consumer).await? == (1, 0, "other".into()), "the other partition");
    broker = tokio::task::block_in_place(|| {
        broker.kill()?;
        command.start_at(&address)
    })?;
    expect_no_record(&mut consumer).await?;
    consumer.resume(TOPIC, 0)?;
    expect_records(&mut consumer, 300, 400).await?;
    producer.close(TIMEOUT).await?;
    tokio::task::block_in_place(|| stop_cleanly(broker))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producer_with_a_paused_broker_ends_in_time_and_reports_unknown_outcomes() -> Result<()> {
    let fixture = fixture()?;
    let broker = tokio::task::block_in_place(|| fixture.small_broker().start())?;
    let client = Client::connect(broker.grpc_address()).await?;
    client.admin().create_topic(NewTopic::named(TOPIC)).await?;
    let build = || client.producer().linger(Duration::ZERO).build();
    let dropped = build().await?;
    let closed = build().await?;
    let base_ms = hours_ago_ms()?;
    for (producer, number) in [(&dropped, 0), (&closed, 1)] {
        for delivery in send(producer, number, number + 1, base_ms).await? {
            delivery.await?;
        }
    }
    broker.signal(Signal::STOP)?;
    // The broker's threads stop one by one.
    tokio::time::sleep(Duration::from_millis(200)).await;
    let pending = send(&dropped, 2, 3, base_ms).await?;
    let waiting = send(&closed, 3, 4, base_ms).await?;
    // Long enough to be sent, so that the outcome is not "never sent".
    tokio::time::sleep(Duration::from_millis(500)).await;

    let started = Instant::now();
    drop(dropped);
    // A blocking drop would wait for the paused broker until the delivery timeout.
    ensure!(started.elapsed() < Duration::from_secs(10), "the drop took {:?}", started.elapsed());
    for delivery in pending {
        let outcome = tokio::time::timeout(Duration::from_secs(10), delivery).await.context("no outcome")?;
        ensure!(matches!(outcome, Err(ProduceError::OutcomeUnknown { .. })), "{outcome:?}");
    }
    let started = Instant::now();
    let result = closed.close(Duration::from_millis(700)).await;
    ensure!(result.is_err(), "a close with a record that nobody acknowledged: {result:?}");
    ensure!(started.elapsed() < Duration::from_secs(10), "the close took {:?}", started.elapsed());
    for delivery in waiting {
        let outcome = tokio::time::timeout(Duration::from_secs(10), delivery).await.context("no outcome")?;
        ensure!(matches!(outcome, Err(ProduceError::OutcomeUnknown { .. })), "{outcome:?}");
    }
    broker.signal(Signal::CONT)?;
    tokio::task::block_in_place(|| stop_cleanly(broker))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn seek_continues_in_a_recreated_topic() -> Result<()> {
    let fixture = fixture()?;
    let broker = tokio::task::block_in_place(|| fixture.small_broker().start())?;
    let client = Client::connect(broker.grpc_address()).await?;
    client.admin().create_topic(NewTopic::named(TOPIC)).await?;
    let mut consumer = client.consumer().assign(TOPIC, [0]).from(StartAt::Beginning).build().await?;
    client.admin().delete_topic(TOPIC).await?;
    client.admin().create_topic(NewTopic::named(TOPIC)).await?;
    let result = tokio::time::timeout(TIMEOUT, consumer.next_record()).await?;
    ensure!(matches!(result, Some(Err(ConsumeError::UnknownTopic { .. }))), "{result:?}");
    let producer = client.producer().build().await?;
    for delivery in send(&producer, 0, 10, hours_ago_ms()?).await? {
        delivery.await?;
    }
    consumer.seek(TOPIC, 0, StartAt::Beginning).await?;
    expect_records(&mut consumer, 0, 10).await?;
    client.close().await;
    tokio::task::block_in_place(|| stop_cleanly(broker))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compression_never_makes_a_record_too_large() -> Result<()> {
    const MESSAGE_BYTES_MAX: usize = 20_000;
    let fixture = fixture()?;
    let broker = tokio::task::block_in_place(|| fixture.small_broker().start())?;
    let client = Client::connect(broker.grpc_address()).await?;
    let topic = NewTopic::named(TOPIC).config("max.message.bytes", MESSAGE_BYTES_MAX.to_string());
    client.admin().create_topic(topic).await?;
    let mut random = seed::random();
    for compression in Compression::ALL {
        let producer = client.producer().compression(compression).build().await?;
        // Four of them fill a batch to the last few bytes, and no codec shortens them.
        let mut deliveries = Vec::new();
        for _ in 0..40 {
            let mut value = vec![0; 4975];
            random.fill_bytes(&mut value);
            deliveries.push(producer.send(Record::to(TOPIC).value(value)).await?);
        }
        for delivery in deliveries {
            delivery.await.with_context(|| format!("with {compression}"))?;
        }
        if compression != Compression::None {
            let large = producer.send(Record::to(TOPIC).value(vec![7; 3 * MESSAGE_BYTES_MAX])).await?;
            large.await.with_context(|| format!("only {compression} makes it small enough"))?;
        }
        producer.close(TIMEOUT).await?;
    }
    client.close().await;
    tokio::task::block_in_place(|| stop_cleanly(broker))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_topics_are_used_than_one_watch_may_name() -> Result<()> {
    let fixture = fixture()?;
    let command = fixture.small_broker().argument("--watch-topics-max").argument("5");
    let broker = tokio::task::block_in_place(|| command.start())?;
    let client = Client::connect(broker.grpc_address()).await?;
    let producer = client.producer().build().await?;
    for number in 0..7 {
        let missing =
            tokio::time::timeout(TIMEOUT, producer.send(Record::to(format!("nowhere-{number}")))).await?;
        ensure!(matches!(missing, Err(ProduceError::UnknownTopic { .. })), "{missing:?}");
    }
    for number in 0..7 {
        let topic = format!("topic-{number}");
        client.admin().create_topic(NewTopic::named(&topic)).await?;
        let delivery =
            tokio::time::timeout(TIMEOUT, producer.send(Record::to(topic).value("here"))).await??;
        ensure!(delivery.await?.offset == 0);
    }
    client.close().await;
    tokio::task::block_in_place(|| stop_cleanly(broker))
}
