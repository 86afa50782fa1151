//! Runs steady traffic against one topic with the real client, and records every send, response and read. The workload
//! has producers that choose partitions or keys, a standalone consumer, a group whose members join and leave, and a task
//! that polls the end offsets. At the end, all consumers and a new one that starts from the beginning read up to the
//! highest known offsets.
//!
//! The workload checks nothing itself and never gives up before [`Workload::finish`], so an unavailable broker only
//! delays it. [`check`](crate::history::check) finds the anomalies, and [`Report`] lists the errors that clients
//! received.

mod consume;
mod end_offsets;
mod group;
mod produce;
mod report;
mod unread;

pub(crate) use report::count_error;
pub use report::{ErrorCounts, Report};

use crate::history::Recorder;
use cairn_client::{Client, ConsumeError, NewTopic, ProduceError};
use report::Tally;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    task::{JoinError, JoinSet},
};

/// The number of the standalone consumer that reads everything from the beginning after sending has stopped.
pub const FINAL_CONSUMER: u32 = 1;

/// The parameters of a workload.
#[derive(Clone, Debug)]
pub struct WorkloadOptions {
    /// The topic's name. [`topic()`] returns its definition.
    pub topic: Arc<str>,
    /// The number of partitions.
    pub partitions: u32,
    /// The number of producers, each with its own producer ID.
    pub producers: u32,
    /// The number of the first producer. Workloads that share a topic must use distinct producer numbers.
    pub first_producer: u32,
    /// The number of group members. The group is named after the topic. The first member stays; the others leave and
    /// rejoin.
    pub members: u32,
    /// How long a member stays before it leaves and rejoins.
    pub rejoin_interval: Duration,
    /// The send rate of each producer.
    pub records_per_second: u32,
    /// The minimum value size in bytes. The size varies with the sequence number, up to twice this.
    pub value_bytes: usize,
    /// The time limit from a send to its outcome.
    pub delivery_timeout: Duration,
    /// How long a consumer may stall after sending has stopped before it counts as failed.
    pub stall_timeout: Duration,
}

impl WorkloadOptions {
    /// Default options for moderate traffic to a topic.
    pub fn to(topic: impl Into<Arc<str>>) -> Self {
        Self {
            topic: topic.into(),
            partitions: 4,
            producers: 2,
            first_producer: 0,
            members: 2,
            rejoin_interval: Duration::from_secs(5),
            records_per_second: 1000,
            value_bytes: 100,
            delivery_timeout: Duration::from_secs(120),
            stall_timeout: Duration::from_secs(60),
        }
    }
}

/// Why a workload could not start or finish. Errors while it runs are in the [`Report`].
#[derive(Debug, thiserror::Error)]
pub enum WorkloadError {
    /// A producer could not be created.
    #[error(transparent)]
    Produce(#[from] ProduceError),
    /// A consumer could not be created.
    #[error(transparent)]
    Consume(#[from] ConsumeError),
    /// A workload task panicked or was cancelled.
    #[error("a workload task ended unexpectedly: {0}")]
    Task(#[from] JoinError),
}

/// What all tasks share.
#[derive(Clone, Debug)]
struct Shared {
    client: Client,
    options: Arc<WorkloadOptions>,
    recorder: Recorder,
    tally: Arc<Tally>,
    phase: watch::Receiver<Phase>,
}

/// The stage that the workload is in.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    /// The producers are sending.
    Sending,
    /// Sending has stopped. Each consumer reads up to these offsets, indexed by partition, and exits.
    Reading(Arc<[i64]>),
}

impl Shared {
    /// The final offsets to read to; `None` while the producers are sending.
    fn final_offsets(&self) -> Option<Arc<[i64]>> {
        match &*self.phase.borrow() {
            Phase::Sending => None,
            Phase::Reading(ends) => Some(Arc::clone(ends)),
        }
    }
}

/// The definition of a workload's topic, with unlimited retention.
pub fn topic(options: &WorkloadOptions) -> NewTopic {
    let topic = NewTopic::named(&*options.topic).partitions(options.partitions);
    topic.config("retention.ms", "-1").config("retention.bytes", "-1")
}

/// A running workload. Dropping it aborts its tasks.
#[derive(Debug)]
pub struct Workload {
    shared: Shared,
    phase: watch::Sender<Phase>,
    stop_sending: watch::Sender<bool>,
    producers: JoinSet<()>,
    readers: JoinSet<()>,
}

impl Workload {
    /// Starts the workload. The topic must exist.
    ///
    /// # Errors
    /// Fails if a producer or consumer cannot be created.
    pub async fn start(
        client: &Client,
        options: WorkloadOptions,
        recorder: &Recorder,
    ) -> Result<Self, WorkloadError> {
        let (phase, phases) = watch::channel(Phase::Sending);
        let (stop_sending, stopped) = watch::channel(false);
        let shared = Shared {
            client: client.clone(),
            options: Arc::new(options),
            recorder: recorder.clone(),
            tally: Arc::default(),
            phase: phases,
        };
        let mut readers = JoinSet::new();
        let consumer = consume::start(&shared, 0).await?;
        readers.spawn(consumer);
        for number in 0..shared.options.members {
            readers.spawn(group::member(shared.clone(), number));
        }
        readers.spawn(end_offsets::poll(shared.clone()));
        let mut producers = JoinSet::new();
        let first = shared.options.first_producer;
        for number in first..first.saturating_add(shared.options.producers) {
            produce::start(&shared, number, stopped.clone(), &mut producers).await?;
        }
        Ok(Self { shared, phase, stop_sending, producers, readers })
    }

    /// Returns the results so far.
    #[must_use]
    pub fn report(&self) -> Report {
        self.shared.tally.report()
    }

    /// Returns the longest time from a send to its acknowledgement since the previous call.
    pub fn take_max_ack_latency(&self) -> Duration {
        self.shared.tally.take_max_ack_latency()
    }

    /// Stops sending, waits for all outcomes, and lets every consumer read to the end.
    ///
    /// # Errors
    /// Fails if a task ended unexpectedly or the final consumer cannot be created.
    pub async fn finish(mut self) -> Result<Report, WorkloadError> {
        self.stop_sending.send_replace(true);
        while let Some(ended) = self.producers.join_next().await {
            ended?;
        }
        self.shared.tally.stop_sending();
        let ends = end_offsets::final_offsets(&self.shared).await;
        // Restart the group's stall timer, so that it has time to catch up.
        self.shared.tally.group_advanced();
        self.phase.send_replace(Phase::Reading(Arc::clone(&ends)));
        let last = consume::start(&self.shared, FINAL_CONSUMER).await?;
        self.readers.spawn(last);
        while let Some(ended) = self.readers.join_next().await {
            ended?;
        }
        let has_group = self.shared.options.members > 0;
        if let Some(unread) = group::unread(&self.shared, &ends).filter(|_| has_group) {
            self.shared.tally.consumer_failed(format!("group stalled: {unread}"));
        }
        Ok(self.shared.tally.report())
    }
}
