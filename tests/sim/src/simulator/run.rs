//! Runs one simulation, or many on all cores. A failed assertion in the broker counts as a failure of the run.

use super::{Coverage, DemotionCounts, LinkCounts, QueueCounts, Scenario, world::World};
use anyhow::anyhow;
use parking_lot::Mutex;
use std::{
    fmt,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::atomic::{AtomicU64, Ordering},
    thread::{self, available_parallelism},
};

/// The results of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Hash of the whole trace. The same seed gives the same hash.
    pub trace_hash: u64,
    /// Number of lines in the trace.
    pub trace_lines: u64,
    /// Commands that the quorum committed.
    pub commands: u64,
    /// Batches acknowledged with acks=all.
    pub acknowledged: u64,
    /// The outcomes of conditional writes.
    pub conditional: super::ConditionalCounts,
    /// Batches delivered to consumers.
    pub read: u64,
    /// How often a disk went back in time.
    pub rollbacks: u64,
    /// What happened to demoted brokers.
    pub demotions: DemotionCounts,
    /// Committed transactions.
    pub transactions: u64,
    /// What happened in tiered storage.
    pub tiering: Coverage,
    /// What happened in queues.
    pub queues: QueueCounts,
    /// What happened to the linked topic.
    pub link: LinkCounts,
}

impl Report {
    /// Combines two reports.
    #[must_use]
    fn plus(self, other: Self) -> Self {
        Self {
            trace_hash: self.trace_hash ^ other.trace_hash,
            trace_lines: self.trace_lines + other.trace_lines,
            commands: self.commands + other.commands,
            acknowledged: self.acknowledged + other.acknowledged,
            conditional: self.conditional.plus(other.conditional),
            rollbacks: self.rollbacks + other.rollbacks,
            demotions: self.demotions.plus(other.demotions),
            read: self.read + other.read,
            transactions: self.transactions + other.transactions,
            tiering: self.tiering.plus(other.tiering),
            queues: self.queues.plus(other.queues),
            link: self.link.plus(other.link),
        }
    }
}

/// An invariant violation, a panic, or a cluster that did not recover in time.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The seed of the failed run.
    pub seed: u64,
    /// A description of the failure.
    pub finding: String,
    /// The last lines of the trace, or all of them.
    pub trace: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, finding, trace } = self;
        write!(
            f,
            "{trace}seed {seed}: {finding}\nreplay with: SIMULATION_SEED={seed} cargo test -p cairn-sim TEST"
        )
    }
}

impl std::error::Error for Failure {}

/// Runs the simulation of one seed to completion.
///
/// # Errors
/// The run fails.
pub fn simulate(seed: u64, scenario: &Scenario) -> Result<Report, Failure> {
    let failure = |finding, trace| Failure { seed, finding, trace };
    let mut world =
        World::new(seed, scenario).map_err(|error| failure(format!("{error:#}"), String::new()))?;
    let run = catch_unwind(AssertUnwindSafe(|| world.run())).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_string()));
        Err(anyhow!("panic: {}", text.unwrap_or_default()))
    });
    let env = &world.env;
    run.map_err(|error| failure(format!("{error:#}"), env.trace.text()))?;
    let link = env.oracle.partitions.values().find_map(|oracle| oracle.link.as_ref());
    Ok(Report {
        trace_hash: env.trace.hash(),
        trace_lines: env.trace.count(),
        commands: env.quorum.latest().index.get(),
        acknowledged: env.oracle.acknowledgements,
        conditional: env.oracle.conditional,
        rollbacks: world.nemesis.rollback.as_ref().map_or(0, |rollback| rollback.count),
        demotions: world.nemesis.slow_machine.as_ref().map(|slow| slow.counts).unwrap_or_default(),
        read: env.oracle.reads,
        transactions: env.history.borrow().commits(),
        tiering: env.tiering.coverage,
        queues: env.queue_history.borrow().counts,
        link: link.map(|link| link.counts).unwrap_or_default(),
    })
}

/// Runs the simulations of `seeds`, one per core at a time, and stops after `failures_max` failures.
///
/// # Errors
/// The failures, sorted by seed.
pub fn simulate_all(
    seeds: Range<u64>,
    scenario: &Scenario,
    failures_max: usize,
) -> Result<Report, Vec<Failure>> {
    let next = AtomicU64::new(seeds.start);
    let sum = Mutex::new(Report::default());
    let failures = Mutex::new(Vec::new());
    let work = || {
        while failures.lock().len() < failures_max {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return;
            }
            match simulate(seed, scenario) {
                Ok(report) => {
                    let mut sum = sum.lock();
                    *sum = sum.plus(report);
                }
                Err(failure) => failures.lock().push(failure),
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let mut failures = failures.into_inner();
    failures.sort_by_key(|failure: &Failure| failure.seed);
    if failures.is_empty() { Ok(sum.into_inner()) } else { Err(failures) }
}
