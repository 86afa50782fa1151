//! Numbers a group's topics and partitions consecutively, so that the assignors and the reconciliation work on vectors.

use super::Catalog;
use cairn_base::ids::{PartitionIndex, TopicId, TopicPartition};
use std::ops::Range;

/// The topics of a catalog in the order of their ids, each with the numbers of its partitions.
pub(super) struct Numbering(Vec<(TopicId, Range<usize>)>);

impl Numbering {
    pub(super) fn new(catalog: &Catalog) -> Self {
        let mut topics = Vec::with_capacity(catalog.len());
        let mut start = 0;
        for (id, info) in catalog {
            let end = start + info.partitions as usize;
            topics.push((*id, start..end));
            start = end;
        }
        Self(topics)
    }

    pub(super) fn partition_count(&self) -> usize {
        self.0.last().map_or(0, |(_, numbers)| numbers.end)
    }

    /// Returns each topic's number, with the numbers of its partitions.
    pub(super) fn topics(&self) -> impl ExactSizeIterator<Item = (usize, Range<usize>)> {
        self.0.iter().map(|(_, numbers)| numbers.clone()).enumerate()
    }

    /// Returns a partition's number, if it is in the catalog.
    pub(super) fn number(&self, partition: TopicPartition) -> Option<usize> {
        let topic =
            self.0.binary_search_by_key(&partition.topic.0.as_u128(), |(id, _)| id.0.as_u128()).ok()?;
        self.0.get(topic)?.1.clone().nth(partition.partition.get() as usize)
    }

    /// Returns all partitions, in the order of their numbers.
    pub(super) fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.0.iter().flat_map(|(topic, numbers)| {
            (0..)
                .take(numbers.len())
                .map(|index| TopicPartition { topic: *topic, partition: PartitionIndex(index) })
        })
    }
}

/// The member that owns each partition, by their numbers. Members are numbered in the order of their ids.
pub(super) type Owners = Vec<Option<usize>>;

/// Which members subscribe to which topics. Members with the same subscription form a class.
pub(super) struct Subscriptions {
    /// The class of each member.
    class_of: Vec<usize>,
    /// The members of each class, in order.
    members: Vec<Vec<usize>>,
    /// The classes that subscribe to each topic, in order.
    classes: Vec<Vec<usize>>,
}

impl Subscriptions {
    pub(super) fn new(topics: usize) -> Self {
        Self { class_of: Vec::new(), members: Vec::new(), classes: vec![Vec::new(); topics] }
    }

    /// Adds a class without members, and returns its number. `topics` may have duplicates.
    pub(super) fn add_class(&mut self, topics: impl Iterator<Item = usize>) -> usize {
        let class = self.members.len();
        self.members.push(Vec::new());
        for topic in topics {
            if let Some(classes) =
                self.classes.get_mut(topic).filter(|classes| classes.last() != Some(&class))
            {
                classes.push(class);
            }
        }
        class
    }

    /// Adds the next member.
    pub(super) fn add_member(&mut self, class: usize) {
        if let Some(members) = self.members.get_mut(class) {
            members.push(self.class_of.len());
        }
        self.class_of.push(class);
    }

    pub(super) fn member_count(&self) -> usize {
        self.class_of.len()
    }

    pub(super) fn classes(&self, topic: usize) -> &[usize] {
        self.classes.get(topic).map_or(&[], Vec::as_slice)
    }

    pub(super) fn members(&self, class: usize) -> &[usize] {
        self.members.get(class).map_or(&[], Vec::as_slice)
    }

    pub(super) fn subscribers(&self, topic: usize) -> impl Iterator<Item = usize> {
        self.classes(topic).iter().flat_map(|class| self.members(*class)).copied()
    }

    pub(super) fn contains(&self, member: usize, topic: usize) -> bool {
        self.class_of.get(member).is_some_and(|class| self.classes(topic).binary_search(class).is_ok())
    }
}
