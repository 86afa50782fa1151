//! The `uniform` assignor, which is balanced and sticky: a pure function of the members, their subscriptions and their
//! current partitions.
//!
//! Invariants: every partition of a subscribed topic has exactly one owner, which subscribes to it. No move or chain of
//! moves could balance the members involved any better. A partition moves only if these rules require it.

use super::numbering::{Numbering, Owners, Subscriptions};
use std::{
    cmp::Reverse,
    collections::{BTreeSet, VecDeque},
};

/// Returns the new owner of each partition, given the current `owners`.
pub(super) fn assign(subscriptions: &Subscriptions, numbering: &Numbering, mut owners: Owners) -> Owners {
    let mut assignments = vec![Vec::new(); subscriptions.member_count()];
    let mut free = Vec::new();
    for (topic, numbers) in numbering.topics() {
        for number in numbers {
            let owner = owners.get_mut(number).and_then(Option::take);
            let owner = owner.filter(|owner| subscriptions.contains(*owner, topic));
            owner
                .and_then(|owner| assignments.get_mut(owner))
                .unwrap_or(&mut free)
                .push(Partition { topic, number });
        }
    }
    let by_load = assignments.iter().map(Vec::len).zip(0..).collect();
    let mut builder =
        AssignmentBuilder { subscriptions, topics: numbering.topics().len(), assignments, by_load };
    for partition in free {
        if let Some(owner) = builder.least_loaded(partition.topic) {
            builder.assign_to(owner, partition);
        }
    }
    while builder.improve() {}
    for (member, partitions) in builder.assignments.iter().enumerate() {
        for partition in partitions {
            if let Some(owner) = owners.get_mut(partition.number) {
                *owner = Some(member);
            }
        }
    }
    owners
}

#[derive(Clone, Copy)]
struct Partition {
    topic: usize,
    number: usize,
}

/// One partition of a topic changes its owner.
#[derive(Clone, Copy)]
struct Move {
    from: usize,
    topic: usize,
    to: usize,
}

/// What searches have visited, by number.
struct Visited {
    topics: Vec<bool>,
    classes: Vec<bool>,
    members: Vec<bool>,
    /// The move through which a search reached each member.
    moves: Vec<Option<Move>>,
}

/// Marks an item as visited. Returns whether this is its first visit.
fn visit(visited: &mut [bool], item: usize) -> bool {
    visited.get_mut(item).is_some_and(|is_visited| !std::mem::replace(is_visited, true))
}

/// The assignment under construction.
struct AssignmentBuilder<'a> {
    subscriptions: &'a Subscriptions,
    topics: usize,
    /// Each member's partitions, in order.
    assignments: Vec<Vec<Partition>>,
    /// Each member's partition count and number.
    by_load: BTreeSet<(usize, usize)>,
}

impl AssignmentBuilder<'_> {
    fn load(&self, member: usize) -> usize {
        self.assignments.get(member).map_or(0, Vec::len)
    }

    /// Returns the topics in which a member has a partition, in order.
    fn topics_of(&self, member: usize) -> impl Iterator<Item = usize> {
        let partitions: &[Partition] = self.assignments.get(member).map_or(&[], Vec::as_slice);
        let next = move |last: &&Partition| {
            partitions.get(partitions.partition_point(|other| other.topic <= last.topic))
        };
        std::iter::successors(partitions.first(), next).map(|partition| partition.topic)
    }

    fn assign_to(&mut self, member: usize, partition: Partition) {
        let Some(partitions) = self.assignments.get_mut(member) else { return };
        self.by_load.remove(&(partitions.len(), member));
        partitions.insert(partitions.partition_point(|other| other.number < partition.number), partition);
        self.by_load.insert((partitions.len(), member));
    }

    /// Moves the owner's last partition of the topic.
    fn transfer(&mut self, Move { from, topic, to }: Move) {
        let Some(partitions) = self.assignments.get_mut(from) else { return };
        let Some(last) = partitions.partition_point(|other| other.topic <= topic).checked_sub(1) else {
            return;
        };
        self.by_load.remove(&(partitions.len(), from));
        let partition = partitions.remove(last);
        self.by_load.insert((partitions.len(), from));
        self.assign_to(to, partition);
    }

    /// Returns the topic's subscriber with the fewest partitions. A tie goes to the first by member id.
    fn least_loaded(&self, topic: usize) -> Option<usize> {
        let (_, overall) = *self.by_load.first()?;
        if self.subscriptions.contains(overall, topic) {
            return Some(overall);
        }
        self.subscriptions.subscribers(topic).min_by_key(|member| (self.load(*member), *member))
    }

    /// Shifts one partition of load from a member to another that has at least two fewer. Returns `false` if no such
    /// move exists.
    fn improve(&mut self) -> bool {
        let Some(moves) = self.find_moves() else { return false };
        moves.into_iter().for_each(|step| self.transfer(step));
        true
    }

    fn find_moves(&self) -> Option<Vec<Move>> {
        let (least, to) = *self.by_load.first()?;
        let (most, _) = *self.by_load.last().filter(|(most, _)| *most >= least + 2)?;
        let (_, from) = *self.by_load.range((most, 0)..).next()?;
        let topic = self.topics_of(from).next()?;
        // The usual group, whose members have the same subscription, needs no search.
        if self.subscriptions.contains(to, topic) {
            return Some(vec![Move { from, topic, to }]);
        }
        let mut loaded: Vec<_> = self.by_load.range((least + 2, 0)..).copied().collect();
        loaded.sort_by_key(|(load, _)| Reverse(*load));
        // The members that a failed search has reached cannot relieve a less loaded member either, so later searches skip them.
        let members = self.assignments.len();
        let mut visited = Visited {
            topics: vec![false; self.topics],
            classes: vec![false; members],
            members: vec![false; members],
            moves: vec![None; members],
        };
        loaded.into_iter().find_map(|(_, start)| self.path_from(start, &mut visited))
    }

    /// Searches breadth-first for the shortest chain of moves from `start` to the least loaded reachable member.
    /// Returns `None` unless that member has at least two partitions fewer.
    fn path_from(&self, start: usize, visited: &mut Visited) -> Option<Vec<Move>> {
        let mut queue = VecDeque::from_iter(visit(&mut visited.members, start).then_some(start));
        let mut best = start;
        while let Some(from) = queue.pop_front() {
            if self.load(from) < self.load(best) {
                best = from;
            }
            for topic in self.topics_of(from).filter(|topic| visit(&mut visited.topics, *topic)) {
                let classes = self.subscriptions.classes(topic).iter();
                let classes = classes.filter(|class| visit(&mut visited.classes, **class));
                let members = classes.flat_map(|class| self.subscriptions.members(*class)).copied();
                for to in members.filter(|member| visit(&mut visited.members, *member)) {
                    *visited.moves.get_mut(to)? = Some(Move { from, topic, to });
                    queue.push_back(to);
                }
            }
        }
        let move_to = |member: usize| *visited.moves.get(member)?;
        (self.load(best) + 2 <= self.load(start))
            .then(|| std::iter::successors(move_to(best), |step| move_to(step.from)).collect())
    }
}

#[cfg(test)]
mod tests;
