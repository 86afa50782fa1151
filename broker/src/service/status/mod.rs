//! The broker's health, as shown by `cairn cluster status`, `/readyz` and `/metrics`. Each problem is a sentence that
//! states what is wrong and what to do.

mod catch_up;
mod cluster_metrics;
pub(super) mod directories;
pub(super) mod group_lag;
pub(super) mod leadership;
pub(super) mod readiness;
mod safe_to_stop;
pub(super) mod scrape;
pub(super) mod waiting;
pub(super) mod watch;

use super::{
    AdmissionError, Broker, Context,
    admin::quorum::{absent_voters, roll_call_problems},
};
use crate::service::Access;
use cairn_base::ids::{BrokerId, PartitionIndex, TopicPartition};
use cairn_metadata::{ClusterState, Reason, explain};
use cairn_quorum::{QuorumLoss, QuorumView, Voter};
use cairn_replication::Replicas;
use directories::{Directories, DirectoryInfo, DirectoryUsage};
use std::{sync::Arc, time::Duration};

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
    /// The number of partitions without a leader.
    pub partitions_without_leader: u64,
    /// Partitions with fewer in-sync replicas than they need.
    pub partitions_under_min_isr: u64,
    /// The degraded partitions with their reasons, worst first.
    pub degraded: Degraded,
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

/// Partitions with reduced redundancy or availability.
#[derive(Clone, Debug, Default)]
pub struct Degraded {
    /// The number of degraded partitions.
    pub partitions: u64,
    /// The number of partitions being reassigned.
    pub moving: u64,
    /// The most severely degraded partitions, each with its most severe reason.
    pub worst: Vec<(String, PartitionIndex, Reason)>,
}

/// Maximum number of degraded partitions that are listed by name.
const WORST_MAX: usize = 100;

impl Broker {
    /// Returns the cluster's status. Queries the file system on a blocking thread.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub async fn status(&self, context: &Context) -> Result<ClusterStatus, AdmissionError> {
        self.admission().admit(context, Access::Authenticated)?;
        let (broker, quorum_loss) = (self.clone(), self.metadata().quorum_loss().await);
        let status = tokio::task::spawn_blocking(move || broker.status_blocking()).await;
        let status = status.map_err(|_cancelled| AdmissionError::ShuttingDown)?;
        Ok(status.with_quorum_loss(quorum_loss))
    }

    /// [`Self::status`], after contacting every voter: a quorum that lost its leader a moment ago is reported too.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub async fn checked_status(&self, context: &Context) -> Result<ClusterStatus, AdmissionError> {
        let (status, roll) = tokio::join!(self.status(context), self.metadata().quorum_health());
        let mut status = status?;
        if status.quorum_loss.is_none() {
            status.problems.extend(roll_call_problems(self.id(), &status.image, &roll));
            status.quorum.leader = roll.leader.filter(|_| roll.has_quorum());
        }
        Ok(status)
    }

    /// Why this broker is not ready; `None` when it is.
    pub async fn not_ready_reason(&self) -> Option<String> {
        let broker = self.clone();
        let check = move || broker.replicas().status().failure.or_else(|| broker.catch_up_reason());
        let checked = tokio::task::spawn_blocking(check).await;
        self.readiness()
            .not_ready_reason()
            .or_else(|| checked.unwrap_or_else(|_| Some("shutting down".into())))
    }

    fn status_blocking(&self) -> ClusterStatus {
        let input = StatusInput {
            broker: self.id(),
            image: self.image(),
            directories: self.directories(),
            uptime: self.clock().now().since(self.inner.started),
            quorum: self.quorum_view(),
        };
        describe(self.replicas(), input)
    }
}

/// The inputs of a status report, other than this broker's replicas.
pub(super) struct StatusInput<'a> {
    pub(super) broker: BrokerId,
    pub(super) image: Arc<ClusterState>,
    pub(super) directories: &'a Directories,
    pub(super) uptime: Duration,
    pub(super) quorum: QuorumView,
}

/// Builds the cluster's status, without checking for quorum loss. Queries the file system.
pub(super) fn describe(replicas: &Replicas, input: StatusInput<'_>) -> ClusterStatus {
    let StatusInput { broker, image, directories, uptime, quorum } = input;
    let status = replicas.status();
    let usage = directories.usage(&status);
    let mut problems: Vec<String> = usage.iter().flat_map(DirectoryUsage::problems).collect();
    problems.extend(status.problems);
    // Name the broker, because the problems of all brokers are shown together and their paths may be identical.
    let problems = problems.into_iter().map(|problem| format!("broker {broker}: {problem}")).collect();
    let (partitions_without_leader, partitions_under_min_isr) = count_unavailable(&image);
    let degraded = degraded(&image);
    ClusterStatus {
        image,
        directory: directories.first.clone(),
        directory_problem: usage.first().and_then(|first| first.failure.clone()),
        free_bytes: usage.first().map_or(0, |first| first.free_bytes),
        log_bytes: usage.first().map_or(0, |first| first.log_bytes),
        directories: usage,
        uptime_ms: milliseconds(uptime),
        partitions_without_leader,
        partitions_under_min_isr,
        degraded,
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

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Partitions without a leader, and with too few in-sync replicas.
fn count_unavailable(image: &ClusterState) -> (u64, u64) {
    let records = image.topics.values().flat_map(|topic| &topic.partitions);
    records.fold((0, 0), |(leaderless, under_min_isr), record| {
        let too_few = u32::try_from(record.isr.len()).is_ok_and(|members| members < record.min_isr);
        (leaderless + u64::from(record.leader.is_none()), under_min_isr + u64::from(too_few))
    })
}

/// Collects the degraded partitions. A reassignment alone does not make a partition degraded.
fn degraded(image: &ClusterState) -> Degraded {
    let mut degraded = Degraded::default();
    let mut others = Vec::new();
    for (id, topic) in &image.topics {
        for (partition, record) in topic.numbered() {
            degraded.moving += u64::from(!record.target.is_empty());
            let reasons = explain(image, TopicPartition { topic: *id, partition });
            let worst = reasons.into_iter().find(|reason| !matches!(reason, Reason::Reassigning { .. }));
            let Some(worst) = worst else { continue };
            degraded.partitions += 1;
            // Leaderless partitions are unavailable, so they come first.
            let list = if record.leader.is_none() { &mut degraded.worst } else { &mut others };
            if list.len() < WORST_MAX {
                list.push((topic.name.clone(), partition, worst));
            }
        }
    }
    degraded.worst.append(&mut others);
    degraded.worst.truncate(WORST_MAX);
    degraded
}
