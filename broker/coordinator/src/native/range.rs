//! The `range` assignor. It splits each topic into consecutive ranges, one per subscriber. Topics with the same size and
//! subscribers are split alike, so a member can join records by key across them.

use super::{Catalog, assign::Subscriptions};
use cairn_base::ids::{PartitionIndex, TopicPartition};
use std::collections::BTreeMap;

/// Returns the new owner of each partition. Static members come first, in the order of their instance ids, so that they
/// keep their ranges across restarts. The others follow in the order of their member ids.
pub(super) fn assign_ranges<'a>(
    subscriptions: &Subscriptions<'a>,
    catalog: &Catalog,
    instance_of: impl Fn(&str) -> Option<&'a str>,
) -> BTreeMap<TopicPartition, &'a str> {
    let mut members: Vec<_> = subscriptions.iter().collect();
    members.sort_by_cached_key(|(id, _)| {
        let instance = instance_of(id);
        (instance.is_none(), instance, **id)
    });
    let mut owners = BTreeMap::new();
    for (topic, info) in catalog {
        let subscribers = members.iter().filter(|(_, topics)| topics.contains(topic));
        let subscribers: Vec<&'a str> = subscribers.map(|(id, _)| **id).collect();
        let mut partitions = 0..info.partitions;
        for (position, owner) in subscribers.iter().enumerate() {
            let count = partitions.len().div_ceil(subscribers.len() - position);
            for index in partitions.by_ref().take(count) {
                owners.insert(TopicPartition { topic: *topic, partition: PartitionIndex(index) }, *owner);
            }
        }
    }
    owners
}
