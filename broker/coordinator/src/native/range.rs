//! The `range` assignor. It splits each topic into consecutive ranges, one per subscriber. Topics with the same size and
//! subscribers are split alike, so a member can join records by key across them.

use super::numbering::{Numbering, Owners, Subscriptions};

/// Returns the new owner of each partition. Static members come first, in the order of their instance ids, so that they
/// keep their ranges across restarts. The others follow in the order of their member ids.
pub(super) fn assign_ranges(
    subscriptions: &Subscriptions,
    numbering: &Numbering,
    instances: &[Option<&str>],
) -> Owners {
    let mut members: Vec<_> = instances.iter().enumerate().collect();
    members.sort_by_key(|(_, instance)| (instance.is_none(), **instance));
    let mut owners = Owners::with_capacity(numbering.partition_count());
    let mut subscribers = Vec::new();
    let mut classes: &[usize] = &[];
    for (topic, numbers) in numbering.topics() {
        if classes != subscriptions.classes(topic) {
            classes = subscriptions.classes(topic);
            subscribers = members.iter().map(|(member, _)| *member).collect();
            subscribers.retain(|member| subscriptions.contains(*member, topic));
        }
        for (position, owner) in subscribers.iter().enumerate().take(numbers.len()) {
            let count = (numbers.end - owners.len()).div_ceil(subscribers.len() - position);
            owners.extend(std::iter::repeat_n(Some(*owner), count));
        }
        owners.resize(numbers.end, None);
    }
    owners
}
