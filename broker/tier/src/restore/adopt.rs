//! Makes a restored, recovered or deposed cluster the owner of its objects. It accounts for all uploads, fences every
//! other cluster that could change the objects, and only then commits the adoption.
//!
//! A recovery may have moved pointers back, so they first move to the newest manifests. Otherwise the sweep would delete
//! records that no broker has any more.

mod accounting;
mod ancestors;
mod pointers;
mod takeover;

use super::{
    call::{
        ATTEMPTS, OnProgress, PARTITIONS_PER_COMMAND, PartitionRange, RestoreError, check_store, commit,
        recheck_store,
    },
    heartbeat,
};
use crate::{context::Context, error::TierError, status::Ownership};
use accounting::Abandoned;
use ancestors::Ancestors;
pub(crate) use ancestors::fence_adopted;
use cairn_base::ids::ClusterId;
use cairn_metadata::{AdoptedPointer, Command, TierCommit, TieringChange, TieringState};
use futures_util::FutureExt;
use std::cmp::Reverse;

/// How to adopt.
#[derive(Clone, Copy, Debug, Default)]
pub struct AdoptOptions {
    /// Only report what would change.
    pub dry_run: bool,
    /// Skip the checks that no other cluster needs the objects, and give up the later uploads of ancestors.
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
    /// The uploaded ranges that replace recovered logs. A tiered log loses what was written to it since the recovery.
    pub replaced: Vec<PartitionRange>,
    /// The uploads that only a restore can bring back, with their topics' names: those of partitions that this cluster lacks
    /// or does not tier, later group offsets, backups of logs with new records, and later uploads of an ancestor or of the
    /// previous owner.
    pub abandoned: Vec<(String, PartitionRange)>,
}

impl Adopted {
    fn add(&mut self, AdoptedPointer { commit, replaces_log }: &AdoptedPointer) {
        let range =
            PartitionRange { partition: commit.partition, offsets: commit.pointer.start..commit.pointer.end };
        self.partitions += 1;
        self.replaced.extend(replaces_log.then_some(range));
    }

    /// Adds uploads, and keeps the one with the highest end for each partition.
    fn abandon(&mut self, uploads: Abandoned) {
        self.abandoned.extend(uploads);
        self.abandoned.sort_by_key(|(_, range)| (range.partition, Reverse(range.offsets.end)));
        self.abandoned.dedup_by_key(|(_, range)| range.partition);
        self.abandoned.sort_by_cached_key(|(name, range)| (name.clone(), range.partition));
    }
}

/// One call, after its checks.
struct Adoption<'a> {
    context: &'a Context,
    cluster: ClusterId,
    options: AdoptOptions,
    on_progress: OnProgress<'a>,
    ancestors: Ancestors,
    /// Whether another cluster owns the objects under this cluster's id, and the metadata was not recovered.
    is_deposed: bool,
}

pub(crate) async fn adopt(
    context: &Context,
    options: AdoptOptions,
    on_progress: OnProgress<'_>,
) -> Result<Adopted, RestoreError> {
    let (cluster, is_deposed) = check_ownership(context, options).await?;
    let tiering = context.host.image().tiering.clone();
    if let Some(restore) = tiering.restore.as_ref().filter(|restore| !restore.is_finished()) {
        return Err(RestoreError::Rejected(format!(
            "the restore has not finished: resume it with cairn cluster restore --from {}",
            restore.source
        )));
    }
    // A cluster that has adopted before repeats its fences, which a release without them has not written.
    let is_repeated = !tiering.needs_adoption() && !is_deposed;
    if is_repeated && tiering.adopted.is_empty() {
        return Ok(Adopted { applied: true, ..Adopted::default() });
    }
    let takes_own_prefix = is_deposed || tiering.is_recovered;
    let ancestors = Ancestors::find(context, cluster, &tiering).boxed().await?;
    if !options.force {
        check_none_running(context, cluster, takes_own_prefix, &tiering, on_progress).await?;
        ancestors.check_unchanged(context, &tiering).await?;
    }
    let mut adopted = Adopted::default();
    for &ancestor in &ancestors.owners {
        adopted.abandon(accounting::of_ancestor(context, ancestor).boxed().await?);
    }
    let mut has_consent = adopted.abandoned.is_empty() || options.force || options.accept_data_loss;
    for &rival in &ancestors.rivals {
        // Taking the objects needs `force` anyway, so that is no consent to losing these.
        let uploads = accounting::of_rival(context, rival).boxed().await?;
        has_consent &= uploads.is_empty() || options.accept_data_loss;
        adopted.abandon(uploads);
    }
    let may_apply = has_consent && !options.dry_run;
    if takes_own_prefix {
        let adoption = Adoption { context, cluster, options, on_progress, ancestors, is_deposed };
        return adoption.take_own_prefix(adopted, may_apply).boxed().await;
    }
    recheck_store(context).await?;
    if may_apply {
        // Fence first, or an unfenced source could still delete objects that this cluster has adopted.
        ancestors.fence(context, cluster).await?;
        finish(context).await?;
    }
    Ok(Adopted { applied: may_apply || is_repeated, ..adopted })
}

/// Returns the cluster's id, and whether it is deposed.
async fn check_ownership(
    context: &Context,
    options: AdoptOptions,
) -> Result<(ClusterId, bool), RestoreError> {
    // A copy from before the cluster had a store knows no marker.
    let lacks_marker = context.host.image().tiering.store.is_none()
        && matches!(context.gate.ownership(), Ownership::NotOwner(_));
    if !lacks_marker {
        check_store(context).await?;
    }
    let ownership = context.gate.wait().await;
    let image = context.host.image();
    let cluster = image.cluster.ok_or(TierError::NoStore)?;
    match ownership {
        _ if image.tiering.is_recovered => Ok((cluster, false)),
        Ownership::Owner => Ok((cluster, false)),
        Ownership::NotOwner(_) if options.force => Ok((cluster, true)),
        Ownership::NotOwner(reason) => Err(RestoreError::Rejected(format!(
            "{reason}. If the owner is permanently gone and this cluster replaces it, list what it would lose with \
             --force --dry-run, and take the objects with --force. A test copy needs no adoption"
        ))),
        other => Err(TierError::from(other).into()),
    }
}

async fn check_none_running(
    context: &Context,
    cluster: ClusterId,
    takes_own_prefix: bool,
    tiering: &TieringState,
    on_progress: OnProgress<'_>,
) -> Result<(), RestoreError> {
    // A recovered cluster writes no heartbeat, so one under its id comes from the cluster that it is a copy of.
    let mut writers = tiering.borrowed.clone();
    writers.extend(takes_own_prefix.then_some(cluster));
    let except = (!takes_own_prefix).then_some(cluster);
    match heartbeat::find_running(context, &writers, except, on_progress).await? {
        Some(running) => Err(RestoreError::Rejected(format!(
            "another cluster, with the id {running}, is still running and uses these objects: stop it permanently first. \
             A rehearsal needs no adoption"
        ))),
        None => Ok(()),
    }
}

async fn finish(context: &Context) -> Result<(), RestoreError> {
    // An empty listing proves nothing if the store was unmounted meanwhile.
    check_store(context).await?;
    Ok(commit(context, Command::AlterTiering(TieringChange::Adopt)).await?)
}

impl Adoption<'_> {
    /// Adopts after a recovery or a deposition. The previous owner may upload until it is fenced, and the state machine
    /// skips an entry whose partition has changed meanwhile, so this searches until nothing is left.
    async fn take_own_prefix(&self, mut adopted: Adopted, may_apply: bool) -> Result<Adopted, RestoreError> {
        let Self { context, cluster, options, on_progress, .. } = *self;
        let keeps_logs = self.is_deposed || context.host.image().tiering.was_deposed;
        let mut donors = self.ancestors.rivals.clone();
        donors.insert(cluster);
        for attempt in 0..ATTEMPTS {
            let mut lost = accounting::of_own_prefix(context, cluster, keeps_logs).boxed().await?;
            let pointers = pointers::newer(context, cluster, options, keeps_logs, &mut lost, on_progress)
                .boxed()
                .await?;
            let mut substitutes = Vec::new();
            if keeps_logs {
                substitutes =
                    takeover::lost_manifests(context, &donors, &pointers, options.accept_data_loss).await?;
            }
            recheck_store(context).await?;
            let loses_records = !lost.is_empty() || pointers.iter().any(|entry| entry.replaces_log);
            adopted.abandon(lost);
            if !may_apply || (loses_records && !options.accept_data_loss) {
                pointers.iter().for_each(|entry| adopted.add(entry));
                return Ok(adopted);
            }
            if attempt == 0 {
                self.fence(keeps_logs).await?;
            } else if pointers.is_empty() {
                if keeps_logs {
                    // Before `finish`, which lets the leaders upload again. A restore would prefer the old
                    // owner's manifests and backups to this cluster's.
                    takeover::discard_later_history(context, cluster, &substitutes).await?;
                }
                finish(context).await?;
                return Ok(Adopted { applied: true, ..adopted });
            }
            move_pointers(context, &pointers, &mut adopted).await?;
        }
        Err(RestoreError::Rejected(
            "some pointers cannot be moved: retry once the leaders are stable. If this cluster was recovered before, \
             recover it again with a higher --generation"
                .into(),
        ))
    }

    async fn fence(&self, keeps_logs: bool) -> Result<(), RestoreError> {
        let Self { context, cluster, .. } = *self;
        // `begin` comes first, because `claim` does nothing until the cluster counts as recovered.
        if self.is_deposed {
            takeover::begin(context, cluster).await?;
        }
        takeover::claim(context, cluster).await?;
        self.ancestors.fence(context, cluster).await?;
        if keeps_logs {
            // A running owner reads the claim within one interval, and its later history must be complete by then.
            context.host.sleep(2 * context.options.claim_interval).await;
        }
        Ok(())
    }
}

async fn move_pointers(
    context: &Context,
    pointers: &[AdoptedPointer],
    adopted: &mut Adopted,
) -> Result<(), RestoreError> {
    for entries in pointers.chunks(PARTITIONS_PER_COMMAND) {
        commit(context, Command::AlterTiering(TieringChange::AdoptPointers(entries.to_vec()))).await?;
    }
    let image = context.host.image();
    let has_applied = |commit: &TierCommit| {
        image.tiering.pointer(commit.partition).is_some_and(|now| now.manifest == commit.pointer.manifest)
    };
    pointers.iter().filter(|entry| has_applied(&entry.commit)).for_each(|entry| adopted.add(entry));
    Ok(())
}
