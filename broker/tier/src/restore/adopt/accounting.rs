//! Accounts for every partition that has objects in the store, and lists the uploads that an adoption would abandon.

use crate::{
    context::Context,
    error::TierError,
    format::{Kind, Manifest, ObjectId, topic_prefix},
    restore::{
        call::{PARTITIONS_IN_FLIGHT, PartitionRange, RestoreError, if_intact, retry},
        catalog,
        inspect::list,
        rebuild::partitions_of,
    },
};
use cairn_base::ids::{ClusterId, Offset, PartitionIndex, TopicId, TopicPartition};
use cairn_metadata::{Backup, ClusterState, TierKind};
use futures_util::{StreamExt, TryStreamExt, stream};

/// Uploads with the names of their topics.
pub(super) type Abandoned = Vec<(String, PartitionRange)>;

/// The highest manifest that one cluster has written for a partition.
pub(super) struct Upload {
    pub(super) partition: TopicPartition,
    pub(super) id: ObjectId,
    /// `None` if it is corrupt.
    pub(super) manifest: Option<Manifest>,
}

impl Upload {
    fn has_records_from(&self, offset: Offset) -> bool {
        self.manifest.as_ref().is_none_or(|manifest| manifest.end > offset.max(manifest.start))
    }

    fn describe(&self, image: &ClusterState, backup: Option<&Backup>) -> (String, PartitionRange) {
        let id = self.partition.topic;
        let saved = backup.and_then(|backup| backup.topics.iter().find(|topic| topic.id == id));
        let name = image.topic(id).map(|topic| &topic.name).or(saved.map(|topic| &topic.name));
        let offsets = self
            .manifest
            .as_ref()
            .map_or(Offset::ZERO..Offset::ZERO, |manifest| manifest.start..manifest.end);
        (
            name.cloned().unwrap_or_else(|| id.to_string()),
            PartitionRange { partition: self.partition, offsets },
        )
    }
}

/// Returns the partitions under a cluster's prefix, whether or not the metadata knows them.
pub(super) async fn stored_partitions(
    context: &Context,
    cluster: ClusterId,
) -> Result<Vec<TopicPartition>, TierError> {
    let root = cluster.to_string();
    let mut partitions = Vec::new();
    for folder in retry(context, || context.store.list_prefixes(&root)).await? {
        let Ok(topic) = folder.parse().map(TopicId) else { continue };
        let prefix = topic_prefix(cluster, topic);
        let numbers = retry(context, || context.store.list_prefixes(&prefix)).await?;
        let numbers = numbers.iter().filter_map(|number| number.parse().ok());
        partitions.extend(numbers.map(|number| TopicPartition { topic, partition: PartitionIndex(number) }));
    }
    partitions.sort_unstable();
    Ok(partitions)
}

/// Returns a partition's highest manifest, unless this cluster has deleted its records on purpose.
pub(super) async fn newest_upload(
    context: &Context,
    cluster: ClusterId,
    partition: TopicPartition,
) -> Result<Option<Upload>, TierError> {
    let image = context.host.image();
    // A deposed copy's deletion says nothing about the owner's records.
    let cleanup =
        image.tiering.cleanups.get(&partition.topic).copied().filter(|_| !image.tiering.was_deposed);
    let listing = list(context, cluster, partition).await?;
    let highest = listing.into_keys().rev().find(|(_, kind)| *kind == Kind::Manifest).map(|(id, _)| id);
    let Some(id) = highest.filter(|id| !cleanup.is_some_and(|cleanup| cleanup.covers(id.epoch))) else {
        return Ok(None);
    };
    let manifest = if_intact(retry(context, || context.manifest(partition, id)).await)?;
    Ok(Some(Upload { partition, id, manifest }))
}

/// Lists the uploads under a cluster's prefix for which `is_abandoned` holds.
async fn find<F>(
    context: &Context,
    cluster: ClusterId,
    backup: Option<&Backup>,
    is_abandoned: impl Fn(Upload) -> F,
) -> Result<Abandoned, TierError>
where
    F: Future<Output = Result<Option<Upload>, TierError>>,
{
    let is_abandoned = &is_abandoned;
    let check = |partition| async move {
        let Some(upload) = newest_upload(context, cluster, partition).await? else { return Ok(None) };
        let abandoned = is_abandoned(upload).await?;
        Ok::<_, TierError>(abandoned.map(|upload| upload.describe(&context.host.image(), backup)))
    };
    let partitions = stored_partitions(context, cluster).await?;
    let found: Vec<_> =
        stream::iter(partitions).map(check).buffered(PARTITIONS_IN_FLIGHT).try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}

/// Lists the uploads under this cluster's own id that no pointer will reach. With `keeps_logs`, assumes that none moves.
pub(super) async fn of_own_prefix(
    context: &Context,
    cluster: ClusterId,
    keeps_logs: bool,
) -> Result<Abandoned, RestoreError> {
    let backup = catalog::newest(context, cluster).await?.0.map(|stored| stored.backup);
    let image = context.host.image();
    let check = |upload| {
        std::future::ready(Ok(Some(upload).filter(|upload| is_unreachable(&image, upload, keeps_logs))))
    };
    let mut abandoned = find(context, cluster, backup.as_ref(), check).await?;
    abandoned.extend(backup.iter().flat_map(|backup| forgotten_partitions(&image, backup)));
    Ok(abandoned)
}

fn is_unreachable(image: &ClusterState, upload: &Upload, keeps_logs: bool) -> bool {
    let known = image.tiering.pointer(upload.partition);
    if known.and_then(|known| known.manifest) >= Some(upload.id) {
        return false;
    }
    let topic = image.partition(upload.partition).and(image.topic(upload.partition.topic));
    let Some(kind) = topic.and_then(|topic| image.tier_kind(topic)) else {
        return upload.has_records_from(Offset::ZERO);
    };
    if upload.manifest.as_ref().is_some_and(|manifest| manifest.is_backup != (kind == TierKind::Backup)) {
        return upload.has_records_from(Offset::ZERO);
    }
    keeps_logs && upload.has_records_from(known.map_or(Offset::ZERO, |known| known.end))
}

/// Returns the partitions that have records according to the last backup, and that the metadata lacks. Their objects may
/// be under another cluster's prefix.
fn forgotten_partitions(image: &ClusterState, backup: &Backup) -> Abandoned {
    let is_deleted = |id| image.topic(id).is_none() && image.tiering.cleanups.contains_key(&id);
    let mut forgotten = Vec::new();
    for topic in backup.topics.iter().filter(|topic| !is_deleted(topic.id)) {
        for (partition, saved) in partitions_of(topic).into_iter().zip(&topic.partitions) {
            let pointer =
                saved.pointer.filter(|pointer| !pointer.is_empty() && image.partition(partition).is_none());
            let range =
                pointer.map(|pointer| PartitionRange { partition, offsets: pointer.start..pointer.end });
            forgotten.extend(range.map(|range| (topic.name.clone(), range)));
        }
    }
    forgotten
}

/// Lists an ancestor's uploads that the restore has not brought into this cluster.
pub(super) async fn of_ancestor(context: &Context, ancestor: ClusterId) -> Result<Abandoned, RestoreError> {
    let backup = catalog::newest(context, ancestor).await?.0.map(|stored| stored.backup);
    let check = |upload| async move { Ok(is_unrestored(context, &upload).await?.then_some(upload)) };
    Ok(find(context, ancestor, backup.as_ref(), check).await?)
}

/// Lists the uploads of a cluster that has adopted this one's objects, or an ancestor's, beyond what the two share.
pub(super) async fn of_rival(context: &Context, rival: ClusterId) -> Result<Abandoned, RestoreError> {
    let backup = catalog::newest(context, rival).await?.0.map(|stored| stored.backup);
    let image = context.host.image();
    let check = |upload: Upload| {
        let known_end = image.tiering.pointer(upload.partition).map_or(Offset::ZERO, |known| known.end);
        // Both may have written other records at the same offsets.
        let tier = upload.manifest.as_ref().filter(|manifest| !manifest.is_backup);
        let has_own_records =
            tier.and_then(|tier| tier.objects.last()).is_some_and(|last| last.id.cluster == rival);
        std::future::ready(Ok((has_own_records || upload.has_records_from(known_end)).then_some(upload)))
    };
    Ok(find(context, rival, backup.as_ref(), check).await?)
}

async fn is_unrestored(context: &Context, upload: &Upload) -> Result<bool, TierError> {
    let partition = upload.partition;
    let image = context.host.image();
    let range = image.tiering.restore.as_ref().and_then(|restore| restore.ranges.get(&partition));
    if upload.has_records_from(range.map_or(Offset::ZERO, |(_, end)| *end)) {
        return Ok(true);
    }
    // A cluster between the ancestor and this one may have written other records at the same offsets.
    let pointer = image.tiering.pointer(partition).filter(|pointer| pointer.kind == TierKind::Tier);
    let own = pointer.filter(|pointer| upload.has_records_from(pointer.start)).and_then(|own| own.manifest);
    let last = upload.manifest.as_ref().and_then(|manifest| manifest.objects.last());
    let is_source = image.tiering.restore.as_ref().is_some_and(|restore| restore.source == upload.id.cluster);
    let Some((own, last)) = own.zip(last).filter(|_| !is_source) else { return Ok(false) };
    let load = || async { context.objects(&context.manifest(partition, own).await?).await };
    let objects = if_intact(retry(context, load).await)?;
    Ok(objects.is_none_or(|objects| objects.iter().all(|object| object.id != last.id)))
}
