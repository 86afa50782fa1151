//! Names the files that a worker writes, and recognizes them. A worker merges only manifests with such names.

use uuid::Uuid;

/// Starts the UUID in a name. SeaweedFS accepts only the conventional names, and no random UUID has the version 8.
const MARK: &str = "ca19ca19-ca19-8ca1-";
/// Replaces [`MARK`] in new manifests. Workers of feature level 4 would drop their partitions in a merge, and ignore this mark.
const MANIFEST_MARK: &str = "ca19ca19-ca19-8ca2-";

fn marked_uuid(mark: &str) -> String {
    let (high, low) = Uuid::new_v4().as_u64_pair();
    format!("{mark}{:04x}-{:012x}", low >> 48, (high ^ low) & 0xffff_ffff_ffff)
}

/// The files below a table's location.
#[derive(Clone, Copy)]
pub(super) struct Layout<'a>(&'a str);

impl<'a> Layout<'a> {
    pub(super) fn new(table_location: &'a str) -> Self {
        Self(table_location.trim_end_matches('/'))
    }

    pub(super) fn data_file(self, commit: Uuid, index: usize) -> String {
        format!("{}/data/cairn-{commit}-{index}.parquet", self.0)
    }

    /// Returns an unused location for a manifest whose data files have this schema.
    pub(super) fn new_manifest(self, schema_id: i32) -> String {
        format!("{}/metadata/{}-m{schema_id}.avro", self.0, marked_uuid(MANIFEST_MARK))
    }

    /// Returns an unused location for the manifest list of a snapshot.
    pub(super) fn new_manifest_list(self, snapshot_id: i64) -> String {
        format!("{}/metadata/snap-{snapshot_id}-0-{}.avro", self.0, marked_uuid(MARK))
    }

    /// Returns the schema id of a manifest that a worker wrote, and `None` for any other file.
    pub(super) fn own_manifest_schema(self, location: &str) -> Option<i32> {
        let name = location.strip_prefix(self.0)?.strip_prefix("/metadata/")?;
        let name = name.strip_prefix(MANIFEST_MARK).or_else(|| name.strip_prefix(MARK))?;
        name.strip_suffix(".avro")?.rsplit_once("-m")?.1.parse().ok()
    }

    pub(super) fn is_own_list(self, location: &str) -> bool {
        let name = location.strip_prefix(self.0).and_then(|rest| rest.strip_prefix("/metadata/snap-"));
        name.is_some_and(|name| name.contains(MARK))
    }
}
