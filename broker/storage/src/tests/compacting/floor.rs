//! One log and the cleaning floor: what it reports, and when its tombstones are dropped.

use super::*;

/// Appends a value at offset 0, its tombstone, and enough records to close the tombstone's segment. Returns the tombstone's offset.
fn write_deleted_key(log: &Log) -> i64 {
    log.append(&keyed("deleted", Some("value")), EPOCH).expect("appended");
    write(log, 60);
    let tombstone = log.append(&keyed("deleted", None), EPOCH).expect("appended").base_offset;
    write(log, 60);
    tombstone.get()
}

#[test]
fn idle_log_drops_a_tombstone_once_the_floor_passes_it_also_after_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, log) = start(directory.path());
    let tombstone = write_deleted_key(&log);
    compact(&store, &log);
    let reported = log.checkpointed_compacted_to();
    assert!(reported > Offset(tombstone));
    drop((log, store));

    let (store, log) = start(directory.path());
    assert_eq!(log.checkpointed_compacted_to(), reported);
    assert_eq!(log.cleaning(), Cleaning { dropped_below: reported, ..Cleaning::default() });
    set_floor(&log, tombstone);
    compact(&store, &log);
    assert_eq!(read_all(&log).get(&tombstone), Some(&None));
    assert_eq!((log.floor_wanted(), store.status().compaction.rounds), (Offset(tombstone + 1), 0));
    set_floor(&log, tombstone + 1);
    compact(&store, &log);
    let found = read_all(&log);
    assert!(!found.contains_key(&0) && !found.contains_key(&tombstone), "{found:?}");
    assert_eq!((log.floor_wanted(), store.status().compaction.rounds), (Offset::ZERO, 1));
}

#[test]
fn report_rises_only_with_a_checkpoint_and_falls_with_a_truncation() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, log) = start(directory.path());
    write_deleted_key(&log);
    store.sync().expect("synced");
    log.record_high_watermark(log.durable());
    while log.compacted_to() == Offset::ZERO {
        store.maintenance().compactor.step(store.engine()).expect("a step");
    }
    assert_eq!(log.checkpointed_compacted_to(), Offset::ZERO, "a crash would undo the round");
    store.checkpoint().expect("a checkpoint");
    assert_eq!(log.checkpointed_compacted_to(), log.compacted_to());
    log.truncate(Offset(30)).expect("truncated");
    assert!(log.checkpointed_compacted_to() <= Offset(30));
}

#[test]
fn skipped_segment_caps_the_report_also_when_the_key_map_fills_up() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, log) = start(directory.path());
    for key in 0..200 {
        log.append(&keyed(&format!("key {}", key % 90), Some(&"x".repeat(100))), EPOCH).expect("appended");
    }
    store.close().expect("closed");
    drop((log, store));
    let names = files(directory.path());
    let second = names.iter().filter(|name| name.ends_with(".log")).nth(1).expect("a second segment");
    let base: i64 = second.trim_end_matches(".log").parse().expect("its base");
    let segment = directory.path().join("logs").join(LOG.to_string()).join(second);
    let mut bytes = std::fs::read(&segment).expect("read");
    bytes[100] ^= 1;
    std::fs::write(&segment, bytes).expect("corrupted");

    let mut options = options();
    options.compaction.memory_bytes = 0;
    let (store, _) = open_with(directory.path(), CommitDriver::Stepped, options);
    let log = store.log(LOG).expect("there");
    log.set_options(compacted());
    compact(&store, &log);
    assert!(store.status().compaction.rounds > 5, "the rounds go on after the segment");
    assert_eq!(log.checkpointed_compacted_to(), Offset(base));
}

#[test]
fn target_in_the_active_segment_compacts_it_and_keeps_the_last_record() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, log) = start(directory.path());
    for (key, value) in [("a", Some("1")), ("a", None), ("b", Some("2")), ("b", None)] {
        log.append(&keyed(key, value), EPOCH).expect("appended");
    }
    compact(&store, &log);
    assert_eq!(read_all(&log).len(), 4);
    log.set_cleaning(Cleaning { target: Offset(2), ..Cleaning::default() });
    compact(&store, &log);
    assert_eq!(read_all(&log), BTreeMap::from([(1, None), (3, None)]));
    assert_eq!(log.checkpointed_compacted_to(), Offset(4));
    set_floor(&log, 4);
    compact(&store, &log);
    drop((log, store));
    // The compacted file is the active one after a restart.
    for end in 4..6 {
        let (store, log) = start(directory.path());
        assert_eq!(read_all(&log).into_keys().collect::<Vec<_>>(), (3..end).collect::<Vec<_>>());
        write(&log, 1);
        store.sync().expect("synced");
    }
}
