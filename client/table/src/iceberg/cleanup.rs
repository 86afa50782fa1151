//! Deletes the files that only expired snapshots used. No other engine's expiry can find them afterwards, so these include the data
//! files that a `DELETE`, a compaction or a rollback has removed.
//!
//! A snapshot has only what its parent has or what it adds. So the cleanup need not read every retained snapshot:
//!
//! * A manifest is unused if the snapshot that added it is gone, and no *root*, tag or head of a branch lists it. A root is a
//!   retained snapshot whose parent is not retained. A table usually has one.
//! * An append keeps all data files of its parent, so a history of appends needs no manifest to be read.
//! * Any other data file is unused if no *witness* has it. A witness is a retained snapshot that no retained append follows. Each
//!   other one passes all its files on to a witness, so this also covers a file that an engine has removed and added again.
//!
//! The proof is the table as loaded after the commit. A later commit of another engine builds on a snapshot that is still in it.
//! The cleanup deletes only the table's own [`Contents`], and nothing at all if it cannot read one of those files completely.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};

use futures_util::future::try_join_all;

use super::contents::{Contents, Entry};
use super::error::Error;
use super::expiry;
use super::manifest_list::ListedManifest;
use super::metadata::{Metadata, Snapshot};
use super::staging::read_list;
use super::warehouse::Warehouse;

/// All tables share the store's connections.
const CONCURRENT_REQUESTS: usize = 8;

/// `metadata` is the table after the commit that was to remove `expired`. A catalog may have kept them.
pub(super) async fn delete_expired(
    warehouse: &Warehouse,
    metadata: &Metadata,
    expired: &[Snapshot],
) -> Result<(), Error> {
    // A catalog cannot assert a property, so another engine may have disabled the expiry during the commit.
    if warehouse.is_managed() || expired.is_empty() || !expiry::is_enabled(metadata) {
        return Ok(());
    }
    let is_kept = |list: &str| metadata.snapshots.iter().any(|other| other.manifest_list == list);
    let cleanup = Cleanup {
        warehouse,
        metadata,
        contents: Contents::of(warehouse, metadata)?,
        expired: expired.iter().filter(|snapshot| !is_kept(&snapshot.manifest_list)).collect(),
        retained: metadata.snapshots.iter().map(|snapshot| snapshot.snapshot_id).collect(),
    };
    for chunk in cleanup.unused_names().await?.chunks(CONCURRENT_REQUESTS) {
        let deletions: Vec<_> = chunk.iter().map(|name| warehouse.store.delete(name)).collect();
        try_join_all(deletions).await?;
    }
    Ok(())
}

struct Cleanup<'a> {
    warehouse: &'a Warehouse,
    metadata: &'a Metadata,
    contents: Contents<'a>,
    expired: Vec<&'a Snapshot>,
    retained: HashSet<i64>,
}

impl Cleanup<'_> {
    async fn unused_names(&self) -> Result<Vec<String>, Error> {
        let mut manifests = BTreeSet::new();
        // The manifests whose files may be unused if the manifest is, and those that record a removal.
        let mut replaced = BTreeMap::new();
        let mut removals = BTreeMap::new();
        let appended_to =
            self.parents_of_appends(self.expired.iter().copied().chain(&self.metadata.snapshots));
        for snapshot in &self.expired {
            let keeps_files = appended_to.contains(&snapshot.snapshot_id);
            for manifest in read_list(self.warehouse, snapshot).await? {
                let Some(name) = self.contents.name_of(&manifest.location) else { continue };
                if self.retained.contains(&manifest.added_snapshot_id) {
                    continue;
                }
                manifests.insert(name.clone());
                if manifest.added_snapshot_id == snapshot.snapshot_id && manifest.files.deleted > 0 {
                    removals.insert(name, manifest);
                } else if !keeps_files {
                    replaced.insert(name, manifest);
                }
            }
        }
        let named = self.metadata.named_ids();
        let is_user = |snapshot: &Snapshot| self.is_root(snapshot) || named.contains(&snapshot.snapshot_id);
        for user in newest_first(self.metadata, is_user) {
            if manifests.is_empty() {
                break;
            }
            for manifest in read_list(self.warehouse, user).await? {
                if let Some(name) = self.contents.name_of(&manifest.location) {
                    manifests.remove(&name);
                    replaced.remove(&name);
                }
            }
        }
        replaced.append(&mut removals);
        let candidates: Vec<_> = replaced.into_values().collect();
        let files = self.unused_files(&candidates).await?;
        let lists = self.expired.iter().filter_map(|snapshot| self.contents.name_of(&snapshot.manifest_list));
        Ok(files.into_iter().chain(manifests).chain(lists).collect())
    }

    /// Returns the files of `manifests` that no retained snapshot has.
    async fn unused_files(&self, manifests: &[ListedManifest]) -> Result<BTreeSet<String>, Error> {
        let mut files = BTreeSet::new();
        self.for_each_entry(manifests, |entry| {
            files.insert(entry.name);
        })
        .await?;
        if files.is_empty() {
            return Ok(files);
        }
        let mut seen = HashSet::new();
        let appended_to = self.parents_of_appends(self.metadata.snapshots.iter());
        let witnesses = newest_first(self.metadata, |snapshot| !appended_to.contains(&snapshot.snapshot_id));
        for chunk in witnesses.chunks(CONCURRENT_REQUESTS) {
            let reads: Vec<_> = chunk.iter().map(|witness| read_list(self.warehouse, witness)).collect();
            let mut unseen = try_join_all(reads).await?.concat();
            unseen.retain(|manifest| seen.insert(manifest.location.clone()));
            self.for_each_entry(&unseen, |entry| {
                if entry.is_live {
                    files.remove(&entry.name);
                }
            })
            .await?;
            if files.is_empty() {
                break;
            }
        }
        Ok(files)
    }

    fn is_root(&self, snapshot: &Snapshot) -> bool {
        snapshot.parent_snapshot_id.is_none_or(|id| !self.retained.contains(&id))
    }

    /// Workers only append, so their thousands of summaries need no parsing.
    fn parents_of_appends<'s>(&self, snapshots: impl Iterator<Item = &'s Snapshot>) -> HashSet<i64> {
        let appends = snapshots.filter(|snapshot| {
            self.metadata.layout().is_own_list(&snapshot.manifest_list)
                || snapshot.summary.get("operation").is_some_and(|operation| operation == "append")
        });
        appends.filter_map(|append| append.parent_snapshot_id).collect()
    }

    async fn for_each_entry(
        &self,
        manifests: &[ListedManifest],
        mut visit: impl FnMut(Entry),
    ) -> Result<(), Error> {
        for chunk in manifests.chunks(CONCURRENT_REQUESTS) {
            let reads: Vec<_> = chunk.iter().map(|manifest| self.contents.read_entries(manifest)).collect();
            try_join_all(reads).await?.into_iter().flatten().for_each(&mut visit);
        }
        Ok(())
    }
}

/// The newest snapshot usually has every candidate, which saves reading the others.
fn newest_first(metadata: &Metadata, is_selected: impl Fn(&Snapshot) -> bool) -> Vec<&Snapshot> {
    let mut selected: Vec<_> = metadata.snapshots.iter().filter(|snapshot| is_selected(snapshot)).collect();
    selected.sort_by_key(|snapshot| Reverse(snapshot.sequence_number));
    selected
}
