//! The broker's background loops.

pub(super) mod applier;
mod catch_up_window;
pub(super) mod disk_reports;
pub(super) mod feature_level;
pub(super) mod isr_changes;
mod load_reports;
pub(super) mod maintenance;
pub(super) mod repair;
pub(super) mod topic_defaults;

use crate::Broker;
use cairn_quorum::Heartbeats;
use catch_up_window::CatchUpControl;
use load_reports::LoadReporter;
use std::sync::Arc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

impl Broker {
    /// Starts the loops of a broker that is about to serve clients. They run until `stop` is cancelled.
    #[doc(hidden)]
    pub fn spawn_tasks(&self, tasks: &mut JoinSet<()>, heartbeats: Heartbeats, stop: &CancellationToken) {
        let replicas = self.replicas().clone();
        let catch_up =
            CatchUpControl { replicas: replicas.clone(), requests: Arc::clone(&self.inner.requests) };
        let load = LoadReporter { replicas, directories: self.directories().clone(), heartbeats };
        tasks.spawn(self.clone().watch_catch_up(stop.clone()));
        tasks.spawn(catch_up.run(self.images(), stop.clone()));
        tasks.spawn(Arc::clone(self.balancer()).run(stop.clone()));
        tasks.spawn(self.clone().count_partition_changes(stop.clone()));
        tasks.spawn(self.clone().serve_schema_lookups(stop.clone()));
        tasks.spawn(load.run(self.images(), stop.clone()));
    }
}
