//! The kernel may forget a failed write-back once the file is closed. A checkpoint must then keep the journal's copy.

use super::{
    damage::{flip, segments},
    *,
};
use cairn_disk::{DiskFile, Interceptor, intercept};
use std::sync::atomic::{AtomicBool, Ordering};

/// Writes more segments than stay open.
fn fill_and_sync(store: &Store) -> Log {
    let log = store.create_log(LOG, Offset::ZERO, small_log()).unwrap();
    fill(&log, 200);
    store.sync().unwrap();
    log
}

/// Leaves the first segment as a failed write-back and the eviction of its inode would. Its next sync succeeds.
fn lose_write(path: &Path) {
    let file = &segments(path)[0];
    let mut bytes = std::fs::read(file).unwrap();
    bytes[512..1024].fill(0);
    std::fs::write(file, bytes).unwrap();
}

fn assert_checkpoint_fences(store: &Store) {
    let failure = store.checkpoint().expect_err("the checkpoint trusted its sync").to_string();
    assert!(failure.contains("lost a recent write"), "{failure}");
}

#[test]
fn lost_write_of_a_closed_segment_is_restored_from_the_journal() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    drop(fill_and_sync(&open(path).0));
    // The second startup rewrites the batches, and the disk loses them again.
    for _ in 0..2 {
        let (store, _) = open(path);
        lose_write(path);
        assert_checkpoint_fences(&store);
    }
    let (store, _) = open(path);
    store.checkpoint().unwrap();
    assert_eq!(check_all(&store.log(LOG).unwrap()), 200);
}

#[test]
fn reopening_or_truncating_a_segment_does_not_hide_its_lost_write() {
    for (end, has_reader) in [(200, false), (20, false), (20, true)] {
        let directory = tempfile::tempdir().unwrap();
        let (store, _) = open(directory.path());
        let log = fill_and_sync(&store);
        lose_write(directory.path());
        let run = log.read(Offset(21), Offset(22), 1, Residency::MayBlock).unwrap();
        let _held = has_reader.then_some(run);
        log.truncate(Offset(end)).unwrap();
        assert_checkpoint_fences(&store);
    }
}

#[test]
fn verification_without_memory_is_repeated_by_the_next_checkpoint() {
    struct ShortOfMemory(Arc<AtomicBool>);
    impl Interceptor for ShortOfMemory {
        fn read_at(&self, file: &dyn DiskFile, position: u64, buffer: &mut [u8]) -> DiskResult<usize> {
            if self.0.load(Ordering::Relaxed) {
                return Err(DiskError::from_io("read", file.path(), &std::io::ErrorKind::OutOfMemory.into()));
            }
            file.read_at(position, buffer)
        }
    }
    let directory = tempfile::tempdir().unwrap();
    let is_short = Arc::new(AtomicBool::new(false));
    let disk = intercept(OsDisk::shared(), ShortOfMemory(Arc::clone(&is_short)));
    let (store, _) = Store::open(setup_on(disk, directory.path(), small_options())).unwrap();
    fill_and_sync(&store);
    lose_write(directory.path());
    is_short.store(true, Ordering::Relaxed);
    assert!(!store.engine().write_checkpoint().unwrap(), "the checkpoint is rejected");
    is_short.store(false, Ordering::Relaxed);
    assert_checkpoint_fences(&store);
}

#[test]
fn checkpoint_verifies_writes_without_address_space() {
    struct NoMaps;
    impl Interceptor for NoMaps {
        fn prefault(&self, file: &dyn DiskFile, _position: u64, _length: usize) -> DiskResult<()> {
            Err(DiskError::from_io("map", file.path(), &std::io::ErrorKind::OutOfMemory.into()))
        }
    }
    for is_lost in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let disk = intercept(OsDisk::shared(), NoMaps);
        let (store, _) = Store::open(setup_on(disk, directory.path(), small_options())).unwrap();
        fill_and_sync(&store);
        if is_lost {
            lose_write(directory.path());
            assert_checkpoint_fences(&store);
        } else {
            assert!(store.engine().write_checkpoint().unwrap(), "the checkpoint is written");
        }
    }
}

#[test]
fn corruption_below_the_checkpoint_does_not_fence_the_directory() {
    let directory = tempfile::tempdir().unwrap();
    let (store, _) = open(directory.path());
    let log = store.create_log(LOG, Offset::ZERO, small_log()).unwrap();
    fill(&log, 10);
    store.checkpoint().unwrap();
    flip(&segments(directory.path())[0], 600);
    fill(&log, 190);
    assert!(store.engine().write_checkpoint().unwrap());
}
