//! Injects a disk error at each call of a run in turn, and fills the disk temporarily. A failure is permanent and
//! reported immediately (I33). A rejection changes nothing and ends when its cause does (I41). Neither loses data that
//! was reported durable.

use super::{
    Run, Settings, SharedModel, Tolerance,
    crashes::{catch_panic, empty_disk, store_path},
};
use crate::faulty_disk::{CrashPolicy, Fault, FaultKind, FaultyDisk};
use anyhow::{Context, Result, ensure};
use cairn_base::ids::{LogId, Offset};
use cairn_storage::{AppendError, Residency};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// Exceeds the number of files in the journal ring.
const RESTARTS: usize = 12;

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
    while run.trace.len() < settings.actions && run.run_random_action()? {}
    drop(run);
    let calls = disk.calls();
    let mut report = FaultReport::default();
    for call in before + 1..=calls {
        let outcome = catch_panic(|| with_fault(seed, settings, Fault { call, kind, persistent: false }));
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
    Continued,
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
        restart_before_power_cut(&disk, settings, &model, &mut random)?;
        return Ok((Outcome::NotOpened, 0));
    };
    let mut step = Ok(true);
    while run.trace.len() < settings.actions && matches!(step, Ok(true)) {
        step = run.run_random_action();
    }
    let last = run.trace.len().saturating_sub(20);
    let actions = run.trace.get(last..).unwrap_or_default().join(", ");
    // The fault may have hit while the store was reopening in the middle of the run.
    let reopening =
        run.trace.last().is_some_and(|action| action.starts_with("Restart") || action.starts_with("Close"));
    let hit = disk.fault_has_fired();
    match step {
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
    power_cut(&disk, settings, &model, &mut random).with_context(|| actions.clone())?;
    drop(run);
    restart_before_power_cut(&disk, settings, &model, &mut random).context(actions)?;
    Ok((if fenced { Outcome::Fenced } else { Outcome::Continued }, compactions))
}

/// After a failure nothing is appended or reported durable, and what is durable can be read.
fn check_fenced(run: &mut Run) -> Result<()> {
    let live = run.model.0.lock().live_logs();
    for id in live {
        let Some(log) = run.store()?.log(LogId(id)) else { continue };
        let start = log.start();
        let durable = log.durable();
        ensure!(run.store()?.sync().is_err(), "a sync succeeded after a failure (I33)");
        let result = run.append_unchecked(&log)?;
        ensure!(matches!(result, Err(AppendError::Failed(_))), "log {id}: after a failure, {result:?} (I33)");
        run.store()?.maintain();
        ensure!(log.durable() == durable, "log {id}: the durable end moved after a failure (I33)");
        if start < durable {
            let read = log.read(Offset(start.get()), durable, 1 << 20, Residency::MayBlock);
            if let Err(error) = read {
                run.check_read_error(&error).context("reading what is durable, after a failure")?;
            }
        }
    }
    run.model.0.lock().check_reports()
}

/// A failed sync leaves pages that are readable and will never be written. A restarted store must not rely on them.
fn restart_before_power_cut(
    disk: &FaultyDisk,
    settings: &Settings,
    model: &SharedModel,
    random: &mut ChaCha8Rng,
) -> Result<()> {
    let shared = SharedModel::default();
    *shared.0.lock() = model.0.lock().after_power_cut();
    let mut run = open(disk, settings, random.random(), shared, Tolerance::Nothing)
        .context("restart after the fault")?;
    run.append_to_all_logs()?;
    run.sync()?;
    power_cut(disk, settings, &run.model, random).context("after a restart")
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
    run.append_to_all_logs().context("after the recovery")?;
    run.sync()?;
    run.compare_all()?;
    run.finish()
}

/// Fills the disk in the middle of a run, simulates power loss on the full disk, and frees the space. Returns the
/// number of compactions completed before and after a rejection.
///
/// # Errors
/// The store failed instead of rejecting a write, or did not resume.
pub fn run_on_full_disk(seed: u64, settings: &Settings) -> Result<u64> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let disk = empty_disk(seed)?;
    let mut run = open(&disk, settings, seed, SharedModel::default(), Tolerance::Rejections)?;
    let before = settings.actions / 2;
    let full = settings.actions / 2;
    run_actions(&mut run, before).context("with space")?;
    disk.set_capacity(Some(disk.used_bytes() + random.random_range(0..20_000)));
    run_actions(&mut run, full).context("on a full disk")?;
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
        open(&image, settings, seed, shared, Tolerance::Rejections).context("starting on a full disk")?;
    restart_repeatedly(&mut recovered)?;
    run_actions(&mut recovered, full / 2).context("on a full disk, after starts")?;
    restart_repeatedly(&mut recovered)?;
    recovered.finish()?;

    disk.set_capacity(None);
    run.tolerance = Tolerance::Nothing;
    run.append_to_all_logs().context("when space has returned")?;
    run.sync()?;
    run.compare_all()?;
    run.finish()?;
    Ok(compacted)
}

/// Kills and restarts the store repeatedly. No recovery may depend on space that the previous one used up.
fn restart_repeatedly(run: &mut Run) -> Result<()> {
    for start in 0..RESTARTS {
        let started = run.append_to_all_logs().and_then(|()| run.restart());
        started.with_context(|| format!("{}; start {start} in a row on a full disk", recent_actions(run)))?;
    }
    Ok(())
}

fn run_actions(run: &mut Run, actions: usize) -> Result<()> {
    let end = run.trace.len() + actions;
    while run.trace.len() < end {
        run.run_random_action().with_context(|| recent_actions(run))?;
    }
    Ok(())
}

fn recent_actions(run: &Run) -> String {
    let last = run.trace.len().saturating_sub(20);
    run.trace.get(last..).unwrap_or_default().join(", ")
}
