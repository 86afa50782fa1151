//! Takes the objects under this cluster's own id from another copy of its directories.
//!
//! A deposed cluster has run with the same leader epochs as the owner, so no broker can find where their logs diverge. It
//! therefore keeps each log that it has written to, and gives up what the owner uploaded there later.

use super::{
    accounting::{newest_upload, stored_partitions},
    ancestors::markers,
};
use crate::{
    context::Context,
    error::TierError,
    format::{Entry, Kind, Manifest},
    gate::claims::Chain,
    restore::{
        call::{ATTEMPTS, RestoreError, commit, if_intact, recheck_store, retry},
        catalog,
        inspect::{Inspection, list},
    },
};
use cairn_base::ids::{ClusterId, LeaderEpoch, TopicPartition};
use cairn_metadata::{AdoptedPointer, Command, OwnershipChange, TierKind, TierPointer, TieringChange};
use std::collections::BTreeSet;

/// How many claims an adoption skips. The previous owner cannot get there, even if the store is an old copy.
const CLAIM_GAP: u64 = 1 << 32;
/// How many leader epochs a takeover skips, for the elections of a previous owner that is still running.
const EPOCH_GAP: i32 = 1000;

/// Moves a deposed cluster to leader epochs that the owner has not used. It then counts as recovered.
pub(super) async fn begin(context: &Context, cluster: ClusterId) -> Result<(), RestoreError> {
    let mut highest = LeaderEpoch(0);
    for partition in stored_partitions(context, cluster).await? {
        let last = list(context, cluster, partition).await?.into_keys().next_back();
        highest = highest.max(last.map(|(id, _)| id.epoch).unwrap_or_default());
    }
    recheck_store(context).await?;
    let nonce = context.host.image().tiering.claim.map(|claim| claim.nonce);
    let leader_epoch = LeaderEpoch(highest.get().saturating_add(EPOCH_GAP));
    commit(context, OwnershipChange::TakeOver { nonce, leader_epoch }.into()).await?;
    if !context.host.image().tiering.is_recovered {
        return Err(RestoreError::Rejected("the ownership has just changed: repeat the command".into()));
    }
    Ok(())
}

/// Ends the store's chain with a claim of this cluster, which deposes every other copy.
pub(super) async fn claim(context: &Context, cluster: ClusterId) -> Result<(), RestoreError> {
    if context.host.image().tiering.store.is_none() {
        let missing = || TierError::MarkerMissing(format!("{cluster}/marker-ID"));
        let marker = markers(context, cluster).await?.pop().ok_or_else(missing)?;
        commit(context, Command::AlterTiering(TieringChange::SetStore(marker))).await?;
    }
    for attempt in 0..ATTEMPTS {
        let highest = retry(context, || context.gate.observe()).await?.highest;
        let image = context.host.image();
        let own = image.tiering.claim;
        // The recovered metadata shares its claim with the lost quorum, so the first attempt always makes a new one.
        let is_claimed = attempt > 0 && matches!(Chain::compare(own, highest), Chain::Current(_));
        if is_claimed || !image.tiering.is_recovered {
            return Ok(());
        }
        let last = highest.map(|claim| claim.number).max(own.map(|claim| claim.number)).unwrap_or(0);
        let next = context.new_claim(own, last.saturating_add(CLAIM_GAP));
        commit(context, OwnershipChange::Claim(next).into()).await?;
        if let Some(committed) = context.host.image().tiering.claim {
            retry(context, || context.gate.write_claim(cluster, committed)).await?;
        }
    }
    Err(RestoreError::Rejected("another adoption keeps claiming the store: repeat the command".into()))
}

/// Checks that the objects of this cluster's pointers still exist, unless they are `moving`. The owner has deleted the
/// manifests that it replaced, so this returns substitutes for them, cut from the newest manifests of `donors`.
pub(super) async fn lost_manifests(
    context: &Context,
    donors: &BTreeSet<ClusterId>,
    moving: &[AdoptedPointer],
    accept_data_loss: bool,
) -> Result<Vec<Manifest>, RestoreError> {
    let image = context.host.image();
    let moving: BTreeSet<_> = moving.iter().map(|entry| entry.commit.partition).collect();
    let mut substitutes = Vec::new();
    // The leader of a compacted log writes a lost backup again.
    let tiers =
        image.tiering.pointers.iter().filter(|(_, own)| own.kind == TierKind::Tier && !own.is_empty());
    for (partition, pointer) in tiers.map(|(partition, pointer)| (*partition, *pointer)).collect::<Vec<_>>() {
        let Some(id) = pointer.manifest.filter(|_| !moving.contains(&partition)) else { continue };
        let found = Inspection::of(context, partition, id, pointer.start..pointer.end).await?;
        let Some(damage) = found.damaged.first() else { continue };
        let is_deleted = found.manifest.is_none() && damage.is_missing;
        let substitute =
            if is_deleted { substitute(context, donors, partition, pointer).await? } else { None };
        if !accept_data_loss && substitute.as_ref().is_none_or(|manifest| manifest.start > pointer.start) {
            return Err(RestoreError::Rejected(format!(
                "{} is missing or corrupt, and the owner may have deleted its records: put it back, or preview an \
                 adoption without it with --force --accept-data-loss --dry-run",
                damage.object
            )));
        }
        substitutes.extend(substitute);
    }
    Ok(substitutes)
}

async fn substitute(
    context: &Context,
    donors: &BTreeSet<ClusterId>,
    partition: TopicPartition,
    pointer: TierPointer,
) -> Result<Option<Manifest>, TierError> {
    for &donor in donors {
        let newest = newest_upload(context, donor, partition).await?.and_then(|upload| upload.manifest);
        let Some(newest) = newest else { continue };
        let objects = if_intact(retry(context, || context.objects(&newest)).await)?;
        if let Some(manifest) = objects.and_then(|objects| cut(newest, objects, pointer)) {
            return Ok(Some(manifest));
        }
    }
    Ok(None)
}

/// Returns the manifest of `pointer`, if `later` extends it. `objects` are all of the later manifest's.
fn cut(mut later: Manifest, mut objects: Vec<Entry>, pointer: TierPointer) -> Option<Manifest> {
    later.id = pointer.manifest?;
    later.start = later.start.max(pointer.start);
    later.end = pointer.end;
    objects.retain(|object| object.end > later.start && object.end <= later.end);
    objects.last().filter(|last| last.id.epoch <= later.id.epoch)?;
    later.epochs.retain(|epoch| epoch.start < pointer.end);
    later.pages.clear();
    later.objects = objects;
    later.validate().is_ok().then_some(later)
}

/// Writes the substitutes. Then deletes the previous owner's later manifests and backups, which a restore would prefer to
/// this cluster's. The sweep deletes the rest.
pub(super) async fn discard_later_history(
    context: &Context,
    cluster: ClusterId,
    substitutes: &[Manifest],
) -> Result<(), TierError> {
    let store = &*context.gate.ungated;
    // Write the substitutes first: they are cut from the manifests that this deletes, so a retry could not rebuild them.
    for manifest in substitutes {
        for kind in [Kind::Spare, Kind::Manifest] {
            let name = kind.name(manifest.partition, manifest.id);
            retry(context, || context.create_verified_in(store, &name, vec![manifest.encode()])).await?;
        }
    }
    let mut later = Vec::new();
    for partition in stored_partitions(context, cluster).await? {
        let listing = list(context, cluster, partition).await?;
        let image = context.host.image();
        // Objects of a partition that the metadata lacks are only reported.
        let Some(record) = image.partition(partition) else { continue };
        let own = image.tiering.pointer(partition).and_then(|pointer| pointer.manifest);
        let manifests = listing.into_keys().filter(|(_, kind)| *kind == Kind::Manifest);
        let foreign = manifests.filter(|(id, _)| Some(*id) > own && id.epoch < record.leader_epoch);
        later.extend(foreign.map(|(id, kind)| kind.name(partition, id)));
    }
    let versions = catalog::versions(context, cluster).await?;
    let image = context.host.image();
    later.extend(versions.iter().filter(|found| found.index > image.index).map(|found| found.name(cluster)));
    for name in &later {
        // Another call may have finished the adoption, and the leaders then upload again.
        if context.host.image().tiering.is_recovered {
            retry(context, || store.delete(name)).await?;
        }
    }
    Ok(())
}
