//! Measures the lag of the groups that this broker coordinates. The coordinator has the committed offsets, and requests
//! the high watermarks and timestamps from the partitions' leaders. It does so only when a caller wants the lag.
//!
//! Invariants of [`Status::group_stats`]: at most one request per leader is in flight. A caller waits for at most
//! [`WAIT_MAX`] and then gets the latest measurements, so a slow or dead leader cannot block it.

mod measurements;

pub use measurements::{GroupStats, PartitionLag};

use crate::{Status, with_timeout};
use cairn_base::ids::BrokerId;
use cairn_coordinator::groups::GroupSummary;
use cairn_metadata::ClusterState;
use cairn_proto::internal_v1::{DeletionCounts, DeletionQueries};
use cairn_quorum::PeerAddress;
use cairn_replication::{Unread, UnreadQuery};
use futures_util::future::{BoxFuture, join_all};
use measurements::{LeaderRequest, Measurements};
use parking_lot::Mutex;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{sync::mpsc, task::JoinSet};

/// How long a caller waits for the leaders. A later response serves the next caller.
const WAIT_MAX: Duration = Duration::from_millis(250);
/// How long a leader waits for the remote store.
const REMOTE_WAIT_MAX: Duration = Duration::from_millis(200);
/// How long [`Status::measure_lag`] waits for a leader.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(2);

/// Groups without members are monitored only up to this many groups in all, and this many offsets of their own.
const MONITORED_GROUPS_MAX: usize = 10_000;
const MEMBERLESS_OFFSETS_MAX: usize = 30_000;

/// One result per query, or `None` if the whole request failed.
pub type UnreadResults = BoxFuture<'static, Option<Vec<Option<Unread>>>>;

/// Sends [`UnreadQuery`]s to other brokers.
pub trait LagSource: Send + Sync {
    /// Queries another broker. The future must end within a timeout.
    fn unread(&self, peer: &PeerAddress, queries: &[UnreadQuery]) -> UnreadResults;

    /// Has another broker count records in the partitions that it leads. The caller applies the timeout.
    fn count_deletions(
        &self,
        peer: &PeerAddress,
        queries: DeletionQueries,
    ) -> BoxFuture<'static, Option<DeletionCounts>>;
}

/// The latest measurements, and the requests that will update them.
#[derive(Default)]
pub(crate) struct LagTracker {
    measurements: Arc<Mutex<Measurements>>,
    /// These tasks hold no `Status`, so dropping the broker aborts them.
    requests: Mutex<JoinSet<()>>,
}

impl Status {
    /// Returns the consumer groups that the metrics and the doctor cover, and the number of the others. Those with members come first,
    /// and then the most recently used: a consumer may commit without joining, or may just have crashed. Blocks.
    pub(crate) fn monitored_groups(&self) -> (Vec<GroupSummary>, usize) {
        let (mut groups, total) = self.coordinator.recent_summaries(MONITORED_GROUPS_MAX);
        let mut room = MEMBERLESS_OFFSETS_MAX;
        groups.retain(|group| {
            if group.members > 0 {
                return true;
            }
            let has_room = room > 0;
            room = room.saturating_sub(group.offsets.len());
            has_room
        });
        let omitted = total.saturating_sub(groups.len());
        (groups, omitted)
    }

    /// Returns this coordinator's monitored consumer groups and then its queues, with their lag. Waits at most 250 ms for the
    /// partitions' leaders.
    pub async fn group_stats(&self) -> Vec<GroupStats> {
        self.group_stats_and_omitted().await.0
    }

    /// Like [`Self::group_stats`], with the number of consumer groups that are not monitored.
    pub(super) async fn group_stats_and_omitted(&self) -> (Vec<GroupStats>, usize) {
        // Each request holds a sender, so the channel closes when the last request ends.
        let (in_flight, mut all_ended) = mpsc::channel::<()>(1);
        let this = self.clone();
        let start = tokio::task::spawn_blocking(move || {
            let image = this.base.image();
            let (mut groups, omitted) = this.monitored_groups();
            groups.extend(this.coordinator.queue_summaries());
            for group in &mut groups {
                group.offsets.retain(|(partition, _)| image.partition(*partition).is_some());
            }
            let requests = this.lag.measurements.lock().begin_requests(&groups, &image);
            requests
                .into_iter()
                .for_each(|request| this.send_lag_request(&image, request, in_flight.clone()));
            (groups, omitted)
        });
        // Blocking tasks are cancelled only when the process exits.
        let (groups, omitted) = start.await.unwrap_or_default();
        with_timeout(WAIT_MAX, all_ended.recv()).await;
        let measurements = Arc::clone(&self.lag.measurements);
        let now = self.base.clock.now();
        let stats = tokio::task::spawn_blocking(move || measurements.lock().stats(groups, now));
        (stats.await.unwrap_or_default(), omitted)
    }

    /// Measures the lag of those of the named groups that this broker coordinates. It uses no earlier measurement.
    pub async fn measure_lag(&self, names: BTreeSet<String>) -> Vec<GroupStats> {
        let this = self.clone();
        let read = move || names.iter().filter_map(|name| this.coordinator.summary(name)).collect();
        let groups = tokio::task::spawn_blocking(read).await.unwrap_or_default();
        self.measure_groups(groups).await
    }

    /// Measures the lag of these groups. It uses no earlier measurement.
    pub(crate) async fn measure_groups(&self, groups: Vec<GroupSummary>) -> Vec<GroupStats> {
        let image = self.base.image();
        let mut measurements = Measurements::default();
        let requests = measurements.begin_requests(&groups, &image);
        let query = |request: &LeaderRequest| {
            with_timeout(MEASURE_TIMEOUT, self.query_leader(&image, request.leader, &request.queries))
        };
        let results = join_all(requests.iter().map(query).collect::<Vec<_>>()).await;
        let now = self.base.clock.now();
        for (request, results) in requests.into_iter().zip(results) {
            measurements.finish_request(request, results.flatten().unwrap_or_default(), now);
        }
        measurements.stats(groups, now)
    }

    fn send_lag_request(&self, image: &ClusterState, request: LeaderRequest, in_flight: mpsc::Sender<()>) {
        let results = self.query_leader(image, request.leader, &request.queries);
        let measurements = Arc::clone(&self.lag.measurements);
        let clock = Arc::clone(&self.base.clock);
        let mut requests = self.lag.requests.lock();
        while requests.try_join_next().is_some() {}
        requests.spawn(async move {
            let results = results.await.unwrap_or_default();
            // Another thread may hold the lock while it processes every group.
            let finish = move || measurements.lock().finish_request(request, results, clock.now());
            let _ = tokio::task::spawn_blocking(finish).await;
            drop(in_flight);
        });
    }

    /// Looks up what consumers have not read of the partitions that this broker leads, on disk and in the remote store.
    pub fn unread(&self, queries: Vec<UnreadQuery>) -> UnreadResults {
        let replicas = self.replicas.clone();
        let reader = self.tier.get().map(|tier| tier.reader().clone());
        let lookup = tokio::task::spawn_blocking(move || (replicas.unread(&queries), queries));
        Box::pin(async move {
            let (mut results, queries) = lookup.await.ok()?;
            if let Some(reader) = reader {
                reader.complete_unread(&queries, &mut results, tokio::time::sleep(REMOTE_WAIT_MAX)).await;
            }
            Some(results)
        })
    }

    pub(super) fn query_leader(
        &self,
        image: &ClusterState,
        leader: BrokerId,
        queries: &[UnreadQuery],
    ) -> UnreadResults {
        if leader == self.base.id {
            return self.unread(queries.to_vec());
        }
        match PeerAddress::of(image, leader) {
            Some(peer) => self.lag_source.unread(&peer, queries),
            None => Box::pin(std::future::ready(None)),
        }
    }
}
