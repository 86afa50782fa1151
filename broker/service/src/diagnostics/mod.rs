//! What a broker reports about itself for `cairn doctor` and the console. One task samples a few counters into a bounded history in
//! memory, and everything else is read when a report is requested. The rules are in `cairn-doctor`, and run on the
//! reports of all brokers.

mod clients;
mod crashes;
mod disk_use;
mod disks;
mod groups;
mod history;
mod lag_history;
mod losses;
mod placement;
mod queues;
mod topics;
mod traffic;

pub use crashes::recent_crashes;
pub use groups::{GroupActivity, Presence};
pub use history::Sample;
pub use placement::{Shortage, TopicPlacement, shortages};
pub use topics::TopicShare;
pub use traffic::Produced;

use super::{AdmissionError, BrokerSetting, Context, GroupStats, PartitionLag, with_timeout};
use crate::{
    Access, Availability, Broker, Schemas, Status,
    security::{ClientProblem, Occurrences},
    status::{availability::REJECTION_WINDOW, tiering::local_retention},
};
use cairn_access::Operation;
use cairn_base::{
    clock::Monotonic,
    ids::{TopicId, TopicPartition},
};
use cairn_metadata::ClusterState;
use cairn_proto::v1::{LocalRetention, QueueReport, StoreReport};
use cairn_quorum::PeerAddress;
use cairn_replication::{ReplicasStatus, Traffic};
use disk_use::DiskWindow;
use groups::{GroupObservation, GroupTracker};
use history::{Gauges, History, SlowestSyncs};
use lag_history::LagHistory;
use parking_lot::Mutex;
use queues::{QueueObservation, QueueTracker};
use std::{
    collections::{BTreeMap, HashMap},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tokio::task::spawn_blocking;
use traffic::TrafficWindow;

/// The interval between samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// Measuring lag queries other brokers. Each this many committed offsets, the sampler skips one more measurement.
const OFFSETS_PER_SAMPLE: usize = 5_000;
/// A report omits the disk's state if reading it takes longer, so that a hung disk can still be reported.
const DISK_TIMEOUT: Duration = Duration::from_secs(2);

/// Samples one broker and builds its reports. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Monitor {
    status: Status,
    schemas: Schemas,
    settings: Arc<[BrokerSetting]>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    history: History,
    slowest_syncs: SlowestSyncs,
    lags: LagHistory,
    traffic: TrafficWindow,
    disk_traffic: DiskWindow,
    groups: GroupTracker,
    queues: QueueTracker,
    /// The number of corrupt ranges found since startup, and when that number last changed.
    corruption: (u64, Monotonic),
}

/// The state of the data directory.
#[derive(Debug)]
pub struct DiskState {
    /// The directory.
    pub path: PathBuf,
    /// The free space of its file system.
    pub free_bytes: u64,
    /// Whether the disk is full.
    pub is_full: bool,
    /// The status of the broker's replicas.
    pub status: ReplicasStatus,
    /// How often corruption was found.
    pub corruptions_found: u64,
    /// When corruption was last found.
    pub last_corruption: Monotonic,
}

/// A broker's report about itself.
#[derive(Debug)]
pub struct SelfReport {
    /// The time of the report.
    pub now: Monotonic,
    /// The same moment by the broker's wall clock.
    pub wall_ms: i64,
    /// The same moment by the machine's clock, which timestamps events.
    pub machine_ms: i64,
    /// The time since startup.
    pub uptime: Duration,
    /// The broker's metadata image.
    pub image: Arc<ClusterState>,
    /// The effective configuration.
    pub settings: Vec<BrokerSetting>,
    /// `None` if reading it timed out.
    pub disk: Option<DiskState>,
    /// How long the current sync has taken, if one is in flight.
    pub sync_in_flight: Option<Duration>,
    /// The samples of the recent past.
    pub recent_history: Vec<Sample>,
    /// Coarser samples that reach further back.
    pub long_history: Vec<Sample>,
    /// Client traffic since startup.
    pub topic_traffic: BTreeMap<TopicId, Traffic>,
    /// The period that `partition_traffic` covers.
    pub traffic_window: Duration,
    /// What clients produced to each partition within `traffic_window`.
    pub partition_traffic: Vec<(TopicPartition, Produced)>,
    /// The groups that this broker coordinates.
    pub groups: Vec<(GroupStats, GroupActivity)>,
}

/// What clients experience, as this broker observes it.
#[derive(Debug)]
pub struct HealthReport {
    /// The broker's metadata image.
    pub image: Arc<ClusterState>,
    /// Which partitions cannot be written or read.
    pub availability: Availability,
    /// The data directories that are missing.
    pub missing_directories: Vec<PathBuf>,
    /// The recent problems of clients.
    pub clients: Vec<(String, ClientProblem, Occurrences)>,
    /// The presence of each group's members.
    pub groups: Vec<(String, Presence)>,
    /// The reports of queues.
    pub queues: Vec<QueueReport>,
    /// The state of the remote store.
    pub store: StoreReport,
    /// By the name of each tiered topic.
    pub local_retention: HashMap<String, LocalRetention>,
    /// The schema registry's problem, if it has one.
    pub schema_registry: Option<cairn_proto::v1::RegistryProblem>,
}

impl Monitor {
    /// Creates a monitor with an empty history.
    pub fn new(broker: &Broker) -> Self {
        Self {
            status: broker.reports().clone(),
            schemas: broker.schemas().clone(),
            settings: Arc::clone(&broker.admin().settings),
            state: Arc::default(),
        }
    }

    /// Samples the broker until the future is dropped. Only the HTTP API shows the lag, so measuring it is optional.
    pub async fn run(self, measures_lag: bool) {
        let mut lag = 0;
        let mut skips = 0;
        loop {
            if skips > 0 {
                skips -= 1;
            } else if measures_lag {
                let groups = self.status.group_stats().await;
                let partitions = || groups.iter().flat_map(|group| &group.partitions);
                lag = partitions().map(PartitionLag::records).fold(0, u64::saturating_add);
                skips = partitions().count() / OFFSETS_PER_SAMPLE;
                let state = Arc::clone(&self.state);
                let now = self.status.base.clock.now();
                let _ = spawn_blocking(move || state.lock().lags.record(now, groups)).await;
            }
            let monitor = self.clone();
            // The task fails only when the runtime shuts down.
            let _ = spawn_blocking(move || monitor.sample(lag)).await;
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Returns the samples of the last hour, oldest first.
    pub fn last_hour(&self, context: &Context) -> Result<Vec<Sample>, AdmissionError> {
        self.status.base.admission.admit(context, Access::cluster(Operation::Describe))?;
        Ok(self.state.lock().history.last_hour())
    }

    /// Returns a group's recent lag in the topics that the caller may describe, oldest first.
    pub fn lag_history(
        &self,
        context: &Context,
        group: &str,
    ) -> Result<Vec<(Monotonic, Option<u64>)>, AdmissionError> {
        self.status.base.admission.admit(context, Access::group(Operation::Describe, group))?;
        let view = self.status.base.view(context)?;
        Ok(self.state.lock().lags.of(group, |topic| view.visible_topic_by_id(topic).is_some()))
    }

    /// Returns the image that a report would be based on.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub fn image(&self, context: &Context) -> Result<Arc<ClusterState>, AdmissionError> {
        self.status.base.admission.admit(context, Access::cluster(Operation::Describe))?;
        Ok(self.status.base.image())
    }

    /// Builds a report. The caller has passed admission control in [`Self::image`].
    pub async fn report(&self, image: Arc<ClusterState>) -> SelfReport {
        let status = &self.status;
        let monitor = self.clone();
        let disk = with_timeout(DISK_TIMEOUT, spawn_blocking(move || monitor.disk_state()));
        let (disk, groups) = tokio::join!(disk, status.group_stats());
        let produced = self.produced();
        let topic_traffic = status.replicas.topic_traffic();
        let now = status.base.clock.now();
        let state = self.state.lock();
        let (window_start, partition_traffic) = state.traffic.since_oldest(produced, now);
        let with_activity = |stats: GroupStats| {
            let activity = state.groups.activity(&stats.group);
            (stats, activity)
        };
        SelfReport {
            now,
            wall_ms: status.base.clock.wall_ms(),
            machine_ms: status.base.clock.machine_ms(),
            uptime: now.since(status.started),
            image,
            settings: self.settings.to_vec(),
            disk: disk.and_then(Result::ok),
            sync_in_flight: status.totals().sync_in_flight,
            recent_history: state.history.recent(),
            long_history: state.history.long(),
            topic_traffic,
            traffic_window: now.since(window_start),
            partition_traffic,
            groups: groups.into_iter().filter(|stats| !stats.is_queue).map(with_activity).collect(),
        }
    }

    /// Contacts the other brokers, and reports what clients experience.
    pub async fn health(&self, context: &Context) -> Result<HealthReport, AdmissionError> {
        let image = self.image(context)?;
        let status = self.status.clone();
        let security = self.status.base.security();
        let missing = with_timeout(DISK_TIMEOUT, spawn_blocking(move || status.directories.missing()));
        let (missing, availability, schema_registry, queues) = tokio::join!(
            missing,
            self.status.check_availability(),
            self.schemas.registry_problem(),
            self.queue_reports()
        );
        let mut clients = security.client_problems();
        if !security.permissions(&context.principal).allows(Access::cluster(Operation::DescribeConfigs)) {
            clients.retain(|(_, problem, _)| !matches!(problem, ClientProblem::Throttled { .. }));
        }
        Ok(HealthReport {
            store: self.status.store_report(context, &image),
            local_retention: local_retention(&image),
            schema_registry,
            image,
            availability: availability?,
            missing_directories: missing.and_then(Result::ok).unwrap_or_default(),
            clients,
            groups: self.state.lock().groups.presences(),
            queues,
        })
    }

    /// Measures on its own, because the doctor requests both reports at once and only one call of `group_stats` would wait.
    async fn queue_reports(&self) -> Vec<QueueReport> {
        let names = self.state.lock().queues.names();
        if names.is_empty() {
            return Vec::new();
        }
        let stats = self.status.measure_lag(names).await;
        let monitor = self.clone();
        let convert = move || -> Vec<QueueReport> {
            let image = monitor.status.base.image();
            let clock = &monitor.status.base.clock;
            let state = monitor.state.lock();
            let now = clock.now();
            let wall_ms = clock.wall_ms();
            stats.into_iter().filter_map(|queue| state.queues.report(queue, &image, now, wall_ms)).collect()
        };
        spawn_blocking(convert).await.unwrap_or_default()
    }

    /// Returns the voters in `--quorum` that have not registered their listed address in this cluster.
    pub fn unregistered_voters(&self, image: &ClusterState) -> Vec<PeerAddress> {
        let flag = self.settings.iter().filter(|setting| setting.name == "quorum");
        let listed = flag.flat_map(|setting| cairn_values::quorum::entries(&setting.value));
        listed
            .map(|(id, address)| PeerAddress {
                address: address.into(),
                broker: cairn_base::ids::BrokerId(id),
                cluster: image.cluster,
            })
            .filter(|peer| {
                PeerAddress::of(image, peer.broker).is_none_or(|known| known.address != peer.address)
            })
            .collect()
    }

    /// Takes one sample, and fences the directories that have disappeared. Queries the file system.
    fn sample(&self, lag: u64) {
        let status = &self.status;
        self.mark_disk_traffic();
        status.directories.fail_missing(&status.replicas);
        let totals = status.totals();
        let syncs = status.replicas.sync_stats_by_directory();
        let free_bytes = status.directories.fullest().1;
        let groups = self.observe_groups();
        let now = status.base.clock.now();
        self.record_corruption();
        let is_mark_due = self.state.lock().traffic.is_mark_due(now);
        let produced = is_mark_due.then(|| self.produced());
        let queues = self.observe_queues();
        let mut state = self.state.lock();
        state.queues.record(now, queues, is_mark_due);
        let counters = state.slowest_syncs.count(totals, syncs);
        state.history.record(now, Gauges { free_bytes, lag }, counters);
        if let Some(groups) = groups {
            state.groups.record(now, groups, is_mark_due);
        }
        if let Some(produced) = produced {
            state.traffic.mark(now, produced);
        }
    }

    /// The monitored consumer groups, or `None` while this broker loads some groups.
    fn observe_groups(&self) -> Option<Vec<GroupObservation>> {
        let coordinator = &self.status.coordinator;
        let image = self.status.base.image();
        if coordinator.is_loading() {
            return None;
        }
        let wall_ms = self.status.base.clock.wall_ms();
        let observed = self.status.monitored_groups().0.into_iter().map(|summary| {
            let description =
                if summary.members > 0 { coordinator.describe(&summary.group).ok().flatten() } else { None };
            GroupObservation::new(summary, description.as_ref(), &image, wall_ms)
        });
        Some(observed.collect())
    }

    fn observe_queues(&self) -> Vec<QueueObservation> {
        let summaries = self.status.coordinator.queue_summaries().into_iter();
        summaries
            .filter_map(|summary| {
                let states = summary.queue?;
                let dead_at_load = self.status.coordinator.dead_records_at_load(&summary.group)?;
                Some(QueueObservation { name: summary.group, members: summary.members, states, dead_at_load })
            })
            .collect()
    }

    /// What clients have produced to each partition since startup, without the partitions that received nothing.
    fn produced(&self) -> Vec<(TopicPartition, Produced)> {
        let active = self
            .status
            .replicas
            .partition_traffic()
            .into_iter()
            .filter(|(_, total)| total.produced_records > 0);
        let produced =
            |total: Traffic| Produced { records: total.produced_records, bytes: total.produced_bytes };
        active.map(|(partition, total)| (partition, produced(total))).collect()
    }

    /// Returns the number of corrupt ranges found since startup, and when that number last changed. A repair is often
    /// complete before the next report, so the ranges themselves are gone by then.
    fn record_corruption(&self) -> (u64, Monotonic) {
        let found = *self.status.replicas.damage_events().borrow();
        let mut state = self.state.lock();
        if found > state.corruption.0 {
            state.corruption = (found, self.status.base.clock.now());
        }
        state.corruption
    }

    /// Queries the file system.
    fn disk_state(&self) -> DiskState {
        let replicas = &self.status.replicas;
        let (corruptions_found, last_corruption) = self.record_corruption();
        let (fullest, free_bytes) = self.status.directories.fullest();
        let mut status = replicas.status();
        // The cluster's status omits these, because a health check must pass after a long downtime or a past loss.
        status.problems.extend(self.status.base.clock.deletion_problem());
        status.problems.extend(losses::recent_loss(self.status.base.clock.machine_ms()));
        DiskState {
            path: fullest.path.clone(),
            free_bytes,
            is_full: replicas.rejected_appends(REJECTION_WINDOW) || !replicas.has_space(),
            status,
            corruptions_found,
            last_corruption,
        }
    }
}
