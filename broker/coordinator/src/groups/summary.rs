//! Summaries of groups for metrics and diagnosis. Unlike a description, a summary copies no member metadata.

use super::{Entry, Groups};
use crate::share::delivery::Snapshot;
use cairn_base::ids::{Offset, PartitionIndex, TopicPartition};
use std::sync::Arc;

/// The size, rebalances and committed offsets of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupSummary {
    /// The group's name.
    pub group: String,
    /// The number of members.
    pub members: usize,
    /// Generations or group epochs that have begun since this broker loaded the group.
    pub rebalances: u64,
    /// The committed offsets, or a share group's start offsets. They may include offsets of deleted topics.
    pub offsets: Vec<(TopicPartition, Offset)>,
    /// For a share group, the durable state of each of those partitions, in ascending order.
    pub queue: Option<Vec<(TopicPartition, Arc<Snapshot>)>>,
}

impl Groups {
    /// Summarizes all groups, in name order.
    pub(crate) fn summaries(&self) -> impl Iterator<Item = GroupSummary> {
        self.groups.iter().map(|(group, entry)| GroupSummary {
            group: group.clone(),
            members: entry.group.member_count() + entry.native.member_count(),
            rebalances: entry.generations().saturating_sub(entry.generations_at_load),
            offsets: entry.committed().collect(),
            queue: None,
        })
    }
}

impl Entry {
    /// The number of rebalances in the group's history, under both protocols.
    pub(super) fn generations(&self) -> u64 {
        [self.group.generation(), self.native.epoch()]
            .map(|count| u64::try_from(count).unwrap_or(0))
            .iter()
            .sum()
    }

    /// Omits negative offsets, which Kafka clients commit to mean that they have none.
    fn committed(&self) -> impl Iterator<Item = (TopicPartition, Offset)> {
        self.offsets.iter().filter(|(_, committed)| committed.offset >= 0).filter_map(
            |((_, index), committed)| {
                let partition = PartitionIndex(u32::try_from(*index).ok()?);
                Some((TopicPartition { topic: committed.topic, partition }, Offset(committed.offset)))
            },
        )
    }
}
