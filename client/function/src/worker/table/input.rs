//! Looks up a table's input: its identity, its offsets, and where a truncated partition diverges from what the table has read.

use super::{pacing::Ends, positions::Position, task::Task};
use crate::worker::{failure::Failure, function::now_ms, progress::BLOCKED_AFTER};
use cairn_client::{AdminError, OffsetAt, epochs};
use cairn_pool::TableProgress;
use std::time::Duration;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

const PROBE_INTERVAL: Duration = Duration::from_secs(5);
pub(super) const READ: &str = "read the input topic";

/// The topic that has the input's name at the start of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Input {
    pub(super) cluster_id: Option<String>,
    pub(super) topic_id: String,
    pub(super) partitions: u32,
}

impl Input {
    /// Identifies the topic by current metadata.
    pub(super) async fn identify(task: &Task<'_>) -> Result<Self, Failure> {
        require_current_routes(task).await?;
        let admin = task.shared.client.admin();
        let cluster_id = admin.routed_cluster_id();
        let summary = Box::pin(admin.describe_topic(task.input())).await.map_err(cannot_read)?.summary;
        Ok(Self { cluster_id, topic_id: summary.topic_id, partitions: summary.partitions })
    }

    /// Whether the client still uses the same cluster. The id changes before the client receives a record of another one.
    pub(super) fn is_in_cluster(&self, task: &Task<'_>) -> bool {
        task.shared.client.admin().routed_cluster_id() == self.cluster_id
    }

    /// Whether the client still sends its requests to this topic. It finds topics by name, so call this after a request and before
    /// you change the positions.
    pub(super) async fn is_routed(&self, task: &Task<'_>) -> Result<bool, Failure> {
        let routed =
            Box::pin(task.shared.client.admin().routed_topic_id(task.input())).await.map_err(cannot_read)?;
        Ok(routed.as_ref() == Some(&self.topic_id) && self.is_in_cluster(task))
    }

    /// Returns an offset in each partition.
    pub(super) async fn offsets(&self, task: &Task<'_>, at: OffsetAt) -> Result<Vec<i64>, Failure> {
        let partitions = Vec::from_iter(0..self.partitions);
        let admin = task.shared.client.admin();
        let found = Box::pin(admin.list_offsets(task.input(), &partitions, at)).await.map_err(cannot_read)?;
        Ok(found.iter().map(|found| found.offset.unwrap_or(0)).collect())
    }
}

fn cannot_read(error: AdminError) -> Failure {
    Failure::cannot(READ, &error)
}

/// Fails if the brokers may be out of date. A deposed leader looks like a truncation, and an old topic id like a recreated topic.
async fn require_current_routes(task: &Task<'_>) -> Result<(), Failure> {
    match Box::pin(task.shared.client.admin().sync_routes(task.input())).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(Failure::cannot(READ, &"the brokers have no quorum; run `cairn cluster status`")),
        Err(error) => Err(cannot_read(error)),
    }
}

/// Returns the first offset that the partition no longer has as the table read it, by the epoch of the record before `offset`. The
/// result may be after `offset`.
pub(super) async fn divergence(
    task: &Task<'_>,
    partition: u32,
    position: &Position,
    offset: i64,
) -> Result<i64, Failure> {
    require_current_routes(task).await?;
    let Some(last_epoch) = epochs::last_before(&position.epochs, offset) else {
        let at =
            if epochs::has_forgotten(&position.epochs, -1) { OffsetAt::Earliest } else { OffsetAt::Latest };
        return Ok(look_up(task, partition, at).await?.1);
    };
    match look_up(task, partition, OffsetAt::EpochEnd(last_epoch)).await? {
        (Some(epoch), end) if !epochs::has_forgotten(&position.epochs, epoch) => {
            Ok(epochs::divergence(&position.epochs, epoch, end))
        }
        // Reading records twice, within a reported loss, is better than skipping some.
        _ => Ok(look_up(task, partition, OffsetAt::Earliest).await?.1),
    }
}

/// Returns the leader epoch and the offset that a lookup has found.
pub(super) async fn look_up(
    task: &Task<'_>,
    partition: u32,
    at: OffsetAt,
) -> Result<(Option<i32>, i64), Failure> {
    let admin = task.shared.client.admin();
    let partitions = [partition];
    let found = Box::pin(admin.list_offsets(task.input(), &partitions, at)).await.map_err(cannot_read)?.pop();
    let found = found.and_then(|found| Some((found.leader_epoch, found.offset?)));
    found.ok_or_else(no_end)
}

/// Returns the offset up to which a `read_committed` consumer can read.
pub(super) async fn last_stable_offset(task: &Task<'_>, partition: u32) -> Result<i64, Failure> {
    let admin = task.shared.client.admin();
    let partitions = [partition];
    let found =
        Box::pin(admin.last_stable_offsets(task.input(), &partitions)).await.map_err(cannot_read)?.pop();
    found.and_then(|found| found.offset).ok_or_else(no_end)
}

fn no_end() -> Failure {
    Failure::cannot(READ, &"the leader did not report the end of its log")
}

/// The input's id and ends at one time.
#[derive(Clone, Debug)]
pub(super) struct Probe {
    pub(super) topic_id: String,
    pub(super) ends: Ends,
}

impl Probe {
    /// Sets the lag, and when the table fell behind.
    pub(super) fn measure(&self, progress: &mut TableProgress) {
        let lags = (0_u32..).zip(&self.ends.offsets).map(|(partition, end)| progress.lag_in(partition, *end));
        let lag = (self.topic_id == progress.topic_id).then(|| lags.fold(0, u64::saturating_add));
        progress.lag = lag;
        progress.behind_since_ms = match lag {
            Some(0) => None,
            _ => progress.behind_since_ms.or(Some(self.ends.time_ms)),
        };
    }
}

/// Publishes the input's ends at intervals. The consumer retries an unavailable leader indefinitely and without an error, so only
/// this reveals such an outage.
pub(super) async fn probe(task: &Task<'_>, publish: &watch::Sender<Option<Probe>>) -> ! {
    loop {
        match timeout(BLOCKED_AFTER, Box::pin(request_probe(task))).await {
            Ok(Ok(probe)) => {
                task.set_outage(None);
                task.update_progress(|progress| {
                    progress.iter_mut().for_each(|progress| probe.measure(progress))
                });
                publish.send_replace(Some(probe));
            }
            Ok(Err(error)) => task.set_outage(Some(cannot_read(error))),
            Err(_elapsed) => {
                let reason = format!("the leader of a partition has been unavailable for {BLOCKED_AFTER:?}");
                task.set_outage(Some(Failure::cannot(READ, &reason)));
            }
        }
        sleep(PROBE_INTERVAL).await;
    }
}

async fn request_probe(task: &Task<'_>) -> Result<Probe, AdminError> {
    let admin = task.shared.client.admin();
    let time_ms = now_ms();
    let summary = admin.describe_topic(task.input()).await?.summary;
    let partitions = Vec::from_iter(0..summary.partitions);
    let found = admin.last_stable_offsets(task.input(), &partitions).await?;
    let offsets = found.iter().map(|end| end.offset.unwrap_or(0)).collect();
    Ok(Probe { topic_id: summary.topic_id, ends: Ends { time_ms, offsets } })
}
