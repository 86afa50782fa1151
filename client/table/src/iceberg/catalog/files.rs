//! A table without a catalog. A commit creates `metadata/vN.metadata.json`, and the highest `N` is current.
//!
//! Old versions are deleted, so a stalled worker can create one of them again. That is harmless only because a load takes the
//! highest version of a listing, and uses `version-hint.text` merely as a lower bound.

use bytes::Bytes;
use cairn_objects::{ErrorKind, Object};
use uuid::Uuid;

use super::{Listing, Version};
use crate::iceberg::change::Change;
use crate::iceberg::error::Error;
use crate::iceberg::metadata::Metadata;
use crate::iceberg::warehouse::Warehouse;
use crate::schema::Schema;

const SUFFIXES: [&str; 3] = ["metadata.json", "gz.metadata.json", "metadata.json.gz"];
/// How often one load corrects the hint. Only other writers can make a correction outdated, and they correct it too.
const HINT_WRITES_MAX: usize = 3;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MetadataFile {
    number: u64,
    /// The name in the store.
    name: String,
}

pub(super) struct FileCatalog {
    warehouse: Warehouse,
    /// The table's name in the store.
    root: String,
}

impl FileCatalog {
    pub(super) fn new(warehouse: &Warehouse, url: &str) -> Result<Self, Error> {
        let root = warehouse.name_of_url(url).ok_or_else(|| {
            Error::table(
                "the table is not below the worker's warehouse: start a worker whose --warehouse contains it",
            )
        })?;
        Ok(Self { warehouse: warehouse.clone(), root })
    }

    /// Also corrects the hint, which most readers trust.
    pub(super) async fn load(&self, listing: Listing) -> Result<Option<Version>, Error> {
        let directory = format!("{}/metadata", self.root);
        let mut objects = Vec::new();
        let mut files = Vec::new();
        // The listing after a write of the hint shows whether this worker stalled, and overwrote a later hint.
        for _ in 0..HINT_WRITES_MAX {
            let hint = self.read_hint().await?;
            objects = match listing {
                Listing::Everything => self.warehouse.store.list(&directory).await?,
                Listing::Versions => {
                    self.warehouse.store.list_after(&directory, &format!("{directory}/v")).await?
                }
            };
            files = metadata_files(&directory, &objects)?;
            let latest = files.last().map(|file| file.number);
            if hint > latest {
                return Err(Error::table(format!(
                    "{} names a version that does not exist: restore that metadata file, or delete the whole table",
                    self.hint_name()
                )));
            }
            let Some(number) = latest.filter(|_| hint != latest) else { break };
            self.warehouse.store.put(&self.hint_name(), vec![number.to_string().into()]).await?;
        }
        let Some(file) = files.last() else { return Ok(None) };
        let metadata = self.read(file).await?;
        // A commit to a copy would write to the original's location, and delete the original's files.
        if self.warehouse.name_of(&metadata.location)? != self.root {
            return Err(Error::table(format!(
                "the table was copied or moved from {:?}: move it back, or choose another destination",
                metadata.location
            )));
        }
        if listing == Listing::Everything {
            self.check_history(&metadata, &objects)?;
        }
        Ok(Some(Version { metadata, files }))
    }

    pub(super) async fn peek(&self) -> Result<Option<Metadata>, Error> {
        let directory = format!("{}/metadata", self.root);
        let objects = self.warehouse.store.list_after(&directory, &format!("{directory}/v")).await?;
        let Some(file) = metadata_files(&directory, &objects)?.pop() else { return Ok(None) };
        self.read(&file).await.map(Some)
    }

    async fn read(&self, file: &MetadataFile) -> Result<Metadata, Error> {
        let content = self.warehouse.store.get(&file.name).await?;
        Metadata::parse(&content).map_err(|problem| Error::corrupt(&file.name, problem))
    }

    /// A commit that races with the deletion of its table succeeds, and leaves metadata whose earlier files are gone. The check
    /// takes the previous snapshot, because a listing can miss the files of a concurrent commit.
    fn check_history(&self, metadata: &Metadata, objects: &[Object]) -> Result<(), Error> {
        let parent_id = metadata.current_snapshot().and_then(|current| current.parent_snapshot_id);
        let parent = metadata.snapshots.iter().find(|snapshot| Some(snapshot.snapshot_id) == parent_id);
        let Some(parent) = parent.filter(|parent| metadata.layout().is_own_list(&parent.manifest_list))
        else {
            return Ok(());
        };
        let name = self.warehouse.name_of(&parent.manifest_list)?;
        if objects.iter().any(|object| object.name == name) {
            return Ok(());
        }
        Err(Error::table(format!(
            "the table was partly deleted, and lacks {name}: restore its files, or delete the whole table"
        )))
    }

    pub(super) async fn create(&self, schema: &Schema, now_ms: i64) -> Result<(), Error> {
        let metadata = Metadata::new(self.warehouse.location_of(&self.root), schema, now_ms)?;
        self.create_version(1, &metadata).await
    }

    /// Creates a file twice. The contents differ, because a store that repeats a request takes equal bytes for its own write.
    pub(super) async fn check_atomic(&self) -> Result<(), Error> {
        let name = format!("{}/metadata/cairn-probe-{}", self.root, Uuid::new_v4());
        self.create_file(&name, Bytes::from_static(b"1")).await?;
        let is_replaced = self.create_file(&name, Bytes::from_static(b"2")).await?;
        // A file that remains is a harmless orphan.
        let _ = self.warehouse.store.delete(&name).await;
        if is_replaced {
            return Err(Error::store(
                "the store ignores conditional writes, so two workers could overwrite each other's commits: \
                 upgrade the store, or use a catalog",
            ));
        }
        Ok(())
    }

    pub(super) async fn submit(&self, base: &Version, change: &Change) -> Result<(), Error> {
        let file = current_file(base)?;
        let next = change.apply(&base.metadata, &self.warehouse.location_of(&file.name));
        self.create_version(file.number.saturating_add(1), &next).await
    }

    pub(super) async fn delete_old_versions(&self, version: &Version) -> Result<(), Error> {
        if !version.metadata.deletes_old_versions() {
            return Ok(());
        }
        let oldest_kept =
            current_file(version)?.number.saturating_sub(version.metadata.previous_versions() as u64);
        for file in &version.files {
            if file.number < oldest_kept {
                self.warehouse.store.delete(&file.name).await?;
            }
        }
        Ok(())
    }

    async fn create_version(&self, number: u64, metadata: &Metadata) -> Result<(), Error> {
        let content = serde_json::to_vec(metadata)
            .map_err(|error| Error::table(format!("cannot encode the table's metadata: {error}")))?;
        let name = format!("{}/metadata/v{number}.metadata.json", self.root);
        self.create_file(&name, content.into()).await.map(drop)
    }

    /// Returns whether the name was free.
    async fn create_file(&self, name: &str, content: Bytes) -> Result<bool, Error> {
        match self.warehouse.store.create_atomically(name, vec![content]).await {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::Exists => Ok(false),
            Err(error) if matches!(error.kind(), ErrorKind::Denied | ErrorKind::Rejected) => {
                Err(Error::store(format!(
                    "{error}; a table without a catalog needs conditional writes, or hard links in a folder"
                )))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn hint_name(&self) -> String {
        format!("{}/metadata/version-hint.text", self.root)
    }

    async fn read_hint(&self) -> Result<Option<u64>, Error> {
        match self.warehouse.store.get(&self.hint_name()).await {
            Ok(content) => Ok(String::from_utf8_lossy(&content).trim().parse().ok()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// Returns the metadata files among the objects of `directory`, in ascending order.
fn metadata_files(directory: &str, objects: &[Object]) -> Result<Vec<MetadataFile>, Error> {
    let file_of = |name: &str| {
        let (number, suffix) = name.strip_prefix(directory)?.strip_prefix("/v")?.split_once('.')?;
        let number = number.parse::<u64>().ok()?;
        SUFFIXES.contains(&suffix).then(|| MetadataFile { number, name: name.to_owned() })
    };
    let mut files: Vec<_> = objects.iter().filter_map(|object| file_of(&object.name)).collect();
    if files.is_empty() && objects.iter().any(|object| object.name.ends_with(".metadata.json")) {
        return Err(Error::table(
            "the destination holds a table of a catalog: name that catalog, or choose another destination",
        ));
    }
    // The two tables share files, so the expiry of either would delete files of the other.
    if let Some(object) = objects.iter().find(|object| is_version_of_catalog(&object.name)) {
        return Err(Error::table(format!(
            "a catalog has committed {}, so the table has forked: to continue the catalog's table, delete the definition and create \
             it with --catalog; to discard the catalog's changes, drop its table without purging, and delete the metadata files \
             with such names",
            object.name
        )));
    }
    files.sort();
    Ok(files)
}

/// Catalogs write `NUMBER-UUID.metadata.json`. Without a catalog, Iceberg Java writes the temporary file `UUID.metadata.json`.
fn is_version_of_catalog(name: &str) -> bool {
    let Some((stem, suffix)) = name.rsplit('/').next().and_then(|file| file.split_once('.')) else {
        return false;
    };
    SUFFIXES.contains(&suffix)
        && stem
            .split_once('-')
            .is_some_and(|(number, id)| number.parse::<u64>().is_ok() && Uuid::try_parse(id).is_ok())
}

fn current_file(version: &Version) -> Result<&MetadataFile, Error> {
    version.files.last().ok_or_else(|| Error::table("the table has no metadata file"))
}
