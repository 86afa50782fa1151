//! Computes the moves that balance a cluster: first those that spread partitions over more racks, then a greedy search for
//! each goal in order of importance and for the spread of each topic, repeated until no move is left.

mod layout;
mod search;
mod topics;

use crate::{Cluster, Pause, Usage, goal::Goal};
use layout::Layout;

/// Bounds the planning time. The search normally ends after a few rounds.
const ROUNDS_MAX: usize = 32;

/// A change of one partition's replicas, or only of their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// See [`Partition::id`](crate::Partition::id).
    pub partition: u64,
    /// The current replicas, preferred leader first.
    pub from: Vec<u32>,
    /// The planned replicas, preferred leader first.
    pub to: Vec<u32>,
    /// The bytes that the new replicas copy.
    pub copy_bytes: u64,
}

impl Move {
    /// The brokers that get a new replica.
    pub fn added(&self) -> impl Iterator<Item = u32> {
        self.to.iter().copied().filter(|broker| !self.from.contains(broker))
    }
}

/// A broker's usage before and after a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerChange {
    /// The broker id.
    pub broker: u32,
    /// Its usage once the reassignments in progress are complete.
    pub before: Usage,
    /// Its usage after all moves.
    pub after: Usage,
}

/// The moves that balance a cluster, at most one for each partition. They are safe in any order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The moves, in the order of the cluster's partitions.
    pub moves: Vec<Move>,
    /// The brokers that take part.
    pub brokers: Vec<BrokerChange>,
    /// Whether the plan clearly helps a broker that is beyond a trigger of continuous balancing.
    pub is_worthwhile: bool,
}

/// Plans a rebalance of a measured cluster. Partitions that are being reassigned count at their target and are not moved.
///
/// # Errors
/// The cluster is not healthy.
pub fn plan(cluster: &Cluster) -> Result<Plan, Pause> {
    if let Some(pause) = cluster.pause() {
        return Err(pause);
    }
    let mut layout = Layout::new(cluster);
    let before: Vec<Usage> = layout.nodes().iter().map(|node| node.usage).collect();
    search::spread_over_racks(&mut layout);
    for _ in 0..ROUNDS_MAX {
        let steps: usize = Goal::ALL.into_iter().map(|goal| search::improve(&mut layout, goal)).sum();
        if steps == 0 && topics::spread(&mut layout) == 0 {
            break;
        }
    }
    let changes = || layout.nodes().iter().zip(before.iter().copied());
    Ok(Plan {
        moves: layout.moves(),
        brokers: changes()
            .map(|(node, before)| BrokerChange { broker: node.id, before, after: node.usage })
            .collect(),
        is_worthwhile: changes().any(|(node, before)| {
            Goal::ALL.into_iter().any(|goal| node.share.is_relieved(goal, before, node.usage))
        }),
    })
}

/// Whether a broker is beyond a trigger of continuous balancing. Much cheaper than a plan.
pub(crate) fn is_triggered(cluster: &Cluster) -> bool {
    let layout = Layout::new(cluster);
    layout
        .nodes()
        .iter()
        .any(|node| Goal::ALL.into_iter().any(|goal| node.share.is_triggered(goal, node.usage)))
}
