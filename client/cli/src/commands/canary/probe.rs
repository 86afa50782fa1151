//! Sends one record to a partition and waits until a consumer receives that record.

use bytes::Bytes;
use cairn_checker::stopwatch::Stopwatch;
use cairn_client::{Client, Isolation, Producer, Record, StartAt};
use std::time::Duration;
use tokio::{
    sync::broadcast::{self, error::RecvError},
    task::JoinSet,
};

/// The name of the canary's topic. It is fixed, so that the canary never writes to or reassigns an application's topic.
pub(crate) const TOPIC: &str = "cairn-canary";

/// A new consumer starts this many records before the end, so that it also receives the probes that are in flight.
const REWIND_RECORDS: u64 = 100;
/// The number of consumed values that a waiting probe can fall behind.
const VALUES_BUFFERED: usize = 1024;
const RESTART_DELAY: Duration = Duration::from_millis(500);

/// The timing of a successful probe, measured from its send.
#[derive(Clone, Copy, Debug)]
pub(super) struct Latencies {
    pub(super) produce: Duration,
    pub(super) end_to_end: Duration,
}

/// A broker's partition, with a consumer that runs until the target is dropped.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) broker: u32,
    pub(super) partition: u32,
    producer: Producer,
    consumed: broadcast::Sender<Bytes>,
    _consumer: JoinSet<()>,
}

impl Target {
    pub(super) fn start(client: &Client, producer: &Producer, broker: u32, partition: u32) -> Self {
        let consumed = broadcast::Sender::new(VALUES_BUFFERED);
        let mut consumer = JoinSet::new();
        consumer.spawn(consume(client.clone(), partition, consumed.clone()));
        Self { broker, partition, producer: producer.clone(), consumed, _consumer: consumer }
    }

    /// Runs one probe. Returns `None` if the record is rejected. The caller sets the time limit.
    pub(super) async fn probe(&self) -> Option<Latencies> {
        // A random value lets several canaries share the topic.
        let value = Bytes::from(format!("{:032x}", rand::random::<u128>()));
        let mut consumed = self.consumed.subscribe();
        let clock = Stopwatch::start();
        let record = Record::to(TOPIC).partition(self.partition).value(value.clone());
        self.producer.send(record).await.ok()?.await.ok()?;
        let produce = clock.elapsed();
        loop {
            match consumed.recv().await {
                Ok(received) if received == value => {
                    return Some(Latencies { produce, end_to_end: clock.elapsed() });
                }
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    }
}

/// Broadcasts the partition's values. Starts a new consumer after any error, which meanwhile shows as failed probes.
async fn consume(client: Client, partition: u32, consumed: broadcast::Sender<Bytes>) {
    loop {
        let builder = client.consumer().assign(TOPIC, [partition]).from(StartAt::FromEnd(REWIND_RECORDS));
        // The probes measure the brokers, so another client's open transaction in this topic must not delay them.
        if let Ok(mut consumer) = builder.isolation(Isolation::ReadUncommitted).build().await {
            while let Some(Ok(record)) = consumer.next_record().await {
                // Sending fails if no probe is waiting.
                let _ = consumed.send(record.value.unwrap_or_default());
            }
        }
        tokio::time::sleep(RESTART_DELAY).await;
    }
}
