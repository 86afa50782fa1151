//! The other clusters that an adoption affects: it checks that they no longer need the objects, and fences them.

use crate::{
    context::{Context, MARKER_STAND_IN},
    error::TierError,
    format::{marker_content, marker_name},
    gate::{fence_content, parse_fence},
    restore::{
        call::{RestoreError, get, retry},
        catalog::{self, Version},
        heartbeat,
    },
};
use cairn_base::ids::{ClusterId, StoreId};
use cairn_metadata::TieringState;
use std::collections::BTreeSet;

/// Returns the ids of a cluster's markers. An earlier release does not name its marker in the heartbeat, and only a
/// listing of all the cluster's objects then finds it.
pub(super) async fn markers(context: &Context, cluster: ClusterId) -> Result<Vec<StoreId>, TierError> {
    if let Some(marker) = heartbeat::read(context, cluster).await?.and_then(|(_, heartbeat)| heartbeat.marker)
        && get(context, &marker_name(cluster, marker)).await?.is_some()
    {
        return Ok(vec![marker]);
    }
    let root = cluster.to_string();
    let objects = retry(context, || context.store.list(&root)).await?;
    let parse = |name: &str| name.strip_prefix(&root)?.strip_prefix("/marker-")?.parse().ok().map(StoreId);
    let names = objects.iter().map(|object| object.name.trim_end_matches(MARKER_STAND_IN));
    let mut markers: Vec<_> = names.filter_map(parse).collect();
    markers.dedup();
    Ok(markers)
}

async fn adopter_in(context: &Context, marker: &str) -> Result<Option<ClusterId>, TierError> {
    Ok(get(context, marker).await?.and_then(|content| parse_fence(&content)))
}

/// Fences each adopted cluster whose marker is unchanged.
pub(crate) async fn fence_adopted(context: &Context) -> Result<(), TierError> {
    let image = context.host.image();
    let cluster = image.cluster.ok_or(TierError::NoStore)?;
    for &source in &image.tiering.adopted {
        for marker in markers(context, source).await? {
            let name = marker_name(source, marker);
            if get(context, &name).await?.is_some_and(|content| content == marker_content(marker)) {
                context.gate.admit_deletion().await?;
                context.put_marker(&name, &fence_content(cluster)).await?;
            }
        }
    }
    Ok(())
}

/// The clusters that lose objects to an adoption.
#[derive(Default)]
pub(super) struct Ancestors {
    /// The ancestors that still own their objects.
    pub(super) owners: Vec<ClusterId>,
    /// Clusters outside this one's lineage that have adopted its objects or an ancestor's.
    pub(super) rivals: BTreeSet<ClusterId>,
    /// The markers to fence. Those of the rivals come first, because only the others name the rivals.
    markers: Vec<String>,
}

impl Ancestors {
    pub(super) async fn find(
        context: &Context,
        cluster: ClusterId,
        tiering: &TieringState,
    ) -> Result<Self, TierError> {
        let lineage = &tiering.borrowed | &tiering.adopted;
        let is_rival = |adopter: &ClusterId| *adopter != cluster && !lineage.contains(adopter);
        let mut found = Self::default();
        if let Some(marker) = tiering.store {
            found.rivals.extend(adopter_in(context, &marker_name(cluster, marker)).await?.filter(is_rival));
        }
        for &ancestor in &lineage {
            let mut is_owner = tiering.borrowed.contains(&ancestor);
            for marker in markers(context, ancestor).await? {
                let name = marker_name(ancestor, marker);
                let adopter = adopter_in(context, &name).await?;
                // The cluster that fenced it has accounted for its uploads.
                is_owner &= adopter.as_ref().is_none_or(is_rival);
                found.rivals.extend(adopter.filter(is_rival));
                found.markers.push(name);
            }
            found.owners.extend(is_owner.then_some(ancestor));
        }
        for &rival in &found.rivals {
            let names = markers(context, rival).await?.into_iter().map(|marker| marker_name(rival, marker));
            found.markers.splice(..0, names);
        }
        Ok(found)
    }

    /// Fails if another cluster has adopted the objects, or an ancestor has changed since it was restored.
    pub(super) async fn check_unchanged(
        &self,
        context: &Context,
        tiering: &TieringState,
    ) -> Result<(), RestoreError> {
        if let Some(rival) = self.rivals.first() {
            return Err(RestoreError::Rejected(format!(
                "cluster {rival} has adopted these objects: restore that cluster instead, or take them from it with --force"
            )));
        }
        for &ancestor in &self.owners {
            let newest = catalog::newest(context, ancestor).await?.0.map(|stored| stored.version);
            if newest > restored_version(context, tiering, ancestor).await? {
                return Err(RestoreError::Rejected(format!(
                    "cluster {ancestor} has changed since this restore, and adoption would delete its later records: \
                     restore it into a new cluster, or list them with --force --dry-run and give them up with --force"
                )));
            }
        }
        Ok(())
    }

    /// Makes all these clusters read-only, and lifts a fence of this cluster.
    pub(super) async fn fence(&self, context: &Context, cluster: ClusterId) -> Result<(), TierError> {
        let fences = self.markers.iter().map(|name| (name.clone(), fence_content(cluster)));
        let own = context.host.image().tiering.store.filter(|_| context.gate.is_adopted());
        let own = own.map(|marker| (marker_name(cluster, marker), marker_content(marker)));
        for (name, content) in fences.chain(own).collect::<Vec<_>>() {
            retry(context, || context.put_marker(&name, &content)).await?;
        }
        Ok(())
    }
}

/// Returns the backup of `ancestor` that this cluster descends from. Each restored cluster keeps a copy of its source's.
async fn restored_version(
    context: &Context,
    tiering: &TieringState,
    ancestor: ClusterId,
) -> Result<Option<Version>, RestoreError> {
    if let Some(restore) = tiering.restore.as_ref().filter(|restore| restore.source == ancestor) {
        return Ok(Version::parse(&restore.backup));
    }
    let mut version = None;
    for &child in &tiering.borrowed {
        let prefix = catalog::prefix(child);
        let objects = retry(context, || context.store.list(&prefix)).await?;
        for object in objects.iter().filter(|object| object.name.ends_with(".source")) {
            let stored = catalog::load(context, ancestor, &object.name).await?;
            version = version.max(stored.ok().map(|stored| stored.version));
        }
    }
    Ok(version)
}
