//! Makes a restored or recovered cluster the owner of its objects. A recovery may have moved pointers back, so they first
//! move to the newest manifests. Otherwise the sweep would delete records that no broker has any more.

use super::{
    call::{
        ATTEMPTS, Counter, OnProgress, PARTITIONS_IN_FLIGHT, PARTITIONS_PER_COMMAND, PartitionRange,
        RestoreError, check_store, commit,
    },
    catalog::{self, Version},
    heartbeat,
    search::Search,
};
use crate::context::Context;
use cairn_base::ids::{ClusterId, LeaderEpoch, TopicPartition};
use cairn_metadata::{
    AdoptedPointer, Command, LossEvent, TierCommit, TierKind, TierPointer, TieringChange, TieringState,
};
use futures_util::{StreamExt, stream};

/// How to adopt.
#[derive(Clone, Copy, Debug, Default)]
pub struct AdoptOptions {
    /// Only report what would change.
    pub dry_run: bool,
    /// Skip the checks that no other cluster needs the objects.
    pub force: bool,
    /// Replace the logs in [`Adopted::replaced`], and adopt although objects are missing.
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
}

impl Adopted {
    fn add(&mut self, AdoptedPointer { commit, replaces_log }: &AdoptedPointer) {
        let range =
            PartitionRange { partition: commit.partition, offsets: commit.pointer.start..commit.pointer.end };
        self.partitions += 1;
        self.replaced.extend(replaces_log.then_some(range));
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
    // The state machine skips an entry whose partition has changed meanwhile, so search until nothing is left.
    for _ in 0..ATTEMPTS {
        let pointers = newer_pointers(context, cluster, options, on_progress).await?;
        if options.dry_run || (!options.accept_data_loss && pointers.iter().any(|entry| entry.replaces_log)) {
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
    let replaces_log = pointer.kind == TierKind::Tier
        && known.is_none_or(|known| known.end < pointer.end)
        && record
            .loss_events
            .iter()
            .any(|loss| loss.leader_epoch > manifest.id.epoch && may_lack_end(loss, &pointer));
    let commit = TierCommit {
        partition,
        leader_epoch: record.leader_epoch,
        base: known.map(|known| known.base()),
        pointer,
    };
    Ok(Some(AdoptedPointer { commit, replaces_log }))
}

/// Whether the log that an election chose may lack the pointer's last record. An empty log has the epoch -1.
fn may_lack_end(loss: &LossEvent, pointer: &TierPointer) -> bool {
    loss.log_end.is_none_or(|(epoch, end)| {
        end < pointer.end || (epoch >= LeaderEpoch(0) && Some(epoch) < pointer.last_epoch)
    })
}
