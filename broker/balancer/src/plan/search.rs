//! The greedy search. For one goal, it repeatedly takes the most loaded broker and moves its heaviest suitable replica to
//! the least loaded broker that can take it. A sweep tries each replica once.

use super::layout::{Layout, Role, Step};
use crate::goal::Goal;
use std::collections::BTreeSet;

/// A replica is tried on at most this many brokers that its racks allow.
const DESTINATIONS_MAX: usize = 16;
/// A replica that weighs less than this fraction of the mean is not worth a move.
const WEIGHT_FRACTION_MIN: f64 = 1.0 / 16.0;

/// What a sweep may do.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sweep {
    /// Change preferred leaders, which copies nothing.
    Leaders,
    /// Like `FittingReplicas`, but only where that also spreads the replica's topic, which saves copies later.
    SpreadingReplicas,
    /// Move replicas, without pushing a broker past the other one and beyond the opposite end of its tolerance.
    FittingReplicas,
    /// Move any replica that helps.
    AnyReplicas,
}

/// Moves replicas that share a rack to racks that their partition lacks, each to the emptiest broker there.
pub(super) fn spread_over_racks(layout: &mut Layout<'_>) {
    let racks = layout.nodes().iter().map(|node| node.rack).collect::<BTreeSet<_>>().len();
    for partition in 0..layout.partition_count() {
        while let Some(step) = rack_step(layout, partition, racks) {
            layout.apply(step);
        }
    }
}

fn rack_step(layout: &Layout<'_>, partition: usize, racks: usize) -> Option<Step> {
    let replicas = layout.replicas(partition);
    let from = *replicas.iter().rfind(|node| layout.replicas_in_rack_of(partition, **node) > 1)?;
    if replicas.iter().map(|node| layout.node(*node).rack).collect::<BTreeSet<_>>().len() == racks {
        return None;
    }
    let steps = (0..layout.nodes().len()).map(|to| Step { partition, from, to });
    let fullness = |step: &Step| layout.deviation(step.to, Goal::Disk);
    steps.filter(|step| layout.replicas_in_rack_of(partition, step.to) == 0 && layout.can_copy(*step)).min_by(
        |a, b| {
            let replicas = |step: &Step| layout.node(step.to).usage.replicas;
            fullness(a).total_cmp(&fullness(b)).then(replicas(a).cmp(&replicas(b)))
        },
    )
}

/// Runs the sweeps of one goal, the cheapest kind of move first. Returns the number of steps taken.
pub(super) fn improve(layout: &mut Layout<'_>, goal: Goal) -> usize {
    let sweeps: &[Sweep] = match goal {
        Goal::Disk => &[Sweep::SpreadingReplicas, Sweep::FittingReplicas, Sweep::AnyReplicas],
        Goal::Traffic => {
            &[Sweep::Leaders, Sweep::SpreadingReplicas, Sweep::FittingReplicas, Sweep::AnyReplicas]
        }
        Goal::Replicas => &[Sweep::SpreadingReplicas, Sweep::AnyReplicas],
        Goal::Leaders => &[Sweep::Leaders, Sweep::AnyReplicas],
    };
    sweeps.iter().map(|sweep| Search::new(layout, goal, *sweep).run()).sum()
}

struct Search<'a, 'c> {
    layout: &'a mut Layout<'c>,
    goal: Goal,
    sweep: Sweep,
    /// Each broker with its deviation, the least loaded first.
    ranking: Vec<(f64, usize)>,
}

impl<'a, 'c> Search<'a, 'c> {
    fn new(layout: &'a mut Layout<'c>, goal: Goal, sweep: Sweep) -> Self {
        let mut ranking: Vec<_> =
            (0..layout.nodes().len()).map(|node| (layout.deviation(node, goal), node)).collect();
        ranking.sort_by(|a, b| a.0.total_cmp(&b.0));
        Self { layout, goal, sweep, ranking }
    }

    fn run(mut self) -> usize {
        if self.ranking.iter().all(|(deviation, _)| deviation.abs() <= 1.0) {
            return 0;
        }
        let mut untried = self.candidates();
        let mut steps = 0;
        loop {
            let has_untried =
                |(_, node): &&(f64, usize)| untried.get(*node).is_some_and(|left| !left.is_empty());
            let Some(&(_, from)) = self.ranking.iter().rfind(has_untried) else { return steps };
            let mut partitions = std::iter::from_fn(|| untried.get_mut(from)?.pop());
            if let Some(step) = partitions.find_map(|partition| self.find_step(partition, from)) {
                self.layout.apply(step);
                self.rerank(step.from);
                self.rerank(step.to);
                steps += 1;
            }
        }
    }

    /// Returns the partitions to try for each broker, the first one last: the heaviest for this goal, and of equal ones the
    /// smallest on disk.
    fn candidates(&self) -> Vec<Vec<usize>> {
        let total = self.layout.nodes().first().map(|node| node.share.total).unwrap_or_default();
        let weight_min = self.goal.of(total) / total.replicas.max(1) as f64 * WEIGHT_FRACTION_MIN;
        let role = if self.sweep == Sweep::Leaders { Role::Leader } else { Role::Replica };
        // Moving a broker's only replica of a topic cannot spread that topic.
        let held_min = if self.sweep == Sweep::SpreadingReplicas { 2 } else { 1 };
        let of_node = |node| {
            let weigh = |&(_, partition): &(u64, usize)| {
                let usage = self.layout.replica_usage(partition, node);
                (self.goal.of(usage), usage.disk_bytes, partition)
            };
            let held = self.layout.topics(node, role).filter(|held| held.len() >= held_min).flatten();
            let mut list: Vec<_> = held.map(weigh).filter(|(weight, ..)| *weight > weight_min).collect();
            list.sort_by(|a, b| a.0.total_cmp(&b.0).then(b.1.cmp(&a.1)));
            list.into_iter().map(|(.., partition)| partition).collect()
        };
        (0..self.layout.nodes().len()).map(of_node).collect()
    }

    fn find_step(&self, partition: usize, from: usize) -> Option<Step> {
        let source = self.layout.deviation(from, self.goal);
        // The brokers must differ by more than a tolerance, and one of them must be beyond it.
        let is_apart = |target: f64| source - target > 1.0 && (source > 1.0 || target < -1.0);
        let step_to = |to| Step { partition, from, to };
        if self.sweep == Sweep::Leaders {
            let followers =
                self.layout.replicas(partition).iter().map(|to| (self.layout.deviation(*to, self.goal), *to));
            let helpful = followers.filter(|(target, to)| is_apart(*target) && self.helps(step_to(*to)));
            return helpful.min_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, to)| step_to(to));
        }
        let mut targets =
            self.ranking.iter().take_while(|(target, _)| is_apart(*target)).map(|(_, to)| *to).peekable();
        targets.peek()?;
        let can_copy = self.layout.copy_test(partition, from);
        let overloads = self.overload_test(partition, from);
        let possible = targets.filter(|to| can_copy(*to)).take(DESTINATIONS_MAX);
        possible.filter(|to| !overloads(*to)).map(step_to).find(|step| self.helps(*step))
    }

    /// Returns a quick test for destinations that `helps` would reject, as it does most of them in a large cluster: the
    /// replica takes them further beyond the tolerance of an earlier goal, for which the source has nothing to gain.
    fn overload_test(&self, partition: usize, from: usize) -> impl Fn(usize) -> bool {
        let layout = &*self.layout;
        let added = self.layout.replica_usage(partition, from);
        let goals =
            Goal::ALL.map(|goal| (goal < self.goal && layout.deviation(from, goal) <= 1.0).then_some(goal));
        move |to| {
            let node = layout.node(to);
            goals.iter().flatten().any(|goal| {
                let share = node.share.of(*goal);
                let before = goal.of(node.usage);
                before + goal.of(added) - share > node.share.tolerance(*goal).max((before - share).abs())
            })
        }
    }

    /// Whether the step clearly helps this goal, and harms no more important one.
    fn helps(&self, step: Step) -> bool {
        let count = |node| self.topic_replicas(step.partition, node);
        if self.sweep == Sweep::SpreadingReplicas && count(step.from) <= count(step.to) + 1 {
            return false;
        }
        let must_fit = matches!(self.sweep, Sweep::SpreadingReplicas | Sweep::FittingReplicas);
        let from = self.layout.node(step.from);
        let to = self.layout.node(step.to);
        let goal = self.goal;
        let (from_after, to_after) = self.layout.usage_after(step);
        let gap = from.share.deviation(goal, from.usage) - to.share.deviation(goal, to.usage);
        let source = from.share.deviation(goal, from_after);
        let target = to.share.deviation(goal, to_after);
        // Unequal racks can keep both brokers on one side of their shares, so a step that keeps their order always fits.
        let overshoots = target > source && (source < -1.0 || target > 1.0);
        // A step that mostly reverses the imbalance would be undone by a small change in load.
        if target - source > gap / 2.0 || (must_fit && overshoots) {
            return false;
        }
        let before = |goal| from.share.cost(goal, from.usage) + to.share.cost(goal, to.usage);
        let after = |goal| from.share.cost(goal, from_after) + to.share.cost(goal, to_after);
        let mut earlier = Goal::ALL.into_iter().take_while(|earlier| *earlier != goal);
        after(goal) < before(goal) && earlier.all(|earlier| after(earlier) <= before(earlier))
    }

    /// The number of replicas of the partition's topic on `node`.
    fn topic_replicas(&self, partition: usize, node: usize) -> usize {
        self.layout.count(self.layout.topic(partition), node, Role::Replica)
    }

    fn rerank(&mut self, node: usize) {
        self.ranking.retain(|(_, other)| *other != node);
        let entry = (self.layout.deviation(node, self.goal), node);
        self.ranking.insert(self.ranking.partition_point(|other| *other < entry), entry);
    }
}
