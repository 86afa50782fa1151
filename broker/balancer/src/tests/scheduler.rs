//! Runs the scheduler against a simulated controller.

use super::*;
use crate::{Action, BrokerState, COPIES_MAX, COPIES_PER_BROKER_MAX, Mode, Scheduler};
use std::{collections::HashMap, time::Duration};

/// A controller with continuous balancing on, whose steps are ten seconds apart.
struct Simulation {
    cluster: Cluster,
    scheduler: Scheduler,
    mode: Mode,
    now: Duration,
    rebalances: u64,
}

impl Simulation {
    fn new(cluster: Cluster, mode: Mode) -> Self {
        Self { cluster, scheduler: Scheduler::default(), mode, now: Duration::ZERO, rebalances: 0 }
    }

    /// Takes a step, checks the limits, and completes at most `completions` reassignments.
    fn step(&mut self, completions: usize) -> Action {
        self.now += Duration::from_secs(10);
        let action = self.scheduler.step(&self.cluster, self.mode, self.now);
        match &action {
            Action::Start => {
                self.rebalances += 1;
                self.mode = Mode::Rebalance(self.rebalances + 1);
            }
            Action::Finish => self.mode = Mode::Watch,
            Action::Reassign(moves) => moves.iter().for_each(|planned| self.start(planned)),
            Action::Wait | Action::Measure => {}
        }
        if let Action::Reassign(moves) = &action {
            self.check_limits(moves);
        }
        let moving = self.cluster.partitions.iter_mut().filter(|partition| partition.adding.is_some());
        moving.take(completions).for_each(|partition| partition.adding = None);
        for partition in self.cluster.partitions.iter_mut().filter(|partition| partition.adding.is_none()) {
            partition.leader = partition.replicas.first().copied();
        }
        action
    }

    fn start(&mut self, planned: &Move) {
        let partition = partition_of(&mut self.cluster, planned);
        partition.replicas = planned.to.clone();
        partition.adding = Some(planned.added().collect()).filter(|added: &Vec<u32>| !added.is_empty());
    }

    /// Checks the slots that the copies among `moves` have taken.
    fn check_limits(&self, moves: &[Move]) {
        const SLOT: u64 = 32 * MIB;
        let started: HashMap<u64, u64> =
            moves.iter().map(|planned| (planned.partition, planned.copy_bytes.clamp(MIB, SLOT))).collect();
        let check = |slots: usize, counts: &dyn Fn(&Partition) -> bool| {
            let moving = self
                .cluster
                .partitions
                .iter()
                .filter(|partition| partition.adding.is_some() && counts(partition));
            let sizes: Vec<_> = moving.map(|partition| started.get(&partition.id).copied()).collect();
            let used: u64 = sizes.iter().map(|size| size.unwrap_or(SLOT)).sum();
            assert!(sizes.iter().all(Option::is_none) || used <= slots as u64 * SLOT, "{sizes:?}");
        };
        check(COPIES_MAX, &|_| true);
        for Broker { id, .. } in &self.cluster.brokers {
            check(COPIES_PER_BROKER_MAX, &|partition| partition.adding.iter().flatten().any(|to| to == id));
            check(COPIES_PER_BROKER_MAX, &|partition| partition.leader == Some(*id));
        }
    }

    fn finish(&mut self) {
        assert!((0..2000).any(|_| self.step(3) == Action::Finish), "the rebalance does not end");
    }

    /// Multiplies each partition's size and rates by a pseudo-random factor within `percent` of `base`.
    fn perturb(&mut self, base: &[Load], percent: u64) {
        for (partition, base) in self.cluster.partitions.iter_mut().zip(base) {
            let random = (partition.id * 7919 + self.now.as_secs()).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40;
            let scale = |value: u64| value * (100 - percent + random % (2 * percent + 1)) / 100;
            partition.load = Load {
                size_bytes: scale(base.size_bytes),
                produced: scale(base.produced),
                fetched: scale(base.fetched),
            };
        }
    }

    fn loads(&self) -> Vec<Load> {
        self.cluster.partitions.iter().map(|partition| partition.load).collect()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn rebalance_ends_within_the_limits_although_the_load_keeps_changing(cluster in clusters()) {
        let mut simulation = Simulation::new(cluster, Mode::Rebalance(1));
        let base = simulation.loads();
        let ends = (0..2000).any(|_| {
            simulation.perturb(&base, 90);
            simulation.step(2) == Action::Finish
        });
        let progress = simulation.scheduler.progress();
        prop_assert!(ends && progress.done == progress.planned, "{progress:?}");
    }

    #[test]
    fn noise_starts_no_rebalance_in_a_balanced_cluster(partitions in 30..120_u32, brokers in 4..8_u32) {
        let mut cluster = grown(brokers, partitions, GIB);
        cluster.partitions.iter_mut().for_each(|partition| partition.load.produced = 2 * MIB);
        let mut simulation = Simulation::new(cluster, Mode::Watch);
        simulation.finish();
        let base = simulation.loads();
        for _ in 0..200 {
            simulation.perturb(&base, 4);
            prop_assert_eq!(simulation.step(0), Action::Wait);
        }
    }

    #[test]
    fn steady_load_causes_at_most_one_rebalance(cluster in clusters()) {
        let mut simulation = Simulation::new(cluster, Mode::Watch);
        (0..300).for_each(|_| drop(simulation.step(8)));
        prop_assert!(simulation.rebalances <= 1 && simulation.mode == Mode::Watch);
    }

    #[test]
    fn no_move_starts_while_a_broker_is_unhealthy(
        steps in 0..5_usize,
        state in prop::sample::select(vec![BrokerState::Down, BrokerState::DiskProblem, BrokerState::Demoted, BrokerState::Draining]),
    ) {
        let mut simulation = Simulation::new(grown(5, 100, GIB), Mode::Rebalance(1));
        (0..steps).for_each(|_| drop(simulation.step(4)));
        simulation.cluster.brokers[0].state = state;
        for _ in 0..20 {
            prop_assert_eq!(simulation.step(4), Action::Wait);
        }
        simulation.cluster.brokers[0].state = BrokerState::Up;
        prop_assert!(matches!(simulation.step(4), Action::Reassign(_)));
    }
}

#[test]
fn large_cluster_reaches_the_cluster_wide_limit() {
    let place = |id: u32| partition(id.into(), vec![id % 20], Load { size_bytes: GIB, ..Load::default() });
    let cluster = Cluster { partitions: (0..400).map(place).collect(), ..grown(40, 0, 0) };
    let action = Simulation::new(cluster, Mode::Rebalance(1)).step(0);
    assert!(matches!(action, Action::Reassign(moves) if moves.len() == COPIES_MAX));
}

#[test]
fn small_copies_share_a_slot_unless_they_outlast_a_step() {
    let copies = |action| match action {
        Action::Reassign(moves) => moves.iter().flat_map(Move::added).count(),
        _ => 0,
    };
    for (size_bytes, expected) in [(0, 128), (8 * MIB, 16), (32 * MIB, 4), (100 * MIB, 4)] {
        let mut simulation = Simulation::new(grown(4, 400, size_bytes), Mode::Rebalance(1));
        assert_eq!(copies(simulation.step(expected - 4)), expected);
        assert_eq!(copies(simulation.step(4)), 0, "four copies are still in progress");
        assert_eq!(copies(simulation.step(0)), expected);
    }
}

#[test]
fn continuous_balancing_needs_a_large_and_sustained_imbalance() {
    let first_start = |size_bytes, mode| {
        let mut simulation = Simulation::new(grown(5, 50, size_bytes), mode);
        (0..100).position(|_| simulation.step(0) == Action::Start)
    };
    assert_eq!(first_start(GIB, Mode::Watch), Some(3));
    assert_eq!(first_start(MIB, Mode::Watch), None);
    assert_eq!(first_start(GIB, Mode::Off), None);
}

#[test]
fn cooldown_follows_a_cancellation_and_ends_when_a_broker_joins() {
    let mut simulation = Simulation::new(grown(4, 50, GIB), Mode::Watch);
    assert!((0..10).any(|_| matches!(simulation.step(32), Action::Reassign(_))));
    simulation.mode = Mode::Watch;
    assert!((0..50).all(|_| simulation.step(32) == Action::Wait));
    simulation.cluster.brokers.push(broker(4));
    assert!((0..4).any(|_| simulation.step(0) == Action::Start));
}

#[test]
fn broker_that_joins_during_a_rebalance_gets_its_share() {
    let mut simulation = Simulation::new(grown(4, 50, GIB), Mode::Rebalance(1));
    simulation.step(1);
    simulation.cluster.brokers.push(broker(4));
    simulation.finish();
    let held =
        simulation.cluster.partitions.iter().filter(|partition| partition.replicas.contains(&4)).count();
    assert!((29..=31).contains(&held), "{held}");
}

#[test]
fn plan_waits_for_a_measurement_and_rejected_moves_are_repeated() {
    let mut cluster = grown(5, 50, GIB);
    let mut scheduler = Scheduler::default();
    let mut step = |cluster: &Cluster| scheduler.step(cluster, Mode::Rebalance(1), Duration::ZERO);
    assert_eq!(step(&Cluster { is_measured: false, ..cluster.clone() }), Action::Measure);
    let first = step(&cluster);
    cluster.is_measured = false;
    assert!(matches!(first, Action::Reassign(_)) && step(&cluster) == first);
}

#[test]
fn broker_that_joins_a_small_cluster_gets_its_share_in_one_rebalance() {
    let mut simulation = Simulation::new(grown(3, 4, 0), Mode::Watch);
    simulation.step(0);
    simulation.cluster.brokers.push(broker(3));
    (0..200).for_each(|_| drop(simulation.step(8)));
    let held = simulation.cluster.partitions.iter().filter(|partition| partition.replicas.contains(&3));
    assert_eq!((held.count(), simulation.rebalances), (3, 1));
}

#[test]
fn rebalance_waits_for_the_preferred_leaders_while_their_elections_progress() {
    // Returns a balanced cluster in which the first `pending` partitions have another leader.
    let with_pending = |pending: usize| {
        let mut cluster = grown(3, 6, 0);
        for partition in cluster.partitions.iter_mut().take(pending) {
            partition.leader = partition.replicas.last().copied();
        }
        cluster
    };
    let mut scheduler = Scheduler::default();
    let mut step = |rebalance, pending, seconds| {
        scheduler.step(&with_pending(pending), Mode::Rebalance(rebalance), Duration::from_secs(seconds))
    };
    assert_eq!(step(1, 3, 0), Action::Wait);
    assert_eq!(step(1, 2, 14), Action::Wait);
    assert_eq!(step(1, 2, 28), Action::Wait);
    assert_eq!(step(1, 0, 28), Action::Finish);
    // The controller never elects this leader.
    assert_eq!(step(2, 1, 100), Action::Wait);
    assert_eq!(step(2, 1, 115), Action::Finish);
}

#[test]
fn rebalance_outwaits_the_preferred_leader_delay_of_a_new_broker() {
    let mut cluster = grown(3, 6, 0);
    cluster.partitions[0].leader = cluster.partitions[0].replicas.last().copied();
    let mut scheduler = Scheduler::new(Duration::from_secs(65));
    let mut step = |rebalance, seconds| {
        scheduler.step(&cluster, Mode::Rebalance(rebalance), Duration::from_secs(seconds))
    };
    assert_eq!([step(1, 0), step(1, 79), step(1, 80)], [Action::Wait, Action::Wait, Action::Finish]);
    // The delay has passed for all brokers.
    assert_eq!([step(2, 100), step(2, 115)], [Action::Wait, Action::Finish]);
}
