//! A light produce load that records each record's send time and response time.

use anyhow::{Result, ensure};
use cairn_client::{Client, Delivery, ProduceError, Producer, Record};
use std::time::{Duration, Instant};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::MissedTickBehavior,
};

const SEND_INTERVAL: Duration = Duration::from_millis(5);
const ACK_TIMEOUT: Duration = Duration::from_secs(60);
/// How long traffic continues after the first acknowledgement that follows a fault.
const COOLDOWN: Duration = Duration::from_millis(500);

/// The timing and outcome of one record.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) sent: Instant,
    pub(super) completed: Instant,
    pub(super) error: Option<ProduceError>,
}

/// Sends a record every few milliseconds.
pub(super) struct Probe {
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
    samples: mpsc::UnboundedReceiver<Sample>,
}

impl Probe {
    pub(super) async fn start(client: &Client, topic: &str) -> Result<Self> {
        let producer = client.producer().build().await?;
        let (stop, stopped) = watch::channel(false);
        let (to_collector, deliveries) = mpsc::unbounded_channel();
        let (to_owner, samples) = mpsc::unbounded_channel();
        let mut tasks = JoinSet::new();
        tasks.spawn(send(producer, topic.to_owned(), stopped, to_collector));
        tasks.spawn(collect(deliveries, to_owner));
        Ok(Self { stop, tasks, samples })
    }

    /// Runs until a record sent after `since` is acknowledged, and slightly longer. Returns all outcomes.
    pub(super) async fn finish_after(mut self, since: Instant) -> Result<Vec<Sample>> {
        let mut samples = Vec::new();
        while let Some(sample) = self.samples.recv().await {
            let is_next = sample.sent >= since && sample.error.is_none();
            samples.push(sample);
            ensure!(since.elapsed() < ACK_TIMEOUT, "nothing was acknowledged for {ACK_TIMEOUT:?}");
            if is_next {
                break;
            }
        }
        tokio::time::sleep(COOLDOWN).await;
        self.stop.send_replace(true);
        while let Some(sample) = self.samples.recv().await {
            samples.push(sample);
        }
        while let Some(ended) = self.tasks.join_next().await {
            ended?;
        }
        Ok(samples)
    }
}

async fn send(
    producer: Producer,
    topic: String,
    stopped: watch::Receiver<bool>,
    to_collector: mpsc::UnboundedSender<(Instant, Delivery)>,
) {
    let mut ticks = tokio::time::interval(SEND_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    while !*stopped.borrow() {
        ticks.tick().await;
        let sent = Instant::now();
        let Ok(delivery) = producer.send(Record::to(topic.as_str()).value("x")).await else { break };
        if to_collector.send((sent, delivery)).is_err() {
            break;
        }
    }
    // The collector counts the failures.
    let _ = producer.flush().await;
}

async fn collect(
    mut deliveries: mpsc::UnboundedReceiver<(Instant, Delivery)>,
    to_owner: mpsc::UnboundedSender<Sample>,
) {
    while let Some((sent, delivery)) = deliveries.recv().await {
        let error = delivery.await.err();
        if to_owner.send(Sample { sent, completed: Instant::now(), error }).is_err() {
            break;
        }
    }
}
