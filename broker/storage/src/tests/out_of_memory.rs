//! A read that fails for lack of memory says nothing about the stored data.

use super::{damage::segments, *};
use cairn_disk::{DiskFile, Interceptor, intercept};
use std::sync::atomic::{AtomicI64, Ordering};

/// The number of reads of files with this extension that succeed before all others fail with ENOMEM.
#[derive(Clone)]
struct ReadsLeft(Arc<AtomicI64>, &'static str);

impl ReadsLeft {
    fn unlimited(extension: &'static str) -> Self {
        Self(Arc::new(AtomicI64::new(i64::MAX)), extension)
    }

    fn set(&self, reads: i64) {
        self.0.store(reads, Ordering::Relaxed);
    }

    fn take(&self, file: &dyn DiskFile) -> DiskResult<()> {
        let is_counted = file.path().extension().is_some_and(|extension| extension == self.1);
        if is_counted && self.0.fetch_sub(1, Ordering::Relaxed) <= 0 {
            return Err(DiskError::from_io("read", file.path(), &std::io::ErrorKind::OutOfMemory.into()));
        }
        Ok(())
    }

    fn open(&self, path: &Path) -> Result<(Store, RecoveryReport), OpenError> {
        Store::open(setup_on(intercept(OsDisk::shared(), self.clone()), path, small_options()))
    }
}

impl Interceptor for ReadsLeft {
    fn prefault(&self, file: &dyn DiskFile, position: u64, length: usize) -> DiskResult<()> {
        self.take(file).and_then(|()| file.prefault(position, length))
    }

    fn read_at(&self, file: &dyn DiskFile, position: u64, buffer: &mut [u8]) -> DiskResult<usize> {
        self.take(file).and_then(|()| file.read_at(position, buffer))
    }
}

fn store_records(path: &Path) {
    let (store, _) = open(path);
    fill(&store.create_log(LOG, Offset::ZERO, small_log()).expect("created"), 60);
    store.close().expect("closed");
}

#[test]
fn read_and_truncation_fail_and_succeed_later() {
    let directory = tempfile::tempdir().expect("a directory");
    store_records(directory.path());
    let reads = ReadsLeft::unlimited("log");
    let (store, _) = reads.open(directory.path()).expect("opens");
    let log = store.log(LOG).expect("there");
    reads.set(0);
    let read = log.read(Offset(3), log.end(), 1, Residency::MayBlock);
    assert!(matches!(read, Err(ReadError::Disk(_))), "{read:?}");
    let truncated = log.truncate(Offset(10));
    assert!(matches!(truncated, Err(TruncateError::NoSpace(_))), "{truncated:?}");
    reads.set(i64::MAX);
    assert_eq!(log.damaged_ranges(), []);
    assert_eq!(check_all(&log), 60);
    log.truncate(Offset(10)).expect("truncated");
    assert_eq!(check_all(&log), 10);
}

#[test]
fn failed_copy_of_a_closed_tail_does_not_touch_its_pages() {
    let directory = tempfile::tempdir().expect("a directory");
    let reads = ReadsLeft::unlimited("log");
    let (store, _) = reads.open(directory.path()).expect("opens");
    let [closed, ..] = [1, 2, 3, 4, 5].map(|id| {
        let log = store.create_log(LogId(id), Offset::ZERO, small_log()).expect("created");
        fill(&log, 3);
        store.sync().expect("synced");
        log
    });
    reads.set(0);
    let read = closed.read(Offset::ZERO, closed.end(), 1 << 20, Residency::MayBlock);
    assert!(matches!(read, Err(ReadError::Disk(_))), "{read:?}");
    reads.set(i64::MAX);
    assert_eq!(check_all(&closed), 3);
}

#[test]
fn corrupt_range_does_not_grow_over_batches_that_could_not_be_loaded() {
    for allowed in 0..10 {
        let directory = tempfile::tempdir().expect("a directory");
        store_records(directory.path());
        let file = &segments(directory.path())[0];
        let mut bytes = std::fs::read(file).expect("read");
        bytes[HEADER_BYTES + 20] ^= 1;
        std::fs::write(file, bytes).expect("written");
        let reads = ReadsLeft::unlimited("log");
        let (store, _) = reads.open(directory.path()).expect("opens");
        let log = store.log(LOG).expect("there");
        for reads_left in [allowed, i64::MAX] {
            reads.set(reads_left);
            log.read(Offset(0), log.end(), 1, Residency::MayBlock).expect_err("it is corrupt");
        }
        let ranges: Vec<_> = log.damaged_ranges().iter().map(|range| range.from..range.to).collect();
        assert_eq!(ranges, [Offset(0)..Offset(1)], "after {allowed} reads");
    }
}

#[test]
fn startup_fails_instead_of_reporting_a_corrupt_journal() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, _) = open(directory.path());
    fill(&store.create_log(LOG, Offset::ZERO, small_log()).expect("created"), 60);
    store.sync().expect("synced");
    drop(store);
    let reads = ReadsLeft::unlimited("journal");
    // Two reads for the header, and one for the frames.
    for allowed in 0..3 {
        reads.set(allowed);
        let opened = reads.open(directory.path());
        assert!(matches!(opened, Err(OpenError::Disk(_))), "after {allowed} reads: {opened:?}");
    }
    let (store, report) = open(directory.path());
    assert_eq!(report.problems, Vec::<String>::new());
    assert_eq!(check_all(&store.log(LOG).expect("there")), 60);
}
