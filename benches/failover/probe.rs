//! A light produce load that records each record's send time and response time.

use anyhow::{Result, ensure};
use cairn_client::{Client, Delivery, ProduceError, Producer, Record};
use std::time::{Duration, Instant};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::MissedTickBehavior,
};

const EVERY: Duration = Duration::from_millis(5);
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);
/// How long traffic continues after the first acknowledgement that follows a fault.
const AFTERWARDS: Duration = Duration::from_millis(500);

/// The timing and outcome of one record.
#[derive(Clone, Debug)]
pub(super) struct Answer {
    pub(super) sent: Instant,
    pub(super) answered: Instant,
    pub(super) error: Option<ProduceError>,
}

/// Sends a record every few milliseconds.
pub(super) struct Probe {
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
    answers: mpsc::UnboundedReceiver<Answer>,
}

impl Probe {
    pub(super) async fn start(client: &Client, topic: &str) -> Result<Self> {
        let producer = client.producer().build().await?;
        let (stop, stopped) = watch::channel(false);
        let (to_collector, deliveries) = mpsc::unbounded_channel();
        let (to_owner, answers) = mpsc::unbounded_channel();
        let mut tasks = JoinSet::new();
        tasks.spawn(send(producer, topic.to_owned(), stopped, to_collector));
        tasks.spawn(collect(deliveries, to_owner));
        Ok(Self { stop, tasks, answers })
    }

    /// Runs until a record sent after `moment` is acknowledged, and slightly longer. Returns all outcomes.
    pub(super) async fn finish_after(mut self, moment: Instant) -> Result<Vec<Answer>> {
        let mut answers = Vec::new();
        while let Some(answer) = self.answers.recv().await {
            let is_next = answer.sent >= moment && answer.error.is_none();
            answers.push(answer);
            ensure!(moment.elapsed() < GIVE_UP_AFTER, "nothing was acknowledged for {GIVE_UP_AFTER:?}");
            if is_next {
                break;
            }
        }
        tokio::time::sleep(AFTERWARDS).await;
        self.stop.send_replace(true);
        while let Some(answer) = self.answers.recv().await {
            answers.push(answer);
        }
        while let Some(ended) = self.tasks.join_next().await {
            ended?;
        }
        Ok(answers)
    }
}

async fn send(
    producer: Producer,
    topic: String,
    stopped: watch::Receiver<bool>,
    to_collector: mpsc::UnboundedSender<(Instant, Delivery)>,
) {
    let mut ticks = tokio::time::interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    while !*stopped.borrow() {
        ticks.tick().await;
        let sent = Instant::now();
        let Ok(delivery) = producer.send(Record::to(topic.as_str()).value("x")).await else { break };
        if to_collector.send((sent, delivery)).is_err() {
            break;
        }
    }
    producer.flush().await;
}

async fn collect(
    mut deliveries: mpsc::UnboundedReceiver<(Instant, Delivery)>,
    to_owner: mpsc::UnboundedSender<Answer>,
) {
    while let Some((sent, delivery)) = deliveries.recv().await {
        let error = delivery.await.err();
        if to_owner.send(Answer { sent, answered: Instant::now(), error }).is_err() {
            break;
        }
    }
}
