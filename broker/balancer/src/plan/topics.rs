//! Spreads each topic's replicas and preferred leaders, without harming any [`Goal`]. Brokers whose totals are even have no
//! room for a single move, so two brokers can also exchange partitions of different topics.
//!
//! Each change lowers the sum of the squared counts of all topics on all brokers, so the search cannot cycle.

use super::layout::{Layout, Role, Step};
use crate::goal::Goal;
use std::collections::BTreeSet;

/// A broker gives partitions to at most this many others, which bounds the planning time.
const PEERS_MAX: usize = 16;
/// A partition is tried against this many heavier and this many lighter ones.
const PARTNERS_MAX: usize = 8;

/// Sorts replicas so that neighbours have a similar usage. The last field is the partition.
type Candidate = ([u64; 3], usize);

/// Compares a topic's counts on the giving and the receiving broker. The third argument is [`Pair::tolerance`].
type Condition = fn(usize, usize, usize) -> bool;

/// Returns the number of changes.
pub(super) fn spread(layout: &mut Layout<'_>) -> usize {
    let nodes = layout.nodes().len();
    let mut changes = 0;
    for role in [Role::Replica, Role::Leader] {
        for from in 0..nodes {
            for distance in (1..nodes).take(PEERS_MAX) {
                changes += Pair { role, from, to: (from + distance) % nodes }.even_out(layout);
            }
        }
    }
    changes
}

/// Two brokers, of which the first gives a role to the second.
#[derive(Clone, Copy)]
struct Pair {
    role: Role,
    from: usize,
    to: usize,
}

impl Pair {
    fn even_out(self, layout: &mut Layout<'_>) -> usize {
        let is_uneven: Condition = |from, to, tolerance| from > to + tolerance.max(from / 10);
        let has_more: Condition = |from, to, _| from > to;
        let reverse = Self { from: self.to, to: self.from, ..self };
        let mut partners = None;
        let mut changes = 0;
        for candidate in self.candidates(layout, is_uneven) {
            let Some(step) = self.step(layout, candidate.1, is_uneven) else { continue };
            if !is_harmless(layout, step, None) {
                let partners = partners.get_or_insert_with(|| reverse.candidates(layout, has_more));
                let mut obsolete = Vec::new();
                let mut find = |side: &mut dyn Iterator<Item = &Candidate>| {
                    let steps = side.filter_map(|partner| {
                        let back = reverse.step(layout, partner.1, has_more);
                        obsolete.extend(back.is_none().then_some(*partner));
                        back
                    });
                    steps.take(PARTNERS_MAX).find(|back| is_harmless(layout, step, Some(*back)))
                };
                let back = find(&mut partners.range(candidate..))
                    .or_else(|| find(&mut partners.range(..candidate).rev()));
                for partner in &obsolete {
                    partners.remove(partner);
                }
                let Some(back) = back else { continue };
                layout.apply(back);
            }
            layout.apply(step);
            changes += 1;
        }
        changes
    }

    /// The difference that is not worth a move. Even a new topic's counts of replicas can differ by its replication factor.
    fn tolerance(self, layout: &Layout<'_>, partition: usize) -> usize {
        if self.role == Role::Replica { layout.replicas(partition).len() } else { 1 }
    }

    /// The partitions of the first broker whose topic's counts on the two brokers satisfy `condition`.
    fn candidates(self, layout: &Layout<'_>, condition: Condition) -> BTreeSet<Candidate> {
        let topics = layout.topics(self.from, self.role).filter(|held| {
            // The first test spares most small topics the lookup.
            condition(held.len(), 0, 1)
                && held.first().is_some_and(|(topic, first)| {
                    condition(
                        held.len(),
                        layout.count(*topic, self.to, self.role),
                        self.tolerance(layout, *first),
                    )
                })
        });
        let candidate = |(_, partition): &(u64, usize)| {
            let usage = layout.replica_usage(*partition, self.from);
            let copied = if self.role == Role::Replica { usage.disk_bytes } else { 0 };
            ([usage.leaders, copied, usage.bytes_per_second], *partition)
        };
        topics.flatten().map(candidate).collect()
    }

    /// The step that transfers the role, if it is possible and the topic's counts satisfy `condition`.
    fn step(self, layout: &Layout<'_>, partition: usize, condition: Condition) -> Option<Step> {
        let step = Step { partition, from: self.from, to: self.to };
        let replicas = layout.replicas(partition);
        let is_possible = match self.role {
            Role::Replica => replicas.contains(&self.from) && layout.can_copy(step),
            Role::Leader => replicas.first() == Some(&self.from) && replicas.contains(&self.to),
        };
        let count = |node| layout.count(layout.topic(partition), node, self.role);
        (is_possible && condition(count(self.from), count(self.to), self.tolerance(layout, partition)))
            .then_some(step)
    }
}

/// Whether no goal suffers from `step` together with `back`, which goes in the opposite direction.
fn is_harmless(layout: &Layout<'_>, step: Step, back: Option<Step>) -> bool {
    let from = layout.node(step.from);
    let to = layout.node(step.to);
    let (mut from_after, mut to_after) = layout.usage_after(step);
    if let Some(back) = back {
        let (to_alone, from_alone) = layout.usage_after(back);
        from_after = from_after.plus(from_alone).minus(from.usage);
        to_after = to_after.plus(to_alone).minus(to.usage);
    }
    Goal::ALL.into_iter().all(|goal| {
        from.share.cost(goal, from_after) + to.share.cost(goal, to_after)
            <= from.share.cost(goal, from.usage) + to.share.cost(goal, to.usage)
    })
}
