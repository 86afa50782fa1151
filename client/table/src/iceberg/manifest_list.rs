//! Reads and writes the manifest list of a snapshot. Does no I/O.
//!
//! The reader finds fields by id, because engines name them differently. The writer keeps every field of format version 2.

use bytes::Bytes;

use super::avro::{self, Container, Encoder, Malformed, Value};
use super::metadata::POSITIONS;

const AVRO_SCHEMA: &str = include_str!("manifest_list.avsc");
const INCOMPLETE: Malformed = "an entry lacks a required field";

/// An entry of a manifest list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ListedManifest {
    pub(super) location: String,
    pub(super) length: i64,
    pub(super) spec_id: i64,
    /// 0 for data files, and 1 for delete files.
    pub(super) content: i64,
    pub(super) sequence_number: i64,
    pub(super) min_sequence_number: i64,
    pub(super) added_snapshot_id: i64,
    pub(super) files: Counts,
    pub(super) rows: Counts,
    pub(super) partitions: Option<Vec<PartitionSummary>>,
    pub(super) key_metadata: Option<Vec<u8>>,
}

/// A manifest's files or rows, by the status of their entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) added: i64,
    pub(super) existing: i64,
    pub(super) deleted: i64,
}

/// The range of one partition field in a manifest of another engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PartitionSummary {
    pub(super) contains_null: bool,
    pub(super) contains_nan: Option<bool>,
    pub(super) lower_bound: Option<Vec<u8>>,
    pub(super) upper_bound: Option<Vec<u8>>,
}

pub(super) fn read(file: &[u8]) -> Result<Vec<ListedManifest>, Malformed> {
    let mut manifests = Vec::new();
    Container::parse(file)?.for_each(|entry| {
        manifests.push(ListedManifest::decode(entry).ok_or(INCOMPLETE)?);
        Ok(())
    })?;
    Ok(manifests)
}

/// The header has the `positions` that the snapshot's rows reach, for a [rollback](super::rollback).
pub(super) fn write(
    manifests: &[ListedManifest],
    snapshot_id: i64,
    parent_id: Option<i64>,
    sequence_number: i64,
    positions: &str,
) -> Bytes {
    let mut records = Encoder::default();
    for manifest in manifests {
        manifest.encode(&mut records);
    }
    let snapshot_id = snapshot_id.to_string();
    let parent_id = parent_id.map_or_else(|| "null".to_owned(), |id| id.to_string());
    let sequence_number = sequence_number.to_string();
    let properties = [
        ("snapshot-id", snapshot_id.as_bytes()),
        ("parent-snapshot-id", parent_id.as_bytes()),
        ("sequence-number", sequence_number.as_bytes()),
        ("format-version", "2".as_bytes()),
        (POSITIONS, positions.as_bytes()),
    ];
    avro::container(AVRO_SCHEMA, &properties, manifests.len(), &records.0)
}

impl ListedManifest {
    fn decode(entry: &Value<'_>) -> Option<Self> {
        let partitions = match entry.array(507) {
            Some(fields) => Some(fields.iter().map(PartitionSummary::decode).collect::<Option<Vec<_>>>()?),
            None => None,
        };
        Some(Self {
            location: String::from_utf8(entry.bytes(500)?.to_vec()).ok()?,
            length: entry.long(501)?,
            spec_id: entry.long(502)?,
            content: entry.long(517)?,
            sequence_number: entry.long(515)?,
            min_sequence_number: entry.long(516)?,
            added_snapshot_id: entry.long(503)?,
            files: Counts { added: entry.long(504)?, existing: entry.long(505)?, deleted: entry.long(506)? },
            rows: Counts { added: entry.long(512)?, existing: entry.long(513)?, deleted: entry.long(514)? },
            partitions,
            key_metadata: entry.bytes(519).map(<[u8]>::to_vec),
        })
    }

    fn encode(&self, out: &mut Encoder) {
        out.bytes(self.location.as_bytes());
        out.long(self.length);
        out.long(self.spec_id);
        out.long(self.content);
        out.long(self.sequence_number);
        out.long(self.min_sequence_number);
        out.long(self.added_snapshot_id);
        for counts in [self.files, self.rows] {
            out.long(counts.added);
            out.long(counts.existing);
            out.long(counts.deleted);
        }
        out.optional(self.partitions.as_deref(), |out, fields| {
            out.items(fields, |out, field| field.encode(out))
        });
        out.optional(self.key_metadata.as_deref(), Encoder::bytes);
    }
}

impl PartitionSummary {
    fn decode(field: &Value<'_>) -> Option<Self> {
        Some(Self {
            contains_null: field.boolean(509)?,
            contains_nan: field.boolean(518),
            lower_bound: field.bytes(510).map(<[u8]>::to_vec),
            upper_bound: field.bytes(511).map(<[u8]>::to_vec),
        })
    }

    fn encode(&self, out: &mut Encoder) {
        out.boolean(self.contains_null);
        out.optional(self.contains_nan, Encoder::boolean);
        out.optional(self.lower_bound.as_deref(), Encoder::bytes);
        out.optional(self.upper_bound.as_deref(), Encoder::bytes);
    }
}
