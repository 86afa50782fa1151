//! The schemas that a writer has received, and their plans, within a limit of memory.

use super::{convert::column_type, json_row::JsonTypes, misfit::Misfit, plan::Plan};
use cairn_record::schema_id::{Part, SchemaId};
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
    /// A lookup that has failed for a key may succeed for a value, which has another subject.
    schemas: HashMap<(Part, SchemaId), Result<Arc<Schema>, Misfit>>,
    schema_bytes: usize,
    plans: HashMap<PlanKey, Result<Arc<Plan>, Misfit>>,
    json_types: HashMap<SchemaId, JsonTypes>,
    /// By the text of each Connect schema.
    connect_plans: HashMap<String, Result<Arc<Plan>, Misfit>>,
    /// The size of the last three maps.
    plan_bytes: usize,
}

impl SchemaCache {
    pub(super) fn schema(&self, part: Part, id: SchemaId) -> Option<Result<Arc<Schema>, Misfit>> {
        self.schemas.get(&(part, id)).cloned()
    }

    pub(super) fn insert_schema(&mut self, part: Part, id: SchemaId, schema: Result<Arc<Schema>, Misfit>) {
        if self.schema_bytes >= MAP_BYTES_MAX {
            self.schemas.clear();
            self.schema_bytes = 0;
        }
        // An estimate. The text does not include the schema's references.
        let parsed_bytes = |schema: &Arc<Schema>| (32 << 10) + 16 * schema.canonical().len();
        self.schema_bytes += ENTRY_BYTES + schema.as_ref().map_or_else(Misfit::memory_bytes, parsed_bytes);
        self.schemas.insert((part, id), schema);
    }

    pub(super) fn plan(&self, key: &PlanKey) -> Option<Result<Arc<Plan>, Misfit>> {
        self.plans.get(key).cloned()
    }

    pub(super) fn insert_plan(&mut self, key: PlanKey, plan: Result<Arc<Plan>, Misfit>) {
        self.reserve_plan(0, &plan);
        self.plans.insert(key, plan);
    }

    pub(super) fn connect_plan(&self, schema: &str) -> Option<Result<Arc<Plan>, Misfit>> {
        self.connect_plans.get(schema).cloned()
    }

    pub(super) fn insert_connect_plan(&mut self, schema: &str, plan: Result<Arc<Plan>, Misfit>) {
        self.reserve_plan(schema.len(), &plan);
        self.connect_plans.insert(schema.to_owned(), plan);
    }

    fn reserve_plan(&mut self, key_bytes: usize, plan: &Result<Arc<Plan>, Misfit>) {
        if self.plan_bytes >= MAP_BYTES_MAX {
            self.clear_plans();
        }
        let plan_bytes = plan.as_ref().map_or_else(Misfit::memory_bytes, |plan| plan.memory_bytes);
        self.plan_bytes += ENTRY_BYTES + key_bytes + plan_bytes;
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
        self.connect_plans.clear();
        self.plan_bytes = 0;
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.schema_bytes + self.plan_bytes
    }
}
