//! Detects other running clusters through the store, since clusters do not know each other's addresses. Each controller
//! rewrites `CLUSTER/metadata/heartbeat`.

use super::{
    call::{OnProgress, Progress, get},
    catalog,
};
use crate::{context::Context, error::TierError};
use bytes::Bytes;
use cairn_base::ids::{ClusterId, StoreId};
use serde::Deserialize;
use std::{collections::BTreeSet, time::Duration};

/// A cluster counts as stopped once it has missed this many heartbeats and [`GRACE`] has passed.
const MISSED_MAX: u32 = 2;
/// Covers the election of a new controller.
const GRACE: Duration = Duration::from_secs(5);
/// An older heartbeat is not watched. This is far more than wall clocks should differ.
const STALE_MS: i64 = 3_600_000;
/// The longest interval of any broker.
const INTERVAL_MAX: Duration = Duration::from_secs(60);

#[derive(Deserialize)]
pub(super) struct Heartbeat {
    written_ms: i64,
    interval_ms: u64,
    /// Other clusters whose objects the writer uses.
    ancestors: BTreeSet<ClusterId>,
    /// The writer's marker, which an adoption fences.
    #[serde(default)]
    pub(super) marker: Option<StoreId>,
}

impl Heartbeat {
    /// The time within which a running writer replaces it.
    pub(super) fn timeout(&self) -> Duration {
        Duration::from_millis(self.interval_ms).min(INTERVAL_MAX) * MISSED_MAX + GRACE
    }
}

fn name(cluster: ClusterId) -> String {
    catalog::prefix(cluster) + "heartbeat"
}

pub(super) async fn write(context: &Context, cluster: ClusterId) -> Result<(), TierError> {
    let image = context.host.image();
    let heartbeat = serde_json::json!({
        "written_ms": context.clock.wall_ms(),
        "interval_ms": u64::try_from(context.options.backup_interval.as_millis()).unwrap_or(u64::MAX),
        "ancestors": &image.tiering.borrowed | &image.tiering.adopted,
        "marker": image.tiering.store,
    });
    Ok(context.store.put(&name(cluster), vec![heartbeat.to_string().into()]).await?)
}

/// Returns a cluster's heartbeat with its bytes. An unreadable one counts as new, with the longest interval.
pub(super) async fn read(
    context: &Context,
    cluster: ClusterId,
) -> Result<Option<(Bytes, Heartbeat)>, TierError> {
    let Some(content) = get(context, &name(cluster)).await? else { return Ok(None) };
    let written_ms = context.clock.wall_ms();
    let unreadable =
        Heartbeat { written_ms, interval_ms: u64::MAX, ancestors: BTreeSet::new(), marker: None };
    let heartbeat = serde_json::from_slice(&content).unwrap_or(unreadable);
    Ok(Some((content, heartbeat)))
}

/// Returns a running cluster, other than `except`, that uses objects of one of `writers`.
pub(super) async fn find_running(
    context: &Context,
    writers: &BTreeSet<ClusterId>,
    except: Option<ClusterId>,
    on_progress: OnProgress<'_>,
) -> Result<Option<ClusterId>, TierError> {
    let mut watched = Vec::new();
    let mut timeout = Duration::ZERO;
    for cluster in catalog::clusters(context).await? {
        let Some((content, heartbeat)) = read(context, cluster).await? else { continue };
        let now_ms = context.clock.wall_ms();
        let is_related = writers.contains(&cluster) || !writers.is_disjoint(&heartbeat.ancestors);
        if is_related && Some(cluster) != except && now_ms.saturating_sub(heartbeat.written_ms) < STALE_MS {
            timeout = timeout.max(heartbeat.timeout());
            watched.push((cluster, content));
        }
    }
    let started = context.clock.now();
    let mut waited = Duration::ZERO;
    while waited < timeout {
        let step = "seconds without a heartbeat of another cluster";
        on_progress(Progress { step, done: waited.as_secs(), total: timeout.as_secs() });
        context.host.sleep(context.options.poll_interval).await;
        waited = context.clock.now().since(started);
        for (cluster, first) in &watched {
            if get(context, &name(*cluster)).await?.is_some_and(|content| content != first) {
                return Ok(Some(*cluster));
            }
        }
    }
    Ok(None)
}
