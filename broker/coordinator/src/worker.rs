//! Creates the group coordinator and its background task.

use crate::{
    Coordinator, GroupOptions,
    partitioned::{Host, ShardWorker},
    shard::{ShardOptions, ShardState},
};
use cairn_base::{clock::SharedClock, ids::BrokerId};
use cairn_metadata::ClusterState;
use cairn_replication::Replicas;
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The internal offsets topic. It has the same name as in Kafka.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The dependencies and settings of a coordinator.
#[derive(Clone)]
pub struct CoordinatorParts {
    /// This broker's id.
    pub broker: BrokerId,
    /// This broker's partition replicas.
    pub replicas: Replicas,
    /// The source of monotonic and wall-clock time.
    pub clock: SharedClock,
    /// The metadata images that the replicas have applied.
    pub images: watch::Receiver<Arc<ClusterState>>,
    /// Called after each write, on the thread that completes it. Must not block.
    pub on_written: Arc<dyn Fn() + Send + Sync>,
    /// Limits that apply to every group.
    pub groups: GroupOptions,
    /// How long the offsets of an empty group are kept.
    pub retention: Duration,
}

impl CoordinatorParts {
    pub(crate) fn host(&self) -> Host {
        let Self { broker, replicas, clock, images, on_written, .. } = self.clone();
        Host { broker, replicas, clock, images, on_written }
    }
}

/// The group coordinator's background task.
pub struct Worker(ShardWorker<ShardState>);

impl Coordinator {
    /// Creates a coordinator with no shards, and the worker that loads them. The caller must run the worker.
    pub fn new(parts: CoordinatorParts) -> (Self, Worker) {
        let host = parts.host();
        let CoordinatorParts { groups, retention, .. } = parts;
        let worker =
            ShardWorker::new(host, ShardOptions { groups, retention, tokens_issued: Arc::default() });
        (Self { context: Arc::clone(&worker.context) }, Worker(worker))
    }
}

impl Worker {
    /// Coordinates until `resign` is cancelled, then fails all pending requests. From then until `stop` is cancelled,
    /// it only reports the results of writes that were in flight.
    pub async fn run(self, resign: CancellationToken, stop: CancellationToken) {
        self.0.run(&resign, &stop).await;
    }

    /// Does all work that is due, for a caller without a runtime. Returns whether a request may have completed.
    pub fn step(&mut self) -> bool {
        self.0.step()
    }
}

#[cfg(test)]
mod tests;
