//! What one commit changes in the metadata, as a REST catalog's request and as the next document. Does no I/O.
//!
//! Every change adds a snapshot, even without rows. A catalog cannot assert a property, so the condition on the current
//! snapshot must also protect the positions.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use super::expiry::GAP_TAG;
use super::metadata::{LoggedSnapshot, MAIN_BRANCH, Metadata, Snapshot};
use super::specs::Specs;

#[derive(Clone, Debug, Default)]
pub(super) struct Change {
    /// The schema with `schema_id`, unless the table has it already.
    pub(super) new_schema: Option<Box<RawValue>>,
    pub(super) schema_id: i32,
    pub(super) last_column_id: i32,
    pub(super) specs: Specs,
    pub(super) snapshot: Snapshot,
    pub(super) properties: BTreeMap<String, String>,
    pub(super) expired: Vec<Snapshot>,
    /// The catalog expires the table's snapshots, and would stop at a tag.
    pub(super) is_expiry_left_to_service: bool,
}

impl Change {
    /// Returns the requirements and updates for a REST catalog.
    pub(super) fn request(&self, base: &Metadata) -> Map<String, Value> {
        let mut requirements = vec![
            json!({"type": "assert-table-uuid", "uuid": base.table_uuid}),
            json!({"type": "assert-ref-snapshot-id", "ref": MAIN_BRANCH, "snapshot-id": self.snapshot.parent_snapshot_id}),
            json!({"type": "assert-current-schema-id", "current-schema-id": base.current_schema_id}),
            json!({"type": "assert-last-assigned-field-id", "last-assigned-field-id": base.last_column_id}),
        ];
        requirements.extend(self.specs.requirements(base));
        let mut updates = self.specs.updates(base);
        if let Some(schema) = &self.new_schema {
            updates.push(
                json!({"action": "add-schema", "schema": schema, "last-column-id": self.last_column_id}),
            );
            updates.push(json!({"action": "set-current-schema", "schema-id": -1}));
        } else if self.schema_id != base.current_schema_id {
            updates.push(json!({"action": "set-current-schema", "schema-id": self.schema_id}));
        }
        updates.push(json!({"action": "add-snapshot", "snapshot": self.snapshot}));
        let mut set_branch = self.main_branch(base);
        set_branch.insert("action".to_owned(), json!("set-snapshot-ref"));
        set_branch.insert("ref-name".to_owned(), json!(MAIN_BRANCH));
        updates.push(Value::Object(set_branch));
        if let Some(mut set_tag) = self.gap_tag(base) {
            set_tag.insert("action".to_owned(), json!("set-snapshot-ref"));
            set_tag.insert("ref-name".to_owned(), json!(GAP_TAG));
            updates.push(Value::Object(set_tag));
        }
        updates.push(json!({"action": "set-properties", "updates": self.properties}));
        // Older catalogs accept only one id in each update.
        for snapshot in &self.expired {
            updates.push(json!({"action": "remove-snapshots", "snapshot-ids": [snapshot.snapshot_id]}));
        }
        Map::from_iter([
            ("requirements".to_owned(), Value::Array(requirements)),
            ("updates".to_owned(), Value::Array(updates)),
        ])
    }

    /// Returns the document that follows `base`, which is stored at `base_location`.
    pub(super) fn apply(&self, base: &Metadata, base_location: &str) -> Metadata {
        let snapshot = &self.snapshot;
        let mut next = base.clone();
        next.schemas.extend(self.new_schema.clone());
        next.current_schema_id = self.schema_id;
        next.last_column_id = self.last_column_id;
        next.remove_initial_version_limit();
        self.specs.apply(&mut next);
        next.properties.extend(self.properties.clone());

        next.snapshots.push(snapshot.clone());
        next.current_snapshot_id = Some(snapshot.snapshot_id);
        next.last_sequence_number = snapshot.sequence_number;
        next.last_updated_ms = snapshot.timestamp_ms;
        next.refs.insert(MAIN_BRANCH.to_owned(), self.main_branch(base));
        next.refs.extend(self.gap_tag(base).map(|tag| (GAP_TAG.to_owned(), tag)));
        next.snapshot_log
            .push(LoggedSnapshot { snapshot_id: snapshot.snapshot_id, timestamp_ms: snapshot.timestamp_ms });
        self.expire(&mut next);

        next.metadata_log.push(json!({"metadata-file": base_location, "timestamp-ms": base.last_updated_ms}));
        let surplus = next.metadata_log.len().saturating_sub(next.previous_versions());
        next.metadata_log.drain(..surplus);
        next
    }

    /// Returns the main branch at the new snapshot, with the retention settings that it had.
    fn main_branch(&self, base: &Metadata) -> Map<String, Value> {
        let mut branch = base.refs.get(MAIN_BRANCH).cloned().unwrap_or_default();
        branch.insert("type".to_owned(), json!("branch"));
        branch.insert("snapshot-id".to_owned(), json!(self.snapshot.snapshot_id));
        branch
    }

    /// Returns the tag at the new snapshot, if the table has any tag or second branch. No maximum age may remove it.
    fn gap_tag(&self, base: &Metadata) -> Option<Map<String, Value>> {
        (!self.is_expiry_left_to_service && base.refs.keys().any(|name| name != MAIN_BRANCH)).then(|| {
            Map::from_iter([
                ("type".to_owned(), json!("tag")),
                ("snapshot-id".to_owned(), json!(self.snapshot.snapshot_id)),
                ("max-ref-age-ms".to_owned(), json!(i64::MAX)),
            ])
        })
    }

    fn expire(&self, metadata: &mut Metadata) {
        let is_expired = |id: i64| self.expired.iter().any(|snapshot| snapshot.snapshot_id == id);
        let names_expired =
            |entry: &Value| entry.get("snapshot-id").and_then(Value::as_i64).is_some_and(is_expired);
        metadata.snapshots.retain(|snapshot| !is_expired(snapshot.snapshot_id));
        // With a gap in the log, a query at a time inside the gap would read an older snapshot.
        if let Some(last) = metadata.snapshot_log.iter().rposition(|entry| is_expired(entry.snapshot_id)) {
            metadata.snapshot_log.drain(..=last);
        }
        for key in ["statistics", "partition-statistics"] {
            if let Some(files) = metadata.other.get_mut(key).and_then(Value::as_array_mut) {
                files.retain(|file| !names_expired(file));
            }
        }
    }
}
