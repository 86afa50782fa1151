//! Evidence of another copy of this cluster that needs no claims. A copy at feature level 3 writes none.

use super::{call::RestoreError, catalog, heartbeat, rebuild::partitions_of};
use crate::{context::Context, error::TierError, gate::claims};
use bytes::Bytes;
use cairn_base::ids::ClusterId;
use cairn_metadata::Generation;
use std::time::Duration;

/// Whether a cluster with this id has recorded a marker of this store.
pub(crate) async fn has_used_store(context: &Context, cluster: ClusterId) -> Result<bool, TierError> {
    for prefix in [catalog::prefix(cluster), claims::prefix(cluster)] {
        if !context.store.list(&prefix).await?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the newest backup shows a history that this broker's image lacks.
pub(crate) async fn has_later_backup(context: &Context, cluster: ClusterId) -> Result<bool, RestoreError> {
    let stored = match catalog::newest(context, cluster).await {
        // Only a later release writes a format that this one rejects.
        Err(RestoreError::Rejected(_)) => return Ok(true),
        result => result?.0,
    };
    let Some(stored) = stored else {
        // An unmounted folder has no backups either.
        context.check_marker().await?;
        return Ok(false);
    };
    let image = context.host.image();
    if stored.version.index > image.index {
        return Ok(true);
    }
    // A copy's index catches up while it runs, but its pointers do not. Only a recovery moves a pointer back.
    if Generation::of(stored.version.index.get()) < Generation::of(image.index.get()) {
        return Ok(false);
    }
    let mut partitions =
        stored.backup.topics.iter().flat_map(|topic| partitions_of(topic).into_iter().zip(&topic.partitions));
    Ok(partitions.any(|(partition, saved)| {
        let own = image.tiering.pointer(partition).and_then(|pointer| pointer.manifest);
        own.is_some() && saved.pointer.and_then(|pointer| pointer.manifest) > own
    }))
}

/// Returns the cluster's heartbeat, and the time within which a running writer replaces it.
pub(crate) async fn heartbeat(
    context: &Context,
    cluster: ClusterId,
) -> Result<Option<(Bytes, Duration)>, TierError> {
    let Some((content, heartbeat)) = heartbeat::read(context, cluster).await? else {
        // An unmounted folder has no heartbeat either.
        context.check_marker().await?;
        return Ok(None);
    };
    Ok(Some((content, heartbeat.timeout())))
}
