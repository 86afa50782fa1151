//! The registered schemas that a writer has received, and their plans, within a limit of memory.

use super::{convert::column_type, json_row::JsonTypes, misfit::Misfit, plan::Plan};
use cairn_record::schema_id::SchemaId;
use cairn_schema::Schema;
use std::{collections::HashMap, sync::Arc};

/// A map that has reached this size is emptied before it grows.
const MAP_BYTES_MAX: usize = 16 << 20;
/// An estimate for a map's entry.
const ENTRY_BYTES: usize = 256;

/// A schema, and the name of a message in a Protobuf schema.
pub(super) type PlanKey = (SchemaId, Option<String>);

#[derive(Default)]
pub(super) struct SchemaCache {
    schemas: HashMap<SchemaId, Result<Arc<Schema>, Misfit>>,
    schema_bytes: usize,
    plans: HashMap<PlanKey, Result<Arc<Plan>, Misfit>>,
    json_types: HashMap<SchemaId, JsonTypes>,
    /// The size of `plans` and `json_types`.
    plan_bytes: usize,
}

impl SchemaCache {
    pub(super) fn schema(&self, id: SchemaId) -> Option<Result<Arc<Schema>, Misfit>> {
        self.schemas.get(&id).cloned()
    }

    pub(super) fn insert_schema(&mut self, id: SchemaId, schema: Result<Arc<Schema>, Misfit>) {
        if self.schema_bytes >= MAP_BYTES_MAX {
            self.schemas.clear();
            self.schema_bytes = 0;
        }
        // An estimate. The text does not include the schema's references.
        let parsed_bytes = |schema: &Arc<Schema>| (32 << 10) + 16 * schema.canonical().len();
        self.schema_bytes += ENTRY_BYTES + schema.as_ref().map_or_else(Misfit::memory_bytes, parsed_bytes);
        self.schemas.insert(id, schema);
    }

    pub(super) fn plan(&self, key: &PlanKey) -> Option<Result<Arc<Plan>, Misfit>> {
        self.plans.get(key).cloned()
    }

    pub(super) fn insert_plan(&mut self, key: PlanKey, plan: Result<Arc<Plan>, Misfit>) {
        if self.plan_bytes >= MAP_BYTES_MAX {
            self.clear_plans();
        }
        self.plan_bytes +=
            ENTRY_BYTES + plan.as_ref().map_or_else(Misfit::memory_bytes, |plan| plan.memory_bytes);
        self.plans.insert(key, plan);
    }

    pub(super) fn json_types(&mut self, id: SchemaId, schema: &Schema) -> &JsonTypes {
        if self.plan_bytes >= MAP_BYTES_MAX && !self.json_types.contains_key(&id) {
            self.clear_plans();
        }
        self.json_types.entry(id).or_insert_with(|| {
            let members = schema.shape(&[]).into_iter().flat_map(|shape| shape.records).flatten();
            let types: JsonTypes =
                members.filter_map(|member| Some((member.name, column_type(&member.kind)?))).collect();
            self.plan_bytes += ENTRY_BYTES + types.keys().map(|name| ENTRY_BYTES + name.len()).sum::<usize>();
            types
        })
    }

    pub(super) fn clear_plans(&mut self) {
        self.plans.clear();
        self.json_types.clear();
        self.plan_bytes = 0;
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.schema_bytes + self.plan_bytes
    }
}
