//! A well-behaved client that runs alongside misbehaving ones. It must be unaffected, and the broker's memory must stay
//! bounded.

use crate::process_status::anonymous_bytes;
use anyhow::{Context as _, ensure};
use cairn_client::{Client, NewTopic, Record};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::task::JoinSet;

/// Limit on the broker's anonymous memory, regardless of client behaviour.
const ANONYMOUS_BYTES_MAX: u64 = 256 << 20;
/// Acknowledgement timeout, long enough for a machine that is busy with other tests.
const ACK_TIMEOUT: Duration = Duration::from_secs(10);
const TOPIC: &str = "witness";

/// Sends a record every few milliseconds and samples the broker's memory use.
#[derive(Debug)]
pub struct Canary {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<anyhow::Result<Measurements>>,
}

/// The canary's measurements.
#[derive(Clone, Copy, Debug)]
pub struct Measurements {
    /// Records sent and acknowledged.
    pub records: u64,
    /// The highest acknowledgement latency.
    pub slowest: Duration,
    /// The broker's peak anonymous memory.
    pub anonymous_bytes_max: u64,
}

impl Canary {
    /// Starts the canary with its own topic and connection.
    ///
    /// # Errors
    /// The broker cannot be reached.
    pub async fn start(address: &str, broker: u32) -> anyhow::Result<Self> {
        let client = Client::connect(address).await?;
        client.admin().create_topic(NewTopic::named(TOPIC)).await?;
        let stop = Arc::new(AtomicBool::new(false));
        let mut tasks = JoinSet::new();
        tasks.spawn(observe(client, broker, Arc::clone(&stop)));
        Ok(Self { stop, tasks })
    }

    /// Stops the canary and returns its measurements.
    ///
    /// # Errors
    /// A send failed, or latency or memory exceeded its limit.
    pub async fn finish(mut self) -> anyhow::Result<Measurements> {
        self.stop.store(true, Ordering::Relaxed);
        let measurements = self.tasks.join_next().await.context("a task")???;
        ensure!(measurements.records > 0, "the witness sent nothing");
        ensure!(
            measurements.slowest < ACK_TIMEOUT,
            "a well-behaved client waited {:?}",
            measurements.slowest
        );
        let mib = measurements.anonymous_bytes_max >> 20;
        ensure!(measurements.anonymous_bytes_max < ANONYMOUS_BYTES_MAX, "the broker held {mib} MiB");
        Ok(measurements)
    }
}

async fn observe(client: Client, broker: u32, stop: Arc<AtomicBool>) -> anyhow::Result<Measurements> {
    let producer = client.producer().build().await?;
    let mut measurements = Measurements { records: 0, slowest: Duration::ZERO, anonymous_bytes_max: 0 };
    while !stop.load(Ordering::Relaxed) || measurements.records == 0 {
        let sent = Instant::now();
        producer.send(Record::to(TOPIC).value("all is well")).await?.await?;
        measurements.slowest = measurements.slowest.max(sent.elapsed());
        measurements.records += 1;
        measurements.anonymous_bytes_max = measurements.anonymous_bytes_max.max(anonymous_bytes(broker)?);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    producer.close(ACK_TIMEOUT).await?;
    Ok(measurements)
}
