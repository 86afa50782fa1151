//! Creates the group coordinator and its background task.

use crate::{
    Coordinator, CoordinatorParts,
    partitioned::ShardWorker,
    shard::{ShardOptions, ShardState},
};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The internal offsets topic. It has the same name as in Kafka.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The group coordinator's background task.
pub struct Worker(ShardWorker<ShardState>);

impl Coordinator {
    /// Creates a coordinator with no shards, and the worker that loads them. The caller must run the worker.
    pub fn new(parts: CoordinatorParts) -> (Self, Worker) {
        let host = parts.host();
        let CoordinatorParts { groups, retention, budgets, .. } = parts;
        let worker = ShardWorker::new(
            host,
            ShardOptions { groups, retention, budgets, tokens_issued: Arc::default() },
        );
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
