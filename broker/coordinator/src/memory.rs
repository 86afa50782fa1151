//! What the estimates of a group's memory have in common. They include the spare room in tree nodes.

use std::collections::BTreeMap;

/// A member, with its pending request and without its strings and partitions.
pub(crate) const MEMBER_BYTES: usize = 1024;
/// A name in a set or a map, without its characters.
pub(crate) const NAME_BYTES: usize = 64;
/// A group's own fields, and its entries in the shard's maps.
const GROUP_BYTES: usize = 1536;
/// A group that has offsets may have members of this size whatever the budget, so that they can restart during a flood.
const GUARANTEED_MEMBER_BYTES: usize = 64 << 10;

/// A group without members or offsets. Three maps have its name.
pub(crate) fn group_bytes(name: &str) -> usize {
    GROUP_BYTES + 3 * name.len()
}

/// The memory that the budget must grant for a new member of a group whose members take `member_bytes`.
pub(crate) fn member_growth(member_bytes: usize, has_offsets: bool) -> usize {
    if has_offsets && member_bytes < GUARANTEED_MEMBER_BYTES { 0 } else { MEMBER_BYTES }
}

/// The memory that a commit of these offsets passes through: their keys, records and batch.
pub(crate) fn commit_work<K, V>(offsets: &BTreeMap<K, V>) -> usize {
    offsets.len() * 512
}

/// Frees the node that a map keeps after its last entry was removed.
pub(crate) fn release_if_empty<K, V>(map: &mut BTreeMap<K, V>) {
    if map.is_empty() {
        map.clear();
    }
}
