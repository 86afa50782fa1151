//! Injects a disk error at each call of a run in turn, and fills the disk temporarily. A failure is permanent and
//! reported immediately (I33). A rejection changes nothing and ends when its cause does (I41). Neither loses data that
//! was reported durable.

use super::{
    Run, Settings, SharedModel, Tolerance,
    crashes::{caught, empty_disk, store_path},
};
use crate::faulty_disk::{CrashPolicy, Fault, FaultKind, FaultyDisk};
use anyhow::{Context, Result, ensure};
use cairn_base::ids::{LogId, Offset};
use cairn_storage::{AppendError, Residency};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// Exceeds the number of files in the journal ring.
const STARTS_IN_A_ROW: usize = 12;

/// Counts of what the runs checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FaultReport {
    /// Runs, each with one fault.
    pub runs: u64,
    /// Of these, runs that ended with a fenced directory.
    pub fenced: u64,
    /// Of these, runs in which the store failed to open initially.
    pub not_opened: u64,
    /// Completed compactions in all runs.
    pub compactions: u64,
}

/// Runs the workload of a seed repeatedly, failing a different call each time.
///
/// # Errors
/// The store violates an invariant. The error includes the details needed to reproduce it.
pub fn enumerate_faults(seed: u64, settings: &Settings, kind: FaultKind) -> Result<FaultReport> {
    let disk = empty_disk(seed)?;
    let before = disk.calls();
    let mut run = open(&disk, settings, seed, SharedModel::default(), Tolerance::Nothing)?;
    while run.trace.len() < settings.actions && run.act()? {}
    drop(run);
    let calls = disk.calls();
    let mut report = FaultReport::default();
    for call in before + 1..=calls {
        let outcome = caught(|| with_fault(seed, settings, Fault { call, kind, from_then_on: false }));
        let outcome = outcome.with_context(|| format!("seed {seed}, {kind:?} at call {call}"))?;
        report.runs += 1;
        let (outcome, compactions) = outcome;
        report.compactions += compactions;
        report.fenced += u64::from(outcome == Outcome::Fenced);
        report.not_opened += u64::from(outcome == Outcome::NotOpened);
    }
    Ok(report)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    WentOn,
    Fenced,
    NotOpened,
}

fn open(
    disk: &FaultyDisk,
    settings: &Settings,
    seed: u64,
    model: SharedModel,
    tolerance: Tolerance,
) -> Result<Run> {
    Run::open(disk.shared(), store_path(), settings.clone(), seed, model, tolerance)
}

/// Returns the outcome of one run and its number of completed compactions.
fn with_fault(seed: u64, settings: &Settings, fault: Fault) -> Result<(Outcome, u64)> {
    let disk = empty_disk(seed)?;
    disk.set_fault(Some(fault));
    let model = SharedModel::default();
    let opened = open(&disk, settings, seed, model.clone(), Tolerance::Failures);
    let mut random = ChaCha8Rng::seed_from_u64(seed ^ fault.call);
    let Ok(mut run) = opened else {
        disk.set_fault(None);
        power_cut(&disk, settings, &model, &mut random)?;
        return Ok((Outcome::NotOpened, 0));
    };
    let mut acted = Ok(true);
    while run.trace.len() < settings.actions && matches!(acted, Ok(true)) {
        acted = run.act();
    }
    let last = run.trace.len().saturating_sub(20);
    let actions = run.trace.get(last..).unwrap_or_default().join(", ");
    // The fault may have hit while the store was reopening in the middle of the run.
    let reopening =
        run.trace.last().is_some_and(|action| action.starts_with("Restart") || action.starts_with("Close"));
    let hit = disk.fault_is_over();
    match acted {
        Err(error) if !(reopening && hit) => return Err(error.context(actions)),
        _ => {}
    }
    let compactions = run.store().map_or(0, |store| store.status().compaction.rounds);
    let fenced = run.model.0.lock().failed();
    if fenced {
        check_fenced(&mut run).with_context(|| actions.clone())?;
    }
    disk.set_fault(None);
    let model = run.model.clone();
    power_cut(&disk, settings, &model, &mut random).context(actions)?;
    Ok((if fenced { Outcome::Fenced } else { Outcome::WentOn }, compactions))
}

/// After a failure nothing is appended or reported durable, and what is durable can be read.
fn check_fenced(run: &mut Run) -> Result<()> {
    let live = run.model.0.lock().live();
    for id in live {
        let Some(log) = run.store()?.log(LogId(id)) else { continue };
        let (start, durable) = (log.start(), log.durable());
        ensure!(run.store()?.sync().is_err(), "a sync succeeded after a failure (I33)");
        let answer = run.append_anything(&log)?;
        ensure!(matches!(answer, Err(AppendError::Failed(_))), "log {id}: after a failure, {answer:?} (I33)");
        run.store()?.maintain();
        ensure!(log.durable() == durable, "log {id}: the durable end moved after a failure (I33)");
        if start < durable {
            let read = log.read(Offset(start.get()), durable, 1 << 20, Residency::MayBlock);
            if let Err(error) = read {
                run.settle_read(&error).context("reading what is durable, after a failure")?;
            }
        }
    }
    run.model.0.lock().check_reports()
}

/// Simulates power loss, then checks that the recovered logs match the model and accept appends.
fn power_cut(
    disk: &FaultyDisk,
    settings: &Settings,
    model: &SharedModel,
    random: &mut ChaCha8Rng,
) -> Result<()> {
    let policy = CrashPolicy::sample(random);
    let image = disk.crash(policy, random);
    let shared = SharedModel::default();
    *shared.0.lock() = model.0.lock().after_power_cut();
    let mut run = open(&image, settings, random.random(), shared, Tolerance::Nothing)
        .with_context(|| format!("recovery after the fault, {policy:?}"))?;
    run.append_everywhere().context("after the recovery")?;
    run.sync()?;
    run.compare_all()?;
    run.finish()
}

/// Fills the disk in the middle of a run, simulates power loss on the full disk, and frees the space. Returns the
/// number of compactions completed before and after a rejection.
///
/// # Errors
/// The store failed instead of rejecting a write, or did not resume.
pub fn fill_up(seed: u64, settings: &Settings) -> Result<u64> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let disk = empty_disk(seed)?;
    let mut run = open(&disk, settings, seed, SharedModel::default(), Tolerance::Refusals)?;
    let (before, full) = (settings.actions / 2, settings.actions / 2);
    act(&mut run, before).context("with space")?;
    disk.set_capacity(Some(disk.used_bytes() + random.random_range(0..20_000)));
    act(&mut run, full).context("on a full disk")?;
    let compacted = run.store()?.status().compaction.rounds;
    ensure!(
        run.store()?.failure().is_none(),
        "a full disk was treated as a failure: {:?}",
        run.store()?.failure()
    );

    let image = disk.crash(CrashPolicy::EVERYTHING, &mut random);
    let shared = SharedModel::default();
    *shared.0.lock() = run.model.0.lock().after_power_cut();
    let mut recovered =
        open(&image, settings, seed, shared, Tolerance::Refusals).context("starting on a full disk")?;
    starts_in_a_row(&mut recovered)?;
    act(&mut recovered, full / 2).context("on a full disk, after starts")?;
    starts_in_a_row(&mut recovered)?;
    recovered.finish()?;

    disk.set_capacity(None);
    run.tolerance = Tolerance::Nothing;
    run.append_everywhere().context("when space has returned")?;
    run.sync()?;
    run.compare_all()?;
    run.finish()?;
    Ok(compacted)
}

/// Kills and restarts the store repeatedly. No recovery may depend on space that the previous one used up.
fn starts_in_a_row(run: &mut Run) -> Result<()> {
    for start in 0..STARTS_IN_A_ROW {
        let started = run.append_everywhere().and_then(|()| run.restart());
        started.with_context(|| format!("{}; start {start} in a row on a full disk", last_of(run)))?;
    }
    Ok(())
}

fn act(run: &mut Run, actions: usize) -> Result<()> {
    let end = run.trace.len() + actions;
    while run.trace.len() < end {
        run.act().with_context(|| last_of(run))?;
    }
    Ok(())
}

fn last_of(run: &Run) -> String {
    let last = run.trace.len().saturating_sub(20);
    run.trace.get(last..).unwrap_or_default().join(", ")
}
