//! Compaction frees space, so it must work on a nearly full disk. If there is too little space, it must not keep
//! rereading the log in vain.

use super::*;
use std::sync::atomic::{AtomicBool, Ordering};

/// A store with a log that is due for compaction, on a disk that has no space for the files that `rejects` selects.
fn store_due_for_compaction(
    rejects: impl Fn(&Path) -> bool + Send + Sync + 'static,
) -> (tempfile::TempDir, Store, Log) {
    let directory = tempfile::tempdir().expect("a directory");
    let hook = move |step: DiskOp, path: &Path| {
        if step == DiskOp::Allocate && rejects(path) { no_space(path) } else { Ok(()) }
    };
    let setup =
        setup_on(HookedDisk::shared(OsDisk::shared(), hook), &directory.path().join("data"), options());
    let (store, _) = Store::open(setup).expect("the store opens");
    let log = store.create_log(LOG, Offset::ZERO, compacted()).expect("created");
    write(&log, 200);
    store.sync().expect("synced");
    log.record_high_watermark(log.durable());
    (directory, store, log)
}

/// Whether this is a compaction output, whose file name has a version.
pub(super) fn is_compaction_output(path: &Path) -> bool {
    let has_version = path.file_stem().is_some_and(|stem| stem.to_string_lossy().contains('.'));
    has_version && path.extension().is_some_and(|extension| extension == "log")
}

/// How much compaction has read after many rounds of background work.
fn bytes_read(store: &Store) -> u64 {
    for _ in 0..50 {
        store.maintain();
    }
    store.status().compaction.bytes_read
}

#[test]
fn compaction_needs_no_more_space_than_its_output() {
    let (_directory, store, _log) = store_due_for_compaction(|_| false);
    let once = bytes_read(&store);
    let was_rejected = AtomicBool::new(false);
    // Fail the first, large allocation.
    let rejects =
        move |path: &Path| is_compaction_output(path) && !was_rejected.swap(true, Ordering::Relaxed);
    let (_directory, store, log) = store_due_for_compaction(rejects);
    assert_eq!(bytes_read(&store), once, "no round was wasted");
    assert!(store.status().compaction.rounds > 0 && read_all(&log).len() < 100);
}

#[test]
fn log_is_not_reread_after_no_space_until_space_is_freed() {
    let (_directory, store, log) = store_due_for_compaction(is_compaction_output);
    let read = bytes_read(&store);
    assert!(read > 0 && store.status().compaction.rounds == 0);
    assert_eq!((bytes_read(&store), read_all(&log).len()), (read, 200));
}

#[test]
fn compaction_reads_nothing_while_the_reserve_is_missing() {
    let is_full = Arc::new(AtomicBool::new(false));
    let full = Arc::clone(&is_full);
    let (_directory, store, _log) =
        store_due_for_compaction(move |path| path.ends_with("reserve") && full.load(Ordering::Relaxed));
    is_full.store(true, Ordering::Relaxed);
    assert!(store.with_reserve(|| no_space::<()>(Path::new("data"))).is_err());
    assert!(!store.status().reserve_present);
    assert_eq!(bytes_read(&store), 0);
    is_full.store(false, Ordering::Relaxed);
    assert!(bytes_read(&store) > 0 && store.status().compaction.rounds > 0);
}
