//! Finds damage that no commit would notice: a missing or truncated file of the current snapshot, or a [fork](super::fork) between two catalogs.
//!
//! A listing shows a thousand files in one request, but only selects the suspects. A file is missing if a read does not find its last
//! byte, and the table still has its snapshot afterwards, so neither a concurrent commit nor an expiry causes a report.

use std::collections::HashMap;
use std::time::Duration;

use cairn_objects::ErrorKind;

use super::catalog::{Catalog, RestCatalog};
use super::contents::Contents;
use super::error::Error;
use super::fork;
use super::metadata::{Metadata, Snapshot};
use super::staging::read_list;
use super::warehouse::Warehouse;

const PAUSE_MIN: Duration = Duration::from_secs(60);
const PAUSE_AFTER_ERROR_MIN: Duration = Duration::from_secs(10);
/// Bounds the average rate of requests, however large the table is.
const PAUSE_PER_REQUEST: Duration = Duration::from_secs(2);
const NAMES_PER_REQUEST: usize = 1000;
/// A metadata file of several MB counts as this many requests.
const REQUESTS_PER_VERSION: usize = 10;
/// Bounds the reads of files that the listing lacks. Most are newer than the listing, and the next audit covers them.
const PROBES_MAX: usize = 64;

/// The result of one check of a table's files.
#[derive(Debug)]
pub struct Audit {
    /// What is wrong with the table and how to repair it, if anything. After an error, that is unknown.
    pub damage: Result<Option<String>, Error>,
    /// How long the caller should wait before the next audit.
    pub pause: Duration,
}

impl Audit {
    /// Checks a table, and writes nothing. A table that does not exist has no damage. Nor has one in S3 Tables, which allows no listing.
    pub async fn run(warehouse: &Warehouse, catalog: Option<&RestCatalog>, target: &str) -> Self {
        let mut auditor = Auditor { warehouse, sizes: HashMap::new(), requests: 0, probes: 0 };
        let damage = Box::pin(auditor.find_damage(catalog, target)).await;
        let pause_min = damage.as_ref().map_or(PAUSE_AFTER_ERROR_MIN, |_| PAUSE_MIN);
        let requests = u32::try_from(auditor.requests + auditor.probes).unwrap_or(u32::MAX);
        Self { damage, pause: PAUSE_PER_REQUEST.saturating_mul(requests).max(pause_min) }
    }
}

struct Auditor<'a> {
    warehouse: &'a Warehouse,
    /// The listing of the table's directories.
    sizes: HashMap<String, u64>,
    requests: usize,
    probes: usize,
}

impl Auditor<'_> {
    async fn find_damage(
        &mut self,
        rest: Option<&RestCatalog>,
        target: &str,
    ) -> Result<Option<String>, Error> {
        if self.warehouse.is_managed() {
            return Ok(None);
        }
        let catalog = Catalog::open(self.warehouse, rest, target).await?;
        let Some(before) = catalog.peek().await? else { return Ok(None) };
        let contents = Contents::of(self.warehouse, &before)?;
        drop(before);
        for directory in &contents.directories {
            let objects = self.warehouse.store.list(directory).await?;
            self.requests += 1 + objects.len() / NAMES_PER_REQUEST;
            self.sizes.extend(objects.into_iter().map(|object| (object.name, object.size)));
        }
        // This version follows every commit that the listing shows, unless that belongs to a fork.
        let Some(metadata) = catalog.peek().await? else { return Ok(None) };
        // Without a catalog, each commit checks for a fork. A table that deletes no files may share them.
        if rest.is_some()
            && metadata.allows_deletion()
            && let Some(name) = self.find_fork(&contents, &metadata).await?
        {
            return Ok(Some(format!(
                "another catalog has committed {}, so the table has forked: drop that catalog's table without purging and delete \
                 the metadata files that it has written, or set gc.enabled to false in both tables",
                self.warehouse.location_of(&name)
            )));
        }
        let Some(snapshot) = metadata.current_snapshot() else { return Ok(None) };
        let Some(name) = self.find_missing(&contents, snapshot).await? else { return Ok(None) };
        if !catalog.peek().await?.is_some_and(|after| after.has_snapshot(snapshot.snapshot_id)) {
            return Err(Error::table("its snapshot has expired during the check"));
        }
        Ok(Some(format!(
            "the table has lost the file {} or its end, and possibly others, so queries fail: restore the files, or use another engine to roll \
             the table back to a snapshot without them or to remove them from the table",
            self.warehouse.location_of(&name)
        )))
    }

    /// Returns the first missing file. It starts with the oldest manifest, so that new files cannot use up the probes.
    async fn find_missing(
        &mut self,
        contents: &Contents<'_>,
        snapshot: &Snapshot,
    ) -> Result<Option<String>, Error> {
        if let Some(name) = contents.name_of(&snapshot.manifest_list)
            && self.is_missing(&name, 1).await?
        {
            return Ok(Some(name));
        }
        let mut manifests = read_list(self.warehouse, snapshot).await?;
        manifests.sort_by_key(|manifest| manifest.min_sequence_number);
        for manifest in &manifests {
            if let Some(name) = contents.name_of(&manifest.location)
                && self.is_missing(&name, manifest.length).await?
            {
                return Ok(Some(name));
            }
            self.requests += 1;
            for entry in contents.read_entries(manifest).await? {
                if entry.is_live && self.is_missing(&entry.name, entry.size).await? {
                    return Ok(Some(entry.name));
                }
            }
        }
        Ok(None)
    }

    /// Whether the file is gone, or shorter than the `size` that the table has recorded.
    async fn is_missing(&mut self, name: &str, size: i64) -> Result<bool, Error> {
        let size = size.max(1).cast_unsigned();
        if self.sizes.get(name).is_some_and(|listed| *listed >= size) || self.probes == PROBES_MAX {
            return Ok(false);
        }
        self.probes += 1;
        match self.warehouse.store.get_range(name, size - 1..size).await {
            Ok(_) => Ok(false),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Corrupt) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns a metadata file that another catalog has committed.
    async fn find_fork(
        &mut self,
        contents: &Contents<'_>,
        metadata: &Metadata,
    ) -> Result<Option<String>, Error> {
        let log: Vec<_> =
            metadata.earlier_files().filter_map(|location| contents.name_of(location)).collect();
        for suspect in fork::suspects(self.sizes.keys(), &log, !metadata.deletes_old_versions()) {
            let Some(child) = self.read_version(&suspect).await? else { continue };
            let parent = child.earlier_files().next_back().and_then(|location| contents.name_of(location));
            drop(child);
            if let Some(parent) = parent.filter(|parent| !log.contains(parent))
                && self.read_version(&parent).await?.is_some_and(|version| fork::diverges(metadata, &version))
            {
                return Ok(Some(parent));
            }
        }
        Ok(None)
    }

    /// Returns `None` for a file that is gone, or that a failed commit has left incomplete.
    async fn read_version(&mut self, name: &str) -> Result<Option<Metadata>, Error> {
        self.requests += REQUESTS_PER_VERSION;
        let content = self.warehouse.read_if_present(&self.warehouse.location_of(name)).await?;
        Ok(content.and_then(|content| Metadata::parse(&content).ok()))
    }
}
