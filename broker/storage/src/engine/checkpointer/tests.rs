//! Tests of checkpoints: during a truncation whose frame is queued but not yet applied, after a failed write, and entry
//! size.

#![expect(clippy::disallowed_methods, reason = "a test copies the directory, as a kill would leave it")]

use super::CheckpointStep;
use crate::{
    CommitDriver, DeletionCause, Log, LogOptions, Store, StoreSetup,
    engine::{Engine, LogCore},
    segment::{Segment, layout::LogFile},
    state::checkpoint::CHECKPOINT_FILE,
    tests::{
        DurableRecorder, EPOCH, LOG, batch, check_all, fill, idempotent, open, setup_on, small_log,
        small_options,
    },
};
use cairn_base::{
    clock::{Clock, Monotonic, SharedClock, SystemClock},
    ids::{LogId, Offset},
};
use cairn_disk::{DiskError, DiskFile, DiskResult, Interceptor, OsDisk, intercept};
use parking_lot::{Condvar, Mutex};
use std::{path::Path, sync::Arc, thread, time::Duration};

const TRUNCATE_THREAD: &str = "truncates";

#[derive(Default)]
struct Gate {
    closed: bool,
    has_waiter: bool,
}

/// The system clock, except that the truncating thread sleeps for as long as the gate is closed.
struct GateClock {
    system: SharedClock,
    gate: Mutex<Gate>,
    changed: Condvar,
}

impl Clock for GateClock {
    fn wall_ms(&self) -> i64 {
        self.system.wall_ms()
    }
    fn now(&self) -> Monotonic {
        self.system.now()
    }
    fn sleep(&self, duration: Duration) {
        if thread::current().name() != Some(TRUNCATE_THREAD) {
            return self.system.sleep(duration);
        }
        let mut gate = self.gate.lock();
        gate.has_waiter = true;
        while gate.closed {
            self.changed.wait(&mut gate);
        }
        gate.has_waiter = false;
    }
}

struct Fixture {
    directory: tempfile::TempDir,
    clock: Arc<GateClock>,
    store: Store,
    engine: Arc<Engine>,
}

impl Fixture {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let clock = Arc::new(GateClock {
            system: SystemClock::shared(),
            gate: Mutex::default(),
            changed: Condvar::new(),
        });
        let setup = StoreSetup {
            disk: OsDisk::shared(),
            path: directory.path().join("store"),
            options: small_options(),
            clock: Arc::clone(&clock) as SharedClock,
            driver: CommitDriver::Thread,
            listener: Arc::new(DurableRecorder::default()),
        };
        let (store, _) = Store::open(setup).expect("the store opens");
        let engine = Arc::clone(store.engine());
        Self { directory, clock, store, engine }
    }

    fn core(&self, id: LogId) -> Arc<LogCore> {
        Arc::clone(&self.engine.logs.read()[&id])
    }

    fn log(&self, id: LogId) -> Log {
        Log::new(Arc::clone(&self.engine), self.core(id))
    }

    fn sync(&self) {
        self.engine.wait_synced(self.engine.journal.next_sequence()).expect("synced");
    }

    /// Truncates the log repeatedly until a truncation is paused after queuing its frame. Returns its thread and frame
    /// sequence.
    fn pause_truncation(&self) -> (thread::JoinHandle<()>, u64) {
        for _ in 0..10_000 {
            fill(&self.log(LOG), 2);
            self.sync();
            let log = self.log(LOG);
            let end = Offset(log.end().get() - 1);
            self.clock.gate.lock().closed = true;
            let truncate = move || log.truncate(end).expect("truncated");
            let thread =
                thread::Builder::new().name(TRUNCATE_THREAD.into()).spawn(truncate).expect("a thread");
            while !thread.is_finished() && !self.clock.gate.lock().has_waiter {
                thread::yield_now();
            }
            let truncating = self.core(LOG).state.lock().truncating;
            if let Some(sequence) = truncating.filter(|_| self.clock.gate.lock().has_waiter) {
                return (thread, sequence);
            }
            self.open_gate();
            thread.join().expect("the truncation finishes");
        }
        panic!("every truncation was synced before the test could pause it");
    }

    fn open_gate(&self) {
        self.clock.gate.lock().closed = false;
        self.clock.changed.notify_all();
    }

    /// Opens a copy of the directory as a kill at this moment would leave it.
    fn open_crash_copy(&self, name: &str) -> Store {
        let copy = self.directory.path().join(name);
        copy_directory(&self.directory.path().join("store"), &copy);
        let (store, report) = open(&copy);
        assert!(report.problems.is_empty(), "{:?}", report.problems);
        store
    }
}

fn copy_directory(from: &Path, to: &Path) {
    std::fs::create_dir(to).expect("made");
    for entry in std::fs::read_dir(from).expect("readable") {
        let entry = entry.expect("an entry");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("a type").is_dir() {
            copy_directory(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), &target).expect("copied");
        }
    }
}

#[test]
fn checkpoint_does_not_cover_a_truncate_frame_before_it_is_applied() {
    let fixture = Fixture::new();
    let other = LogId(8);
    fixture.store.create_log(LOG, Offset(0), small_log()).expect("created");
    fixture.store.create_log(other, Offset(0), LogOptions::default()).expect("created");
    let (thread, sequence) = fixture.pause_truncation();
    let end = fixture.log(LOG).end();
    let core = fixture.core(LOG);
    while fixture.engine.journal.synced() <= sequence {
        thread::yield_now();
    }
    // The first checkpoint finds the log among the changed ones. After that only the other log changes, and later
    // checkpoints must still not cover the truncate frame.
    for number in 0..3 {
        assert!(fixture.engine.write_checkpoint().expect("written"));
        let covers = fixture.engine.checkpoint.lock().next.covers;
        assert!(covers <= sequence, "checkpoint {number} covers {covers}, the truncate frame is {sequence}");
        fixture.log(other).append(&batch(number, 100), EPOCH).expect("appended");
        fixture.sync();
    }
    assert_eq!(core.state.lock().truncating, Some(sequence));
    let killed = fixture.open_crash_copy("killed before the truncation");
    let log = killed.log(LOG).expect("the log exists");
    assert_eq!(log.end(), Offset(end.get() - 1), "a durably truncated record reappeared");
    check_all(&log);

    fixture.open_gate();
    thread.join().expect("the truncation finishes");
    assert!(fixture.engine.write_checkpoint().expect("written"));
    assert!(fixture.engine.checkpoint.lock().next.covers > sequence);
    let killed = fixture.open_crash_copy("killed after the truncation");
    assert_eq!(killed.log(LOG).expect("the log exists").end(), Offset(end.get() - 1));
}

#[test]
fn checkpoint_after_a_failed_one_lists_only_written_files() {
    let fixture = Fixture::new();
    let log = fixture.store.create_log(LOG, Offset(0), small_log()).expect("created");
    for producer in 0..100 {
        log.append(&idempotent(0, 100, Some((producer, 0, 0))), EPOCH).expect("appended");
    }
    fixture.sync();
    let engine = &fixture.engine;
    let core = fixture.core(LOG);
    for _ in 0..2 {
        let plan = engine.plan(LOG).expect("the log exists");
        assert!(plan.small_files.len() > 3, "indexes and snapshots");
        engine.roll_back(plan);
    }
    assert!(fixture.engine.write_checkpoint().expect("written"));
    let state = core.state.lock();
    let indexes = state.segments.iter().filter(|segment| segment.index_on_disk > 0);
    let mut listed: Vec<LogFile> = indexes.map(Segment::index_name).collect();
    assert!(listed.len() > 1 && state.snapshot_base.is_some() && state.snapshots.len() > 1);
    listed.extend(state.snapshots.iter().chain(&state.snapshot_base).map(|end| LogFile::Producers(*end)));
    for file in listed {
        assert!(engine.files.file(LOG, file).exists(), "{file:?}");
    }
}

#[test]
fn failed_checkpoint_is_retried_even_if_no_log_is_left() {
    struct FullDisk(Arc<Mutex<bool>>);
    impl Interceptor for FullDisk {
        fn allocate(&self, file: &dyn DiskFile, position: u64, length: u64) -> DiskResult<()> {
            if *self.0.lock() {
                return Err(DiskError::from_io("allocate", file.path(), &rustix::io::Errno::NOSPC.into()));
            }
            file.allocate(position, length)
        }
    }
    let directory = tempfile::tempdir().expect("a directory");
    let is_full = Arc::new(Mutex::new(false));
    let disk = intercept(OsDisk::shared(), FullDisk(Arc::clone(&is_full)));
    let (store, _) = Store::open(setup_on(disk, directory.path(), small_options())).expect("opens");
    let engine = store.engine();
    fill(&store.create_log(LOG, Offset(0), small_log()).expect("created"), 5);
    store.sync().expect("synced");
    assert!(engine.write_checkpoint().expect("written"));
    let covers = || engine.checkpoint.lock().next.covers;
    let covered = covers();
    store.delete_log(LOG, DeletionCause::TopicDelete).expect("deleted");
    store.sync().expect("synced");
    *is_full.lock() = true;
    assert!(!engine.write_checkpoint().expect("the directory is not fenced"));
    assert_eq!(covers(), covered);
    *is_full.lock() = false;
    assert!(engine.write_checkpoint().expect("written"));
    assert!(covers() > covered);
}

#[test]
fn append_after_truncation_reallocates_space_released_by_a_failed_checkpoint() {
    let fixture = Fixture::new();
    let log = fixture.store.create_log(LOG, Offset(0), small_log()).expect("created");
    fill(&log, 50);
    fixture.sync();
    let engine = &fixture.engine;
    let core = fixture.core(LOG);
    let plan = engine.plan(LOG).expect("the log exists");
    // Closed segments are trimmed here.
    engine.make_durable(std::slice::from_ref(&plan)).expect("durable");
    engine.roll_back(plan);
    let end = core.state.lock().segments[0].end;
    log.truncate(end).expect("truncated");
    // With the default segment size, the first segment is no longer full.
    log.set_options(LogOptions::default());
    log.append(&batch(0, 100), EPOCH).expect("appended");
    let state = core.state.lock();
    let [active] = state.segments.as_slice() else { panic!("the log must continue in the first segment") };
    let file_bytes = engine.files.file(LOG, active.name()).metadata().expect("there").len();
    assert!(file_bytes >= active.allocated, "the file has {file_bytes} bytes, not {}", active.allocated);
}

#[test]
fn oversized_checkpoint_fails_without_fencing_the_directory() {
    let fixture = Fixture::new();
    let error = DiskError::too_large(Path::new(CHECKPOINT_FILE), 2, 1);
    assert!(!fixture.engine.reject_checkpoint(error).expect("the directory is not fenced"));
}

#[test]
fn checkpoint_entry_stays_small_as_the_segment_grows() {
    let fixture = Fixture::new();
    let log = fixture.store.create_log(LOG, Offset(0), LogOptions::default()).expect("created");
    let mut entry_bytes = 0;
    for number in 0..3_000 {
        // Each batch gets an index entry.
        log.append(&batch(number, 300), EPOCH).expect("appended");
        if number % 125 == 124 {
            fixture.sync();
            assert!(fixture.engine.write_checkpoint().expect("written"));
            entry_bytes = entry_bytes.max(fixture.engine.checkpoint.lock().next.logs[&LOG].len());
        }
    }
    assert!(entry_bytes < 256 * 16 + 200, "{entry_bytes} bytes");
}

#[test]
fn checkpoint_entry_stays_small_after_a_kill_between_index_and_checkpoint_writes() {
    let fixture = Fixture::new();
    let append_more = |log: &Log| {
        for _ in 0..100 {
            let number = u64::try_from(log.end().get()).expect("positive");
            // Each batch gets an index entry.
            log.append(&batch(number, 300), EPOCH).expect("appended");
        }
    };
    let log = fixture.store.create_log(LOG, Offset(0), LogOptions::default()).expect("created");
    append_more(&log);
    fixture.sync();
    assert!(fixture.engine.write_checkpoint().expect("written"));
    append_more(&log);
    fixture.sync();
    let plan = fixture.engine.plan(LOG).expect("the log exists");
    assert!(!plan.small_files.is_empty(), "a longer index");
    fixture.engine.make_durable(std::slice::from_ref(&plan)).expect("durable");
    let store = fixture.open_crash_copy("killed before the checkpoint file was replaced");
    let log = store.log(LOG).expect("the log exists");
    for _ in 0..5 {
        append_more(&log);
        store.checkpoint().expect("written");
        let entry_bytes = store.engine().checkpoint.lock().next.logs[&LOG].len();
        assert!(entry_bytes < 256 * 16 + 200, "{entry_bytes} bytes");
    }
    assert_eq!(check_all(&log), 700);
}

/// Fills 20 logs, and runs the first of their pass's three steps.
fn begin_pass_of_20_logs(fixture: &Fixture) {
    for id in 0..20 {
        fill(&fixture.store.create_log(LogId(id), Offset(0), small_log()).expect("created"), 30);
    }
    fixture.sync();
    fixture.engine.work.request_checkpoint();
    assert_eq!(fixture.engine.continue_checkpoint().expect("a step"), CheckpointStep::Staged);
}

#[test]
fn changes_between_the_steps_of_a_pass_survive_a_kill() {
    let fixture = Fixture::new();
    begin_pass_of_20_logs(&fixture);
    // The first three logs are staged, and the last three are not.
    for first in [0, 17] {
        fill(&fixture.log(LogId(first)), 5);
        fixture.log(LogId(first + 1)).truncate(Offset(3)).expect("truncated");
        fixture.store.delete_log(LogId(first + 2), DeletionCause::Moved).expect("deleted");
        fixture.store.remove_deleted_files().expect("removed");
        fill(&fixture.store.create_log(LogId(first + 2), Offset(0), small_log()).expect("created"), 2);
    }
    fixture.sync();
    while fixture.engine.continue_checkpoint().expect("a step") != CheckpointStep::Written {
        fixture.clock.sleep(Duration::from_millis(20));
    }
    let killed = fixture.open_crash_copy("killed");
    let ends = [0, 1, 2, 3, 17, 18, 19].map(|id| check_all(&killed.log(LogId(id)).expect("recovered")));
    assert_eq!(ends, [35, 3, 2, 30, 35, 3, 2]);
}

#[test]
fn checkpoint_of_one_log_syncs_and_covers_no_other() {
    let fixture = Fixture::new();
    begin_pass_of_20_logs(&fixture);
    assert!(fixture.engine.checkpoint_logs([LogId(19)].into()).expect("written"));
    let is_synced = |id| fixture.core(LogId(id)).state.lock().segments[0].synced_bytes > 0;
    assert_eq!([18, 19].map(is_synced), [false, true]);
    let killed = fixture.open_crash_copy("killed");
    for id in 0..20 {
        assert_eq!(check_all(&killed.log(LogId(id)).expect("recovered")), 30);
    }
}

#[test]
fn log_recreated_during_the_first_pass_after_recovery_keeps_its_records() {
    let fixture = Fixture::new();
    let moved = LogId(20);
    fill(&fixture.store.create_log(moved, Offset(0), small_log()).expect("created"), 5);
    fixture.sync();
    fixture.store.checkpoint().expect("written");
    fixture.store.delete_log(moved, DeletionCause::Moved).expect("deleted");
    begin_pass_of_20_logs(&fixture);

    let store = fixture.open_crash_copy("killed");
    assert_eq!(store.engine().continue_checkpoint().expect("a step"), CheckpointStep::Staged);
    fill(&store.create_log(moved, Offset(0), small_log()).expect("created"), 2);
    store.sync().expect("synced");
    while store.engine().continue_checkpoint().expect("a step") != CheckpointStep::Written {
        fixture.clock.sleep(Duration::from_millis(20));
    }

    let copy = fixture.directory.path().join("killed again");
    copy_directory(&fixture.directory.path().join("killed"), &copy);
    let (recovered, report) = open(&copy);
    assert!(report.problems.is_empty(), "{:?}", report.problems);
    assert_eq!(check_all(&recovered.log(moved).expect("recovered")), 2);
}

#[test]
fn blocked_log_postpones_its_high_watermark() {
    let fixture = Fixture::new();
    let log = fixture.store.create_log(LOG, Offset(0), small_log()).expect("created");
    let core = fixture.core(LOG);
    let blocked = core.state.lock();
    assert!(!log.record_high_watermark(Offset(0)));
    drop(blocked);
    assert!(log.record_high_watermark(Offset(0)));
}
