//! Produces and consumes a workload with rust-rdkafka, through its async types and through its cheaper blocking ones.

use crate::workload::{BATCH_BYTES, LINGER, PARTITIONS, TURN_TIMEOUT, Workload};
use anyhow::{Result, ensure};
use rdkafka::{
    ClientConfig, ClientContext, Message as _,
    consumer::{BaseConsumer, Consumer as _, StreamConsumer},
    producer::{
        BaseRecord, DeliveryFuture, DeliveryResult, FutureProducer, FutureRecord, Producer as _,
        ProducerContext, ThreadedProducer,
    },
};
use std::{
    collections::VecDeque,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

fn config(address: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", address).set("socket.nagle.disable", "true");
    config
}

fn producer_config(address: &str, workload: &Workload) -> ClientConfig {
    let mut config = config(address);
    config
        .set("acks", "all")
        .set("enable.idempotence", "true")
        .set("linger.ms", LINGER.as_millis().to_string())
        .set("batch.size", BATCH_BYTES.to_string())
        .set("compression.type", workload.compression.name())
        .set("partitioner", "murmur2_random")
        .set("message.timeout.ms", TURN_TIMEOUT.as_millis().to_string())
        // Only the workload's window limits the queue.
        .set("queue.buffering.max.messages", "1000000");
    config
}

/// Leaves `check.crcs` off, which is the default. `cairn-client` always verifies checksums.
fn consumer_config(address: &str, group: &str) -> ClientConfig {
    let mut config = config(address);
    config
        .set("group.id", group)
        .set("auto.offset.reset", "earliest")
        // By default, the consumer stops fetching for a second whenever its queue is full.
        .set("fetch.queue.backoff.ms", "10");
    config
}

pub(crate) async fn produce_async(address: &str, topic: &str, workload: &Workload) -> Result<()> {
    let producer: FutureProducer = producer_config(address, workload).create()?;
    let window = workload.window();
    let mut deliveries = VecDeque::<DeliveryFuture>::with_capacity(window);
    for (key, value) in workload.records() {
        if deliveries.len() == window
            && let Some(oldest) = deliveries.pop_front()
        {
            oldest.await?.map_err(|(error, _)| error)?;
        }
        let record = FutureRecord::to(topic).key(&key[..]).payload(value);
        deliveries.push_back(producer.send_result(record).map_err(|(error, _)| error)?);
    }
    for delivery in deliveries {
        delivery.await?.map_err(|(error, _)| error)?;
    }
    Ok(())
}

/// Counts delivery reports.
#[derive(Default)]
struct Reports {
    delivered: AtomicUsize,
    failed: AtomicUsize,
}

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, _: ()) {
        let counter = if result.is_ok() { &self.delivered } else { &self.failed };
        counter.fetch_add(1, Relaxed);
    }
}

impl Reports {
    /// Sleeps until `count` records are acknowledged. `flush` would poll beside the producer's own thread.
    fn wait_for(&self, count: usize) -> Result<()> {
        while self.delivered.load(Relaxed) < count {
            ensure!(self.failed.load(Relaxed) == 0, "a delivery has failed");
            thread::sleep(Duration::from_millis(2));
        }
        Ok(())
    }
}

pub(crate) fn produce_blocking(address: &str, topic: &str, workload: &Workload) -> Result<()> {
    let producer: ThreadedProducer<Reports> =
        producer_config(address, workload).create_with_context(Reports::default())?;
    let reports = producer.context();
    let window = workload.window();
    for (number, (key, value)) in (1_usize..).zip(workload.records()) {
        reports.wait_for(number.saturating_sub(window))?;
        producer.send(BaseRecord::to(topic).key(&key[..]).payload(value)).map_err(|(error, _)| error)?;
    }
    reports.wait_for(workload.count)
}

pub(crate) async fn consume_async(
    address: &str,
    topic: &str,
    group: &str,
    workload: &Workload,
) -> Result<()> {
    let consumer: StreamConsumer = consumer_config(address, group).create()?;
    consumer.subscribe(&[topic])?;
    let mut tally = workload.tally();
    while !tally.is_complete() {
        let message = consumer.recv().await?;
        tally.add(message.key(), message.payload())?;
    }
    Ok(())
}

pub(crate) fn consume_blocking(address: &str, topic: &str, group: &str, workload: &Workload) -> Result<()> {
    let consumer: BaseConsumer = consumer_config(address, group).create()?;
    consumer.subscribe(&[topic])?;
    let started = Instant::now();
    let mut tally = workload.tally();
    while !tally.is_complete() {
        match consumer.poll(Duration::from_secs(1)).transpose()? {
            Some(message) => tally.add(message.key(), message.payload())?,
            None => ensure!(started.elapsed() < TURN_TIMEOUT, "records are missing"),
        }
    }
    Ok(())
}

/// Returns the number of records that the broker has stored in `topic`.
pub(crate) fn stored_records(address: &str, topic: &str) -> Result<usize> {
    let consumer: BaseConsumer = config(address).create()?;
    let mut count = 0;
    for partition in 0..PARTITIONS {
        let (start, end) = consumer.fetch_watermarks(topic, partition.try_into()?, TURN_TIMEOUT)?;
        count += usize::try_from(end - start)?;
    }
    Ok(count)
}
