//! Runs the balancer on the controller. It measures the brokers, and proposes what the pure
//! [`Scheduler`](cairn_balancer::Scheduler) decides. A move is an ordinary reassignment, so a deposed controller that takes
//! one more step does no harm: the partition epoch rejects a stale move.

mod loads;
mod view;

pub use loads::{BalancerPeers, BalancerProgress, LoadReport};
pub(crate) use view::{cluster_view, partitions_by_log};

use crate::{BrokerParts, image_cache::ImageCache};
use cairn_balancer::{Action, Cluster, Mode, Move, Pause, Scheduler, recommended_brokers};
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::BrokerId,
};
use cairn_metadata::{ClusterState, Command};
use cairn_quorum::Handle;
use loads::LoadMeter;
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

/// The interval between measurements of the cluster.
const MEASURE_INTERVAL: Duration = Duration::from_secs(10);
/// The interval between steps during a rebalance.
const STEP_INTERVAL: Duration = Duration::from_millis(500);

/// The balancer loop, and its state that requests read.
pub struct Balancer {
    id: BrokerId,
    metadata: Handle,
    clock: SharedClock,
    peers: Arc<dyn BalancerPeers>,
    meter: Arc<LoadMeter>,
    preferred_leader_delay: Duration,
    /// The default while this broker is not the controller.
    progress: Mutex<BalancerProgress>,
    pause: ImageCache<Option<Pause>>,
}

/// Whether the balancer runs. A single broker has nothing to balance, and sets no timers.
fn is_active(image: &ClusterState) -> bool {
    image.brokers.len() > 1 || image.balancer.rebalance.is_some()
}

fn mode(image: &ClusterState) -> Mode {
    match image.balancer.rebalance {
        Some(rebalance) => Mode::Rebalance(rebalance.since.get()),
        None if image.balancer.is_continuous(image.cluster) => Mode::Watch,
        None => Mode::Off,
    }
}

/// Returns the commands that carry out `action`, which was decided on `image`.
fn commands(image: &ClusterState, action: &Action) -> Vec<Command> {
    match action {
        Action::Wait | Action::Measure => Vec::new(),
        Action::Start => vec![Command::StartRebalance { automatic: true }],
        Action::Finish => image
            .balancer
            .rebalance
            .iter()
            .map(|rebalance| Command::FinishRebalance { since: rebalance.since })
            .collect(),
        Action::Reassign(moves) => {
            let partitions = partitions_by_log(image);
            let reassign = |planned: &Move| {
                let partition = *partitions.get(&planned.partition)?;
                let partition_epoch = image.partition(partition)?.partition_epoch;
                let replicas = planned.to.iter().copied().map(BrokerId).collect();
                Some(Command::ReassignPartition { partition, partition_epoch, replicas })
            };
            moves.iter().filter_map(reassign).collect()
        }
    }
}

impl Balancer {
    pub(crate) fn new(parts: &BrokerParts, started: Monotonic) -> Self {
        Self {
            id: parts.id,
            metadata: parts.metadata.clone(),
            clock: Arc::clone(&parts.clock),
            peers: Arc::clone(&parts.balancer_peers),
            meter: Arc::new(LoadMeter::new(parts, started)),
            preferred_leader_delay: parts.preferred_leader_delay,
            progress: Mutex::default(),
            pause: ImageCache::default(),
        }
    }

    /// Returns why no move may start, apart from missing measurements. Blocks.
    pub(crate) fn pause(&self, image: &ClusterState) -> Option<Pause> {
        self.pause.get(image, |image| cluster_view(image, None).pause())
    }

    fn controller(&self) -> Option<BrokerId> {
        self.metadata.quorum().borrow().leader
    }

    /// Runs until `stop` is cancelled. Sleeps while this broker is not the controller.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut quorum = self.metadata.quorum();
        let mut images = self.metadata.watch();
        let run = async {
            // An error means that the metadata is closed.
            while images.wait_for(|image| is_active(image)).await.is_ok() {
                let Ok(term) = quorum.wait_for(|view| view.is_leader).await.map(|view| view.term) else {
                    return;
                };
                tokio::select! {
                    () = self.balance_while_active() => {}
                    _ = quorum.wait_for(|view| !view.is_leader || view.term != term) => {}
                }
                *self.progress.lock() = BalancerProgress::default();
            }
        };
        stop.run_until_cancelled(run).await;
    }

    async fn balance_while_active(self: &Arc<Self>) {
        let mut scheduler = Scheduler::new(self.preferred_leader_delay);
        let mut images = self.metadata.watch();
        let mut measure_at = self.clock.now().0;
        while is_active(&self.metadata.image()) {
            let mut reports = None;
            if self.clock.now().0 >= measure_at {
                reports = Some(self.collect_loads().await);
                measure_at = self.clock.now().0 + MEASURE_INTERVAL;
            }
            let balancer = Arc::clone(self);
            // A plan for a large cluster takes seconds.
            let step = tokio::task::spawn_blocking(move || {
                let image = balancer.metadata.image();
                let cluster = cluster_view(&image, reports.as_ref());
                let action = scheduler.step(&cluster, mode(&image), balancer.clock.now().0);
                balancer.publish_progress(&image, &cluster, &scheduler);
                (scheduler, mode(&image), commands(&image, &action), action)
            });
            let Ok((returned, stepped, commands, action)) = step.await else { return };
            scheduler = returned;
            for error in self.metadata.propose_all(&commands).await.into_iter().filter_map(Result::err) {
                tracing::debug!("a balancer command failed, and the next step repeats it if needed: {error}");
            }
            if action == Action::Measure {
                measure_at = Duration::ZERO;
                continue;
            }
            let delay = if matches!(stepped, Mode::Rebalance(_)) { STEP_INTERVAL } else { MEASURE_INTERVAL };
            let changed = async { images.wait_for(|image| mode(image) != stepped).await.is_ok() };
            if tokio::time::timeout(delay, changed).await == Ok(false) {
                // The metadata is closed, and `stop` follows.
                return std::future::pending().await;
            }
        }
    }

    fn publish_progress(&self, image: &ClusterState, cluster: &Cluster, scheduler: &Scheduler) {
        let measured =
            cluster.is_measured.then(|| (self.recommend(image, cluster), cluster.unmeasured_broker()));
        let mut progress = self.progress.lock();
        progress.moves = scheduler.progress();
        if let Some(measured) = measured {
            (progress.recommended_brokers, progress.unmeasured_broker) = measured;
        }
    }

    fn recommend(&self, image: &ClusterState, cluster: &Cluster) -> Option<u32> {
        recommended_brokers(
            cluster,
            self.metadata.voter_ids().len(),
            image.balancer.broker_bytes_per_second(),
        )
    }

    /// Returns the progress of this broker's balancer, which is empty unless this broker is the controller. A single broker
    /// measures itself first.
    pub async fn progress(self: &Arc<Self>) -> BalancerProgress {
        let image = self.metadata.image();
        if self.controller() != Some(self.id) || !self.metadata.has_quorum_contact() {
            return BalancerProgress::default();
        }
        if image.brokers.len() > 1 {
            return *self.progress.lock();
        }
        let balancer = Arc::clone(self);
        let reports = self.collect_loads().await;
        let recommend = move || balancer.recommend(&image, &cluster_view(&image, Some(&reports)));
        let recommended_brokers = tokio::task::spawn_blocking(recommend).await.ok().flatten();
        BalancerProgress { recommended_brokers, ..BalancerProgress::default() }
    }
}
