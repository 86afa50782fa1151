//! A machine: a disk, a clock and possibly a running broker. After a process exit the disk keeps all writes; after
//! power loss it keeps what the crash contract allows.

use super::{
    clock::MachineClock,
    event::{Event, Life, Place, Work},
    process::Process,
    stage::Stage,
    truth::Remembered,
    view::headers_of,
};
use crate::faulty_disk::{Call, CrashPolicy, Fault, FaultKind, FaultyDisk, Observer};
use anyhow::Result;
use cairn_base::ids::BrokerId;
use parking_lot::Mutex;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::{path::Path, sync::Arc, time::Duration};

/// How a broker crashes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum End {
    /// The process is killed; the kernel keeps what was written.
    Kill,
    /// The power fails; unsynced data may be lost.
    PowerCut(CrashPolicy),
    /// The disk is gone, and replaced by an empty one.
    DiskLost,
}

/// One machine.
pub(super) struct Machine {
    pub(super) id: BrokerId,
    pub(super) disk: FaultyDisk,
    pub(super) clock: MachineClock,
    pub(super) process: Option<Box<Process>>,
    pub(super) life: Life,
    /// The kernel's boot count, incremented on each power loss.
    pub(super) boot: u32,
    /// The machine is paused until this time.
    pub(super) paused_until: Duration,
    /// A pending crash in the middle of an event, with its disk image once it has fired.
    sudden: Option<Arc<SuddenEnd>>,
    /// Whether a disk error or a full disk was ever injected.
    is_disk_faulty: bool,
}

impl Machine {
    pub(super) fn new(id: BrokerId, stage: &mut Stage) -> Self {
        let disk = empty_disk(stage.random.random());
        let clock = MachineClock::new(stage.agenda.time());
        let paused_until = Duration::ZERO;
        let (process, sudden, is_disk_faulty) = (None, None, false);
        Self { id, disk, clock, process, life: 0, boot: 1, paused_until, sudden, is_disk_faulty }
    }

    /// Starts a broker if none is running. Retries after a delay if startup fails.
    pub(super) fn start(&mut self, stage: &mut Stage) {
        if self.process.is_some() {
            return;
        }
        self.life += 1;
        stage.truth.forget_comparisons(self.id);
        self.clock.watch(&self.disk);
        match Process::start(self, stage) {
            Ok(process) => {
                self.process = Some(Box::new(process));
                stage.network.set_closed(Place::Broker(self.id), false);
                let (broker, life) = (self.id, self.life);
                stage.after(Duration::ZERO, Event::Work { broker, life, work: Work::Tick });
                stage.after(Duration::ZERO, Event::Work { broker, life, work: Work::Maintain });
                // The broker may already know of corruption.
                stage.after(Duration::from_secs(1), Event::Heal { broker, life });
            }
            Err(error) => {
                stage.note(format_args!("b{} does not start: {error:#}", self.id));
                stage.between(100, 500, Event::Start(self.id));
            }
        }
    }

    /// Fails one upcoming disk call. A failed write or sync also fails the data directory.
    pub(super) fn fail_disk(&mut self, stage: &mut Stage) {
        let call = self.disk.calls() + stage.random.random_range(1..60);
        let kind = if stage.random.random_bool(0.5) { FaultKind::FailedSync } else { FaultKind::Eio };
        self.disk.set_fault(Some(Fault { call, kind, from_then_on: false }));
        self.is_disk_faulty = true;
    }

    /// Limits the disk to `room_bytes` of free space.
    pub(super) fn fill_disk(&mut self, room_bytes: u64) {
        self.disk.set_capacity(Some(self.disk.used_bytes() + room_bytes));
        self.is_disk_faulty = true;
    }

    /// Clears all faults of this machine.
    pub(super) fn heal(&mut self) {
        self.paused_until = Duration::ZERO;
        self.clock.heal();
        self.sudden = None;
        self.disk.set_observer(None);
        self.disk.set_fault(None);
        self.disk.set_capacity(None);
    }

    /// Crashes the broker now.
    pub(super) fn end(&mut self, end: End, stage: &mut Stage) {
        let disk = leave(&self.disk, end, &mut stage.random);
        self.disk.set_observer(None);
        self.disk.set_fault(None);
        if end == End::DiskLost {
            stage.truth.remembered.retain(|(broker, _), _| *broker != self.id);
        } else {
            self.remember(stage);
        }
        self.replace(disk, end, stage);
    }

    /// Crashes the broker in the middle of an operation, after `calls` more mutating disk calls.
    pub(super) fn end_within(&mut self, calls: u64, end: End, stage: &mut Stage) {
        let seed = stage.random.random();
        let state = Mutex::new(Countdown { calls, left: None });
        let sudden = Arc::new(SuddenEnd { end, seed, state });
        self.disk.set_observer(Some(Arc::clone(&sudden) as Arc<dyn Observer>));
        self.sudden = Some(sudden);
    }

    /// Returns whether the pending crash fired during the last event. If so, discards everything that the broker did
    /// after it.
    pub(super) fn take_sudden_end(&mut self, stage: &mut Stage) -> bool {
        let Some(sudden) = &self.sudden else { return false };
        let Some(disk) = sudden.state.lock().left.take() else { return false };
        let end = sudden.end;
        self.replace(disk, end, stage);
        true
    }

    /// Shuts the broker down cleanly: syncs everything and writes the clean-shutdown file.
    ///
    /// # Errors
    /// The shutdown fails although no disk fault was ever injected.
    pub(super) fn stop(&mut self, stage: &mut Stage) -> Result<()> {
        self.remember(stage);
        let Some(process) = &self.process else { return Ok(()) };
        match process.close() {
            Ok(()) => stage.note(format_args!("b{} stops cleanly", self.id)),
            Err(error) if !self.is_disk_faulty => {
                return Err(error.context(format!("b{} cannot stop cleanly on a sound disk", self.id)));
            }
            Err(error) => stage.note(format_args!("b{} cannot stop cleanly: {error:#}", self.id)),
        }
        if !self.take_sudden_end(stage) {
            let disk = self.disk.kill(&mut stage.random);
            self.replace(disk, End::Kill, stage);
        }
        stage.between(50, 1_000, Event::Start(self.id));
        Ok(())
    }

    /// Records the state of the broker's logs, to check the next recovery against it.
    fn remember(&self, stage: &mut Stage) {
        let Some(process) = &self.process else { return };
        let ids: Vec<_> = stage.truth.partitions.keys().copied().collect();
        for id in ids {
            let Some(log) = process.replicas.log(id) else { continue };
            let (durable, told_start) = (log.durable(), process.told_start(id));
            if let Ok(Some(headers)) = headers_of(&log, log.start(), log.end()) {
                stage.truth.remembered.insert((self.id, id), Remembered { durable, told_start, headers });
            }
        }
    }

    fn replace(&mut self, disk: FaultyDisk, end: End, stage: &mut Stage) {
        self.sudden = None;
        self.disk.set_observer(None);
        self.disk.set_fault(None);
        stage.note(format_args!("b{} ends: {end:?}", self.id));
        self.process = None;
        self.disk = disk;
        self.boot += u32::from(matches!(end, End::PowerCut(_)));
        stage.hang_up(Place::Broker(self.id), matches!(end, End::PowerCut(_)));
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
fn leave(disk: &FaultyDisk, end: End, random: &mut ChaCha8Rng) -> FaultyDisk {
    match end {
        End::Kill => disk.kill(random),
        End::PowerCut(policy) => disk.crash(policy, random),
        End::DiskLost => empty_disk(random.random()),
    }
}

struct Countdown {
    calls: u64,
    left: Option<FaultyDisk>,
}

/// Counts disk calls and captures the crash image at the chosen one.
struct SuddenEnd {
    end: End,
    seed: u64,
    state: Mutex<Countdown>,
}

impl Observer for SuddenEnd {
    fn called(&self, disk: &FaultyDisk, _call: &Call<'_>) {
        let mut state = self.state.lock();
        if state.calls > 0 {
            state.calls -= 1;
        } else if state.left.is_none() {
            state.left = Some(leave(disk, self.end, &mut ChaCha8Rng::seed_from_u64(self.seed)));
        }
    }
}
