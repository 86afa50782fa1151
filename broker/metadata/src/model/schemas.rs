//! What the metadata holds for the schema registry: its topic, and the allocator of its ids.

use crate::{
    Generation, Outcome, Rejection,
    topic_config::{CLEANUP_POLICY, MAX_MESSAGE_BYTES, Values},
};
use cairn_base::ids::ProducerId;
use serde::{Deserialize, Serialize};

/// The topic that stores schemas. It belongs to an external registry unless it is internal.
pub const SCHEMAS_TOPIC: &str = "_schemas";

/// The ids to skip for each restore, quorum recovery and adoption. After these, records may carry ids that neither the
/// metadata nor the schemas topic knows.
const ID_GAP: i64 = 1_000_000;

/// The settings of the internal schemas topic. A batch must fit the largest schema, escaped as a JSON string.
pub fn schemas_topic_configs() -> Values {
    let configs = [
        (CLEANUP_POLICY, "compact"),
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
        ("segment.bytes", "16777216"),
        (MAX_MESSAGE_BYTES, "8388608"),
    ];
    configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

/// The allocator of schema ids. It is outside the schemas topic, so that no id is reused if that topic loses records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SchemaIds {
    /// The highest id that was allocated or imported.
    highest: i32,
    /// The generation of the producer ids at the last allocation. Every restore and quorum recovery starts a later one.
    generation: u32,
    /// Whether the topic was adopted since the last allocation.
    is_newly_adopted: bool,
}

impl SchemaIds {
    /// Allocates an id that exceeds `above` and every earlier id. `next_producer` gives the cluster's generation.
    pub(crate) fn allocate(&mut self, above: i32, next_producer: ProducerId) -> Result<Outcome, Rejection> {
        let Generation(generation) = Generation::of(next_producer.get().unsigned_abs());
        let gaps = i64::from(generation.saturating_sub(self.generation)) + i64::from(self.is_newly_adopted);
        let Ok(id) = i32::try_from(i64::from(self.highest.max(above)) + gaps * ID_GAP + 1) else {
            return Err(Rejection::LimitReached("all schema ids are used up".into()));
        };
        *self = Self { highest: id, generation, is_newly_adopted: false };
        Ok(Outcome::SchemaId { id })
    }

    /// Records an imported id, so that it is never allocated.
    pub(crate) fn reserve(&mut self, id: i32) -> Outcome {
        self.highest = self.highest.max(id);
        Outcome::SchemaId { id }
    }

    /// Makes the next allocation skip the ids that an external registry may have issued.
    pub(crate) fn mark_adopted(&mut self) {
        self.is_newly_adopted = true;
    }

    pub(crate) fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}
