//! What the coordinators of groups, transactions and schemas are created from.

use crate::{GroupOptions, partitioned::Host};
use cairn_base::{budget::Budgets, clock::SharedClock, ids::BrokerId};
use cairn_metadata::ClusterState;
use cairn_replication::Replicas;
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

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
    /// How long the offsets of an empty group are kept at least.
    pub retention: Duration,
    /// The memory for the state that clients create.
    pub budgets: Budgets,
}

impl CoordinatorParts {
    pub(crate) fn host(&self) -> Host {
        let Self { broker, replicas, clock, images, on_written, .. } = self.clone();
        Host { broker, replicas, clock, images, on_written }
    }
}
