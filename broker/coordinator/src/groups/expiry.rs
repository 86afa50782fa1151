//! Finds the groups and offsets that are past the retention. `expired_offsets` decides which of them are deleted.

use super::{Entry, Groups, PartitionKey, offsets::Offsets};
use crate::{expired_offsets::ExpiredOffsets, retention::Retention};
use cairn_base::ids::{Offset, PartitionIndex, TopicPartition};
use cairn_metadata::ClusterState;
use std::{collections::BTreeSet, ops::Bound};

impl Groups {
    /// Returns the names of the groups from `first` on, in order.
    pub(crate) fn names_from(&self, first: &str) -> impl Iterator<Item = &String> {
        self.groups.range::<str, _>((Bound::Included(first), Bound::Unbounded)).map(|(name, _)| name)
    }

    /// Whether the group has had no member and no commit for the retention time.
    pub(crate) fn has_expired(&self, group: &str, retention: &Retention<'_>) -> bool {
        self.groups.get(group).filter(|_| !is_permanent(group)).is_some_and(|entry| {
            let since_ms = entry.empty_since_ms.filter(|_| entry.has_no_member());
            since_ms.is_some_and(|since_ms| retention.has_passed(since_ms))
                && entry.offsets.iter().all(|(_, _, offset)| retention.has_passed(offset.committed_ms))
        })
    }

    /// Returns the partitions with committed offsets whose topic no longer exists.
    pub(crate) fn offsets_without_topic(
        &self,
        group: &str,
        exists: impl Fn(&str) -> bool,
    ) -> Vec<PartitionKey> {
        let topics = self.groups.get(group).into_iter().flat_map(|entry| entry.offsets.topics());
        let deleted = topics.filter(|topic| !exists(&topic.name));
        deleted.flat_map(|topic| topic.iter().map(|(index, _)| (topic.name.to_string(), index))).collect()
    }

    /// Records which topics a running group does not read, and returns its expired offsets in them. An offset in an open
    /// transaction does not expire.
    pub(crate) fn check_dropped_topics(
        &mut self,
        group: &str,
        retention: &Retention<'_>,
    ) -> Vec<PartitionKey> {
        let Some(entry) = self.groups.get_mut(group).filter(|_| !is_permanent(group)) else {
            return Vec::new();
        };
        let read = entry.topics_being_read();
        let is_rebalancing = entry.native.is_empty() && !entry.group.is_stable();
        let mut expired = Vec::new();
        for topic in entry.offsets.topics_mut() {
            let is_dropped = read.as_ref().is_some_and(|read| !read.contains(&*topic.name));
            if retention.observe(&mut topic.dropped_ms, is_dropped) && !is_rebalancing {
                let old = topic.iter().filter(|(_, offset)| retention.has_passed(offset.committed_ms));
                expired.extend(old.map(|(index, _)| (topic.name.to_string(), index)));
            }
        }
        expired.retain(|partition| !self.pending.contains(group, partition));
        expired
    }

    /// Returns the partition and the value of a committed offset. Returns `None` if it refers to no log: it is negative, or its
    /// topic was deleted, even if another topic has that name now.
    pub(crate) fn position(
        &self,
        group: &str,
        key: &PartitionKey,
        image: &ClusterState,
    ) -> Option<(TopicPartition, Offset)> {
        let committed = self.offset(group, key).filter(|committed| committed.offset >= 0)?;
        let topic = image.topic(committed.topic)?.id;
        let partition = PartitionIndex(u32::try_from(key.1).ok()?);
        Some((TopicPartition { topic, partition }, Offset(committed.offset)))
    }

    /// Returns all offsets of each expired group, and the expired offsets of each running group.
    pub(crate) fn expired_offsets(
        &mut self,
        retention: &Retention<'_>,
        image: &ClusterState,
    ) -> Vec<ExpiredOffsets> {
        let is_old = |entry: &Entry| {
            entry.offsets.iter().any(|(.., offset)| retention.has_passed(offset.committed_ms))
        };
        let groups = self.groups.iter().filter(|(_, entry)| is_old(entry));
        let groups: Vec<_> = groups.map(|(group, _)| group.clone()).collect();
        groups.into_iter().filter_map(|group| self.expired_offsets_of(group, retention, image)).collect()
    }

    fn expired_offsets_of(
        &mut self,
        group: String,
        retention: &Retention<'_>,
        image: &ClusterState,
    ) -> Option<ExpiredOffsets> {
        let mut keys = self.check_dropped_topics(&group, retention);
        let (used_ms, bytes) = if self.has_expired(&group, retention) && !self.pending.has_group(&group) {
            keys = self.offsets(&group).map(|(key, _)| key).collect();
            (self.groups.get(&group)?.last_use_ms(), self.memory_bytes(&group))
        } else {
            let dropped = || keys.iter().filter_map(|key| self.offset(&group, key));
            (dropped().map(|offset| offset.committed_ms).max()?, dropped().map(Offsets::bytes_of).sum())
        };
        let positions = keys.iter().filter_map(|key| self.position(&group, key, image)).collect();
        Some(ExpiredOffsets { group, used_ms, bytes, positions })
    }
}

impl Entry {
    /// Returns `None` if the group has no members, or if the coordinator cannot know what they read.
    fn topics_being_read(&self) -> Option<BTreeSet<String>> {
        match self.native.is_empty() {
            true => self.group.topics_being_read(),
            false => Some(self.native.topics_being_read().cloned().collect()),
        }
    }
}

/// A redrive's group never expires: weeks may pass between two redrives, and only that group records which dead letters were
/// retried.
fn is_permanent(group: &str) -> bool {
    group.ends_with(".redrive")
}
