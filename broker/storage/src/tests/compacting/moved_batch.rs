//! A base offset that has moved into the gap before its batch. Only the index contradicts it, so a scan finds nothing wrong.

use super::*;

const MOVED: Offset = Offset(24);

/// Stores a log whose compacted segment has such a batch.
fn store_moved_batch(path: &Path) {
    let (store, log) = start(path);
    // Each batch is long enough to get an index entry.
    let value = "v".repeat(600);
    for (base, key) in [(0, "a"), (1, "a"), (MOVED.get(), "b"), (25, "c"), (26, "d")] {
        if key == "d" {
            log.roll_if_active_below(log.end());
        }
        let stamped = keyed(key, Some(&value)).stamp(base, EPOCH.get(), None);
        log.append_as_follower(&Batch::parse(stamped.to_bytes()).expect("parses")).expect("appended");
    }
    compact(&store, &log);
    assert!(!read_all(&log).contains_key(&0), "the segment is compacted");
    let batch = log.read(MOVED, log.end(), 1, Residency::MayBlock).expect("readable").bytes.to_vec();
    store.close().expect("closed");
    drop((log, store));

    let file = &damage::segments(path)[0];
    let mut bytes = std::fs::read(file).expect("read");
    let position = bytes.windows(batch.len()).position(|window| window == batch).expect("stored");
    bytes[position + 7] ^= 8;
    std::fs::write(file, bytes).expect("written");
}

/// Opens such a log, and makes a read quarantine the batch.
fn quarantined(path: &Path) -> (Store, Log) {
    store_moved_batch(path);
    let (store, log) = start(path);
    assert_read_fails(&log);
    (store, log)
}

#[track_caller]
fn assert_read_fails(log: &Log) {
    let read = log.read(MOVED, log.end(), 1, Residency::MayBlock).map(|run| run.next_offset);
    assert!(matches!(read, Err(ReadError::Damaged { .. })), "{read:?}");
}

/// Restarts the store, and checks that a pass of the scrubber keeps the quarantine.
fn assert_corrupt_after_restart(path: &Path, store: Store, log: Log) {
    store.close().expect("closed");
    drop((log, store));
    let scrub = ScrubOptions { bytes_per_second: 1 << 30, interval: Duration::ZERO };
    let (store, _) = open_with(path, CommitDriver::Stepped, StoreOptions { scrub, ..options() });
    let log = store.log(LOG).expect("there");
    log.set_options(compacted());
    compact(&store, &log);
    assert!(store.status().scrub.passes > 0);
    assert!(log.first_damaged().is_some());
    assert_read_fails(&log);
}

#[test]
fn quarantine_survives_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, log) = quarantined(&path);
    assert_corrupt_after_restart(&path, store, log);
}

#[test]
fn compaction_does_not_rewrite_the_batch_at_its_wrong_offset() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, log) = quarantined(&path);
    let file = damage::segments(&path).remove(0);
    log.append(&keyed("a", Some("newer")), EPOCH).expect("appended");
    write(&log, 60);
    compact(&store, &log);
    assert!(store.status().compaction.rounds > 0);
    assert_eq!(damage::segments(&path)[0], file);
    assert_corrupt_after_restart(&path, store, log);
}

#[test]
fn quarantine_during_a_round_prevents_the_swap() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    store_moved_batch(&path);
    let reader = Arc::new(Mutex::new(None));
    let hooked = Arc::clone(&reader);
    let disk = HookedDisk::shared(OsDisk::shared(), move |operation, path| {
        let syncs_output = operation == DiskOp::Sync && path.to_string_lossy().ends_with(".2.log");
        let log = hooked.lock().take_if(|_| syncs_output);
        log.iter().for_each(assert_read_fails);
        Ok(())
    });
    let (store, _) = Store::open(setup_on(disk, &path, options())).expect("it opens");
    let log = store.log(LOG).expect("there");
    log.set_options(compacted());
    *reader.lock() = Some(log.clone());
    log.append(&keyed("a", Some("newer")), EPOCH).expect("appended");
    write(&log, 60);
    compact(&store, &log);
    assert!(reader.lock().is_none(), "the read has run");
    assert_read_fails(&log);
    assert_corrupt_after_restart(&path, store, log);
}
