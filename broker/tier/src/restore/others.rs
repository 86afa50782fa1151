//! Looks for the backups of stopped clusters in the store. Brokers that have lost their disks form a new, empty cluster, and its
//! operator has to learn that the old one can be restored.
//!
//! Clusters that share a store on purpose keep writing their heartbeats, and so are not reported. Nor is a cluster that another
//! one was restored from, or a rehearsal of this one.

use super::{
    call::{RestoreError, get},
    catalog,
};
use crate::context::Context;
use cairn_base::ids::ClusterId;
use cairn_pacing::Backoff;
use serde::Deserialize;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// The time between two searches doubles up to this limit. Each costs one request for each running cluster.
const INTERVAL_MAX: Duration = Duration::from_secs(600);
/// A cluster has stopped when it has missed two heartbeats and this time has passed.
const GRACE_MS: i64 = 5000;

/// The part of a heartbeat that every release writes.
#[derive(Deserialize)]
struct Heartbeat {
    written_ms: i64,
    interval_ms: i64,
    ancestors: BTreeSet<ClusterId>,
}

/// Another cluster in the store.
struct Other {
    id: ClusterId,
    is_running: bool,
    ancestors: BTreeSet<ClusterId>,
}

/// Keeps [`TierStatus::other_backups`](crate::TierStatus::other_backups) current, until this cluster is restored.
pub(crate) async fn run(context: Arc<Context>, ignored: BTreeSet<ClusterId>) {
    let mut backoff = Backoff::new(context.options.backup_interval, INTERVAL_MAX);
    let mut clusters = None;
    while context.host.image().tiering.restore.is_none() {
        let Some(own) = context.host.image().cluster.filter(|_| context.is_store_usable()) else {
            context.host.sleep(context.options.poll_interval).await;
            continue;
        };
        match search(&context, own, &ignored, &mut clusters).await {
            Ok(found) => publish(&context, found),
            // `Health` logs the store's condition.
            Err(error) => tracing::debug!("cannot list the other clusters in the store: {error}"),
        }
        context.host.sleep(backoff.next_delay()).await;
    }
    publish(&context, Vec::new());
}

fn publish(context: &Context, found: Vec<ClusterId>) {
    let known = std::mem::replace(&mut context.status.lock().other_backups, found.clone());
    for cluster in found.iter().filter(|cluster| !known.contains(cluster)) {
        tracing::warn!(
            "the remote store has a backup of cluster {cluster}, which is not running. If this cluster should replace it, start \
             all brokers with empty data directories and --restore-from {cluster}; otherwise list it in --restore-ignore-clusters"
        );
    }
}

/// Returns the clusters to report. `known` has the last listing of the store, which may step over many delete markers. A cluster
/// that appears later cannot be this one's predecessor, and matters only as the successor of a stopped one.
async fn search(
    context: &Context,
    own: ClusterId,
    ignored: &BTreeSet<ClusterId>,
    known: &mut Option<Vec<ClusterId>>,
) -> Result<Vec<ClusterId>, RestoreError> {
    if let Some(clusters) = known
        && restorable(own, &describe(context, own, clusters).await?, ignored).is_empty()
    {
        return Ok(Vec::new());
    }
    let clusters = known.insert(catalog::clusters(context).await?);
    Ok(restorable(own, &describe(context, own, clusters).await?, ignored))
}

/// Returns the other clusters that run or have an intact backup.
async fn describe(
    context: &Context,
    own: ClusterId,
    clusters: &[ClusterId],
) -> Result<Vec<Other>, RestoreError> {
    let mut others = Vec::new();
    for &id in clusters {
        if id == own {
            continue;
        }
        let content = get(context, &(catalog::prefix(id) + "heartbeat")).await?;
        let heartbeat = content.and_then(|content| serde_json::from_slice::<Heartbeat>(&content).ok());
        let now_ms = context.clock.wall_ms();
        let is_recent = |heartbeat: &Heartbeat| {
            now_ms.saturating_sub(heartbeat.written_ms)
                <= heartbeat.interval_ms.saturating_mul(2).saturating_add(GRACE_MS)
        };
        if let Some(heartbeat) = heartbeat.filter(is_recent) {
            others.push(Other { id, is_running: true, ancestors: heartbeat.ancestors });
            continue;
        }
        match catalog::newest(context, id).await {
            Ok((Some(stored), _)) => {
                others.push(Other { id, is_running: false, ancestors: stored.backup.ancestors })
            }
            // This version cannot read the backup of a newer one.
            Ok((None, _)) | Err(RestoreError::Rejected(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(others)
}

/// Returns the stopped clusters that no other has replaced.
fn restorable(own: ClusterId, others: &[Other], ignored: &BTreeSet<ClusterId>) -> Vec<ClusterId> {
    let candidates = || others.iter().filter(|other| !ignored.contains(&other.id));
    let has_successor = |id: &ClusterId| candidates().any(|other| other.ancestors.contains(id));
    let stopped = candidates().filter(|other| !other.is_running && !other.ancestors.contains(&own));
    stopped.map(|other| other.id).filter(|id| !has_successor(id)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn only_a_stopped_cluster_without_a_successor_is_reported() {
        let id = |number| ClusterId(Uuid::from_u128(number));
        let other = |number, is_running, ancestor: Option<u128>| Other {
            id: id(number),
            is_running,
            ancestors: ancestor.map(id).into_iter().collect(),
        };
        let others =
            [other(2, true, None), other(3, false, Some(1)), other(4, false, None), other(5, false, Some(4))];
        assert_eq!(restorable(id(1), &others, &BTreeSet::new()), [id(5)]);
        assert_eq!(restorable(id(1), &others, &[id(5)].into()), [id(4)]);
    }
}
