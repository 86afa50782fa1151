//! The `uniform` assignor, which is balanced and sticky: a pure function of the members, their subscriptions and their
//! current partitions.
//!
//! Invariants: every partition of a subscribed topic has exactly one owner, which subscribes to it. No move or chain of
//! moves could balance the members involved any better. A partition moves only if these rules require it.

use super::Catalog;
use cairn_base::ids::{PartitionIndex, TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Subscribed topics by member id.
pub(super) type Subscriptions<'a> = BTreeMap<&'a str, BTreeSet<TopicId>>;

/// Returns the new owner of each partition. `owners` has the current owners, if any.
pub(super) fn assign<'a>(
    subscriptions: &Subscriptions<'a>,
    catalog: &Catalog,
    owners: &BTreeMap<TopicPartition, &'a str>,
) -> BTreeMap<TopicPartition, &'a str> {
    let mut builder = AssignmentBuilder::new(subscriptions);
    let mut free = Vec::new();
    for (topic, info) in catalog {
        for index in 0..info.partitions {
            let partition = TopicPartition { topic: *topic, partition: PartitionIndex(index) };
            match owners.get(&partition).filter(|owner| builder.is_subscribed(owner, *topic)) {
                Some(owner) => builder.assign_to(owner, partition),
                None => free.push(partition),
            }
        }
    }
    for partition in free {
        if let Some(owner) = builder.least_loaded(partition.topic) {
            builder.assign_to(owner, partition);
        }
    }
    while builder.improve() {}
    builder.into_owners()
}

/// The assignment under construction.
struct AssignmentBuilder<'a> {
    /// The subscribers of each topic.
    subscribers: BTreeMap<TopicId, BTreeSet<&'a str>>,
    /// Assigned partitions by member and topic.
    assignments: BTreeMap<&'a str, BTreeMap<TopicId, BTreeSet<PartitionIndex>>>,
    /// Partition count by member.
    loads: BTreeMap<&'a str, usize>,
    /// The same, ordered by count and then by member id.
    by_load: BTreeSet<(usize, &'a str)>,
}

impl<'a> AssignmentBuilder<'a> {
    fn new(subscriptions: &Subscriptions<'a>) -> Self {
        let mut subscribers: BTreeMap<TopicId, BTreeSet<&'a str>> = BTreeMap::new();
        for (member, topics) in subscriptions {
            for topic in topics {
                subscribers.entry(*topic).or_default().insert(member);
            }
        }
        let loads = subscriptions.keys().map(|member| (*member, 0)).collect();
        let by_load = subscriptions.keys().map(|member| (0, *member)).collect();
        Self { subscribers, assignments: BTreeMap::new(), loads, by_load }
    }

    fn is_subscribed(&self, member: &str, topic: TopicId) -> bool {
        self.subscribers.get(&topic).is_some_and(|subscribers| subscribers.contains(member))
    }

    fn load(&self, member: &str) -> usize {
        self.loads.get(member).copied().unwrap_or(0)
    }

    fn assign_to(&mut self, member: &'a str, partition: TopicPartition) {
        let topics = self.assignments.entry(member).or_default();
        topics.entry(partition.topic).or_default().insert(partition.partition);
        self.set_load(member, self.load(member) + 1);
    }

    fn set_load(&mut self, member: &'a str, load: usize) {
        if let Some(previous) = self.loads.insert(member, load) {
            self.by_load.remove(&(previous, member));
        }
        self.by_load.insert((load, member));
    }

    /// Returns the topic's subscriber with the fewest partitions. A tie goes to the first by member id.
    fn least_loaded(&self, topic: TopicId) -> Option<&'a str> {
        let subscribers = self.subscribers.get(&topic)?;
        let overall =
            self.by_load.first().map(|(_, member)| *member).filter(|member| subscribers.contains(member));
        overall.or_else(|| subscribers.iter().copied().min_by_key(|member| self.load(member)))
    }

    /// Returns a move from the most loaded member to the least loaded one, if their loads and subscriptions allow it. This
    /// avoids a search in the usual group, whose members have the same subscription.
    fn direct_move(&self) -> Option<(&'a str, TopicId, &'a str)> {
        let (least, to) = *self.by_load.first()?;
        let (most, _) = *self.by_load.last()?;
        let (_, from) = *self.by_load.range((most, "")..).next()?;
        let topic = *self.assignments.get(from)?.keys().next()?;
        (most >= least + 2 && self.is_subscribed(to, topic)).then_some((from, topic, to))
    }

    /// Shifts one partition of load from a member to another that has at least two fewer. Returns `false` if no such
    /// move exists.
    fn improve(&mut self) -> bool {
        if let Some((from, topic, to)) = self.direct_move() {
            self.transfer(from, topic, to);
            return true;
        }
        let least = self.loads.values().min().copied().unwrap_or(0);
        let mut loaded: Vec<&'a str> =
            self.loads.iter().filter(|(_, load)| **load >= least + 2).map(|(member, _)| *member).collect();
        loaded.sort_by_key(|member| std::cmp::Reverse(self.load(member)));
        for from in loaded {
            if let Some(path) = self.path_from(from) {
                for (from, topic, to) in path {
                    self.transfer(from, topic, to);
                }
                return true;
            }
        }
        false
    }

    /// Searches breadth-first for the shortest chain of moves from `start` to the least loaded reachable member.
    /// Returns `None` unless that member has at least two partitions fewer.
    fn path_from(&self, start: &'a str) -> Option<Vec<(&'a str, TopicId, &'a str)>> {
        let mut parents: BTreeMap<&'a str, (&'a str, TopicId)> = BTreeMap::new();
        let mut seen = BTreeSet::new();
        let mut queue = VecDeque::from([start]);
        let mut best: Option<&'a str> = None;
        while let Some(member) = queue.pop_front() {
            for topic in self.assignments.get(member).into_iter().flat_map(BTreeMap::keys) {
                if !seen.insert(*topic) {
                    continue;
                }
                for subscriber in self.subscribers.get(topic).into_iter().flatten().copied() {
                    if subscriber == start || parents.contains_key(subscriber) {
                        continue;
                    }
                    parents.insert(subscriber, (member, *topic));
                    queue.push_back(subscriber);
                    if best.is_none_or(|best| self.load(subscriber) < self.load(best)) {
                        best = Some(subscriber);
                    }
                }
            }
        }
        let mut at = best.filter(|best| self.load(best) + 2 <= self.load(start))?;
        let mut path = Vec::new();
        while let Some((from, topic)) = parents.get(at).copied() {
            path.push((from, topic, at));
            at = from;
        }
        Some(path)
    }

    fn transfer(&mut self, from: &'a str, topic: TopicId, to: &'a str) {
        let Some(topics) = self.assignments.get_mut(from) else { return };
        let Some(partitions) = topics.get_mut(&topic) else { return };
        let Some(partition) = partitions.pop_last() else { return };
        if partitions.is_empty() {
            topics.remove(&topic);
        }
        self.set_load(from, self.load(from).saturating_sub(1));
        self.assign_to(to, TopicPartition { topic, partition });
    }

    fn into_owners(self) -> BTreeMap<TopicPartition, &'a str> {
        let mut owners = BTreeMap::new();
        for (member, topics) in self.assignments {
            for (topic, partitions) in topics {
                for partition in partitions {
                    owners.insert(TopicPartition { topic, partition }, member);
                }
            }
        }
        owners
    }
}

#[cfg(test)]
mod tests;
