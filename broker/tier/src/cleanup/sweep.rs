//! Finds the objects that failed uploads, deposed leaders and restarts leave in a partition's prefix, and deletes a backup that an
//! erasure has replaced.

use super::deletions::{Deletions, PARALLEL, delete, list, owned_clusters};
use crate::{
    context::Context,
    error::TierError,
    format::{ObjectId, partition_prefix},
};
use cairn_base::{clock::Monotonic, ids::TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// Checks more often than it sweeps, so that a partition is swept even if its leader changes every day.
pub(super) async fn run(context: &Context, deletions: &Deletions) {
    let Context { clock, options, .. } = context;
    let mut swept = BTreeMap::<TopicPartition, Monotonic>::new();
    loop {
        context.host.sleep(options.sweep_interval.min(options.empty_prefix_gap)).await;
        swept.retain(|_, at| clock.now().since(*at) < options.sweep_interval);
        for partition in context.replicas.uploaded_partitions() {
            if swept.contains_key(&partition) || !context.is_store_usable() {
                continue;
            }
            match sweep(context, deletions, partition).await {
                Ok(()) => swept.extend([(partition, clock.now())]),
                Err(error) => tracing::debug!(%partition, "cannot search for unused objects: {error}"),
            }
        }
    }
}

/// Deletes a partition's objects from before `first`, without the usual delay, and succeeds only once a listing shows none. The
/// committed manifest must use none of them.
pub(crate) async fn delete_older(
    context: &Context,
    partition: TopicPartition,
    first: ObjectId,
) -> Result<(), TierError> {
    let is_older = |id: ObjectId| id.cluster != first.cluster || id < first;
    for cluster in owned_clusters(&context.host.image()) {
        let prefix = partition_prefix(cluster, partition);
        let mut garbage = list(context, &prefix).await?;
        garbage.retain(|name| name.partition == partition && is_older(name.id));
        for names in garbage.chunks(PARALLEL) {
            delete(context, names).await?;
        }
        let remaining = list(context, &prefix).await?;
        if let Some(name) = remaining.iter().find(|name| name.partition == partition && is_older(name.id)) {
            return Err(TierError::NotDeleted(name.to_string()));
        }
    }
    // An unmounted folder looks empty too.
    context.check_marker().await
}

async fn sweep(context: &Context, deletions: &Deletions, partition: TopicPartition) -> Result<(), TierError> {
    let image = context.host.image();
    let Some(epoch) = image.partition(partition).map(|record| record.leader_epoch) else { return Ok(()) };
    let committed = image.tiering.pointer(partition).and_then(|pointer| pointer.manifest);
    let mut used = BTreeSet::from_iter(committed);
    if let Some(id) = committed {
        let manifest = context.manifest(partition, id).await?;
        let objects = context.objects(&manifest).await?;
        used.extend(objects.iter().chain(&manifest.pages).map(|entry| entry.id));
    }
    // The name rule: a later manifest adds only objects that this cluster writes, in this leader epoch or a later one,
    // after the committed manifest.
    let may_be_added = |id: ObjectId| {
        #[cfg(feature = "planted-bugs")]
        if context.options.plant == Some(crate::options::TierPlant::SweepWithoutNameRule) {
            return false;
        }
        Some(id.cluster) == image.cluster && id.epoch >= epoch && Some(id) > committed
    };
    for cluster in owned_clusters(&image) {
        let mut garbage = list(context, &partition_prefix(cluster, partition)).await?;
        garbage
            .retain(|name| name.partition == partition && !used.contains(&name.id) && !may_be_added(name.id));
        deletions.schedule(garbage);
    }
    Ok(())
}
