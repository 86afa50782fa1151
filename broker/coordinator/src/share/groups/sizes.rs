//! Estimates the memory of share groups, and what a request would add.

use super::ShareGroups;
use crate::memory::{group_bytes, member_growth};
use cairn_base::{clock::Monotonic, ids::TopicPartition};

/// The state in a partition, without its ranges and dead jobs.
const PARTITION_BYTES: usize = 256;
/// The record that a topic is started.
const TOPIC_BYTES: usize = 64;

impl ShareGroups {
    /// The estimated memory of a group, or 0 if it does not exist.
    pub(crate) fn memory_bytes(&self, name: &str) -> usize {
        self.groups.get(name).map_or(0, |group| {
            let states = group.partitions.len() * PARTITION_BYTES + group.snapshot_bytes;
            group_bytes(name) + group.membership.memory_bytes() + group.started.len() * TOPIC_BYTES + states
        })
    }

    /// The estimated memory of the groups in which sessions have expired, once for each session.
    pub(crate) fn due_bytes(&self, now: Monotonic) -> usize {
        let due = self.sessions.iter().take_while(|(expires, ..)| *expires <= now);
        due.map(|(_, group, _)| self.memory_bytes(group)).sum()
    }

    /// The memory that the budget must grant before a member joins.
    pub(crate) fn join_growth(&self, name: &str, member_id: &str) -> usize {
        match self.groups.get(name) {
            Some(group) if group.membership.members.contains_key(member_id) => 0,
            Some(group) => member_growth(group.membership.memory_bytes(), group.has_topics()),
            None => group_bytes(name) + member_growth(0, false),
        }
    }

    /// The memory that the budget must grant before the group exists and has a state in these partitions.
    pub(crate) fn start_growth(&self, name: &str, partitions: impl Iterator<Item = TopicPartition>) -> usize {
        let base = if self.contains(name) { 0 } else { group_bytes(name) };
        base + partitions.filter(|partition| self.latest(name, *partition).is_none()).count()
            * PARTITION_BYTES
    }
}
