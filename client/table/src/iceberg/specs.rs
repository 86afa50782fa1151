//! Chooses the partition specs of a commit, and adds those that the table lacks. Does no I/O.
//!
//! A commit uses the default spec for each file that lies in one of its partitions, and a spec without fields for all others. The
//! latter is correct for any file, so no change of the specs invalidates buffered rows. Workers of feature level 4 write only with
//! that spec. A table is therefore created with it, and a commit restores it if another engine has removed it.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::metadata::Metadata;
use crate::partitioning::{Partitioning, Requested, Transform};
use crate::schema::{Primitive, Schema, Type};

/// The property with the last request that a worker has applied. Each is applied once, so that another engine's later spec stays.
const APPLIED: &str = "cairn.partition-by";
const DEFAULT_ID: &str = "default-spec-id";
const LAST_FIELD_ID: &str = "last-partition-id";
/// The `last-partition-id` of a table that has never had a partition field.
const NO_FIELD_ID: i64 = 999;
const TIMESTAMP: &str = "_timestamp";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Spec {
    #[serde(rename = "spec-id")]
    pub(super) id: i64,
    #[serde(default)]
    pub(super) fields: Vec<SpecField>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct SpecField {
    pub(super) name: String,
    pub(super) transform: String,
    pub(super) source_id: i32,
    pub(super) field_id: i64,
}

impl SpecField {
    fn partitioning(&self) -> Option<Partitioning> {
        let transform =
            [Transform::Day, Transform::Hour].into_iter().find(|known| known.name() == self.transform)?;
        Some(Partitioning { source_id: self.source_id, transform })
    }
}

impl Spec {
    /// Returns `None` unless the spec's only field is a day or an hour.
    pub(super) fn partitioning(&self) -> Option<Partitioning> {
        if let [field] = self.fields.as_slice() { field.partitioning() } else { None }
    }

    /// Whether a partition starts more than a day after `now_ms`.
    pub(super) fn is_future(&self, partition: i32, now_ms: i64) -> bool {
        let tomorrow_micros = now_ms.saturating_add(86_400_000).saturating_mul(1000);
        let tomorrow = self.partitioning().and_then(|by| by.transform.apply(tomorrow_micros));
        tomorrow.is_some_and(|tomorrow| partition > tomorrow)
    }
}

/// A table's specs after a commit.
#[derive(Clone, Debug, Default)]
pub(super) struct Specs {
    existing: Vec<Spec>,
    added: Vec<Spec>,
    last_field_id: i64,
    /// The request that the commit applies.
    applied: Option<&'static str>,
    pub(super) default: Spec,
    pub(super) unpartitioned: Spec,
    /// That of the default spec, if workers can write it.
    pub(super) partitioning: Option<Partitioning>,
}

fn number(metadata: &Metadata, key: &str) -> Option<i64> {
    metadata.other.get(key)?.as_i64()
}

impl Specs {
    pub(super) fn plan(base: &Metadata, schema: &Schema, requested: Requested) -> Self {
        let mut specs = Self {
            existing: base.partition_specs.iter().filter_map(|spec| Spec::deserialize(spec).ok()).collect(),
            last_field_id: number(base, LAST_FIELD_ID).unwrap_or(0).max(NO_FIELD_ID),
            ..Self::default()
        };
        specs.unpartitioned = specs.find_or_add(Vec::new());
        let default = number(base, DEFAULT_ID).and_then(|id| specs.by_id(id));
        specs.default = default.unwrap_or(&specs.unpartitioned).clone();
        if let Some(timestamp) = schema.field(TIMESTAMP) {
            let is_new = base.snapshots.is_empty() && specs.default.fields.is_empty();
            let wanted = match requested {
                Requested::Unspecified => Some(Transform::Day),
                Requested::Unpartitioned => None,
                Requested::By(transform) => Some(transform),
            };
            let name = wanted.map_or("none", Transform::name);
            if requested != Requested::Unspecified && base.property(APPLIED) != Some(name) {
                specs.applied = Some(name);
            }
            if is_new || specs.applied.is_some() {
                let field = wanted.map(|transform| {
                    specs.field(Partitioning { source_id: timestamp.id, transform }, schema)
                });
                specs.default = specs.find_or_add(Vec::from_iter(field));
            }
        }
        specs.partitioning = specs.default.partitioning().filter(|by| {
            let source = schema.fields.iter().find(|field| field.id == by.source_id);
            source.is_some_and(|field| {
                matches!(field.ty, Type::Primitive(Primitive::Timestamp | Primitive::Timestamptz))
            })
        });
        specs
    }

    pub(super) fn by_id(&self, id: i64) -> Option<&Spec> {
        self.all().find(|spec| spec.id == id)
    }

    /// Returns the property that the commit must set.
    pub(super) fn property(&self) -> Option<(String, String)> {
        self.applied.map(|name| (APPLIED.to_owned(), name.to_owned()))
    }

    /// Returns the requirements for a REST catalog, which assigns the ids that the commit's manifests already contain.
    pub(super) fn requirements(&self, base: &Metadata) -> Vec<Value> {
        if self.updates(base).is_empty() {
            return Vec::new();
        }
        let default =
            number(base, DEFAULT_ID).map(|id| json!({"type": "assert-default-spec-id", DEFAULT_ID: id}));
        let last = number(base, LAST_FIELD_ID)
            .map(|id| json!({"type": "assert-last-assigned-partition-id", "last-assigned-partition-id": id}));
        default.into_iter().chain(last).collect()
    }

    /// Returns the updates for a REST catalog.
    pub(super) fn updates(&self, base: &Metadata) -> Vec<Value> {
        let mut updates: Vec<_> =
            self.added.iter().map(|spec| json!({"action": "add-spec", "spec": spec})).collect();
        if self.default.id != number(base, DEFAULT_ID).unwrap_or(0) {
            updates.push(json!({"action": "set-default-spec", "spec-id": self.default.id}));
        }
        updates
    }

    /// Makes the same updates in a document.
    pub(super) fn apply(&self, metadata: &mut Metadata) {
        metadata.partition_specs.extend(self.added.iter().map(|spec| json!(spec)));
        metadata.other.insert(DEFAULT_ID.to_owned(), self.default.id.into());
        metadata.other.insert(LAST_FIELD_ID.to_owned(), self.last_field_id.into());
    }

    fn all(&self) -> impl Iterator<Item = &Spec> {
        self.existing.iter().chain(&self.added)
    }

    fn find_or_add(&mut self, fields: Vec<SpecField>) -> Spec {
        if let Some(equal) = self.all().find(|spec| spec.fields == fields) {
            return equal.clone();
        }
        let spec = Spec { id: self.all().map(|spec| spec.id.saturating_add(1)).max().unwrap_or(0), fields };
        self.added.push(spec.clone());
        spec
    }

    /// Reuses an equivalent field, as Iceberg requires. A new field must not have the name of a column or of another field.
    fn field(&mut self, by: Partitioning, schema: &Schema) -> SpecField {
        let known = || self.existing.iter().flat_map(|spec| &spec.fields);
        if let Some(equivalent) = known().find(|field| field.partitioning() == Some(by)) {
            return equivalent.clone();
        }
        let field_id = self.last_field_id.saturating_add(1);
        let transform = by.transform.name().to_owned();
        let mut name = format!("{TIMESTAMP}_{transform}");
        while schema.field(&name).is_some() || known().any(|field| field.name == name) {
            name = format!("{name}_{field_id}");
        }
        self.last_field_id = field_id;
        SpecField { name, transform, source_id: by.source_id, field_id }
    }
}
