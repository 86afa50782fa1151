//! The equivalent of the CLI's workload over the Kafka protocol. Each partition has a consumer and an idempotent
//! producer with several batches in flight. The clients use only the protocol: they look up the leader again after
//! every error or timeout, and resend unacknowledged batches with their original sequence numbers.

mod consume;
mod leader;
mod produce;
mod transactions;

pub use transactions::KafkaTransactions;

use anyhow::{Result, ensure};
use cairn_cli::history::Recorder;
use leader::Leader;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, task::JoinSet, time::Instant};

/// Timeout for the final acknowledgements, and for reading the final records.
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);

/// The target and the recorder that all clients share.
#[derive(Clone, Debug)]
struct Shared {
    addresses: Arc<[String]>,
    topic: Arc<str>,
    recorder: Recorder,
}

impl Shared {
    fn leader(&self, partition: u32) -> Leader {
        Leader::of(Arc::clone(&self.addresses), Arc::clone(&self.topic), partition)
    }
}

/// The phase of the workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Sending,
    /// A client that has not finished by this deadline fails.
    Ending(Instant),
}

impl Phase {
    fn is_past_deadline(self) -> bool {
        matches!(self, Self::Ending(deadline) if Instant::now() > deadline)
    }
}

/// A running workload. Dropping it aborts its tasks.
#[derive(Debug)]
pub struct KafkaLoad {
    recorder: Recorder,
    producers: (watch::Sender<Phase>, JoinSet<Result<()>>),
    consumers: (watch::Sender<Phase>, JoinSet<Result<()>>),
}

impl KafkaLoad {
    /// Starts the workload. Producers and consumers are numbered from `first`; other clients of the topic must use
    /// different numbers.
    pub fn start(
        addresses: Vec<String>,
        topic: &str,
        partitions: u32,
        first: u32,
        recorder: &Recorder,
    ) -> Self {
        let recorder = recorder.for_another_client();
        let shared = Shared { addresses: addresses.into(), topic: topic.into(), recorder: recorder.clone() };
        let (to_producers, phase) = watch::channel(Phase::Sending);
        let mut producers = JoinSet::new();
        for partition in 0..partitions {
            producers.spawn(produce::run(shared.clone(), partition, first + partition, phase.clone()));
        }
        let (to_consumers, phase) = watch::channel(Phase::Sending);
        let mut consumers = JoinSet::new();
        for partition in 0..partitions {
            consumers.spawn(consume::run(shared.clone(), partition, first + partition, phase.clone()));
        }
        Self { recorder, producers: (to_producers, producers), consumers: (to_consumers, consumers) }
    }

    /// Stops producing, then waits until all records are acknowledged and consumed.
    ///
    /// # Errors
    /// A client received a non-retriable error or timed out.
    pub async fn finish(mut self) -> Result<()> {
        let before = self.recorder.acknowledged();
        for (phase, tasks) in [&mut self.producers, &mut self.consumers] {
            phase.send_replace(Phase::Ending(Instant::now() + FINISH_TIMEOUT));
            while let Some(ended) = tasks.join_next().await {
                ended??;
            }
        }
        ensure!(before > 0, "no Kafka producer received an acknowledgement");
        Ok(())
    }
}
