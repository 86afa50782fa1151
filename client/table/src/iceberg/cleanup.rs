//! Deletes the files that only expired snapshots used. No other engine's expiry can find them afterwards, so these include the data
//! files that a `DELETE`, a compaction or a rollback has removed.
//!
//! A snapshot has only what its parent has or what it adds. So the cleanup need not read every retained snapshot:
//!
//! * A manifest is unused if the snapshot that added it is gone, and no *root* lists it. A root is a retained snapshot whose parent
//!   is not retained. A table usually has one.
//! * An append keeps all data files of its parent, so a history of appends needs no manifest to be read.
//! * Any other data file is unused if no [witness](Cleanup::witnesses) has it.
//!
//! The cleanup deletes nothing outside the table's location, and nothing at all if it cannot read one of those files completely.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};

use futures_util::future::try_join_all;

use super::avro::Container;
use super::error::Error;
use super::manifest_list::ListedManifest;
use super::metadata::{CHERRY_PICKED_FROM, Metadata, Snapshot};
use super::staging::read_list;
use super::warehouse::Warehouse;

/// All tables share the store's connections.
const CONCURRENT_REQUESTS: usize = 8;
/// The status of a manifest's entry for a file that a snapshot has removed.
const DELETED: i64 = 2;

/// `metadata` is the table after the commit that was to remove `expired`. A catalog may have kept them.
pub(super) async fn delete_expired(
    warehouse: &Warehouse,
    metadata: &Metadata,
    expired: &[Snapshot],
) -> Result<(), Error> {
    if warehouse.is_managed() {
        return Ok(());
    }
    let is_kept = |list: &str| metadata.snapshots.iter().any(|other| other.manifest_list == list);
    let cleanup = Cleanup {
        warehouse,
        metadata,
        prefix: format!("{}/", warehouse.name_of(&metadata.location)?),
        expired: expired.iter().filter(|snapshot| !is_kept(&snapshot.manifest_list)).collect(),
        retained: metadata.snapshots.iter().map(|snapshot| snapshot.snapshot_id).collect(),
    };
    for chunk in cleanup.unused_names().await?.chunks(CONCURRENT_REQUESTS) {
        let deletions: Vec<_> = chunk.iter().map(|name| warehouse.store.delete(name)).collect();
        try_join_all(deletions).await?;
    }
    Ok(())
}

/// Compares files by their names in the store, because engines spell locations differently.
struct Cleanup<'a> {
    warehouse: &'a Warehouse,
    metadata: &'a Metadata,
    /// Starts every name below the table's location.
    prefix: String,
    expired: Vec<&'a Snapshot>,
    retained: HashSet<i64>,
}

/// A data file or a delete file in a manifest.
struct Entry {
    name: String,
    is_live: bool,
}

impl Cleanup<'_> {
    /// Returns `None` outside the table's location.
    fn name_of(&self, location: &str) -> Option<String> {
        self.warehouse.name_of(location).ok().filter(|name| name.starts_with(&self.prefix))
    }

    async fn unused_names(&self) -> Result<Vec<String>, Error> {
        let mut manifests = BTreeSet::new();
        // The manifests whose files may be unused if the manifest is, and those that record a removal.
        let mut replaced = BTreeMap::new();
        let mut removals = BTreeMap::new();
        for snapshot in &self.expired {
            let keeps_files = self.is_followed_by_append(snapshot);
            for manifest in read_list(self.warehouse, snapshot).await? {
                let Some(name) = self.name_of(&manifest.location) else { continue };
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
        for root in newest_first(self.metadata, |snapshot| self.is_root(snapshot)) {
            if manifests.is_empty() {
                break;
            }
            for manifest in read_list(self.warehouse, root).await? {
                if let Some(name) = self.name_of(&manifest.location) {
                    manifests.remove(&name);
                    replaced.remove(&name);
                }
            }
        }
        replaced.append(&mut removals);
        let candidates: Vec<_> = replaced.into_values().collect();
        let files = self.unused_files(&candidates).await?;
        let lists = self.expired.iter().filter_map(|snapshot| self.name_of(&snapshot.manifest_list));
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
        for witness in self.witnesses() {
            let mut unseen = read_list(self.warehouse, witness).await?;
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

    /// Returns the retained snapshots through which a file of an expired one can still be in use: the roots, older snapshots and
    /// cherry-picks. An engine can also add a removed file again, so the tags and the heads of the branches count too.
    fn witnesses(&self) -> Vec<&Snapshot> {
        let newest_expired = self.expired.iter().map(|snapshot| snapshot.sequence_number).max();
        let named = self.metadata.named_ids();
        newest_first(self.metadata, |snapshot| {
            self.is_root(snapshot)
                || Some(snapshot.sequence_number) <= newest_expired
                || named.contains(&snapshot.snapshot_id)
                || snapshot.summary.get(CHERRY_PICKED_FROM).is_some()
        })
    }

    fn is_root(&self, snapshot: &Snapshot) -> bool {
        snapshot.parent_snapshot_id.is_none_or(|id| !self.retained.contains(&id))
    }

    fn is_followed_by_append(&self, parent: &Snapshot) -> bool {
        self.expired.iter().copied().chain(&self.metadata.snapshots).any(|child| {
            child.parent_snapshot_id == Some(parent.snapshot_id)
                && child.summary.get("operation").is_some_and(|operation| operation == "append")
        })
    }

    async fn for_each_entry(
        &self,
        manifests: &[ListedManifest],
        mut visit: impl FnMut(Entry),
    ) -> Result<(), Error> {
        for chunk in manifests.chunks(CONCURRENT_REQUESTS) {
            let reads: Vec<_> = chunk.iter().map(|manifest| self.read_entries(manifest)).collect();
            try_join_all(reads).await?.into_iter().flatten().for_each(&mut visit);
        }
        Ok(())
    }

    async fn read_entries(&self, manifest: &ListedManifest) -> Result<Vec<Entry>, Error> {
        let corrupt = |problem| Error::corrupt(&manifest.location, problem);
        let content = self.warehouse.read(&manifest.location).await?;
        let mut entries = Vec::new();
        let mut live = 0_i64;
        let visited = Container::parse(&content).map_err(corrupt)?.for_each_of_large_file(|entry| {
            let location = entry.field(2).and_then(|file| file.bytes(100)).ok_or("an entry has no file")?;
            let is_live = entry.long(0) != Some(DELETED);
            live += i64::from(is_live);
            entries
                .extend(self.name_of(&String::from_utf8_lossy(location)).map(|name| Entry { name, is_live }));
            Ok(())
        });
        visited.map_err(corrupt)?;
        // A file that ends between two blocks is valid Avro.
        if live < manifest.files.added.saturating_add(manifest.files.existing) {
            return Err(corrupt("it has fewer entries than its manifest list records"));
        }
        Ok(entries)
    }
}

/// The newest snapshot usually has every candidate, which saves reading the others.
fn newest_first(metadata: &Metadata, is_selected: impl Fn(&Snapshot) -> bool) -> Vec<&Snapshot> {
    let mut selected: Vec<_> = metadata.snapshots.iter().filter(|snapshot| is_selected(snapshot)).collect();
    selected.sort_by_key(|snapshot| Reverse(snapshot.sequence_number));
    selected
}
