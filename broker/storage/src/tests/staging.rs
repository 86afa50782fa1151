//! Staged appends do no disk I/O, share one write, and are otherwise like any append.

use super::*;
use cairn_base::testing::ManualClock;
use cairn_disk::testing::{DiskOp, HookedDisk, Stall};
use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    thread,
    time::Duration,
};

/// Opens a store whose log has one synced record, and so has a segment with free space.
fn open_log(disk: SharedDisk, path: &Path, options: LogOptions) -> (Store, Log) {
    open_log_at(&Arc::new(ManualClock::at(1_700_000_000_000)), disk, path, options)
}

fn open_log_at(clock: &Arc<ManualClock>, disk: SharedDisk, path: &Path, options: LogOptions) -> (Store, Log) {
    let setup = StoreSetup { clock: Arc::clone(clock) as _, ..setup_on(disk, path, small_options()) };
    let (store, _) = Store::open(setup).expect("the store opens");
    let log = store.create_log(LOG, Offset::ZERO, options).expect("created");
    fill(&log, 1);
    store.sync().expect("synced");
    (store, log)
}

/// Tries to stage a batch whose number is its offset.
fn try_stage(log: &Log) -> bool {
    let end = log.end();
    let appended = log.try_append(&batch(end.get().unsigned_abs(), 100), EPOCH).expect("no failure");
    assert_eq!(log.end().get(), end.get() + i64::from(appended.is_some()));
    appended.is_some()
}

fn is_segment_write(operation: DiskOp, path: &Path) -> bool {
    operation == DiskOp::Write && path.extension().is_some_and(|extension| extension == "log")
}

#[test]
fn staged_batches_are_readable_and_share_one_write() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let writes = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&writes);
    let disk = HookedDisk::shared(OsDisk::shared(), move |operation, path| {
        counter.fetch_add(usize::from(is_segment_write(operation, path)), Ordering::Relaxed);
        Ok(())
    });
    let (store, log) = open_log(disk, &path, LogOptions::default());
    writes.store(0, Ordering::Relaxed);
    assert!((0..20).all(|_| try_stage(&log)));
    assert_eq!(check_all(&log), 21);
    assert_eq!((writes.load(Ordering::Relaxed), log.durable()), (0, Offset(1)));
    store.sync().expect("synced");
    assert_eq!((writes.load(Ordering::Relaxed), log.durable()), (1, Offset(21)));
    assert_eq!(check_all(&log), 21);
    drop((log, store));
    assert_eq!(check_all(&open(&path).0.log(LOG).expect("there")), 21);
}

#[test]
fn staged_batches_survive_rolls_checkpoints_and_truncations() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, log) = open_log(OsDisk::shared(), &path, small_log());
    let mut declined = 0;
    while log.end() < Offset(100) {
        if !try_stage(&log) {
            declined += 1;
            fill(&log, 1);
        }
    }
    assert!((3..20).contains(&declined), "{declined} appends began a segment or allocated space");
    log.truncate(Offset(95)).expect("truncated");
    fill(&log, 1);
    try_stage(&log);
    let end = check_all(&log);
    store.close().expect("closed");
    drop((log, store));
    assert_eq!(check_all(&open(&path).0.log(LOG).expect("there")), end);
}

#[test]
fn staging_and_reads_continue_while_the_write_is_blocked() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let stall = Arc::new(Stall::default());
    let (store, log) = open_log(stall.disk(OsDisk::shared()), &path, LogOptions::default());
    assert!(try_stage(&log));
    stall.begin(DiskOp::Write, &path.join("logs"));
    thread::scope(|scope| {
        scope.spawn(|| store.step());
        stall.wait_until_stalled();
        let staged = (0..10_000).take_while(|_| try_stage(&log)).count();
        let read = log.read(Offset(0), log.end(), 1 << 20, Residency::Required);
        let durable = log.durable();
        assert!(stall.end(), "an append or a read waited for the disk");
        assert!((1..10_000).contains(&staged), "staged bytes have a limit");
        assert_eq!((read.expect("it is in memory").next_offset, durable), (log.end(), Offset(1)));
    });
    store.sync().expect("synced");
    assert_eq!(check_all(&log), log.durable().get());
}

#[test]
fn first_batch_after_a_pause_is_not_staged() {
    let directory = tempfile::tempdir().expect("a directory");
    let clock = Arc::new(ManualClock::at(1_700_000_000_000));
    let (_store, log) = open_log_at(&clock, OsDisk::shared(), directory.path(), LogOptions::default());
    clock.advance(Duration::from_secs(1));
    assert!(try_stage(&log));
    clock.advance(Duration::from_secs(10));
    assert!(!try_stage(&log), "the last page may have to be read");
    fill(&log, 1);
    assert!(try_stage(&log));
}

#[test]
fn commit_does_not_write_to_a_segment_during_an_allocation() {
    let directory = tempfile::tempdir().expect("a directory");
    let operations = Arc::new(Mutex::new(Vec::new()));
    let recorder = Arc::clone(&operations);
    let disk = HookedDisk::shared(OsDisk::shared(), move |operation, path| {
        if path.extension().is_some_and(|extension| extension == "log") {
            recorder.lock().push(operation);
        }
        Ok(())
    });
    let (store, log) = open_log(disk, directory.path(), LogOptions::default());
    operations.lock().clear();
    assert!(try_stage(&log));
    log.preallocate(512 << 10).expect("allocated");
    store.sync().expect("synced");
    assert_eq!(*operations.lock(), [DiskOp::Write, DiskOp::Allocate]);
}

#[test]
fn failed_write_of_staged_batches_fences_the_directory() {
    let directory = tempfile::tempdir().expect("a directory");
    let fails = Arc::new(AtomicBool::new(false));
    let switch = Arc::clone(&fails);
    let disk = HookedDisk::shared(OsDisk::shared(), move |operation, path| {
        if is_segment_write(operation, path) && switch.load(Ordering::Relaxed) {
            no_space(path)
        } else {
            Ok(())
        }
    });
    let (store, log) = open_log(disk, &directory.path().join("data"), LogOptions::default());
    fails.store(true, Ordering::Relaxed);
    assert!(try_stage(&log));
    store.sync().expect_err("the write failed");
    assert!(log.failure().is_some() && !try_stage(&log));
    assert_eq!((check_all(&log), log.durable()), (2, Offset(1)));
}
