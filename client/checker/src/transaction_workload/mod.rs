//! Runs consume-transform-produce against a cluster and records its history. Producers write numbered inputs, a group's
//! members copy them to an output topic in transactions, and read_committed readers record the output. One reader follows
//! the topic, and another reads it at the end.
//!
//! The workload never gives up before [`TransactionWorkload::finish`], so an unavailable broker only delays it. [`check`]
//! finds the anomalies.

mod checker;
mod history;
mod processor;

pub use checker::{Anomaly, AnomalyKind, check};
pub use history::{
    COPIES, History, Outcome, Output, Read, Reading, TransactionRecord, TransactionRecorder, parse_input,
};

use crate::{stopwatch::Stopwatch, workload::WorkloadError};
use cairn_client::{
    AdminError, Client, ConsumeError, Consumer, Error, NewTopic, OffsetAt, PartitionOffset, Producer, Record,
    StartAt,
};
use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{task::JoinSet, time::MissedTickBehavior};

/// How often an idle task checks whether it is done.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A producer of inputs sends and awaits one burst of records per tick.
const TICK: Duration = Duration::from_millis(50);

/// The parameters of a transactional workload.
#[derive(Clone, Debug)]
pub struct TransactionOptions {
    /// The name of the input topic and of the group. Each transactional id starts with it.
    pub input: Arc<str>,
    /// The name of the output topic.
    pub output: Arc<str>,
    /// The number of partitions in each topic.
    pub partitions: u32,
    /// The number of producers of inputs.
    pub producers: u32,
    /// The highest send rate of each producer.
    pub records_per_second: u32,
    /// The number of group members. With 0, other clients must process the inputs and record their transactions.
    pub members: u32,
    /// The members' transaction timeout.
    pub transaction_timeout: Duration,
    /// How long each step of finishing may make no progress before the run fails.
    pub stall_timeout: Duration,
}

impl TransactionOptions {
    /// Default options for moderate traffic through the topics `name` and `name-output`.
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self {
            input: name.into(),
            output: format!("{name}-output").into(),
            partitions: 4,
            producers: 1,
            records_per_second: 400,
            members: 2,
            transaction_timeout: Duration::from_secs(10),
            stall_timeout: Duration::from_secs(60),
        }
    }

    /// The definitions of the input and output topics, with unlimited retention.
    pub fn topics(&self) -> [NewTopic; 2] {
        [&self.input, &self.output].map(|name| {
            let topic = NewTopic::named(&**name).partitions(self.partitions);
            topic.config("retention.ms", "-1").config("retention.bytes", "-1")
        })
    }
}

/// What all tasks share.
#[derive(Clone, Debug)]
struct Shared {
    client: Client,
    options: Arc<TransactionOptions>,
    recorder: TransactionRecorder,
    control: Arc<Control>,
}

#[derive(Debug, Default)]
struct Control {
    next_input: AtomicU64,
    stop_inputs: AtomicBool,
    stop_members: AtomicBool,
    /// The offsets that the readers read to, indexed by partition.
    final_ends: OnceLock<Vec<i64>>,
}

impl Shared {
    /// Whether the members must stop.
    fn is_stopped(&self) -> bool {
        self.control.stop_members.load(Ordering::Relaxed)
    }

    fn partitions(&self) -> Vec<u32> {
        (0..self.options.partitions).collect()
    }

    async fn high_watermarks(&self, topic: &str) -> Result<Vec<i64>, AdminError> {
        Ok(offsets(self.client.admin().list_offsets(topic, &self.partitions(), OffsetAt::Latest).await?))
    }

    async fn reader(&self) -> Result<Consumer, ConsumeError> {
        self.client.consumer().assign_all(&*self.options.output).from(StartAt::Beginning).build().await
    }

    /// Returns the number of input offsets that the group has not committed.
    async fn unprocessed(&self) -> Result<i64, Error> {
        let ends = self.high_watermarks(&self.options.input).await?;
        let committed = self.client.admin().describe_group(&self.options.input).await?.offsets;
        let committed =
            |partition| committed.iter().find(|entry| entry.partition == partition).map(|entry| entry.offset);
        Ok((0..).zip(ends).map(|(partition, end)| (end - committed(partition).unwrap_or(0)).max(0)).sum())
    }

    /// Returns the number of output offsets that open transactions hold back.
    async fn unstable(&self) -> Result<i64, Error> {
        let ends = self.high_watermarks(&self.options.output).await?;
        let stable =
            self.client.admin().last_stable_offsets(&self.options.output, &self.partitions()).await?;
        Ok(ends.iter().zip(offsets(stable)).map(|(end, stable)| (end - stable).max(0)).sum())
    }

    /// Polls `remaining` until it is 0. Records a failure and returns false if it stops falling.
    async fn wait_for_zero<F>(&self, noun: &str, remaining: impl Fn() -> F) -> bool
    where
        F: Future<Output = Result<i64, Error>>,
    {
        let mut lowest = i64::MAX;
        let mut stalled = Stopwatch::start();
        loop {
            match remaining().await {
                Ok(0) => return true,
                Ok(count) if count < lowest => {
                    lowest = count;
                    stalled = Stopwatch::start();
                }
                last if stalled.elapsed() > self.options.stall_timeout => {
                    let found = last.map_or_else(|error| error.to_string(), |count| count.to_string());
                    self.recorder.record_failure(format!("stalled while waiting for {noun}: {found}"));
                    return false;
                }
                _ => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn offsets(found: Vec<PartitionOffset>) -> Vec<i64> {
    found.into_iter().map(|found| found.offset.unwrap_or(0)).collect()
}

/// A running transactional workload. Dropping it aborts its tasks.
#[derive(Debug)]
pub struct TransactionWorkload {
    shared: Shared,
    producers: JoinSet<()>,
    members: JoinSet<()>,
    readers: JoinSet<()>,
}

impl TransactionWorkload {
    /// Starts the workload. The topics must exist.
    ///
    /// # Errors
    /// Fails if a producer of inputs or the reader cannot be created.
    pub async fn start(
        client: &Client,
        options: TransactionOptions,
        recorder: &TransactionRecorder,
    ) -> Result<Self, WorkloadError> {
        let options = Arc::new(options);
        let control = Arc::default();
        let shared = Shared { client: client.clone(), options, recorder: recorder.clone(), control };
        let mut producers = JoinSet::new();
        let mut members = JoinSet::new();
        let mut readers = JoinSet::new();
        readers.spawn(read(shared.clone(), "following", shared.reader().await?));
        for _ in 0..shared.options.producers {
            producers.spawn(send_inputs(shared.clone(), client.producer().build().await?));
        }
        for number in 0..shared.options.members {
            members.spawn(processor::run(shared.clone(), number));
        }
        Ok(Self { shared, producers, members, readers })
    }

    /// Stops the inputs, waits until they are processed and no transaction is open, and reads the whole output. Returns
    /// the end offsets of the output topic. Stalls are recorded as failures.
    ///
    /// # Errors
    /// Fails if a task ended unexpectedly or the final reader cannot be created.
    pub async fn finish(self) -> Result<Vec<i64>, WorkloadError> {
        let Self { shared, producers, mut members, mut readers } = self;
        shared.control.stop_inputs.store(true, Ordering::Relaxed);
        join(producers).await?;
        let is_drained = shared.wait_for_zero("unprocessed inputs", || shared.unprocessed()).await;
        shared.control.stop_members.store(true, Ordering::Relaxed);
        // A member that cannot determine the outcome of a commit never stops.
        match tokio::time::timeout(shared.options.stall_timeout, join(std::mem::take(&mut members))).await {
            Ok(joined) => joined?,
            Err(_elapsed) => {
                shared.recorder.record_failure("stalled while waiting for the members to stop".to_owned())
            }
        }
        if shared.wait_for_zero("offsets behind open transactions", || shared.unstable()).await && is_drained
        {
            shared.recorder.record_drained();
        }
        let reader = shared.reader().await?;
        let end = |partition| reader.end_offset(&shared.options.output, partition).unwrap_or(0);
        let ends = shared
            .control
            .final_ends
            .get_or_init(|| shared.partitions().into_iter().map(end).collect())
            .clone();
        readers.spawn(read(shared.clone(), "final", reader));
        join(readers).await?;
        Ok(ends)
    }
}

async fn join(mut tasks: JoinSet<()>) -> Result<(), WorkloadError> {
    while let Some(ended) = tasks.join_next().await {
        ended?;
    }
    Ok(())
}

/// Sends numbered inputs until the workload finishes, and records the acknowledged ones.
async fn send_inputs(shared: Shared, producer: Producer) {
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut owed_thousandths = 0;
    while !shared.control.stop_inputs.load(Ordering::Relaxed) {
        ticks.tick().await;
        owed_thousandths += u128::from(shared.options.records_per_second) * TICK.as_millis();
        let mut deliveries = Vec::new();
        while owed_thousandths >= 1000 {
            owed_thousandths -= 1000;
            let input = shared.control.next_input.fetch_add(1, Ordering::Relaxed);
            let record =
                Record::to(Arc::clone(&shared.options.input)).key(input.to_string()).value(input.to_string());
            deliveries.push((input, producer.send(record).await));
        }
        for (input, delivery) in deliveries {
            match async { delivery?.await }.await {
                Ok(_) => shared.recorder.record_input(input),
                Err(error) => shared.recorder.record_error(error.to_string()),
            }
        }
    }
}

/// Records the output until the reader reaches the final offsets or stalls.
async fn read(shared: Shared, name: &'static str, mut reader: Consumer) {
    let mut stalled = Stopwatch::start();
    loop {
        let is_read =
            |(partition, end): (u32, &i64)| reader.position(&shared.options.output, partition) >= Some(*end);
        match shared.control.final_ends.get() {
            None => stalled = Stopwatch::start(),
            Some(ends) if (0..).zip(ends).all(is_read) => return shared.recorder.complete_reading(name),
            Some(_) if stalled.elapsed() > shared.options.stall_timeout => {
                return shared.recorder.record_failure(format!("the {name} reader stalled"));
            }
            Some(_) => {}
        }
        let Ok(next) = tokio::time::timeout(POLL_INTERVAL, reader.next_batch()).await else { continue };
        stalled = Stopwatch::start();
        let recorded = next.unwrap_or(Err(ConsumeError::Closed)).and_then(|mut run| {
            run.try_for_each(|record| {
                let record = record?;
                shared.recorder.record_read(name, record.partition, record.offset, record.value.as_deref());
                Ok(())
            })
        });
        if let Err(error) = recorded {
            return shared.recorder.record_failure(format!("the {name} reader failed: {error}"));
        }
    }
}
