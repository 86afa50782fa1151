//! What the estimates of a group's memory have in common. They include the spare room in tree nodes.

use std::collections::BTreeMap;

/// A member, with its pending request and without its strings and partitions.
pub(crate) const MEMBER_BYTES: usize = 1024;
/// A name in a set or a map, without its characters.
pub(crate) const NAME_BYTES: usize = 64;

/// Frees the node that a map keeps after its last entry was removed.
pub(crate) fn release_if_empty<K, V>(map: &mut BTreeMap<K, V>) {
    if map.is_empty() {
        map.clear();
    }
}
