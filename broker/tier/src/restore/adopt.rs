//! Makes a restored or recovered cluster the owner of its objects. A recovery may have moved pointers back, so they first
//! move to the newest manifests. Otherwise the sweep would delete records that no broker has any more.

use super::{
    call::{
        ATTEMPTS, Counter, OnProgress, PARTITIONS_IN_FLIGHT, PARTITIONS_PER_COMMAND, PartitionRange,
        RestoreError, check_store, commit,
    },
    catalog::{self, Version},
    heartbeat,
    rebuild::partitions_of,
    search::Search,
};
use crate::{
    context::Context,
    format::{Kind, ObjectName},
};
use cairn_base::ids::{ClusterId, LeaderEpoch, TopicPartition};
use cairn_metadata::{
    AdoptedPointer, ClusterState, Command, LossEvent, TierCommit, TierKind, TierPointer, TieringChange,
    TieringState,
};
use futures_util::{StreamExt, stream};

/// How to adopt.
#[derive(Clone, Copy, Debug, Default)]
pub struct AdoptOptions {
    /// Only report what would change.
    pub dry_run: bool,
    /// Skip the checks that no other cluster needs the objects.
    pub force: bool,
    /// Replace the logs in [`Adopted::replaced`], give up [`Adopted::abandoned`], and adopt although objects are missing.
    pub accept_data_loss: bool,
}

/// What an adoption has changed, or would change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Adopted {
    /// Whether the cluster now owns its objects.
    pub applied: bool,
    /// How many pointers move.
    pub partitions: u64,
    /// The tiered ranges that replace recovered logs, together with what was written to those since the recovery.
    pub replaced: Vec<PartitionRange>,
    /// The uploads that only a restore can bring back, with their topics' names: later backups of compacted logs, and
    /// partitions that the recovered metadata does not know.
    pub abandoned: Vec<(String, PartitionRange)>,
}

impl Adopted {
    fn add(&mut self, AdoptedPointer { commit, replaces_log }: &AdoptedPointer) {
        let range =
            PartitionRange { partition: commit.partition, offsets: commit.pointer.start..commit.pointer.end };
        self.partitions += 1;
        self.replaced.extend(replaces_log.then_some(range));
    }

    fn add_later_backups(&mut self, image: &ClusterState, pointers: &[AdoptedPointer]) {
        for &TierCommit { partition, pointer, .. } in pointers.iter().map(|entry| &entry.commit) {
            let is_lost = pointer.kind == TierKind::Backup && is_ahead_of_log(image, partition, &pointer);
            if let Some(topic) = image.topic(partition.topic).filter(|_| is_lost) {
                let range = PartitionRange { partition, offsets: pointer.start..pointer.end };
                self.abandoned.push((topic.name.clone(), range));
            }
        }
        self.abandoned.sort_by_cached_key(|(name, range)| (name.clone(), range.partition));
        self.abandoned.dedup();
    }
}

pub(crate) async fn adopt(
    context: &Context,
    options: AdoptOptions,
    on_progress: OnProgress<'_>,
) -> Result<Adopted, RestoreError> {
    let cluster = check_store(context).await?;
    let tiering = context.host.image().tiering.clone();
    let mut adopted = Adopted::default();
    if !tiering.needs_adoption() {
        return Ok(Adopted { applied: true, ..adopted });
    }
    if let Some(restore) =
        tiering.restore.as_ref().filter(|restore| !restore.is_created || !restore.pending.is_empty())
    {
        return Err(RestoreError::Rejected(format!(
            "the restore has not finished: resume it with cairn cluster restore --from {}",
            restore.source
        )));
    }
    if !options.force {
        check_sole_user(context, cluster, &tiering, on_progress).await?;
    }
    if tiering.is_recovered {
        adopted.abandoned = forgotten_partitions(context, cluster).await?;
    }
    // The state machine skips an entry whose partition has changed meanwhile, so search until nothing is left.
    for _ in 0..ATTEMPTS {
        let pointers = newer_pointers(context, cluster, options, on_progress).await?;
        adopted.add_later_backups(&context.host.image(), &pointers);
        let loses_records = !adopted.abandoned.is_empty() || pointers.iter().any(|entry| entry.replaces_log);
        if options.dry_run || (loses_records && !options.accept_data_loss) {
            pointers.iter().for_each(|entry| adopted.add(entry));
            return Ok(adopted);
        }
        if pointers.is_empty() {
            // An empty listing proves nothing if the store was unmounted meanwhile.
            check_store(context).await?;
            commit(context, Command::AlterTiering(TieringChange::Adopt)).await?;
            return Ok(Adopted { applied: true, ..adopted });
        }
        for entries in pointers.chunks(PARTITIONS_PER_COMMAND) {
            commit(context, Command::AlterTiering(TieringChange::AdoptPointers(entries.to_vec()))).await?;
        }
        let image = context.host.image();
        let has_applied = |commit: &TierCommit| {
            image.tier_pointer(commit.partition).is_some_and(|now| now.manifest == commit.pointer.manifest)
        };
        pointers.iter().filter(|entry| has_applied(&entry.commit)).for_each(|entry| adopted.add(entry));
    }
    Err(RestoreError::Rejected(
        "some pointers cannot be moved: retry once the leaders are stable. If this cluster was recovered before, \
         recover it again with a higher --generation"
            .into(),
    ))
}

async fn check_sole_user(
    context: &Context,
    cluster: ClusterId,
    tiering: &TieringState,
    on_progress: OnProgress<'_>,
) -> Result<(), RestoreError> {
    // A recovered cluster writes no heartbeat, so one under its id comes from the cluster that it is a copy of.
    let (mut writers, except) = (tiering.borrowed.clone(), (!tiering.is_recovered).then_some(cluster));
    writers.extend(tiering.is_recovered.then_some(cluster));
    if let Some(running) = heartbeat::find_running(context, &writers, except, on_progress).await? {
        return Err(RestoreError::Rejected(format!(
            "another cluster, with the id {running}, is still running and uses these objects: stop it permanently first. \
             A rehearsal needs no adoption"
        )));
    }
    let Some(restore) = tiering.restore.as_ref().filter(|_| !tiering.borrowed.is_empty()) else {
        return Ok(());
    };
    let newest = catalog::newest(context, restore.source).await?.0.map(|stored| stored.version);
    if newest > Version::parse(&restore.backup) {
        return Err(RestoreError::Rejected(format!(
            "cluster {} has changed since this restore, and adoption would delete its later records: \
             restore it into a new cluster, or give them up with --force",
            restore.source
        )));
    }
    Ok(())
}

/// Returns the partitions that have records according to the last backup, and that the recovered metadata lacks.
async fn forgotten_partitions(
    context: &Context,
    cluster: ClusterId,
) -> Result<Vec<(String, PartitionRange)>, RestoreError> {
    let Some(stored) = catalog::newest(context, cluster).await?.0 else { return Ok(Vec::new()) };
    let (image, mut forgotten) = (context.host.image(), Vec::new());
    let is_deleted = |id| image.topic(id).is_none() && image.tiering.cleanups.contains_key(&id);
    for topic in stored.backup.topics.iter().filter(|topic| !is_deleted(topic.id)) {
        for (partition, saved) in partitions_of(topic).into_iter().zip(&topic.partitions) {
            let pointer =
                saved.pointer.filter(|pointer| !pointer.is_empty() && image.partition(partition).is_none());
            let range =
                pointer.map(|pointer| PartitionRange { partition, offsets: pointer.start..pointer.end });
            forgotten.extend(range.map(|range| (topic.name.clone(), range)));
        }
    }
    Ok(forgotten)
}

async fn newer_pointers(
    context: &Context,
    cluster: ClusterId,
    options: AdoptOptions,
    on_progress: OnProgress<'_>,
) -> Result<Vec<AdoptedPointer>, RestoreError> {
    let (image, mut searches) = (context.host.image(), Vec::new());
    for topic in image.topics.values().filter(|_| image.tiering.is_recovered) {
        let Some(kind) = image.tier_kind(topic) else { continue };
        let cleanup = image.tiering.cleanups.get(&topic.id).copied();
        searches.extend(topic.numbered().map(|(partition, _)| {
            let partition = TopicPartition { topic: topic.id, partition };
            Search { cluster, partition, kind, known: image.tier_pointer(partition).copied(), cleanup }
        }));
    }
    let counter = Counter::new(on_progress, "partitions examined", searches.len() as u64);
    let mut found = stream::iter(searches)
        .map(|search| newer_pointer(context, search, options))
        .buffered(PARTITIONS_IN_FLIGHT);
    let mut pointers = Vec::new();
    while let Some(pointer) = found.next().await {
        pointers.extend(pointer?);
        counter.add(1);
    }
    Ok(pointers)
}

async fn newer_pointer(
    context: &Context,
    search: Search,
    options: AdoptOptions,
) -> Result<Option<AdoptedPointer>, RestoreError> {
    let Some(found) = search.run(context).await? else { return Ok(None) };
    // The store's responses may be corrupt only for now, and the sweep would delete all that a skipped manifest lists.
    let lists_objects =
        |name| ObjectName::parse(name).is_some_and(|name| matches!(name.kind, Kind::Manifest | Kind::Page));
    if let Some(damage) =
        found.damaged.iter().find(|damage| !damage.is_missing && lists_objects(damage.object.as_str()))
    {
        return Err(RestoreError::Rejected(format!(
            "{} is corrupt: retry, put back an intact copy, or delete it to give up the records that it lists",
            damage.object
        )));
    }
    if let Some(damage) = found.damaged.first().filter(|_| !options.accept_data_loss) {
        return Err(RestoreError::Rejected(format!(
            "{} is missing or corrupt: put it back, or preview an adoption without it with --accept-data-loss --dry-run",
            damage.object
        )));
    }
    let Search { partition, known, .. } = search;
    let image = context.host.image();
    let Some((manifest, record)) = found.manifest.zip(image.partition(partition)) else { return Ok(None) };
    if Some(manifest.id) == known.and_then(|known| known.manifest) {
        return Ok(None);
    }
    let pointer = search.pointer_to(&manifest);
    let replaces_log = pointer.kind == TierKind::Tier && is_ahead_of_log(&image, partition, &pointer);
    let commit = TierCommit {
        partition,
        leader_epoch: record.leader_epoch,
        base: known.map(|known| known.base()),
        pointer,
    };
    Ok(Some(AdoptedPointer { commit, replaces_log }))
}

/// Whether a pointer that is not committed yet has records that the recovered log may lack.
fn is_ahead_of_log(image: &ClusterState, partition: TopicPartition, pointer: &TierPointer) -> bool {
    let Some((record, manifest)) = image.partition(partition).zip(pointer.manifest) else { return false };
    image.tier_pointer(partition).is_none_or(|known| known.end < pointer.end)
        && record
            .loss_events
            .iter()
            .any(|loss| loss.leader_epoch > manifest.epoch && may_lack_end(loss, pointer))
}

/// Whether the log that an election chose may lack the pointer's last record. An empty log has the epoch -1.
fn may_lack_end(loss: &LossEvent, pointer: &TierPointer) -> bool {
    loss.log_end.is_none_or(|(epoch, end)| {
        end < pointer.end || (epoch >= LeaderEpoch(0) && Some(epoch) < pointer.last_epoch)
    })
}
