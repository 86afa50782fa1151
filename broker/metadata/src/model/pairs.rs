//! Serializes a map by partition as a list of pairs, because the keys of a JSON object must be strings.

use cairn_base::ids::TopicPartition;
use imbl::OrdMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(super) fn serialize<V: Serialize, S: Serializer>(
    map: &OrdMap<TopicPartition, V>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(map)
}

pub(super) fn deserialize<'de, V: Deserialize<'de> + Clone, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<OrdMap<TopicPartition, V>, D::Error> {
    Ok(Vec::<(TopicPartition, V)>::deserialize(deserializer)?.into_iter().collect())
}
