//! Summaries of groups for metrics and diagnosis. Unlike a description, a summary copies no member metadata.

use super::{Entry, Groups};
use crate::{group::GroupKind, share::delivery::Snapshot};
use cairn_base::ids::{Offset, PartitionIndex, TopicPartition};
use std::sync::Arc;

/// The last use of a group that has members.
pub(crate) const IN_USE: i64 = i64::MAX;

/// The size, rebalances and committed offsets of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSummary {
    /// The group's name.
    pub group: String,
    /// The number of members.
    pub members: usize,
    /// Generations or group epochs that have begun since this broker loaded the group.
    pub rebalances: u64,
    /// The generation of a classic group, or the epoch of any other.
    pub generation: i32,
    /// Wall-clock time of a consumer group's latest commit, in ms.
    pub last_commit_ms: Option<i64>,
    /// The committed offsets, or a share group's start offsets. They may include offsets of deleted topics.
    pub offsets: Vec<(TopicPartition, Offset)>,
    /// For a share group, the durable state of each of those partitions, in ascending order.
    pub queue: Option<Vec<(TopicPartition, Arc<Snapshot>)>>,
}

impl Groups {
    /// Summarizes all groups, in name order.
    pub(crate) fn summaries(&self) -> impl Iterator<Item = GroupSummary> {
        self.groups.iter().map(|(group, entry)| entry.summary(group))
    }

    pub(crate) fn summary(&self, group: &str) -> Option<GroupSummary> {
        Some(self.groups.get(group)?.summary(group))
    }

    /// Returns each group's last use and name, starting with the latest.
    pub(crate) fn by_last_use(&self) -> impl ExactSizeIterator<Item = &(i64, String)> {
        self.by_use.iter().rev()
    }
}

impl Entry {
    fn summary(&self, group: &str) -> GroupSummary {
        GroupSummary {
            group: group.to_string(),
            members: self.group.member_count() + self.native.member_count(),
            rebalances: self.generations().saturating_sub(self.generations_at_load),
            generation: match self.kind {
                GroupKind::Native => self.native.epoch(),
                _ => self.group.generation(),
            },
            last_commit_ms: self.offsets.last_commit_ms(),
            offsets: self.committed().collect(),
            queue: None,
        }
    }

    /// Returns the wall-clock time at which the group last had a member or a commit, or [`IN_USE`].
    pub(super) fn last_use_ms(&self) -> i64 {
        match self.has_no_member() {
            true => self.empty_since_ms.max(self.offsets.last_commit_ms()).unwrap_or(0),
            false => IN_USE,
        }
    }

    /// The number of rebalances in the group's history, under both protocols.
    pub(super) fn generations(&self) -> u64 {
        [self.group.generation(), self.native.epoch()]
            .map(|count| u64::try_from(count).unwrap_or(0))
            .iter()
            .sum()
    }

    /// Omits negative offsets, which Kafka clients commit to mean that they have none.
    fn committed(&self) -> impl Iterator<Item = (TopicPartition, Offset)> {
        self.offsets.iter().filter(|(_, _, committed)| committed.offset >= 0).filter_map(
            |(_, index, committed)| {
                let partition = PartitionIndex(u32::try_from(index).ok()?);
                Some((TopicPartition { topic: committed.topic, partition }, Offset(committed.offset)))
            },
        )
    }
}
