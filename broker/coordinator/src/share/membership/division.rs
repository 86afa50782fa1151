//! Divides the partitions among a group's Kafka members. Does no I/O.
//!
//! Java's client and franz-go fetch from all their leaders at once and buffer the records. With partitions on more brokers
//! than necessary, a slow worker holds locks that expire before it reaches their records.
//!
//! Invariant: each partition of a topic with a present subscriber is assigned to at least one present subscriber.

use cairn_base::{
    clock::Monotonic,
    ids::{PartitionIndex, TopicId, TopicPartition},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A topic's name, with its id and partition count.
pub(super) type NamedTopic<'a> = (&'a String, (TopicId, u32));

/// The members that are present, which means that their heartbeats are recent.
#[derive(Default)]
pub(super) struct Division {
    /// When each member becomes absent.
    deadlines: BTreeMap<Arc<str>, Monotonic>,
    /// The sorted ids of each topic's subscribers.
    subscribers: BTreeMap<String, Vec<Arc<str>>>,
    /// No deadline is earlier.
    next_check: Monotonic,
}

impl Division {
    pub(super) fn contains(&self, id: &str) -> bool {
        self.deadlines.contains_key(id)
    }

    /// Adds a member, or only replaces its deadline. Returns whether it was added.
    pub(super) fn insert(&mut self, id: &Arc<str>, topics: &BTreeSet<String>, deadline: Monotonic) -> bool {
        self.next_check = self.next_check.min(deadline);
        if self.deadlines.insert(Arc::clone(id), deadline).is_some() {
            return false;
        }
        for topic in topics {
            let ids = self.subscribers.entry(topic.clone()).or_default();
            ids.insert(ids.partition_point(|other| other < id), Arc::clone(id));
        }
        true
    }

    /// Returns whether the member was present.
    pub(super) fn remove(&mut self, id: &str) -> bool {
        if self.deadlines.remove(id).is_none() {
            return false;
        }
        self.subscribers.retain(|_, ids| {
            if let Ok(index) = ids.binary_search_by(|other| (**other).cmp(id)) {
                ids.remove(index);
            }
            !ids.is_empty()
        });
        true
    }

    /// Removes the members whose deadlines have passed. Returns whether there were any.
    pub(super) fn remove_absent(&mut self, now: Monotonic) -> bool {
        if now < self.next_check {
            return false;
        }
        let absent: Vec<_> =
            self.deadlines.iter().filter(|(_, end)| **end <= now).map(|(id, _)| Arc::clone(id)).collect();
        for id in &absent {
            self.remove(id);
        }
        self.next_check = self.deadlines.values().copied().min().unwrap_or(now);
        !absent.is_empty()
    }

    /// Returns a member's partitions in order, or none if it is absent. The topics that all present members read are divided
    /// as one list of partitions, and each other topic is divided alone.
    pub(super) fn assignment<'a>(
        &self,
        id: &str,
        topics: &[NamedTopic<'a>],
    ) -> Vec<(&'a String, TopicPartition)> {
        let mut assigned = Vec::new();
        let mut common = Vec::new();
        let mut common_rank = 0;
        for topic in topics {
            let Some(ids) = self.subscribers.get(topic.0) else { continue };
            let Ok(rank) = ids.binary_search_by(|other| (**other).cmp(id)) else { continue };
            if ids.len() == self.deadlines.len() {
                common.push(*topic);
                common_rank = rank;
            } else {
                assigned.extend(deal(&[*topic], rank, ids.len()));
            }
        }
        assigned.extend(deal(&common, common_rank, self.deadlines.len()));
        assigned.sort_unstable();
        assigned
    }
}

/// Deals the partitions to `members` in turn, and returns those of the member at `rank`. The list is repeated until every
/// member has a partition, so all partitions have equally many members, as in Kafka.
///
/// Leaders are placed in turn too. If the members are a multiple of the brokers, each thus tends to need only one broker.
fn deal<'a>(topics: &[NamedTopic<'a>], rank: usize, members: usize) -> Vec<(&'a String, TopicPartition)> {
    let length = |count: u32| usize::try_from(count).unwrap_or(0);
    let total: usize = topics.iter().map(|(_, (_, count))| length(*count)).sum();
    if total == 0 {
        return Vec::new();
    }
    let slots = members.div_ceil(total) * total;
    let positions: BTreeSet<usize> = (rank..slots).step_by(members).map(|slot| slot % total).collect();
    let mut dealt = Vec::with_capacity(positions.len());
    let mut first = 0;
    for &(name, (topic, count)) in topics {
        let end = first + length(count);
        let indexes = positions.range(first..end).filter_map(|position| u32::try_from(position - first).ok());
        dealt.extend(indexes.map(|index| (name, TopicPartition { topic, partition: PartitionIndex(index) })));
        first = end;
    }
    dealt
}
