//! The broker's health, as shown by `cairn cluster status`, `/readyz` and `/metrics`. Each problem is a sentence that
//! states what is wrong and what to do.

pub(super) mod availability;
mod backup_age;
mod catch_up;
mod cluster_metrics;
pub(super) mod group_lag;
mod offset_expiry;
pub(super) mod queue_metrics;
pub(super) mod quorum;
pub(super) mod readiness;
mod recall;
mod safe_to_stop;
pub(super) mod scrape;
pub(super) mod share_offsets;
pub(super) mod summary;
pub(super) mod tiering;
pub(super) mod waiting;
pub(super) mod watch;

use super::{AdmissionError, Context};
use crate::{
    Access, Balancer, Directories, DirectoryInfo, DirectoryUsage, LagSource, ListenerPolicy, Queues,
    Readiness, Transactions,
    base::{Base, TierSlot},
    image_cache::ImageCache,
    part::part,
};
use cairn_access::AclMode;
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerId, TopicPartition},
};
use cairn_coordinator::{Coordinator, schemas::SchemaRegistry};
use cairn_metadata::ClusterState;
use cairn_quorum::{Handle, QuorumLoss, QuorumView, Voter};
use cairn_replication::Replicas;
use cairn_telemetry::metrics::{Metrics, PartitionChanges, RequestMeters};
use group_lag::LagTracker;
use parking_lot::Mutex;
use quorum::{absent_voters, quorum_view, roll_call_problems};
use std::{sync::Arc, time::Duration};
use summary::PartitionSummary;

/// The cluster's status as this broker sees it.
#[derive(Clone, Debug)]
pub struct ClusterStatus {
    /// The image that the status is based on.
    pub image: Arc<ClusterState>,
    /// This broker's first directory. The next three fields describe it.
    pub directory: DirectoryInfo,
    /// Why the directory rejects appends, if it does.
    pub directory_problem: Option<String>,
    /// Space left on its file system.
    pub free_bytes: u64,
    /// Bytes of its logs.
    pub log_bytes: u64,
    /// All of this broker's directories.
    pub directories: Vec<DirectoryUsage>,
    /// Milliseconds since startup.
    pub uptime_ms: u64,
    /// The condition of the partitions.
    pub partitions: PartitionSummary,
    /// The voters and leader of the metadata quorum.
    pub quorum: QuorumView,
    /// Set if the quorum is lost. The other fields then show the last known state.
    pub quorum_loss: Option<QuorumLoss>,
    /// What is wrong and what to do; empty when healthy.
    pub problems: Vec<String>,
}

impl ClusterStatus {
    pub(super) fn with_quorum_loss(mut self, quorum_loss: Option<QuorumLoss>) -> Self {
        let Some(loss) = &quorum_loss else {
            self.problems.extend(absent_voters(&self.image, &self.quorum));
            return self;
        };
        // Without a quorum, the last known leader is no longer the controller.
        self.quorum.leader = None;
        if self.quorum.voters.is_empty() {
            let voter = |broker: &BrokerId| Voter { broker: *broker, address: String::new() };
            self.quorum.voters = loss.voters.iter().map(voter).collect();
        }
        Self { quorum_loss, ..self }
    }
}

part! {
    /// Reports the state of the broker and the cluster: readiness, metrics, availability, lag and the backup.
    pub struct Status(Fields);
}

/// The state that the clones of [`Status`] share.
pub struct Fields {
    pub(crate) base: Base,
    pub(crate) queues: Queues,
    pub(crate) transactions: Transactions,
    pub(crate) metadata: Handle,
    pub(crate) replicas: Replicas,
    pub(crate) coordinator: Coordinator,
    pub(crate) schema_registry: SchemaRegistry,
    pub(crate) balancer: Arc<Balancer>,
    pub(crate) directories: Directories,
    pub(crate) readiness: Readiness,
    pub(crate) metrics: Metrics,
    pub(crate) tier: TierSlot,
    pub(crate) lag_source: Arc<dyn LagSource>,
    pub(crate) lag: LagTracker,
    pub(crate) started: Monotonic,
    /// Time from the Unix epoch to the origin of the monotonic clock, which the node creates at startup.
    pub(crate) start_time: Duration,
    pub(crate) requests: Arc<RequestMeters>,
    pub(crate) partition_changes: Mutex<PartitionChanges>,
    pub(crate) partition_summary: ImageCache<PartitionSummary>,
}

impl Status {
    /// Returns the cluster's status. Queries the file system on a blocking thread.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub async fn status(&self, context: &Context) -> Result<ClusterStatus, AdmissionError> {
        self.base.admission.admit(context, Access::Authenticated)?;
        let this = self.clone();
        let quorum_loss = self.metadata.quorum_loss().await;
        let status = tokio::task::spawn_blocking(move || this.status_blocking()).await;
        let status = status.map_err(|_cancelled| AdmissionError::ShuttingDown)?;
        Ok(status.with_quorum_loss(quorum_loss))
    }

    /// [`Self::status`], after contacting every voter: a quorum that lost its leader a moment ago is reported too.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub async fn checked_status(&self, context: &Context) -> Result<ClusterStatus, AdmissionError> {
        let (status, roll) = tokio::join!(self.status(context), self.metadata.quorum_health());
        let mut status = status?;
        if status.quorum_loss.is_none() {
            status.problems.extend(roll_call_problems(self.base.id, &status.image, &roll));
            status.quorum.leader = roll.leader.filter(|_| roll.has_quorum());
        }
        Ok(status)
    }

    /// Why this broker is not ready; `None` when it is.
    pub async fn not_ready_reason(&self) -> Option<String> {
        self.check_readiness(true).await
    }

    /// Like [`Self::not_ready_reason`], for a probe, which needs no login. It names topics only if every client of the listener may
    /// describe them.
    pub async fn not_ready_reason_on(&self, listener: &ListenerPolicy) -> Option<String> {
        let is_open = listener.auth.is_none() && self.base.security().state().acl_mode != AclMode::Enforce;
        self.check_readiness(is_open).await
    }

    async fn check_readiness(&self, names_topics: bool) -> Option<String> {
        // First, because the other checks may wait for the same disk.
        if let Some(reason) = self.replicas.stall_reason() {
            return Some(reason.into());
        }
        let this = self.clone();
        let check = move || this.replicas.failure().or_else(|| this.catch_up_reason(names_topics));
        let checked = tokio::task::spawn_blocking(check).await;
        self.readiness
            .not_ready_reason()
            .or_else(|| self.readiness.pending_stop_reason())
            .or_else(|| checked.unwrap_or_else(|_| Some("shutting down".into())))
    }

    fn status_blocking(&self) -> ClusterStatus {
        let image = self.base.image();
        let input = StatusInput {
            broker: self.base.id,
            partitions: self.partition_summary.get(&image, PartitionSummary::of),
            image,
            directories: &self.directories,
            uptime: self.base.clock.now().since(self.started),
            quorum: quorum_view(&self.metadata),
        };
        describe(&self.replicas, input)
    }
}

/// The inputs of a status report, other than this broker's replicas.
pub(super) struct StatusInput<'a> {
    pub(super) broker: BrokerId,
    pub(super) image: Arc<ClusterState>,
    pub(super) partitions: PartitionSummary,
    pub(super) directories: &'a Directories,
    pub(super) uptime: Duration,
    pub(super) quorum: QuorumView,
}

/// Builds the cluster's status, without checking for quorum loss. Queries the file system.
pub(super) fn describe(replicas: &Replicas, input: StatusInput<'_>) -> ClusterStatus {
    let StatusInput { broker, image, partitions, directories, uptime, quorum } = input;
    let usage = directories.usage(replicas);
    let mut problems: Vec<String> = usage.iter().flat_map(DirectoryUsage::problems).collect();
    problems.extend(replicas.problems());
    // The metadata lacks these if this broker has no store.
    let unreported = replicas.pending_resets().iter().filter(|(id, _)| !image.waits_for_store(*id)).count();
    if unreported > 0 {
        problems.push(format!("{unreported} of the partitions that it leads are unavailable until it has read the remote store: run `cairn tier status`"));
    }
    // Name the broker, because the problems of all brokers are shown together and their paths may be identical.
    let problems = problems.into_iter().map(|problem| format!("broker {broker}: {problem}")).collect();
    ClusterStatus {
        image,
        directory: directories.first.clone(),
        directory_problem: usage.first().and_then(|first| first.failure.clone()),
        free_bytes: usage.first().map_or(0, |first| first.free_bytes),
        log_bytes: usage.first().map_or(0, |first| first.log_bytes),
        directories: usage,
        uptime_ms: milliseconds(uptime),
        partitions,
        quorum,
        quorum_loss: None,
        problems,
    }
}

/// Names the first few of `partitions` and counts the rest.
fn partition_list(image: &ClusterState, partitions: &[TopicPartition]) -> String {
    const NAMED_MAX: usize = 5;
    let name = |id: &TopicPartition| Some(format!("{}/{}", image.topic(id.topic)?.name, id.partition));
    let names = partitions.iter().take(NAMED_MAX).filter_map(name).collect::<Vec<_>>().join(", ");
    match partitions.len().saturating_sub(NAMED_MAX) {
        0 => names,
        more => format!("{names} and {more} more"),
    }
}

pub(crate) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
