//! Writes the files of a commit, and returns the change that makes them part of the table.
//!
//! Each write finishes before the change exists, and a name is only ever written with one content. This is invariant L3.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::try_join_all;
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use uuid::Uuid;

use super::append::Append;
use super::change::Change;
use super::error::Error;
use super::expiry;
use super::manifest::{self, Added, Header, Manifest, long};
use super::manifest_list::{self, Counts, ListedManifest};
use super::merge::{self, Merge};
use super::metadata::{self, COMMIT, Metadata, POSITIONS, SEQUENCE_NUMBER, Snapshot};
use super::policy::{SMALL_FILE_BYTES, SMALL_FILES_RESET, SmallFiles};
use super::specs::Specs;
use super::warehouse::Warehouse;
use crate::schema::Schema;

/// How many manifests a merge downloads at a time. All tables share the store's connections.
const CONCURRENT_READS: usize = 8;

/// One attempt to commit.
pub(super) struct Staged {
    pub(super) change: Change,
    /// The manifests and the manifest list, which no other attempt uses.
    pub(super) files: Vec<String>,
}

pub(super) async fn upload_data(
    warehouse: &Warehouse,
    base: &Metadata,
    append: &Append,
) -> Result<(), Error> {
    for (index, file) in append.files().iter().enumerate() {
        let location = base.layout().data_file(append.id, index);
        warehouse.write(&location, vec![file.bytes.clone()]).await?;
    }
    Ok(())
}

/// Avro has no end marker or checksum. A worker's list has one block, so a truncation that still parses leaves it empty.
pub(super) async fn read_list(
    warehouse: &Warehouse,
    snapshot: &Snapshot,
) -> Result<Vec<ListedManifest>, Error> {
    let file = warehouse.read(&snapshot.manifest_list).await?;
    let corrupt = |problem| Error::corrupt(&snapshot.manifest_list, problem);
    let manifests = manifest_list::read(&file).map_err(corrupt)?;
    if manifests.is_empty() && snapshot.summary.get("total-data-files").is_some_and(|total| total != "0") {
        return Err(corrupt("it is empty, but its snapshot has data files"));
    }
    Ok(manifests)
}

/// Stages `append` on top of `base`, whose current schema is `base_schema`.
pub(super) async fn stage(
    warehouse: &Warehouse,
    is_aws_catalog: bool,
    base: &Metadata,
    base_schema: &Schema,
    append: &Append,
    now_ms: i64,
) -> Result<Staged, Error> {
    let host = Host { is_managed: warehouse.is_managed(), is_aws_catalog };
    let change = plan(base, base_schema, append, host, now_ms)?;
    let snapshot = &change.snapshot;
    let mut manifests = match base.current_snapshot() {
        Some(parent) => read_list(warehouse, parent).await?,
        None => Vec::new(),
    };
    restore_spec_ids(&mut manifests, &change.specs);
    let groups = group_files(base, append, &change.specs, now_ms);
    let mut new_manifests: Vec<_> = groups.iter().map(|files| added_manifest(base, files, &change)).collect();
    // A merge would fail on the missing manifest of a damaged table, and stop its writer.
    if append.may_expire
        && let Some(merge) = merge::select(base.layout(), &manifests, change.schema_id, &change.specs, now_ms)
    {
        manifests.retain(|manifest| !merge.inputs.contains(manifest));
        new_manifests.push(merged_manifest(warehouse, base, &merge, snapshot).await?);
    }
    let mut files = Vec::new();
    for (listed, content) in new_manifests {
        warehouse.write(&listed.location, vec![content]).await?;
        files.push(listed.location.clone());
        manifests.push(listed);
    }
    let list = manifest_list::write(
        &manifests,
        snapshot.snapshot_id,
        snapshot.parent_snapshot_id,
        snapshot.sequence_number,
        &append.positions,
    );
    warehouse.write(&snapshot.manifest_list, vec![list]).await?;
    files.push(snapshot.manifest_list.clone());
    Ok(Staged { change, files })
}

/// What decides the expiry of snapshots, apart from the table's properties.
#[derive(Clone, Copy)]
struct Host {
    /// Whether the table is in S3 Tables.
    is_managed: bool,
    is_aws_catalog: bool,
}

fn plan(
    base: &Metadata,
    base_schema: &Schema,
    append: &Append,
    host: Host,
    now_ms: i64,
) -> Result<Change, Error> {
    let mut change = Change {
        schema_id: base.current_schema_id,
        last_column_id: base.last_column_id,
        specs: Specs::plan(base, base_schema, append.partitioning),
        is_expiry_left_to_service: expiry::is_left_to_service(base, host.is_managed),
        ..Change::default()
    };
    if let Some(rows) = append.rows.as_ref().filter(|rows| rows.schema.fields != base_schema.fields) {
        change.schema_id = base.id_for(&rows.schema);
        change.last_column_id = base.last_column_id.max(rows.last_column_id);
        if base.schema_by_id(change.schema_id).is_none() {
            change.new_schema =
                Some(metadata::schema_text(&Schema { id: change.schema_id, ..rows.schema.clone() })?);
        }
    }
    let (high, low) = Uuid::new_v4().as_u64_pair();
    let snapshot_id = ((high ^ low) >> 1).cast_signed();
    change.snapshot = Snapshot {
        snapshot_id,
        parent_snapshot_id: base.current_snapshot().map(|parent| parent.snapshot_id),
        sequence_number: base.last_sequence_number.saturating_add(1),
        // Engines reject a history that goes back in time.
        timestamp_ms: now_ms.max(base.last_updated_ms.saturating_add(1)),
        manifest_list: base.layout().new_manifest_list(snapshot_id),
        summary: summary(base, append).into(),
        schema_id: Some(change.schema_id),
        other: Map::new(),
    };
    change.properties = BTreeMap::from([
        (POSITIONS.to_owned(), append.positions.clone()),
        (COMMIT.to_owned(), append.id.to_string()),
        (SEQUENCE_NUMBER.to_owned(), change.snapshot.sequence_number.to_string()),
    ]);
    change.properties.extend(change.specs.property());
    if append.files().iter().any(|file| (file.bytes.len() as u64) < SMALL_FILE_BYTES) {
        let reset_ms = SmallFiles::of(base, append.interval_ms).reset_after_commit_ms(now_ms);
        change.properties.insert(SMALL_FILES_RESET.to_owned(), reset_ms.to_string());
    }
    let schema = append.rows.as_ref().map_or(base_schema, |rows| &rows.schema);
    change.properties.extend(schema.lineage.property());
    if append.may_expire && !change.is_expiry_left_to_service {
        change.expired = expiry::expired(base, host.is_aws_catalog, now_ms);
    }
    Ok(change)
}

/// Readers answer `count(*)` from the totals, so a total that the parent lacks stays absent.
fn summary(base: &Metadata, append: &Append) -> Map<String, Value> {
    let files = append.files();
    let mut summary = Map::new();
    summary.insert("operation".to_owned(), "append".into());
    summary.insert("engine-name".to_owned(), "cairn".into());
    for (name, added) in [
        ("data-files", long(files.len())),
        ("records", files.iter().map(|file| long(file.rows)).sum::<i64>()),
        ("files-size", files.iter().map(|file| long(file.bytes.len())).sum::<i64>()),
        ("delete-files", 0),
        ("position-deletes", 0),
        ("equality-deletes", 0),
    ] {
        if added > 0 {
            summary.insert(format!("added-{name}"), added.to_string().into());
        }
        let key = format!("total-{name}");
        if let Some(total) = base.total(&key) {
            summary.insert(key, total.saturating_add(added).to_string().into());
        }
    }
    summary
}

/// Returns the entry of a manifest that `snapshot` adds, without its counts.
fn list_entry(location: String, manifest: &Manifest, snapshot: &Snapshot) -> ListedManifest {
    ListedManifest {
        location,
        length: long(manifest.content.len()),
        spec_id: manifest.spec_id,
        sequence_number: snapshot.sequence_number,
        min_sequence_number: snapshot.sequence_number,
        added_snapshot_id: snapshot.snapshot_id,
        partitions: Some(manifest.partitions.clone()),
        ..ListedManifest::default()
    }
}

/// A REST catalog cannot assert that a spec exists, so another engine can remove the unpartitioned one just before its first use.
fn restore_spec_ids(manifests: &mut [ListedManifest], specs: &Specs) {
    for manifest in manifests {
        if manifest.partitions.as_ref().is_some_and(Vec::is_empty) && specs.by_id(manifest.spec_id).is_none()
        {
            manifest.spec_id = specs.unpartitioned.id;
        }
    }
}

/// Returns the files of each new manifest. Unpartitioned files and those of future partitions have their own.
fn group_files<'a>(base: &Metadata, append: &'a Append, specs: &Specs, now_ms: i64) -> Vec<Vec<Added<'a>>> {
    let mut groups = BTreeMap::<Option<bool>, Vec<Added<'a>>>::new();
    for (index, file) in append.files().iter().enumerate() {
        let partition = specs.partitioning.and_then(|by| by.partition_of(file));
        let is_future = partition.map(|partition| specs.default.is_future(partition, now_ms));
        let location = base.layout().data_file(append.id, index);
        groups.entry(is_future).or_default().push(Added { location, partition, file });
    }
    groups.into_values().collect()
}

fn added_manifest(base: &Metadata, files: &[Added<'_>], change: &Change) -> (ListedManifest, Bytes) {
    let is_partitioned = files.iter().all(|added| added.partition.is_some());
    let layout = base.layout();
    let schema = change.new_schema.as_deref().or_else(|| base.schema_by_id(change.schema_id));
    let header = Header {
        schema: schema.map_or("", RawValue::get),
        schema_id: change.schema_id,
        spec: if is_partitioned { &change.specs.default } else { &change.specs.unpartitioned },
        snapshot_id: change.snapshot.snapshot_id,
    };
    let manifest = manifest::write(&header, files);
    let listed = ListedManifest {
        files: Counts { added: long(files.len()), ..Counts::default() },
        rows: Counts { added: files.iter().map(|added| long(added.file.rows)).sum(), ..Counts::default() },
        ..list_entry(layout.new_manifest(change.schema_id), &manifest, &change.snapshot)
    };
    (listed, manifest.content)
}

async fn merged_manifest(
    warehouse: &Warehouse,
    base: &Metadata,
    merge: &Merge,
    snapshot: &Snapshot,
) -> Result<(ListedManifest, Bytes), Error> {
    let mut inputs = Vec::new();
    for chunk in merge.inputs.chunks(CONCURRENT_READS) {
        let reads: Vec<_> = chunk.iter().map(|input| warehouse.read(&input.location)).collect();
        let contents = try_join_all(reads).await?;
        inputs.extend(chunk.iter().cloned().zip(contents));
    }
    let manifest = manifest::merge(&inputs, &merge.spec).map_err(|problem| {
        Error::corrupt(&format!("a manifest of schema {} in {}", merge.schema_id, base.location), problem)
    })?;
    let location = base.layout().new_manifest(merge.schema_id);
    let mut merged = list_entry(location, &manifest, snapshot);
    let add = |total: i64, counts: Counts| total.saturating_add(counts.added).saturating_add(counts.existing);
    for input in &merge.inputs {
        merged.files.existing = add(merged.files.existing, input.files);
        merged.rows.existing = add(merged.rows.existing, input.rows);
        merged.min_sequence_number = merged.min_sequence_number.min(input.min_sequence_number);
    }
    Ok((merged, manifest.content))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::iceberg::expiry::GAP_TAG;
    use crate::iceberg::tests::history::chain;

    /// Returns how many snapshots a commit expires long after the last one, and whether it sets the workers' tag.
    fn commit(base: &Metadata, is_managed: bool) -> (usize, bool) {
        let append = Append::new(String::new(), None, 1000);
        let host = Host { is_managed, is_aws_catalog: is_managed };
        let change = plan(base, &Schema::default(), &append, host, 1 << 40).unwrap();
        (change.expired.len(), Value::Object(change.request(base)).to_string().contains(GAP_TAG))
    }

    #[test]
    fn s3_tables_expires_snapshots_unless_a_property_or_the_workers_tag_has_stopped_it() {
        let tagged = |name: &str| {
            let mut metadata = chain(4);
            let tag = serde_json::from_value(json!({"type": "tag", "snapshot-id": 1})).unwrap();
            metadata.refs.insert(name.to_owned(), tag);
            metadata
        };
        let mut base = tagged("audit");
        assert_eq!(commit(&base, false), (2, true));
        assert_eq!(commit(&base, true), (0, false));
        base.properties.insert("history.expire.max-snapshot-age-ms".to_owned(), "1".to_owned());
        assert_eq!(commit(&base, true), (2, true));
        assert_eq!(commit(&tagged(GAP_TAG), true), (2, true));
    }
}
