//! Decides when a rebalance starts, which of its moves start next, and when it ends. The controller calls
//! [`Scheduler::step`] periodically, and creates a new scheduler for each term.
//!
//! A rebalance executes a whole plan before it makes the next one, and makes at most [`PLANS_MAX`]. It therefore ends even
//! if the load never stops changing. A move only changes a partition's preferred leader, so the rebalance finally waits for the
//! controller to elect those.

use crate::{BrokerChange, Cluster, Move, Partition, plan, plan::is_triggered};
use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

/// The slots for copies in the cluster. Each reassignment in progress takes one, including an operator's.
pub const COPIES_MAX: usize = 32;
/// A broker has this many slots for the replicas that it receives, and as many for the partitions that it sends.
pub const COPIES_PER_BROKER_MAX: usize = 4;
/// Small copies that start in the same step share a slot, up to this size in total. Each counts as at least 1 MiB.
const SLOT_MIB: usize = 32;
/// The most changes of preferred leaders in one step.
const LEADER_MOVES_MAX: usize = 64;
/// Later plans correct for the change in load during the first.
const PLANS_MAX: u32 = 3;
/// A rebalance stops waiting for preferred leaders after this long without progress. The controller never elects one that is slow
/// or unreachable.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(15);
/// Continuous balancing waits until a healthy cluster has been beyond a trigger for this long.
const SUSTAINED: Duration = Duration::from_secs(30);
/// After a rebalance, continuous balancing rests for this long, unless brokers join or leave.
const COOLDOWN: Duration = Duration::from_secs(600);

/// What the cluster's metadata requests of the balancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Nothing.
    Off,
    /// Start a rebalance when one is due.
    Watch,
    /// Carry out the rebalance with this unique, nonzero number.
    Rebalance(u64),
}

/// What the controller does after a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Nothing.
    Wait,
    /// Measure the cluster for the next step.
    Measure,
    /// Record the start of a rebalance.
    Start,
    /// Start these moves. One that does not take effect is returned again.
    Reassign(Vec<Move>),
    /// Record the end of the rebalance.
    Finish,
}

/// The progress of the current or last rebalance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Its number; 0 before the first.
    pub rebalance: u64,
    /// The moves of its plans so far.
    pub planned: u64,
    /// How many of them are complete or were superseded.
    pub done: u64,
}

/// The wait for the preferred leaders, after the last plan.
#[derive(Clone, Copy, Debug)]
struct Elections {
    /// The lowest number of partitions with another leader so far.
    pending: usize,
    deadline: Duration,
}

/// The balancer's memory between steps.
#[derive(Debug, Default)]
pub struct Scheduler {
    progress: Progress,
    /// The moves of the current plan that have not started.
    queue: Vec<Move>,
    /// The number of plans in this rebalance for the current brokers.
    plans: u32,
    elections: Option<Elections>,
    /// How long a broker must be connected to the controller before it is elected as a preferred leader.
    preferred_leader_delay: Duration,
    /// When that delay ends for the last broker that may have connected.
    electable_at: Duration,
    /// The brokers that were up at the last healthy step.
    brokers: Vec<u32>,
    /// The registered brokers at the last step; `None` if the cluster had no partition.
    registered: Option<BTreeSet<u32>>,
    /// The brokers that have joined since the last rebalance. They get their share even if it is below every trigger.
    joined: BTreeSet<u32>,
    triggered_since: Option<Duration>,
    cooldown_until: Duration,
}

impl Scheduler {
    /// Creates the scheduler of a controller with this `preferred-leader-delay-ms`.
    pub fn new(preferred_leader_delay: Duration) -> Self {
        Self { preferred_leader_delay, ..Self::default() }
    }

    /// Returns the progress as of the last step.
    pub fn progress(&self) -> Progress {
        self.progress
    }

    /// Returns what to do now. `now` is the time of a monotonic clock.
    pub fn step(&mut self, cluster: &Cluster, mode: Mode, now: Duration) -> Action {
        self.record_joined(cluster);
        if let Mode::Rebalance(rebalance) = mode {
            self.forget_joined();
            if self.progress.rebalance != rebalance {
                self.discard_plan();
                self.progress = Progress { rebalance, ..Progress::default() };
            }
            self.triggered_since = None;
            self.cooldown_until = now + COOLDOWN;
        }
        if cluster.pause().is_some() {
            self.triggered_since = None;
            self.elections = None;
            self.electable_at = now + self.preferred_leader_delay;
            return Action::Wait;
        }
        let brokers: Vec<u32> = cluster.up().map(|broker| broker.id).collect();
        if brokers != self.brokers {
            self.discard_plan();
            self.brokers = brokers;
            self.electable_at = now + self.preferred_leader_delay;
            self.triggered_since = None;
            self.cooldown_until = now;
        }
        match mode {
            Mode::Rebalance(_) => self.rebalance(cluster, now),
            Mode::Watch if now >= self.cooldown_until => self.watch(cluster, now),
            Mode::Watch | Mode::Off => {
                self.triggered_since = None;
                Action::Wait
            }
        }
    }

    fn record_joined(&mut self, cluster: &Cluster) {
        let registered: BTreeSet<u32> = cluster.brokers.iter().map(|broker| broker.id).collect();
        if let Some(before) = &self.registered {
            self.joined.extend(registered.difference(before));
        }
        self.registered = (!cluster.partitions.is_empty()).then_some(registered);
    }

    /// Forgets the new brokers that a plan covers. One that is not up yet still needs its share.
    fn forget_joined(&mut self) {
        self.joined.retain(|id| !self.brokers.contains(id));
    }

    fn discard_plan(&mut self) {
        self.progress.planned = self.progress.planned.saturating_sub(self.queue.len() as u64);
        self.queue = Vec::new();
        self.plans = 0;
        self.elections = None;
    }

    fn watch(&mut self, cluster: &Cluster, now: Duration) -> Action {
        if !cluster.is_measured {
            return Action::Wait;
        }
        let has_grown = self.brokers.iter().any(|id| self.joined.contains(id));
        if reassigning(cluster).next().is_some() || !(has_grown || is_triggered(cluster)) {
            self.triggered_since = None;
            return Action::Wait;
        }
        if now.saturating_sub(*self.triggered_since.get_or_insert(now)) < SUSTAINED {
            return Action::Wait;
        }
        self.triggered_since = None;
        let fills_new_broker = |change: &BrokerChange| {
            self.joined.contains(&change.broker) && change.after.replicas > change.before.replicas
        };
        if plan(cluster).is_ok_and(|plan| plan.is_worthwhile || plan.brokers.iter().any(fills_new_broker)) {
            return Action::Start;
        }
        self.forget_joined();
        Action::Wait
    }

    fn rebalance(&mut self, cluster: &Cluster, now: Duration) -> Action {
        let partitions: HashMap<u64, &Partition> =
            cluster.partitions.iter().map(|partition| (partition.id, partition)).collect();
        // A move leaves the queue once its partition has changed: it has started, or an operator has superseded it.
        self.queue.retain(|queued| {
            partitions
                .get(&queued.partition)
                .is_some_and(|current| current.adding.is_none() && current.replicas == queued.from)
        });
        let remaining = (self.queue.len() + reassigning(cluster).count()) as u64;
        self.progress.done = self.progress.planned.saturating_sub(remaining);
        if remaining == 0 {
            if self.plans == PLANS_MAX || self.elections.is_some() {
                return self.finish_after_elections(cluster, now);
            }
            if !cluster.is_measured {
                return Action::Measure;
            }
            self.queue = plan(cluster).map(|plan| plan.moves).unwrap_or_default();
            if self.queue.is_empty() {
                return self.finish_after_elections(cluster, now);
            }
            self.plans += 1;
            self.progress.planned += self.queue.len() as u64;
        }
        let mut slots = Slots::of(cluster);
        let fits = |queued: &&Move| {
            slots.take(queued, partitions.get(&queued.partition).and_then(|partition| partition.leader))
        };
        let moves: Vec<Move> = self.queue.iter().filter(fits).cloned().collect();
        if moves.is_empty() { Action::Wait } else { Action::Reassign(moves) }
    }

    fn finish_after_elections(&mut self, cluster: &Cluster, now: Duration) -> Action {
        let is_pending = |partition: &&Partition| partition.leader != partition.replicas.first().copied();
        let pending = cluster.partitions.iter().filter(is_pending).count();
        let elections = match self.elections {
            Some(earlier) if earlier.pending <= pending => earlier,
            _ => Elections { pending, deadline: now.max(self.electable_at) + ELECTION_TIMEOUT },
        };
        self.elections = Some(elections);
        if pending == 0 || now >= elections.deadline { Action::Finish } else { Action::Wait }
    }
}

fn reassigning(cluster: &Cluster) -> impl Iterator<Item = &Partition> {
    cluster.partitions.iter().filter(|partition| partition.adding.is_some())
}

/// Counts the moves in flight against the limits, the copies in MiB.
#[derive(Default)]
struct Slots {
    copies: usize,
    leader_moves: usize,
    receiving: HashMap<u32, usize>,
    sending: HashMap<Option<u32>, usize>,
}

impl Slots {
    fn of(cluster: &Cluster) -> Self {
        let mut slots = Self::default();
        for partition in reassigning(cluster) {
            // A copy that outlasts a step is large, throttled or on a busy broker, whatever size the plan assumed.
            slots.count_copy(partition.adding.iter().flatten().copied(), partition.leader, SLOT_MIB);
        }
        slots
    }

    /// Counts a move of a partition with this leader, if the limits allow it.
    fn take(&mut self, planned: &Move, leader: Option<u32>) -> bool {
        if planned.added().next().is_none() {
            self.leader_moves += 1;
            return self.leader_moves <= LEADER_MOVES_MAX;
        }
        let mib =
            usize::try_from(planned.copy_bytes.div_ceil(1 << 20)).unwrap_or(SLOT_MIB).clamp(1, SLOT_MIB);
        let is_free =
            |used: Option<&usize>| used.is_none_or(|used| used + mib <= COPIES_PER_BROKER_MAX * SLOT_MIB);
        let fits = self.copies + mib <= COPIES_MAX * SLOT_MIB
            && is_free(self.sending.get(&leader))
            && planned.added().all(|broker| is_free(self.receiving.get(&broker)));
        if fits {
            self.count_copy(planned.added(), leader, mib);
        }
        fits
    }

    fn count_copy(&mut self, receivers: impl Iterator<Item = u32>, leader: Option<u32>, mib: usize) {
        self.copies += mib;
        *self.sending.entry(leader).or_default() += mib;
        receivers.for_each(|broker| *self.receiving.entry(broker).or_default() += mib);
    }
}
