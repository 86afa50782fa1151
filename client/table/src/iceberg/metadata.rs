//! A table's metadata document. Fields that a worker does not use pass through unchanged. Does no I/O.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io::Read as _;
use std::iter::successors;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use super::error::Error;
use super::layout::Layout;
use crate::schema::{Lineage, Schema};

/// The property with the positions that the table's rows have reached.
pub(super) const POSITIONS: &str = "cairn.positions";
/// The property with the id of the last commit of a worker.
pub(super) const COMMIT: &str = "cairn.commit";
/// The property with the sequence number of that commit.
pub(super) const SEQUENCE_NUMBER: &str = "cairn.sequence-number";
/// The key in the summary of a snapshot that repeats the changes of another.
pub(super) const CHERRY_PICKED_FROM: &str = "source-snapshot-id";
pub(super) const MAIN_BRANCH: &str = "main";
const DELETE_VERSIONS: &str = "write.metadata.delete-after-commit.enabled";
const PREVIOUS_VERSIONS: &str = "write.metadata.previous-versions-max";
/// Iceberg's default.
const PREVIOUS_VERSIONS_DEFAULT: usize = 100;
/// The limit for the document, where it arrives compressed or from a catalog.
pub(super) const DOCUMENT_BYTES_MAX: usize = 128 << 20;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Metadata {
    pub(super) format_version: i32,
    pub(super) table_uuid: String,
    pub(super) location: String,
    #[serde(default)]
    pub(super) last_sequence_number: i64,
    pub(super) last_updated_ms: i64,
    pub(super) last_column_id: i32,
    pub(super) current_schema_id: i32,
    /// Unparsed, because a table can have many large schemas.
    pub(super) schemas: Vec<Box<RawValue>>,
    pub(super) partition_specs: Vec<Value>,
    #[serde(default, deserialize_with = "default_if_null")]
    pub(super) properties: BTreeMap<String, String>,
    /// An empty table has none, or -1.
    #[serde(default)]
    pub(super) current_snapshot_id: Option<i64>,
    #[serde(default, deserialize_with = "default_if_null")]
    pub(super) refs: BTreeMap<String, Map<String, Value>>,
    #[serde(default, deserialize_with = "default_if_null")]
    pub(super) snapshots: Vec<Snapshot>,
    #[serde(default, deserialize_with = "default_if_null")]
    pub(super) snapshot_log: Vec<LoggedSnapshot>,
    #[serde(default, deserialize_with = "default_if_null")]
    pub(super) metadata_log: Vec<Value>,
    #[serde(flatten)]
    pub(super) other: Map<String, Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Snapshot {
    pub(super) snapshot_id: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) parent_snapshot_id: Option<i64>,
    #[serde(default)]
    pub(super) sequence_number: i64,
    pub(super) timestamp_ms: i64,
    pub(super) manifest_list: String,
    #[serde(default, skip_serializing_if = "Summary::is_absent")]
    pub(super) summary: Summary,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) schema_id: Option<i32>,
    #[serde(flatten)]
    pub(super) other: Map<String, Value>,
}

/// A snapshot's summary. Unparsed, because a table has thousands, and a commit reads few of them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Summary(Option<Box<RawValue>>);

impl Summary {
    pub(super) fn get(&self, key: &str) -> Option<String> {
        let entries: Map<String, Value> = serde_json::from_str(self.text()?).ok()?;
        entries.get(key)?.as_str().map(str::to_owned)
    }

    fn text(&self) -> Option<&str> {
        self.0.as_deref().map(RawValue::get)
    }

    fn is_absent(&self) -> bool {
        self.0.is_none()
    }
}

impl From<Map<String, Value>> for Summary {
    fn from(entries: Map<String, Value>) -> Self {
        Self(to_raw_value(&entries).ok())
    }
}

impl PartialEq for Summary {
    fn eq(&self, other: &Self) -> bool {
        self.text() == other.text()
    }
}

/// When a snapshot became the current one.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct LoggedSnapshot {
    pub(super) snapshot_id: i64,
    pub(super) timestamp_ms: i64,
}

fn default_if_null<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Option::<T>::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Returns the properties of a new table. They tell every writer to delete old metadata files.
pub(super) fn initial_properties() -> BTreeMap<String, String> {
    BTreeMap::from([(DELETE_VERSIONS.to_owned(), "true".to_owned())])
}

/// Serializes a schema, and checks that a worker can parse the result again.
pub(super) fn schema_text(schema: &Schema) -> Result<Box<RawValue>, Error> {
    let text = to_raw_value(schema).and_then(|text| serde_json::from_str::<Schema>(text.get()).map(|_| text));
    text.map_err(|error| Error::table(format!("cannot store the schema: {error}")))
}

impl Metadata {
    /// Returns the first version of an unpartitioned, unsorted table.
    pub(super) fn new(location: String, schema: &Schema, now_ms: i64) -> Result<Self, Error> {
        let other = [
            ("default-spec-id", json!(0)),
            ("last-partition-id", json!(999)),
            ("default-sort-order-id", json!(0)),
            ("sort-orders", json!([{"order-id": 0, "fields": []}])),
        ];
        Ok(Self {
            format_version: 2,
            table_uuid: Uuid::new_v4().to_string(),
            location,
            last_sequence_number: 0,
            last_updated_ms: now_ms,
            last_column_id: schema.highest_field_id(),
            current_schema_id: schema.id,
            schemas: vec![schema_text(schema)?],
            partition_specs: vec![json!({"spec-id": 0, "fields": []})],
            properties: initial_properties(),
            current_snapshot_id: Some(-1),
            refs: BTreeMap::new(),
            snapshots: Vec::new(),
            snapshot_log: Vec::new(),
            metadata_log: Vec::new(),
            other: other.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
        })
    }

    /// Parses a metadata file, which may be compressed.
    pub(super) fn parse(content: &[u8]) -> std::io::Result<Self> {
        if !content.starts_with(&GZIP_MAGIC) {
            return Ok(serde_json::from_slice(content)?);
        }
        let mut plain = Vec::new();
        flate2::bufread::GzDecoder::new(content).take(DOCUMENT_BYTES_MAX as u64).read_to_end(&mut plain)?;
        Ok(serde_json::from_slice(&plain)?)
    }

    /// Checks that a worker can append to the table without repeating or hiding rows, and returns the current schema.
    pub(super) fn check(&self) -> Result<Schema, Error> {
        if self.format_version != 2 {
            return Err(Error::table(format!(
                "the table has format version {}, and workers write only version 2: choose another destination",
                self.format_version
            )));
        }
        if self.current_snapshot_id.is_some_and(|id| id != -1) && self.current_snapshot().is_none() {
            return Err(Error::corrupt("the table's metadata", "its current snapshot is not listed"));
        }
        if !self.snapshots.is_empty() && self.property(POSITIONS).is_none() {
            return Err(Error::table(format!(
                "the table has snapshots but no property {POSITIONS}, so another program has written it: choose another destination, or restore the property if it was removed"
            )));
        }
        // A statement that recreates or replaces a table can keep its properties without its rows.
        if self.current_snapshot().is_none() && self.property(POSITIONS).is_some() {
            return Err(Error::table(format!(
                "the table has the property {POSITIONS} but no current snapshot: drop the table, then delete and create its definition"
            )));
        }
        let text = self.schema_by_id(self.current_schema_id).map_or("", RawValue::get);
        let mut schema: Schema = serde_json::from_str(text)
            .map_err(|error| Error::table(format!("cannot use the table's schema: {error}")))?;
        schema.lineage =
            serde_json::from_str(self.property(Lineage::PROPERTY).unwrap_or("{}")).map_err(|_syntax| {
                Error::table(format!(
                    "the table's property {} is invalid: restore or remove it",
                    Lineage::PROPERTY
                ))
            })?;
        schema.trace(self.schemas.iter().filter_map(|text| serde_json::from_str(text.get()).ok()));
        Ok(schema)
    }

    pub(super) fn layout(&self) -> Layout<'_> {
        Layout::new(&self.location)
    }

    pub(super) fn property(&self, key: &str) -> Option<&str> {
        self.properties.get(key).map(String::as_str)
    }

    /// Returns how many metadata files the table lists besides the current one.
    pub(super) fn previous_versions(&self) -> usize {
        let count = self.property(PREVIOUS_VERSIONS).and_then(|text| text.parse::<usize>().ok());
        count.unwrap_or(PREVIOUS_VERSIONS_DEFAULT).max(1)
    }

    /// Removes the limit with which a worker of feature level 4 has created the table. Without a catalog, Iceberg Java cannot commit
    /// once the metadata file that it has loaded is deleted. A limit that a user sets after the first newer commit stays.
    pub(super) fn remove_initial_version_limit(&mut self) {
        if self.property(SEQUENCE_NUMBER).is_none() && self.property(PREVIOUS_VERSIONS) == Some("20") {
            self.properties.remove(PREVIOUS_VERSIONS);
        }
    }

    /// Whether a commit deletes the metadata files that the table no longer lists.
    pub(super) fn deletes_old_versions(&self) -> bool {
        self.property(DELETE_VERSIONS).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Whether `gc.enabled` lets an engine delete the table's files.
    pub(super) fn allows_deletion(&self) -> bool {
        self.property("gc.enabled").is_none_or(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns the locations of the earlier metadata files that the table lists, the oldest first.
    pub(super) fn earlier_files(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.metadata_log.iter().filter_map(|entry| entry.get("metadata-file")?.as_str())
    }

    pub(super) fn has_snapshot(&self, id: i64) -> bool {
        self.snapshots.iter().any(|snapshot| snapshot.snapshot_id == id)
    }

    pub(super) fn current_snapshot(&self) -> Option<&Snapshot> {
        self.snapshots.iter().find(|snapshot| Some(snapshot.snapshot_id) == self.current_snapshot_id)
    }

    /// Returns the snapshot `head` and its retained ancestors, the newest first. It ends even if the parents form a cycle.
    pub(super) fn ancestors(&self, head: Option<i64>) -> impl Iterator<Item = &Snapshot> {
        let mut unvisited: HashMap<_, _> =
            self.snapshots.iter().map(|snapshot| (snapshot.snapshot_id, snapshot)).collect();
        let first = head.and_then(|id| unvisited.remove(&id));
        successors(first, move |child| unvisited.remove(&child.parent_snapshot_id?))
    }

    /// Returns the snapshots to which the tags and the branches point.
    pub(super) fn named_ids(&self) -> HashSet<i64> {
        let named = self.refs.values().filter_map(|named| named.get("snapshot-id")?.as_i64());
        named.chain(self.current_snapshot_id).collect()
    }

    /// Whether another snapshot has taken the sequence number of `staged`, which can then never be added.
    pub(super) fn has_overtaken(&self, staged: &Snapshot) -> bool {
        self.snapshots.iter().any(|other| {
            other.sequence_number == staged.sequence_number && other.snapshot_id != staged.snapshot_id
        })
    }

    pub(super) fn schema_by_id(&self, id: i32) -> Option<&RawValue> {
        self.schemas.iter().map(|text| &**text).find(|text| schema_id(text) == Some(id))
    }

    /// Returns the id that a catalog gives `schema`: that of an equal schema, or else the next one.
    pub(super) fn id_for(&self, schema: &Schema) -> i32 {
        let identifiers = |schema: &Schema| schema.identifier_field_ids.clone().unwrap_or_default();
        let mut known =
            self.schemas.iter().filter_map(|text| serde_json::from_str::<Schema>(text.get()).ok());
        match known.find(|other| other.fields == schema.fields && identifiers(other) == identifiers(schema)) {
            Some(equal) => equal.id,
            None => {
                self.schemas.iter().filter_map(|text| schema_id(text)).max().unwrap_or(0).saturating_add(1)
            }
        }
    }

    /// Returns a total from the summary of the current snapshot.
    pub(super) fn total(&self, key: &str) -> Option<i64> {
        let Some(snapshot) = self.current_snapshot() else { return Some(0) };
        snapshot.summary.get(key)?.parse().ok()
    }
}

fn schema_id(text: &RawValue) -> Option<i32> {
    #[derive(Deserialize)]
    struct Identified {
        #[serde(rename = "schema-id", default)]
        id: i32,
    }
    serde_json::from_str::<Identified>(text.get()).ok().map(|schema| schema.id)
}
