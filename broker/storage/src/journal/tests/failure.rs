//! Disk errors. Running out of space while allocating changes nothing, but a failed write or sync is permanent.

use super::*;
use cairn_disk::testing::{DiskOp, HookedDisk};
use cairn_disk::{DiskErrorKind, DiskResult};
use std::sync::atomic::AtomicUsize;

/// The faults to inject next.
#[derive(Default)]
struct Faults {
    on_write: Mutex<Option<DiskErrorKind>>,
    on_sync: Mutex<Option<DiskErrorKind>>,
    on_allocate: Mutex<Option<DiskErrorKind>>,
    writes: AtomicUsize,
    syncs: AtomicUsize,
}

fn fault(kind: &Mutex<Option<DiskErrorKind>>, path: &Path, operation: &'static str) -> DiskResult<()> {
    match kind.lock().take() {
        None => Ok(()),
        Some(kind) => {
            Err(DiskError { kind, operation, path: path.to_path_buf(), detail: "planted".to_string() })
        }
    }
}

impl Faults {
    fn inject(&self, step: DiskOp, path: &Path) -> DiskResult<()> {
        match step {
            DiskOp::Open(_) | DiskOp::Remove | DiskOp::SyncDir => Ok(()),
            DiskOp::Allocate => fault(&self.on_allocate, path, "allocate space in"),
            DiskOp::Write => {
                self.writes.fetch_add(1, Ordering::Relaxed);
                fault(&self.on_write, path, "write")
            }
            DiskOp::Sync => {
                self.syncs.fetch_add(1, Ordering::Relaxed);
                fault(&self.on_sync, path, "sync")
            }
        }
    }
}

fn faulty() -> (Fixture, Arc<Faults>) {
    let faults = Arc::new(Faults::default());
    let hooked = Arc::clone(&faults);
    let disk = HookedDisk::shared(OsDisk::shared(), move |step, path| hooked.inject(step, path));
    (Fixture::with_disk(disk), faults)
}

fn counts(faults: &Faults) -> (usize, usize) {
    (faults.writes.load(Ordering::Relaxed), faults.syncs.load(Ordering::Relaxed))
}

#[test]
fn group_takes_one_write_and_one_sync() {
    let (fixture, faults) = faulty();
    let journal = fixture.start(0);
    let before = counts(&faults);
    commit(&journal, (0..10).map(|offset| append(1, offset, 100)));
    let after = counts(&faults);
    assert_eq!((after.0 - before.0, after.1 - before.1), (1, 1));
}

#[test]
fn failed_write_or_sync_is_permanent_and_the_first_cause_wins() {
    for kind in [DiskErrorKind::Failed, DiskErrorKind::NoSpace] {
        for on_sync in [false, true] {
            let (fixture, faults) = faulty();
            let journal = fixture.start(0);
            commit(&journal, [append(1, 0, 10)]);
            let fault = if on_sync { &faults.on_sync } else { &faults.on_write };
            *fault.lock() = Some(kind);
            let sequence = journal.enqueue(append(1, 1, 10)).unwrap();
            assert!(!journal.step());
            let counted = counts(&faults);
            assert!(!journal.step(), "nothing is written after a failure");
            assert_eq!(journal.synced(), 1);
            assert!(journal.enqueue(append(1, 2, 10)).is_err());
            assert!(journal.wait_for_room().is_err());
            assert!(journal.wait_synced(sequence + 1).is_err());
            assert!(journal.prepare().is_err());
            assert!(journal.close().is_err());
            assert_eq!(counts(&faults), counted, "a sync or a write was repeated");
            let other =
                DiskError { kind, operation: "read", path: fixture.directory(), detail: "later".into() };
            assert_eq!(journal.fail(other).cause.detail, "planted");
            let failures = fixture.recorder.failed.lock().len();
            assert_eq!(failures, 1);
            assert_eq!(fixture.recorder.synced.lock().len(), 1);
        }
    }
}

#[test]
fn waiting_thread_receives_the_failure() {
    let (fixture, faults) = faulty();
    let clock = cairn_base::clock::SystemClock::shared();
    let journal = Journal::open(JournalSetup { clock, ..fixture.setup() }, &fixture.scan(0)).unwrap();
    journal.start_thread(Arc::clone(&fixture.recorder) as Arc<dyn CommitListener>).unwrap();
    *faults.on_sync.lock() = Some(DiskErrorKind::Failed);
    let sequence = journal.enqueue(append(1, 0, 10)).unwrap();
    assert!(journal.wait_synced(sequence + 1).is_err());
    assert!(journal.failure().is_some());
    assert!(journal.close().is_err());
}

#[test]
fn no_space_for_the_next_file_is_recoverable() {
    let (fixture, faults) = faulty();
    let journal = fixture.start(0);
    *faults.on_allocate.lock() = Some(DiskErrorKind::NoSpace);
    assert!(!journal.prepare().unwrap());
    assert!(journal.failure().is_none() && journal.wants_prepare());
    assert_eq!(fixture.disk.read_dir(&fixture.directory()).unwrap().len(), 1, "the space was freed");
    assert!(journal.prepare().unwrap());
    *faults.on_write.lock() = Some(DiskErrorKind::NoSpace);
    assert!(!journal.prepare().unwrap(), "a file system that does not preallocate fails at the write");
    assert!(journal.failure().is_none());
    while journal.prepare().unwrap() {}
    assert!(!journal.wants_prepare());
    commit(&journal, [append(1, 0, 10)]);
}

#[test]
fn failed_write_of_the_next_file_fences_the_directory() {
    let (fixture, faults) = faulty();
    let journal = fixture.start(0);
    assert!(journal.prepare().unwrap());
    *faults.on_write.lock() = Some(DiskErrorKind::Failed);
    assert!(journal.prepare().is_err());
    assert!(journal.failure().is_some());
}

#[test]
fn no_space_at_startup_is_reported_and_a_later_startup_succeeds() {
    let (fixture, faults) = faulty();
    *faults.on_allocate.lock() = Some(DiskErrorKind::NoSpace);
    let found = fixture.scan(0);
    let error = Journal::open(fixture.setup(), &found).map(|_| ()).unwrap_err();
    assert_eq!(error.kind, DiskErrorKind::NoSpace, "{error}");
    assert!(Journal::open(fixture.setup(), &found).is_ok());
}
