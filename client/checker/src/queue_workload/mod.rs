//! Runs a work queue against a cluster and records its history. Producers write numbered inputs. The queue's members accept most of
//! them, release or reject the others, and now and then leave and rejoin. At the end a reader collects the dead letters.
//!
//! The workload never gives up before [`QueueWorkload::finish`], so an unavailable broker only delays it.

mod history;

pub use history::{Action, DELIVERY_LIMIT, Delivery, History, Input, Outcome};

use crate::{stopwatch::Stopwatch, workload::WorkloadError};
use cairn_client::{
    AckError, Client, ConsumeError, ConsumedRecord, Error, NewTopic, Producer, QueueMessage, Record, StartAt,
};
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, sleep, timeout},
};

/// How often an idle task checks whether it is done.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A producer sends and awaits one burst of records per tick.
const TICK: Duration = Duration::from_millis(50);
/// How long each step of finishing may make no progress before the run fails.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// A member leaves and rejoins after at most this time.
const MEMBERSHIP_MAX: Duration = Duration::from_secs(10);

/// The parameters of a queue workload.
#[derive(Clone, Debug)]
pub struct QueueOptions {
    /// The name of the topic and of the queue.
    pub name: String,
    /// The number of partitions of the topic.
    pub partitions: u32,
    /// The replicas of each partition; `None` selects the cluster's default.
    pub replication_factor: Option<u32>,
    /// The number of producers.
    pub producers: u32,
    /// The highest send rate of each producer.
    pub records_per_second: u32,
    /// The number of members.
    pub members: u32,
}

impl QueueOptions {
    /// Default options for moderate traffic.
    #[must_use]
    pub fn named(name: &str) -> Self {
        let name = name.to_owned();
        Self {
            name,
            partitions: 4,
            replication_factor: None,
            producers: 1,
            records_per_second: 400,
            members: 3,
        }
    }

    /// The name of the dead-letter topic.
    #[must_use]
    pub fn dead_letter_topic(&self) -> String {
        format!("{}-dead", self.name)
    }

    /// The queue's settings.
    #[must_use]
    pub fn settings(&self) -> [(&'static str, String); 6] {
        [
            ("share.delivery.count.limit", DELIVERY_LIMIT.to_string()),
            ("share.record.lock.duration.ms", "5000".into()),
            ("share.redelivery.backoff.ms", "10".into()),
            // A member whose leave request is lost delays the queue's deletion for this long.
            ("share.session.timeout.ms", "6000".into()),
            ("errors.deadletterqueue.topic.name", self.dead_letter_topic()),
            ("errors.deadletterqueue.copy.record.enable", "true".into()),
        ]
    }

    /// Creates the topics and the queue.
    ///
    /// # Errors
    /// The cluster rejected a request or did not respond.
    pub async fn create(&self, client: &Client) -> Result<(), Error> {
        let admin = client.admin();
        let dead_letters = NewTopic::named(self.dead_letter_topic()).partitions(1);
        let jobs = NewTopic::named(&self.name).partitions(self.partitions);
        for mut topic in [dead_letters.config("errors.deadletterqueue.group.enable", "true"), jobs] {
            if let Some(factor) = self.replication_factor {
                topic = topic.replication_factor(factor);
            }
            admin.create_topic(topic.config("retention.ms", "-1").config("retention.bytes", "-1")).await?;
        }
        let settings = self.settings();
        let settings = settings.each_ref().map(|(name, value)| (*name, value.as_str()));
        admin.alter_queue_settings(&self.name, &settings, &[]).await?;
        let starts = (0..self.partitions).map(|partition| (self.name.clone(), partition, 0));
        Ok(admin.reset_queue(&self.name, starts).await?)
    }
}

/// What all tasks share.
#[derive(Debug)]
struct Shared {
    client: Client,
    options: QueueOptions,
    history: Mutex<History>,
    next_input: AtomicU64,
    confirmed: AtomicU64,
    stop_inputs: AtomicBool,
    stop_members: AtomicBool,
}

impl Shared {
    fn record_error(&self, error: &impl ToString) {
        *self.history.lock().errors.entry(error.to_string()).or_default() += 1;
    }

    fn record_failure(&self, failure: String) {
        *self.history.lock().failures.entry(failure).or_default() += 1;
    }

    /// Returns the number of an input. Records a failure if no producer wrote this record.
    fn number_of(&self, record: &ConsumedRecord) -> Option<u64> {
        let number = record.value_str().ok().flatten().and_then(|text| text.parse().ok());
        let number = number.filter(|number| *number < self.next_input.load(Ordering::Relaxed));
        if number.is_none() || record.key != record.value {
            self.record_failure(format!("{} has a record that no producer wrote", record.topic));
        }
        number
    }

    /// Waits until the queue has no waiting or unfinished record.
    async fn drain(&self) -> Result<(), String> {
        let mut lowest = u64::MAX;
        let mut stalled = Stopwatch::start();
        loop {
            let described = self.client.admin().describe_queue(&self.options.name).await;
            let left = described.as_ref().ok().and_then(|queue| {
                queue.partitions.iter().map(|partition| Some(partition.waiting? + partition.unfinished)).sum()
            });
            match left {
                Some(0) => return Ok(()),
                Some(left) if left < lowest => {
                    lowest = left;
                    stalled = Stopwatch::start();
                }
                _ if stalled.elapsed() > STALL_TIMEOUT => {
                    return Err(format!("the queue stalled: {:?}", described.map(|queue| queue.partitions)));
                }
                _ => {}
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn read_dead_letters(&self) -> Result<(), ConsumeError> {
        let topic = self.options.dead_letter_topic();
        let mut reader = self.client.consumer().assign_all(&topic).from(StartAt::Beginning).build().await?;
        let end = reader.end_offset(&topic, 0);
        while reader.position(&topic, 0) < end {
            let next = timeout(STALL_TIMEOUT, reader.next_record()).await;
            let next = next.or(Err(ConsumeError::Unreachable("no record arrived in time".into())))?;
            let letter = next.ok_or(ConsumeError::Closed)??;
            let count = letter.headers.last("__dlq.errors.delivery.count").and_then(|header| header.value);
            let count = count.and_then(|count| str::from_utf8(&count).ok()?.parse().ok());
            if let Some(number) = self.number_of(&letter) {
                self.history.lock().inputs.entry(number).or_default().dead_letter = Some(count.unwrap_or(0));
            }
        }
        Ok(())
    }
}

/// A running queue workload. Dropping it aborts its tasks.
#[derive(Debug)]
pub struct QueueWorkload {
    shared: Arc<Shared>,
    producers: JoinSet<()>,
    members: JoinSet<()>,
}

impl QueueWorkload {
    /// Starts the workload, after [`QueueOptions::create`].
    ///
    /// # Errors
    /// Fails if a producer cannot be created.
    pub async fn start(client: &Client, options: QueueOptions) -> Result<Self, WorkloadError> {
        let shared = Arc::new(Shared {
            client: client.clone(),
            options,
            history: Mutex::default(),
            next_input: AtomicU64::new(0),
            confirmed: AtomicU64::new(0),
            stop_inputs: AtomicBool::new(false),
            stop_members: AtomicBool::new(false),
        });
        let mut producers = JoinSet::new();
        let mut members = JoinSet::new();
        for _ in 0..shared.options.producers {
            producers.spawn(send_inputs(Arc::clone(&shared), client.producer().build().await?));
        }
        for _ in 0..shared.options.members {
            members.spawn(run_member(Arc::clone(&shared)));
        }
        Ok(Self { shared, producers, members })
    }

    /// Counts the acknowledgements that brokers have confirmed so far.
    #[must_use]
    pub fn confirmed(&self) -> u64 {
        self.shared.confirmed.load(Ordering::Relaxed)
    }

    /// Stops the inputs, waits until the queue is empty, and reads the dead letters. Stalls are recorded as failures.
    ///
    /// # Errors
    /// Fails if a task ended unexpectedly.
    pub async fn finish(self) -> Result<History, WorkloadError> {
        let Self { shared, producers, members } = self;
        shared.stop_inputs.store(true, Ordering::Relaxed);
        join(producers).await?;
        let drained = shared.drain().await;
        shared.stop_members.store(true, Ordering::Relaxed);
        join(members).await?;
        let read = Box::pin(shared.read_dead_letters()).await;
        match drained.and(read.map_err(|error| format!("cannot read the dead letters: {error}"))) {
            Ok(()) => shared.history.lock().is_complete = true,
            Err(failure) => shared.record_failure(failure),
        }
        Ok(std::mem::take(&mut *shared.history.lock()))
    }
}

async fn join(mut tasks: JoinSet<()>) -> Result<(), WorkloadError> {
    while let Some(ended) = tasks.join_next().await {
        ended?;
    }
    Ok(())
}

/// Sends numbered inputs until the workload finishes, and records the acknowledged ones.
async fn send_inputs(shared: Arc<Shared>, producer: Producer) {
    let mut ticks = tokio::time::interval(TICK);
    let topic = Arc::<str>::from(shared.options.name.as_str());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut owed_thousandths = 0;
    while !shared.stop_inputs.load(Ordering::Relaxed) {
        ticks.tick().await;
        owed_thousandths += u128::from(shared.options.records_per_second) * TICK.as_millis();
        let mut deliveries = Vec::new();
        while owed_thousandths >= 1000 {
            owed_thousandths -= 1000;
            let number = shared.next_input.fetch_add(1, Ordering::Relaxed);
            let record = Record::to(Arc::clone(&topic)).key(number.to_string()).value(number.to_string());
            deliveries.push((number, producer.send(record).await));
        }
        for (number, delivery) in deliveries {
            match async { delivery?.await }.await {
                Ok(_) => shared.history.lock().inputs.entry(number).or_default().is_acknowledged = true,
                Err(error) => shared.record_error(&error),
            }
        }
    }
}

async fn run_member(shared: Arc<Shared>) {
    let name = &shared.options.name;
    let is_stopped = || shared.stop_members.load(Ordering::Relaxed);
    while !is_stopped() {
        let mut queue = match Box::pin(shared.client.queue(name).topics([name]).build()).await {
            Ok(queue) => queue,
            Err(error) => {
                shared.record_error(&error);
                sleep(POLL_INTERVAL).await;
                continue;
            }
        };
        let joined = Stopwatch::start();
        let stay = MEMBERSHIP_MAX.mul_f64(rand::random());
        let mut results = JoinSet::new();
        while !is_stopped() && joined.elapsed() < stay {
            match timeout(POLL_INTERVAL, queue.next_message()).await {
                Ok(Some(Ok(message))) => drop(results.spawn(process(Arc::clone(&shared), message))),
                Ok(Some(Err(error))) => shared.record_error(&error),
                Ok(None) => break,
                Err(_elapsed) => {}
            }
            while results.try_join_next().is_some() {}
        }
        // Closing first leaves some messages unacknowledged, which the brokers must release.
        queue.close().await;
        results.join_all().await;
    }
}

/// Acknowledges a message as its number prescribes, and records the result.
async fn process(shared: Arc<Shared>, message: QueueMessage) {
    let (Some(number), count) = (shared.number_of(message.record()), message.delivery_count()) else {
        return;
    };
    let (action, result) = match (number % 50, count) {
        (0, _) => (Action::Reject, message.reject()),
        (1, _) | (2, 1) => (Action::Release, message.release()),
        (3, 1) => (Action::Release, message.release_after(POLL_INTERVAL)),
        (4, _) => {
            sleep(POLL_INTERVAL).await;
            (Action::Accept, message.accept())
        }
        _ => (Action::Accept, message.accept()),
    };
    let outcome = match result.await.inspect_err(|error| shared.record_error(error)) {
        Ok(()) => Outcome::Confirmed,
        Err(AckError::LockLost | AckError::Rejected { .. }) => Outcome::Failed,
        Err(_) => Outcome::Unknown,
    };
    shared.confirmed.fetch_add((outcome == Outcome::Confirmed).into(), Ordering::Relaxed);
    shared.history.lock().inputs.entry(number).or_default().deliveries.push(Delivery {
        count,
        action,
        outcome,
    });
}
