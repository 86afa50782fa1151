//! Writes the manifest of a commit, and merges manifests that workers wrote. Does no I/O.
//!
//! A merge finds fields by id. An engine that moves a table rewrites its manifests with another Avro schema, but keeps their names.

use bytes::Bytes;
use serde_json::json;

use super::avro::{self, Container, Encoder, Malformed, Value};
use super::manifest_list::{ListedManifest, PartitionSummary};
use super::specs::{Spec, SpecField};
use crate::data_file::{ColumnMetrics, DataFile};
use crate::partitioning::Transform;

const AVRO_SCHEMA: &str = include_str!("manifest.avsc");
/// The fields of the record `partition` in [`AVRO_SCHEMA`].
const NO_FIELDS: &str = "[]";
const EXISTING: i64 = 0;
const ADDED: i64 = 1;
/// The field ids of each map of metrics and of its key, in the order of the Avro schema. A value has the id after its key's.
const COUNT_MAPS: [(i64, i64); 4] = [(108, 117), (109, 119), (110, 121), (137, 138)];
const BOUND_MAPS: [(i64, i64); 2] = [(125, 126), (128, 129)];

/// What the entries of a new manifest have in common.
pub(super) struct Header<'a> {
    /// The Iceberg schema as JSON.
    pub(super) schema: &'a str,
    pub(super) schema_id: i32,
    pub(super) spec: &'a Spec,
    pub(super) snapshot_id: i64,
}

/// A data file that a manifest adds.
#[derive(Clone)]
pub(super) struct Added<'a> {
    pub(super) location: String,
    /// `None` exactly if the manifest's spec has no field.
    pub(super) partition: Option<i32>,
    pub(super) file: &'a DataFile,
}

/// An encoded manifest, and what the manifest list states about its partitions.
pub(super) struct Manifest {
    pub(super) content: Bytes,
    pub(super) spec_id: i64,
    pub(super) partitions: Vec<PartitionSummary>,
}

/// Converts a count or a size to Iceberg's `long`.
pub(super) fn long(value: impl TryInto<i64>) -> i64 {
    value.try_into().unwrap_or(i64::MAX)
}

/// Returns a manifest that adds `files`.
pub(super) fn write(header: &Header<'_>, files: &[Added<'_>]) -> Manifest {
    let mut records = Encoder::default();
    for added in files {
        records.long(ADDED);
        records.optional(Some(header.snapshot_id), Encoder::long);
        // Both sequence numbers come from the manifest list.
        records.null();
        records.null();
        encode_file(&mut records, added);
    }
    let schema_id = header.schema_id.to_string();
    let properties = [("schema", header.schema.as_bytes()), ("schema-id", schema_id.as_bytes())];
    let partitions: Vec<_> = files.iter().map(|added| added.partition).collect();
    finish(header.spec, &properties, &partitions, &records)
}

/// `partitions` has an item for each of the `records`.
fn finish(
    spec: &Spec,
    schema_properties: &[(&str, &[u8])],
    partitions: &[Option<i32>],
    records: &Encoder,
) -> Manifest {
    let fields = json!(spec.fields).to_string();
    let spec_id = spec.id.to_string();
    let mut properties = schema_properties.to_vec();
    properties.extend([
        ("partition-spec", fields.as_bytes()),
        ("partition-spec-id", spec_id.as_bytes()),
        ("format-version", b"2"),
        ("content", b"data"),
    ]);
    let avro_fields: serde_json::Value = spec.fields.iter().map(avro_field).collect();
    let avro_schema = AVRO_SCHEMA.replace(NO_FIELDS, &avro_fields.to_string());
    let bound = |partition: &i32| partition.to_le_bytes().to_vec();
    let summary = PartitionSummary {
        contains_null: false,
        contains_nan: Some(false),
        lower_bound: partitions.iter().flatten().min().map(bound),
        upper_bound: partitions.iter().flatten().max().map(bound),
    };
    Manifest {
        content: avro::container(&avro_schema, &properties, partitions.len(), &records.0),
        spec_id: spec.id,
        partitions: vec![summary; spec.fields.len()],
    }
}

/// Readers find the field by its id, so a name that Avro forbids can be replaced.
fn avro_field(field: &SpecField) -> serde_json::Value {
    let is_valid = field.name.starts_with(|first: char| !first.is_ascii_digit())
        && field.name.chars().all(|each| each.is_ascii_alphanumeric() || each == '_');
    let name = if is_valid { &field.name } else { &field.transform };
    let is_day = field.transform == Transform::Day.name();
    let ty = if is_day { json!({"type": "int", "logicalType": "date"}) } else { json!("int") };
    json!({"name": name, "type": ["null", ty], "default": null, "field-id": field.field_id})
}

/// A record without fields occupies no bytes.
fn encode_partition(out: &mut Encoder, partition: Option<i32>) {
    if partition.is_some() {
        out.optional(partition.map(i64::from), Encoder::long);
    }
}

fn encode_file(out: &mut Encoder, Added { location, partition, file }: &Added<'_>) {
    // The content is data.
    out.long(0);
    out.bytes(location.as_bytes());
    out.bytes(b"PARQUET");
    encode_partition(out, *partition);
    out.long(long(file.rows));
    out.long(long(file.bytes.len()));
    encode_metric(out, file, |column| Some(long(column.size_bytes)), Encoder::long);
    encode_metric(out, file, |column| Some(long(column.values)), Encoder::long);
    encode_metric(out, file, |column| Some(long(column.nulls)), Encoder::long);
    encode_metric(out, file, |column| column.nans.map(long), Encoder::long);
    encode_metric(out, file, |column| column.lower_bound.as_deref(), Encoder::bytes);
    encode_metric(out, file, |column| column.upper_bound.as_deref(), Encoder::bytes);
    // The file has no encryption key.
    out.null();
    out.optional(Some(file.split_offsets.as_slice()), |out, offsets| {
        out.items(offsets, |out, offset| out.long(long(*offset)));
    });
    // It has no equality ids and no sort order.
    out.null();
    out.null();
}

/// Encodes a map from field ids to one metric, for the columns that have it.
fn encode_metric<'a, T: Copy>(
    out: &mut Encoder,
    file: &'a DataFile,
    metric: impl Fn(&'a ColumnMetrics) -> Option<T>,
    encode: impl Fn(&mut Encoder, T),
) {
    let pairs: Vec<_> = file
        .columns
        .iter()
        .filter_map(|column| Some((i64::from(column.field_id), metric(column)?)))
        .collect();
    encode_map(out, &pairs, encode);
}

fn encode_map<T: Copy>(out: &mut Encoder, pairs: &[(i64, T)], encode: impl Fn(&mut Encoder, T)) {
    out.optional(Some(pairs), |out, pairs| {
        out.items(pairs, |out, pair| {
            out.long(pair.0);
            encode(out, pair.1);
        });
    });
}

/// Returns one manifest with all entries of `inputs` as existing files. The inputs have the same Iceberg schema and `spec`.
pub(super) fn merge(inputs: &[(ListedManifest, Bytes)], spec: &Spec) -> Result<Manifest, Malformed> {
    let first = Container::parse(&inputs.first().ok_or("there is no manifest")?.1)?;
    let mut records = Encoder::default();
    let mut partitions = Vec::new();
    for (listed, file) in inputs {
        let count_before = partitions.len();
        Container::parse(file)?.for_each(|entry| {
            let partition = spec.fields.first().map(|field| read_partition(entry, field)).transpose()?;
            partitions.push(partition);
            copy_entry(&mut records, listed, entry, partition)
        })?;
        // A file that ends between two blocks is valid Avro, and its merge would drop data files permanently.
        if long(partitions.len() - count_before) != listed.files.added.saturating_add(listed.files.existing) {
            return Err("a manifest does not have the number of entries that the manifest list records");
        }
    }
    let properties: Vec<_> =
        ["schema", "schema-id"].into_iter().filter_map(|key| Some((key, first.property(key)?))).collect();
    Ok(finish(spec, &properties, &partitions, &records))
}

fn read_partition(entry: &Value<'_>, field: &SpecField) -> Result<i32, Malformed> {
    let value = entry.field(2).and_then(|file| file.field(102)?.long(field.field_id));
    value.and_then(|value| i32::try_from(value).ok()).ok_or("a data file lacks its partition")
}

/// An existing file inherits nothing, so its entry must state the snapshot and the sequence numbers with which it was added.
fn copy_entry(
    out: &mut Encoder,
    listed: &ListedManifest,
    entry: &Value<'_>,
    partition: Option<i32>,
) -> Result<(), Malformed> {
    if !matches!(entry.long(0), Some(EXISTING | ADDED)) {
        return Err("a manifest has a deleted file");
    }
    out.long(EXISTING);
    for (id, inherited) in
        [(1, listed.added_snapshot_id), (3, listed.sequence_number), (4, listed.sequence_number)]
    {
        out.optional(entry.long(id).or(Some(inherited)), Encoder::long);
    }
    entry
        .field(2)
        .and_then(|file| copy_file(out, file, partition))
        .ok_or("a data file lacks a required field")
}

/// Returns `None` if a required field is missing.
fn copy_file(out: &mut Encoder, file: &Value<'_>, partition: Option<i32>) -> Option<()> {
    out.long(file.long(134)?);
    out.bytes(file.bytes(100)?);
    out.bytes(file.bytes(101)?);
    encode_partition(out, partition);
    out.long(file.long(103)?);
    out.long(file.long(104)?);
    for (map_id, key_id) in COUNT_MAPS {
        let items = file.array(map_id).unwrap_or_default();
        let pairs: Vec<_> =
            items.iter().filter_map(|item| item.long(key_id).zip(item.long(key_id + 1))).collect();
        encode_map(out, &pairs, Encoder::long);
    }
    for (map_id, key_id) in BOUND_MAPS {
        let items = file.array(map_id).unwrap_or_default();
        let pairs: Vec<_> =
            items.iter().filter_map(|item| item.long(key_id).zip(item.bytes(key_id + 1))).collect();
        encode_map(out, &pairs, Encoder::bytes);
    }
    out.optional(file.bytes(131), Encoder::bytes);
    out.optional(file.array(132), |out, items| {
        let offsets: Vec<_> = items.iter().filter_map(Value::as_long).collect();
        out.items(&offsets, |out, offset| out.long(*offset));
    });
    // Only a delete file has equality ids.
    out.null();
    out.optional(file.long(140), Encoder::long);
    Some(())
}
