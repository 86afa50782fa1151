//! Decides which groups and offsets have expired.

use super::{Entry, Groups, PartitionKey};
use crate::retention::Retention;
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

/// The group `QUEUE.redrive` never expires: weeks may pass between two runs of `cairn queue redrive`, and only that group records
/// which dead letters were sent.
fn is_permanent(group: &str) -> bool {
    group.ends_with(".redrive")
}
