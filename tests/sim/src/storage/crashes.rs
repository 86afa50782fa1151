//! Simulates power loss at every mutating disk call of a run. Each sampled disk state is recovered and compared with
//! the model. The recovery itself is also crashed at a random call and repeated. The recovered store then runs more
//! actions and crashes again, which checks that data discarded by a recovery never reappears.

use super::{Run, Settings, SharedModel, Tolerance, model::Model, planted::DiskPlant};
use crate::faulty_disk::{Call, CrashPolicy, FaultyDisk, Observer, Operation};
use anyhow::{Context, Error, Result, anyhow};
use cairn_disk::SharedDisk;
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::Arc,
};

/// Maximum nesting depth of crashes during or after a recovery.
const DEPTH_MAX: u32 = 3;

/// Parameters of a run that is crashed at every mutating call.
#[derive(Clone, Debug)]
pub struct CrashTest {
    /// Determines all random choices.
    pub seed: u64,
    /// States sampled at each call.
    pub samples: u32,
    /// The workload and the sizes.
    pub settings: Settings,
    /// A bug to plant in the disk under the store.
    pub plant: Option<DiskPlant>,
}

/// Counts of what a run checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CrashReport {
    /// States of the disk that were recovered and compared.
    pub states: u64,
    /// How many of those states came from a crash during recovery.
    pub within_recovery: u64,
    /// Number of mutating calls in the run.
    pub calls: u64,
}

/// The store's path on the test disk.
pub(super) fn store_path() -> PathBuf {
    PathBuf::from("/data/store")
}

/// A new disk with the directory in which the store is created.
pub(super) fn empty_disk(seed: u64) -> Result<FaultyDisk> {
    let disk = FaultyDisk::new(seed);
    disk.make_durable_dir(Path::new("/data"))?;
    Ok(disk)
}

/// Runs the workload of a seed and simulates power loss at every mutating call.
///
/// # Errors
/// A state violates an invariant. The error includes the details needed to reproduce it.
pub fn enumerate_crashes(test: &CrashTest) -> Result<CrashReport> {
    let disk = empty_disk(test.seed)?;
    let model = SharedModel::default();
    let injector =
        Arc::new(CrashInjector { test: test.clone(), model: model.clone(), findings: Mutex::default() });
    disk.set_observer(Some(Arc::clone(&injector) as Arc<dyn Observer>));
    let mut trace = Vec::new();
    let outcome = catch_panic(|| injector.run_workload(&disk, &model, &mut trace));
    disk.set_observer(None);
    let findings = std::mem::take(&mut *injector.findings.lock());
    let calls = disk.mutations();
    match findings.violation.map_or(outcome, Err) {
        Ok(()) => Ok(CrashReport { calls, ..findings.report }),
        Err(error) => {
            let last = trace.len().saturating_sub(30);
            let actions = trace.get(last..).unwrap_or_default().join(", ");
            Err(error.context(format!("seed {}, action {}; the last: {actions}", test.seed, trace.len())))
        }
    }
}

/// Runs `body` and converts a panic into an error.
pub(super) fn catch_panic<T>(body: impl FnOnce() -> Result<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(body)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_string()));
        Err(anyhow!("panic: {}", text.unwrap_or_default()))
    })
}

#[derive(Default)]
struct Findings {
    report: CrashReport,
    violation: Option<Error>,
}

struct CrashInjector {
    test: CrashTest,
    model: SharedModel,
    findings: Mutex<Findings>,
}

impl Observer for CrashInjector {
    fn on_call(&self, disk: &FaultyDisk, call: &Call<'_>) {
        for sample in 0..self.test.samples {
            if self.findings.lock().violation.is_some() {
                return;
            }
            let number = call.number.wrapping_mul(1_000).wrapping_add(u64::from(sample));
            let mut random = ChaCha8Rng::seed_from_u64(self.test.seed.rotate_left(32) ^ number);
            let (image, crash_kind) = crash_image(disk, &mut random);
            let model = self.model.0.lock().after_power_cut();
            if let Err(error) = catch_panic(|| self.recover(&image, model, &mut random, 0)) {
                let path = call.path.display();
                let number = call.number;
                let operation = call.operation;
                let location =
                    format!("cut at call {number} ({operation:?} {path}), sample {sample}, {crash_kind}");
                self.findings.lock().violation = Some(error.context(location));
            }
        }
    }
}

impl CrashInjector {
    fn run_workload(&self, disk: &FaultyDisk, model: &SharedModel, trace: &mut Vec<String>) -> Result<()> {
        let test = &self.test;
        let faulty_disk = disk.clone();
        let disk = self.planted(disk);
        let settings = test.settings.clone();
        let mut run = Run::open(disk, store_path(), settings, test.seed, model.clone(), Tolerance::Nothing)?;
        run.faulty_disk = Some(faulty_disk);
        for _ in 0..test.settings.actions {
            let step = run.run_random_action();
            trace.clone_from(&run.trace);
            step?;
            if self.findings.lock().violation.is_some() {
                return Ok(());
            }
        }
        run.compare_all()?;
        run.finish()
    }

    fn planted(&self, disk: &FaultyDisk) -> SharedDisk {
        match self.test.plant {
            Some(plant) => plant.wrap(disk.shared()),
            None => disk.shared(),
        }
    }

    fn recover(&self, image: &FaultyDisk, model: Model, random: &mut ChaCha8Rng, depth: u32) -> Result<()> {
        {
            let report = &mut self.findings.lock().report;
            report.states += 1;
            report.within_recovery += u64::from(depth > 0);
        }
        let nested = (depth < DEPTH_MAX).then(|| Arc::new(Sampler::new(random.random())));
        image.set_observer(nested.clone().map(|sampler| sampler as Arc<dyn Observer>));
        let path = store_path();
        let settings = self.test.settings.clone();
        let shared = SharedModel::default();
        *shared.0.lock() = model.clone();
        let run = Run::open(
            self.planted(image),
            path,
            settings,
            random.random(),
            shared.clone(),
            Tolerance::Nothing,
        );
        image.set_observer(None);
        if let Some((second, crash_point)) = nested.and_then(|sampler| sampler.sampled.lock().take()) {
            self.recover(&second, model, random, depth + 1)
                .with_context(|| format!("recovery {depth} was cut at {crash_point}"))?;
        }
        let mut run = run.with_context(|| format!("recovery {depth}"))?;
        run.faulty_disk = Some(image.clone());
        if depth < DEPTH_MAX && random.random_bool(0.3) {
            self.continue_and_crash(&mut run, image, random, depth)
                .with_context(|| format!("after recovery {depth}"))?;
        }
        run.finish()
    }

    /// Runs more actions on the recovered store, then crashes it again.
    fn continue_and_crash(
        &self,
        run: &mut Run,
        image: &FaultyDisk,
        random: &mut ChaCha8Rng,
        depth: u32,
    ) -> Result<()> {
        run.append_to_all_logs()?;
        for _ in 0..random.random_range(0..4_u8) {
            run.run_random_action()?;
        }
        if random.random_bool(0.7) {
            run.sync()?;
        }
        let (crashed, crash_kind) = crash_image(image, random);
        let model = run.model.0.lock().after_power_cut();
        let actions = run.trace.join(", ");
        self.recover(&crashed, model, random, depth + 1)
            .with_context(|| format!("cut again after {actions}, {crash_kind}"))
    }
}

/// Simulates power loss or a process kill. After a kill, unsynced data can still be lost later.
fn crash_image(disk: &FaultyDisk, random: &mut ChaCha8Rng) -> (FaultyDisk, String) {
    if random.random_bool(0.2) {
        return (disk.kill(random), "kill".to_string());
    }
    let policy = CrashPolicy::sample(random);
    (disk.crash(policy, random), format!("{policy:?}"))
}

/// Keeps the crash image of one uniformly chosen disk call of a recovery (reservoir sampling).
struct Sampler {
    random: Mutex<(ChaCha8Rng, u32)>,
    /// The directory operations of the recovery so far.
    names: Mutex<Vec<String>>,
    sampled: Mutex<Option<(FaultyDisk, String)>>,
}

impl Sampler {
    fn new(seed: u64) -> Self {
        Self {
            random: Mutex::new((ChaCha8Rng::seed_from_u64(seed), 0)),
            names: Mutex::default(),
            sampled: Mutex::default(),
        }
    }
}

impl Observer for Sampler {
    fn on_call(&self, disk: &FaultyDisk, call: &Call<'_>) {
        let (random, seen) = &mut *self.random.lock();
        *seen += 1;
        let mut names = self.names.lock();
        if matches!(call.operation, Operation::Create | Operation::Rename | Operation::RemoveFile) {
            names.push(format!("{:?} {}", call.operation, call.path.display()));
        }
        if random.random_ratio(1, *seen) {
            let (image, crash_kind) = crash_image(disk, random);
            let number = call.number;
            let operation = call.operation;
            let path = call.path.display();
            let done = names.join(", ");
            let location = format!("call {number} ({operation:?} {path}), {crash_kind}, after {done}");
            *self.sampled.lock() = Some((image, location));
        }
    }
}
