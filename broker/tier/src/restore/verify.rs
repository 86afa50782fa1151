//! Checks the objects that the cluster's pointers use, and the newest backup of its metadata.

use super::{
    call::{
        Counter, Damage, OnProgress, PARTITIONS_IN_FLIGHT, RestoreError, check_none_archived, check_store,
    },
    catalog,
    inspect::Inspection,
};
use crate::{context::Context, error::TierError, format::ObjectName};
use cairn_base::ids::{TopicId, TopicPartition};
use futures_util::{StreamExt, stream};
use std::collections::BTreeSet;

/// What to verify.
#[derive(Clone, Debug, Default)]
pub struct VerifyOptions {
    /// If empty, all topics and the backup of the metadata.
    pub topics: BTreeSet<TopicId>,
    /// Compare sizes and storage classes instead of downloading the records.
    pub quick: bool,
}

/// The result of a verification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// The number of partitions with records in the store.
    pub partitions: u64,
    /// The number of log objects.
    pub objects: u64,
    /// Their total size.
    pub bytes: u64,
    /// The missing and corrupt objects.
    pub damaged: Vec<Damage>,
}

pub(crate) async fn verify(
    context: &Context,
    options: VerifyOptions,
    on_progress: OnProgress<'_>,
) -> Result<Verified, RestoreError> {
    let cluster = check_store(context).await?;
    let (partitions, sizes): (Vec<_>, Vec<_>) = (context.host.image().tiering.pointers.iter())
        .filter(|(partition, _)| options.topics.is_empty() || options.topics.contains(&partition.topic))
        .map(|(partition, pointer)| (*partition, pointer.bytes))
        .unzip();
    let counter = Counter::new(on_progress, "bytes checked", sizes.iter().sum());
    let mut inspections = stream::iter(partitions)
        .map(|partition| verify_partition(context, partition, options.quick, &counter))
        .buffer_unordered(PARTITIONS_IN_FLIGHT);
    let mut verified = Verified::default();
    let mut findings = Vec::new();
    while let Some(found) = inspections.next().await {
        let Some(found) = found? else { continue };
        verified.partitions += 1;
        verified.objects += found.objects.len() as u64;
        verified.bytes += found.objects.iter().map(|object| object.bytes).sum::<u64>();
        findings.extend(found.report(context));
        verified.damaged.extend(found.damaged);
    }
    // A folder that was unmounted meanwhile makes every object look missing.
    check_store(context).await?;
    for report in findings {
        context.losses.request_check(report.partition);
        context.losses.report(report);
    }
    for damage in &verified.damaged {
        let detail = if damage.is_archived {
            "it is archived"
        } else if damage.is_missing {
            "the object does not exist"
        } else {
            "it fails its checksum"
        };
        context.health.record_corrupt(&damage.object, detail);
    }
    if options.topics.is_empty() {
        verified.damaged.extend(catalog::newest(context, cluster).await?.1);
    }
    verified.damaged.sort_by(|left, right| left.object.cmp(&right.object));
    check_none_archived(&verified.damaged)?;
    Ok(verified)
}

async fn verify_partition(
    context: &Context,
    partition: TopicPartition,
    quick: bool,
    counter: &Counter<'_>,
) -> Result<Option<Inspection>, TierError> {
    let Some(mut found) = inspect_committed(context, partition).await? else { return Ok(None) };
    found.check_copies(context).await?;
    if quick {
        counter.add(found.objects.iter().map(|object| object.bytes).sum());
    } else {
        found.read_objects(context, |bytes| counter.add(bytes)).await?;
    }
    if !found.damaged.is_empty() {
        // The leader may have deleted objects meanwhile. Only those that are still in use count.
        let Some(now) = inspect_committed(context, partition).await? else { return Ok(None) };
        let lists = now.lists().into_iter().map(|(_, id)| id);
        let used: BTreeSet<_> = now.objects.iter().map(|object| object.id).chain(lists).collect();
        found.damaged.retain(|damage| {
            ObjectName::parse(&damage.object).is_some_and(|name| used.contains(&name.id))
                || now.damaged.iter().any(|still| still.object == damage.object)
        });
    }
    Ok(Some(found))
}

/// Inspects the manifest of the partition's current pointer, if that has any records.
pub(super) async fn inspect_committed(
    context: &Context,
    partition: TopicPartition,
) -> Result<Option<Inspection>, TierError> {
    let pointer =
        context.host.image().tiering.pointer(partition).copied().filter(|pointer| !pointer.is_empty());
    let Some((pointer, id)) = pointer.and_then(|pointer| Some((pointer, pointer.manifest?))) else {
        return Ok(None);
    };
    Inspection::of(context, partition, id, pointer.start..pointer.end).await.map(Some)
}
