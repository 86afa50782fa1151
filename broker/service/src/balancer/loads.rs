//! Measures this broker's disks and replicas, and collects the same from the other brokers.
//!
//! Loads are requested, so that heartbeats stay small and any broker can compute a dry run.

use super::Balancer;
use crate::{BrokerParts, Directories, with_timeout};
use cairn_balancer::{Counters, Disk, Load, Progress, TrafficMeter};
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::BrokerId,
};
use cairn_metadata::ClusterState;
use cairn_quorum::PeerAddress;
use cairn_replication::Replicas;
use futures_util::{StreamExt as _, future::BoxFuture, stream};
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::sync::{Mutex, watch};

/// How long a broker may take to respond to a query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of brokers that are queried at a time.
const QUERIES_MAX: usize = 64;

/// One broker's measurements.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadReport {
    /// The file systems of its working data directories.
    pub disk: Disk,
    /// By log id: the size of its replica, and the client traffic that it served.
    pub logs: HashMap<u64, Load>,
}

/// The reports of the brokers that responded.
pub(crate) type LoadReports = HashMap<BrokerId, LoadReport>;

/// What only the controller knows about the balancer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BalancerProgress {
    /// The moves of the current or last rebalance.
    pub moves: Progress,
    /// `None` until the cluster has been measured.
    pub recommended_brokers: Option<u32>,
    /// A running broker that did not respond to the last measurement.
    pub unmeasured_broker: Option<u32>,
}

/// Queries other brokers at their internal addresses. A failed query returns `None`.
pub trait BalancerPeers: Send + Sync {
    /// Requests a broker's measurements.
    fn load(&self, peer: &PeerAddress) -> BoxFuture<'static, Option<LoadReport>>;
    /// Requests the controller's progress.
    fn progress(&self, peer: &PeerAddress) -> BoxFuture<'static, Option<BalancerProgress>>;
}

/// Measures this broker's disks and replicas.
pub(super) struct LoadMeter {
    images: watch::Receiver<Arc<ClusterState>>,
    replicas: Replicas,
    directories: Directories,
    clock: SharedClock,
    /// A measurement holds the lock, so a blocked disk occupies only one thread.
    traffic: Arc<Mutex<TrafficMeter>>,
}

impl LoadMeter {
    pub(super) fn new(parts: &BrokerParts, started: Monotonic) -> Self {
        Self {
            images: parts.images.clone(),
            replicas: parts.replicas.clone(),
            directories: parts.directories.clone(),
            clock: Arc::clone(&parts.clock),
            traffic: Arc::new(Mutex::new(TrafficMeter::new(started.0))),
        }
    }

    fn measure(&self, meter: &mut TrafficMeter) -> LoadReport {
        let image = self.images.borrow().clone();
        let replicas = &self.replicas;
        let mut report = LoadReport::default();
        let mut totals = HashMap::new();
        for (partition, traffic) in replicas.partition_traffic() {
            let Some(log) = image.partition(partition).map(|record| record.log.get()) else { continue };
            totals.insert(log, Counters { produced: traffic.produced_bytes, fetched: traffic.fetched_bytes });
            let size_bytes = replicas.describe(partition).map_or(0, |status| status.size_bytes);
            report.logs.insert(log, Load { size_bytes, ..Load::default() });
        }
        meter.sample(totals, self.clock.now().0);
        for (log, Counters { produced, fetched }) in meter.rates() {
            let load = report.logs.entry(log).or_default();
            load.produced = produced;
            load.fetched = fetched;
        }
        report.logs.retain(|_, load| *load != Load::default());
        for usage in self.directories.usage(replicas).iter().filter(|usage| usage.failure.is_none()) {
            report.disk.total_bytes += usage.directory.total_bytes().unwrap_or(0);
            report.disk.free_bytes += usage.free_bytes;
        }
        report
    }
}

impl Balancer {
    /// Measures this broker. Waits indefinitely for a blocked disk.
    pub async fn load_report(&self) -> Option<LoadReport> {
        let meter = Arc::clone(&self.meter);
        let mut traffic = Arc::clone(&self.meter.traffic).lock_owned().await;
        tokio::task::spawn_blocking(move || meter.measure(&mut traffic)).await.ok()
    }

    /// Measures all running brokers.
    pub(crate) async fn collect_loads(&self) -> LoadReports {
        let image = self.metadata.image();
        let live = image.brokers.iter().filter(|(_, record)| record.is_live());
        let live: Vec<_> = live.map(|(broker, _)| (*broker, PeerAddress::of(&image, *broker))).collect();
        let query = |(broker, address): (BrokerId, Option<PeerAddress>)| async move {
            let report = match broker == self.id {
                true => with_timeout(QUERY_TIMEOUT, self.load_report()).await,
                false => with_timeout(QUERY_TIMEOUT, self.peers.load(&address?)).await,
            };
            Some((broker, report??))
        };
        let reports: Vec<_> = stream::iter(live).map(query).buffer_unordered(QUERIES_MAX).collect().await;
        reports.into_iter().flatten().collect()
    }

    /// Returns the progress of the controller's balancer, or the default if the controller does not respond.
    pub(crate) async fn controller_progress(self: &Arc<Self>) -> BalancerProgress {
        let image = self.metadata.image();
        let controller = self.controller();
        if controller == Some(self.id) {
            return self.progress().await;
        }
        let query = async {
            let address = PeerAddress::of(&image, controller?)?;
            with_timeout(QUERY_TIMEOUT, self.peers.progress(&address)).await?
        };
        query.await.unwrap_or_default()
    }
}
