//! The quantities that the balancer evens out, and their thresholds. A rebalance brings a broker within the tolerance of its
//! share. Continuous balancing starts one only beyond the trigger, and the gap between the two prevents oscillation.

use crate::Usage;

const KIB: f64 = 1024.0;
const MIB: f64 = KIB * KIB;
/// The unit in which most file systems allocate space.
const BLOCK: f64 = 4.0 * KIB;

/// A quantity to even out. A more important goal sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
pub(crate) enum Goal {
    Disk,
    Traffic,
    Replicas,
    Leaders,
}

impl Goal {
    /// All goals, the most important first. A move for one goal never harms an earlier one.
    pub(crate) const ALL: [Self; 4] = [Self::Disk, Self::Traffic, Self::Replicas, Self::Leaders];

    /// Selects this goal's quantity.
    pub(crate) fn of(self, usage: Usage) -> f64 {
        (match self {
            Self::Disk => usage.disk_bytes,
            Self::Traffic => usage.bytes_per_second,
            Self::Replicas => usage.replicas,
            Self::Leaders => usage.leaders,
        }) as f64
    }
}

/// A broker's fair share of the cluster's total usage.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Share {
    pub(crate) total: Usage,
    /// The broker's fraction of all disk space.
    pub(crate) disk_fraction: f64,
    /// One divided by the number of brokers.
    pub(crate) even_fraction: f64,
}

impl Share {
    pub(crate) fn of(&self, goal: Goal) -> f64 {
        goal.of(self.total) * if goal == Goal::Disk { self.disk_fraction } else { self.even_fraction }
    }

    /// The distance from the share within which a broker counts as balanced. Always positive.
    pub(crate) fn tolerance(&self, goal: Goal) -> f64 {
        let share = self.of(goal);
        match goal {
            // Without a block for each replica, thousands of nearly empty replicas would move to offset a few megabytes.
            Goal::Disk => (share * 0.05).max(128.0 * KIB).max(self.of(Goal::Replicas) * BLOCK),
            Goal::Traffic => (share * 0.10).max(64.0 * KIB),
            Goal::Replicas | Goal::Leaders => (share * 0.05).max(0.5),
        }
    }

    /// The distance from the share beyond which continuous balancing starts a rebalance.
    fn trigger(&self, goal: Goal) -> f64 {
        match goal {
            Goal::Disk => (2.0 * self.tolerance(goal)).max(32.0 * MIB),
            Goal::Traffic => (self.of(goal) * 0.25).max(4.0 * MIB),
            Goal::Replicas | Goal::Leaders => (self.of(goal) * 0.25).max(100.0),
        }
    }

    /// The signed distance of `usage` from the share, in tolerances. From -1 to 1 the broker is balanced.
    pub(crate) fn deviation(&self, goal: Goal, usage: Usage) -> f64 {
        (goal.of(usage) - self.of(goal)) / self.tolerance(goal)
    }

    /// The penalty for the distance beyond the tolerance. It is convex, so it also favours moves between two brokers on
    /// the same side of their shares. Each move lowers the sum over all brokers, so a search cannot cycle.
    pub(crate) fn cost(&self, goal: Goal, usage: Usage) -> f64 {
        let excess = (self.deviation(goal, usage).abs() - 1.0).max(0.0);
        excess * excess * self.tolerance(goal)
    }

    /// Whether `usage` is beyond the trigger.
    pub(crate) fn is_triggered(&self, goal: Goal, usage: Usage) -> bool {
        self.distance(goal, usage) > self.trigger(goal)
    }

    /// Whether a broker that is beyond the trigger comes closer to its share by at least half of the trigger.
    pub(crate) fn is_relieved(&self, goal: Goal, before: Usage, after: Usage) -> bool {
        let gain = self.distance(goal, before) - self.distance(goal, after);
        self.is_triggered(goal, before) && gain >= self.trigger(goal) / 2.0
    }

    fn distance(&self, goal: Goal, usage: Usage) -> f64 {
        (goal.of(usage) - self.of(goal)).abs()
    }
}
