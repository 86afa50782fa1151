//! What the metadata holds for the schema registry: its topic, and the allocator of its ids.

use crate::topic_config::{CLEANUP_POLICY, MAX_MESSAGE_BYTES, Values};
use serde::{Deserialize, Serialize};

/// The topic that stores schemas. It belongs to an external registry unless it is internal.
pub const SCHEMAS_TOPIC: &str = "_schemas";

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
    pub(crate) highest: i32,
    /// The generation of the producer ids at the last allocation. Every restore and quorum recovery starts a later one.
    pub(crate) generation: u32,
    /// Whether the topic was adopted since the last allocation.
    pub(crate) is_newly_adopted: bool,
}

impl SchemaIds {
    pub(crate) fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}
