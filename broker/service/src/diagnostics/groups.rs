//! Tracks when consumer groups rebalance and when their committed offsets advance, by comparing samples. Does no I/O.

use super::traffic::MARKS_MAX;
use cairn_base::{
    clock::Monotonic,
    ids::{PartitionIndex, TopicPartition},
};
use cairn_coordinator::{
    group::Description,
    groups::GroupSummary,
    subscription::{assigned_partitions, topics_of},
};
use cairn_metadata::ClusterState;
use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    time::Duration,
};

/// How long rebalances are remembered.
const REBALANCE_WINDOW: Duration = Duration::from_secs(600);
/// A member counts as working for this long after it advanced an offset.
const WORKING_WINDOW: Duration = Duration::from_secs(45);

/// One sample of a group.
#[derive(Debug, Default)]
pub(super) struct GroupObservation {
    name: String,
    generation: i32,
    members: usize,
    /// Each committed offset, and whether a member subscribes to its topic.
    offsets: Vec<(TopicPartition, i64, bool)>,
    /// The partitions of each member.
    assignments: Vec<Vec<TopicPartition>>,
    /// The age of the latest commit.
    commit_age: Option<Duration>,
}

impl GroupObservation {
    /// A group without members needs no `description`.
    pub(super) fn new(
        summary: GroupSummary,
        description: Option<&Description>,
        image: &ClusterState,
        wall_ms: i64,
    ) -> Self {
        let age_ms = summary.last_commit_ms.map(|committed_ms| wall_ms.saturating_sub(committed_ms));
        let protocol = description.and_then(|group| group.protocol.as_deref()).unwrap_or_default();
        let members = || description.into_iter().flat_map(|group| &group.members);
        let subscriptions = members().filter_map(|found| topics_of(&found.member.metadata(protocol)));
        let subscribed: BTreeSet<String> = subscriptions.flatten().collect();
        let offsets = summary.offsets.into_iter().filter_map(|(id, offset)| {
            Some((id, offset.get(), subscribed.contains(&image.topic(id.topic)?.name)))
        });
        let assignments = members().map(|found| assigned(&found.member.assignment, image)).collect();
        Self {
            name: summary.group,
            generation: summary.generation,
            members: summary.members,
            offsets: offsets.collect(),
            assignments,
            commit_age: age_ms.map(|age| Duration::from_millis(age.max(0).unsigned_abs())),
        }
    }
}

fn assigned(assignment: &bytes::Bytes, image: &ClusterState) -> Vec<TopicPartition> {
    let mut all = Vec::new();
    for (name, partitions) in assigned_partitions(assignment).unwrap_or_default() {
        let Some(topic) = image.topic_by_name(&name) else { continue };
        let indexes = partitions.into_iter().filter_map(|index| u32::try_from(index).ok());
        all.extend(indexes.map(|index| TopicPartition { topic: topic.id, partition: PartitionIndex(index) }));
    }
    all
}

/// The progress of one committed offset.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    offset: i64,
    /// Since when members have subscribed to the topic without changing the offset. `None` while no member subscribes.
    unchanged_since: Option<Monotonic>,
    /// The last sample in which the offset had changed.
    advanced: Option<Monotonic>,
    /// The offset at each traffic mark, oldest first.
    marks: [Option<i64>; MARKS_MAX],
}

impl Progress {
    /// How long subscribed members have left the offset at `committed`.
    pub fn stalled_for(&self, committed: i64, now: Monotonic) -> Duration {
        self.unchanged_since
            .filter(|_| committed == self.offset)
            .map_or(Duration::ZERO, |since| now.since(since))
    }

    /// How far `committed` is past the oldest mark, or `None` if the offset is newer than that mark.
    pub fn consumed(&self, committed: i64) -> Option<u64> {
        let [oldest, ..] = self.marks;
        Some(u64::try_from(committed.saturating_sub(oldest?)).unwrap_or(0))
    }
}

/// The recent activity of one group.
#[derive(Clone, Debug, Default)]
pub struct GroupActivity {
    generation: i32,
    /// The most members that the group has had.
    members_max: usize,
    /// The samples that found a new generation, except those in which the group reached a new size.
    pub rebalances: VecDeque<Monotonic>,
    /// The progress of the group's committed offset in each partition.
    pub offsets: HashMap<TopicPartition, Progress>,
    presence: Presence,
}

/// Whether a group's members exist and work.
#[derive(Clone, Debug, Default)]
pub struct Presence {
    /// A sample's time, and how long the group had been empty then. It may have been empty since before the clock started.
    last_member: Option<(Monotonic, Duration)>,
    /// The partitions whose offset stands still while their owner advances another.
    pub queued: Vec<TopicPartition>,
}

impl Presence {
    /// How long ago the group last had a member, or `None` if it never had one.
    pub fn empty_for(&self, now: Monotonic) -> Option<Duration> {
        self.last_member.map(|(at, before)| before.saturating_add(now.since(at)))
    }
}

impl GroupActivity {
    fn queued(&self, assignments: Vec<Vec<TopicPartition>>, now: Monotonic) -> Vec<TopicPartition> {
        let advanced = |partition: &TopicPartition| self.offsets.get(partition)?.advanced;
        let mut queued = Vec::new();
        for owned in assignments {
            let latest = owned.iter().filter_map(advanced).max();
            if latest.is_some_and(|at| now.since(at) < WORKING_WINDOW) {
                queued.extend(owned.into_iter().filter(|partition| advanced(partition) != latest));
            }
        }
        queued
    }
}

/// The activity of the monitored groups.
#[derive(Debug, Default)]
pub(super) struct GroupTracker {
    groups: HashMap<String, GroupActivity>,
}

impl GroupTracker {
    /// Records a sample of all groups and forgets the others. `is_mark` is set when the traffic window takes a mark too.
    pub(super) fn record(&mut self, now: Monotonic, observations: Vec<GroupObservation>, is_mark: bool) {
        let mut earlier = std::mem::take(&mut self.groups);
        for GroupObservation { name, generation, members, offsets, assignments, commit_age } in observations {
            let mut group =
                earlier.remove(&name).unwrap_or(GroupActivity { generation, ..GroupActivity::default() });
            let last_member = if members > 0 || generation != group.generation {
                Some((now, Duration::ZERO))
            } else {
                // A new coordinator did not see the members leave, so it uses their last commit.
                group.presence.last_member.or(commit_age.filter(|_| generation > 0).map(|age| (now, age)))
            };
            if generation != group.generation && members <= group.members_max {
                group.rebalances.push_back(now);
            }
            group.rebalances.retain(|at| now.since(*at) <= REBALANCE_WINDOW);
            group.generation = generation;
            group.members_max = group.members_max.max(members);
            let advance = |(partition, offset, is_subscribed): (TopicPartition, i64, bool)| {
                let before = group.offsets.get(&partition);
                let since =
                    before.filter(|before| before.offset == offset).and_then(|before| before.unchanged_since);
                let advanced = before
                    .and_then(|before| if before.offset == offset { before.advanced } else { Some(now) });
                let mut marks = before.map(|before| before.marks).unwrap_or_default();
                if is_mark {
                    marks.rotate_left(1);
                    let [.., newest] = &mut marks;
                    *newest = Some(offset);
                }
                (
                    partition,
                    Progress {
                        offset,
                        unchanged_since: is_subscribed.then(|| since.unwrap_or(now)),
                        advanced,
                        marks,
                    },
                )
            };
            group.offsets = offsets.into_iter().map(advance).collect();
            group.presence = Presence { last_member, queued: group.queued(assignments, now) };
            self.groups.insert(name, group);
        }
    }

    pub(super) fn presences(&self) -> Vec<(String, Presence)> {
        self.groups.iter().map(|(name, group)| (name.clone(), group.presence.clone())).collect()
    }

    /// Returns a group's activity, which is empty until the group has been sampled.
    pub(super) fn activity(&self, group: &str) -> GroupActivity {
        self.groups.get(group).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::PARTITION;

    fn at(second: u64) -> Monotonic {
        Monotonic(Duration::from_secs(second))
    }

    fn record(tracker: &mut GroupTracker, second: u64, generation: i32, members: usize, offset: i64) {
        let offsets = vec![(PARTITION, offset, members > 0)];
        tracker.record(
            at(second),
            vec![GroupObservation {
                name: "g".into(),
                generation,
                members,
                offsets,
                commit_age: Some(Duration::from_secs(100)),
                ..GroupObservation::default()
            }],
            true,
        );
    }

    #[test]
    fn growth_is_not_counted_as_a_rebalance_and_old_ones_expire() {
        let mut tracker = GroupTracker::default();
        for (second, (generation, members)) in
            [(0, (7, 1)), (5, (8, 2)), (10, (9, 3)), (15, (10, 2)), (20, (11, 3)), (25, (11, 3))]
        {
            record(&mut tracker, second, generation, members, 0);
        }
        assert_eq!(tracker.activity("g").rebalances, [at(15), at(20)]);
        record(&mut tracker, 618, 11, 3, 0);
        assert_eq!(tracker.activity("g").rebalances, [at(20)]);
        tracker.record(at(620), Vec::new(), false);
        assert!(tracker.groups.is_empty());
    }

    #[test]
    fn partition_is_queued_only_while_its_own_member_advances_another() {
        let mut tracker = GroupTracker::default();
        let [busy, waiting, stuck] =
            [0, 1, 2].map(|index| TopicPartition { partition: PartitionIndex(index), ..PARTITION });
        for (second, offset, expected) in
            [(0, 0, vec![]), (5, 1, vec![waiting]), (45, 1, vec![waiting]), (50, 1, vec![])]
        {
            let offsets = vec![(busy, offset, true), (waiting, 0, true), (stuck, 0, true)];
            let assignments = vec![vec![busy, waiting], vec![stuck]];
            let group = GroupObservation {
                name: "g".into(),
                generation: 1,
                members: 2,
                offsets,
                assignments,
                commit_age: None,
            };
            tracker.record(at(second), vec![group], true);
            assert_eq!(tracker.activity("g").presence.queued, expected, "after {second} s");
        }
    }

    #[test]
    fn members_that_no_sample_saw_still_count() {
        for (generations, expected) in [([0, 0], None), ([2, 2], Some(120)), ([2, 4], Some(15))] {
            let mut tracker = GroupTracker::default();
            for (second, generation) in [0, 5].into_iter().zip(generations) {
                record(&mut tracker, second, generation, 0, 0);
            }
            assert_eq!(tracker.activity("g").presence.empty_for(at(20)), expected.map(Duration::from_secs));
        }
    }

    #[test]
    fn stall_counts_only_time_with_a_subscriber_and_an_unchanged_offset() {
        let mut tracker = GroupTracker::default();
        let progress = |tracker: &GroupTracker| tracker.activity("g").offsets[&PARTITION];
        record(&mut tracker, 0, 1, 0, 5);
        record(&mut tracker, 50, 2, 1, 5);
        assert_eq!(progress(&tracker).consumed(5), None);
        record(&mut tracker, 55, 2, 1, 5);
        assert_eq!(progress(&tracker).stalled_for(5, at(60)), Duration::from_secs(10));
        assert_eq!(progress(&tracker).stalled_for(6, at(60)), Duration::ZERO);
        record(&mut tracker, 65, 2, 1, 9);
        assert_eq!(progress(&tracker).stalled_for(9, at(66)), Duration::from_secs(1));
        assert_eq!(progress(&tracker).consumed(9), Some(4));
    }
}
