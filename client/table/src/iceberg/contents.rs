//! Reads which files a manifest lists, and decides which files belong to a table.

use super::avro::Container;
use super::error::Error;
use super::manifest_list::ListedManifest;
use super::metadata::Metadata;
use super::warehouse::Warehouse;

/// The status of a manifest's entry for a file that a snapshot has removed.
const DELETED: i64 = 2;

/// A data file or a delete file in a manifest.
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) size: i64,
    pub(super) is_live: bool,
}

/// The files in a table's directories `data` and `metadata`. Any other file may belong to another table, even below this one's
/// location. Files are known by their names in the store, because engines spell locations differently.
pub(super) struct Contents<'a> {
    warehouse: &'a Warehouse,
    /// Each ends with a slash.
    pub(super) directories: [String; 2],
}

impl<'a> Contents<'a> {
    pub(super) fn of(warehouse: &'a Warehouse, metadata: &Metadata) -> Result<Self, Error> {
        let root = warehouse.name_of(&metadata.location)?;
        Ok(Self { warehouse, directories: ["data", "metadata"].map(|name| format!("{root}/{name}/")) })
    }

    /// Returns `None` outside the table's directories.
    pub(super) fn name_of(&self, location: &str) -> Option<String> {
        let name = self.warehouse.name_of(location).ok()?;
        self.directories.iter().any(|directory| name.starts_with(directory)).then_some(name)
    }

    /// Returns the entries for files in the table's directories. Fails if the manifest is incomplete.
    pub(super) async fn read_entries(&self, manifest: &ListedManifest) -> Result<Vec<Entry>, Error> {
        let corrupt = |problem| Error::corrupt(&manifest.location, problem);
        let content = self.warehouse.read(&manifest.location).await?;
        let mut entries = Vec::new();
        let mut live = 0_i64;
        let visited = Container::parse(&content).map_err(corrupt)?.for_each_of_large_file(|entry| {
            let location = entry.field(2).and_then(|file| file.bytes(100)).ok_or("an entry has no file")?;
            let size = entry.field(2).and_then(|file| file.long(104)).unwrap_or(0);
            let is_live = entry.long(0) != Some(DELETED);
            live += i64::from(is_live);
            entries.extend(self.name_of(&String::from_utf8_lossy(location)).map(|name| Entry {
                name,
                size,
                is_live,
            }));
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
