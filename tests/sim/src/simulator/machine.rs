//! A machine: a disk, a clock and possibly a running broker. After a process exit the disk keeps all writes; after
//! power loss it keeps what the crash contract allows.

use super::{
    clock::MachineClock,
    env::Env,
    event::{Endpoint, Event, Incarnation, Work},
    oracle::LogSnapshot,
    process::Process,
    view::headers_of,
};
use crate::faulty_disk::{Call, CrashPolicy, Fault, FaultKind, FaultyDisk, Observer};
use anyhow::Result;
use cairn_base::ids::BrokerId;
use cairn_disk::dir::SavedClock;
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::{path::Path, sync::Arc, time::Duration};

/// How a broker crashes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Crash {
    /// The process is killed; the kernel keeps what was written.
    Kill,
    /// The power fails; unsynced data may be lost.
    PowerLoss(CrashPolicy),
    /// The disk is gone, and replaced by an empty one.
    DiskLost,
}

/// One machine.
pub(super) struct Machine {
    pub(super) id: BrokerId,
    pub(super) disk: FaultyDisk,
    pub(super) clock: MachineClock,
    /// Stands for the broker's `clock` file.
    pub(super) saved_clock: Option<SavedClock>,
    pub(super) process: Option<Box<Process>>,
    pub(super) incarnation: Incarnation,
    /// The kernel's boot count, incremented on each power loss.
    pub(super) boot: u32,
    /// The machine is paused until this time.
    pub(super) paused_until: Duration,
    /// Journal commits and maintenance wait until this time.
    pub(super) disk_blocked_until: Duration,
    /// A pending crash in the middle of an event, with its disk image once it has fired.
    pending_crash: Option<Arc<PendingCrash>>,
    /// Whether a disk error or a full disk was ever injected.
    pub(super) is_disk_faulty: bool,
}

impl Machine {
    pub(super) fn new(id: BrokerId, env: &mut Env) -> Self {
        let disk = empty_disk(env.random.random());
        let clock = MachineClock::new(env.queue.time());
        let paused_until = Duration::ZERO;
        let process = None;
        let pending_crash = None;
        let is_disk_faulty = false;
        Self {
            id,
            disk,
            clock,
            saved_clock: None,
            process,
            incarnation: 0,
            boot: 1,
            paused_until,
            disk_blocked_until: Duration::ZERO,
            pending_crash,
            is_disk_faulty,
        }
    }

    /// Starts a broker if none is running. Retries after a delay if startup fails.
    pub(super) fn start(&mut self, env: &mut Env) {
        if self.process.is_some() {
            return;
        }
        self.incarnation += 1;
        env.oracle.forget_comparisons(self.id);
        self.clock.set_disk(&self.disk);
        match Process::start(self, env) {
            Ok(process) => {
                self.process = Some(Box::new(process));
                env.network.set_closed(Endpoint::Broker(self.id), false);
                let broker = self.id;
                let incarnation = self.incarnation;
                env.schedule_after(Duration::ZERO, Event::Work { broker, incarnation, work: Work::Tick });
                env.schedule_after(Duration::ZERO, Event::Work { broker, incarnation, work: Work::Maintain });
                // The broker may already know of corruption.
                env.schedule_after(Duration::from_secs(1), Event::Repair { broker, incarnation });
            }
            Err(error) => {
                env.log(format_args!("b{} does not start: {error:#}", self.id));
                env.schedule_between(100, 500, Event::Start(self.id));
            }
        }
    }

    /// Fails one upcoming disk call. A failed write or sync also fails the data directory.
    pub(super) fn fail_disk(&mut self, env: &mut Env) {
        let call = self.disk.calls() + env.random.random_range(1..60);
        let kind = if env.random.random_bool(0.5) { FaultKind::FailedSync } else { FaultKind::Eio };
        self.disk.set_fault(Some(Fault { call, kind, persistent: false }));
        self.is_disk_faulty = true;
    }

    /// Limits the disk to `free_bytes` of free space.
    pub(super) fn fill_disk(&mut self, free_bytes: u64) {
        self.disk.set_capacity(Some(self.disk.used_bytes() + free_bytes));
        self.is_disk_faulty = true;
    }

    /// Clears the faults of this machine. A pause runs its course, or new messages would overtake the postponed ones.
    pub(super) fn clear_faults(&mut self) {
        self.clock.clear_faults();
        self.pending_crash = None;
        self.disk.set_observer(None);
        self.disk.set_fault(None);
        self.disk.set_capacity(None);
    }

    /// Crashes the broker now.
    pub(super) fn crash(&mut self, crash: Crash, env: &mut Env) {
        let disk = crash_image(&self.disk, crash, &mut env.random);
        self.disk.set_observer(None);
        self.disk.set_fault(None);
        if crash == Crash::DiskLost {
            self.saved_clock = None;
            env.oracle.snapshots.retain(|(broker, _), _| *broker != self.id);
        } else {
            self.snapshot_logs(env);
        }
        self.replace(disk, crash, env);
    }

    /// Crashes the broker in the middle of an operation, after `calls` more mutating disk calls.
    pub(super) fn crash_after_calls(&mut self, calls: u64, crash: Crash, env: &mut Env) {
        let seed = env.random.random();
        let state = Mutex::new(Countdown { calls, image: None });
        let pending_crash = Arc::new(PendingCrash { crash, seed, state });
        self.disk.set_observer(Some(Arc::clone(&pending_crash) as Arc<dyn Observer>));
        self.pending_crash = Some(pending_crash);
    }

    /// Returns whether the pending crash fired during the last event. If so, discards everything that the broker did
    /// after it.
    pub(super) fn take_pending_crash(&mut self, env: &mut Env) -> bool {
        let Some(pending_crash) = &self.pending_crash else { return false };
        let Some(disk) = pending_crash.state.lock().image.take() else { return false };
        let crash = pending_crash.crash;
        self.replace(disk, crash, env);
        true
    }

    /// Shuts the broker down cleanly: syncs everything and writes the clean-shutdown file.
    ///
    /// # Errors
    /// The shutdown fails although no disk fault was ever injected.
    pub(super) fn stop(&mut self, env: &mut Env) -> Result<()> {
        self.snapshot_logs(env);
        let Some(process) = &self.process else { return Ok(()) };
        match process.close() {
            Ok(()) => env.log(format_args!("b{} stops cleanly", self.id)),
            Err(error) if !self.is_disk_faulty => {
                return Err(error.context(format!("b{} cannot stop cleanly on a sound disk", self.id)));
            }
            Err(error) => env.log(format_args!("b{} cannot stop cleanly: {error:#}", self.id)),
        }
        if !self.take_pending_crash(env) {
            let disk = self.disk.kill(&mut env.random);
            self.replace(disk, Crash::Kill, env);
        }
        env.schedule_between(50, 1_000, Event::Start(self.id));
        Ok(())
    }

    /// Records the state of the broker's logs, to check the next recovery against it.
    fn snapshot_logs(&self, env: &mut Env) {
        let Some(process) = &self.process else { return };
        let ids: Vec<_> = env.oracle.partitions.keys().copied().collect();
        for id in ids {
            let Some(log) = process.replicas.log(id) else { continue };
            let durable = log.durable();
            let reported_start = process.reported_start(id);
            if let Ok(Some(headers)) = headers_of(&log, log.start(), log.end()) {
                env.oracle.snapshots.insert((self.id, id), LogSnapshot { durable, reported_start, headers });
            }
        }
    }

    fn replace(&mut self, disk: FaultyDisk, crash: Crash, env: &mut Env) {
        self.pending_crash = None;
        self.disk.set_observer(None);
        self.disk.set_fault(None);
        env.log(format_args!("b{} ends: {crash:?}", self.id));
        if let Some(process) = self.process.take() {
            // The broker has deleted a log that a reassignment took from it. It starts without one if it is assigned again.
            let latest = env.quorum.latest();
            env.oracle.snapshots.retain(|(broker, id), _| {
                let is_assigned =
                    latest.partition(*id).is_none_or(|record| record.replicas.contains(*broker));
                *broker != self.id || is_assigned || process.replicas.log(*id).is_some()
            });
        }
        self.disk = disk;
        self.boot += u32::from(matches!(crash, Crash::PowerLoss(_)));
        env.close_all(Endpoint::Broker(self.id), matches!(crash, Crash::PowerLoss(_)));
    }
}

fn empty_disk(seed: u64) -> FaultyDisk {
    let disk = FaultyDisk::new(seed);
    // This cannot fail on an empty disk.
    let made = disk.make_durable_dir(Path::new("/machine"));
    assert!(made.is_ok(), "{made:?}");
    disk
}

/// Returns the state of the disk after a crash.
fn crash_image(disk: &FaultyDisk, crash: Crash, random: &mut ChaCha8Rng) -> FaultyDisk {
    match crash {
        Crash::Kill => disk.kill(random),
        Crash::PowerLoss(policy) => disk.crash(policy, random),
        Crash::DiskLost => empty_disk(random.random()),
    }
}

struct Countdown {
    calls: u64,
    image: Option<FaultyDisk>,
}

/// Counts disk calls and captures the crash image at the chosen one.
struct PendingCrash {
    crash: Crash,
    seed: u64,
    state: Mutex<Countdown>,
}

impl Observer for PendingCrash {
    fn on_call(&self, disk: &FaultyDisk, _call: &Call<'_>) {
        let mut state = self.state.lock();
        if state.calls > 0 {
            state.calls -= 1;
        } else if state.image.is_none() {
            state.image = Some(crash_image(disk, self.crash, &mut ChaCha8Rng::seed_from_u64(self.seed)));
        }
    }
}
