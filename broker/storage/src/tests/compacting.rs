//! Compaction on a real file system: which records remain, what survives a restart, and that readers are undisturbed.

mod floor;
mod full_disk;
mod idle;
mod lost_offsets;
mod moved_batch;
mod races;
mod scale;

use super::*;
use cairn_disk::testing::{DiskOp, HookedDisk};
use std::{collections::BTreeMap, time::Duration};

const KEYS: i64 = 5;

fn compacted() -> LogOptions {
    let compaction = CompactionOptions {
        dirty_ratio_min_millionths: 0,
        lag_min_ms: 0,
        lag_max_ms: None,
        delete_retention_ms: 0,
    };
    LogOptions { compaction: Some(compaction), retention_ms: None, ..small_log() }
}

fn options() -> StoreOptions {
    let compaction = CompactorOptions { interval: Duration::ZERO, ..CompactorOptions::default() };
    // A partly deleted segment would keep its log among the waiting ones.
    StoreOptions { compaction, erase_segment_after: None, ..small_options() }
}

fn start(path: &Path) -> (Store, Log) {
    let (store, report) = open_with(path, CommitDriver::Stepped, options());
    assert!(report.problems.is_empty(), "{:?}", report.problems);
    let log = store.create_log(LOG, Offset::ZERO, compacted()).expect("created or there");
    log.set_options(compacted());
    (store, log)
}

fn keyed(key: &str, value: Option<&str>) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1_000, Some(key.as_bytes()), value.map(str::as_bytes), &[]).expect("fits");
    Batch::parse(builder.finish().expect("a batch")).expect("parses")
}

/// Appends one record per batch. The key is its offset modulo `KEYS`, and the value is its offset.
fn write(log: &Log, count: i64) {
    for _ in 0..count {
        let number = log.end().get();
        let value = format!("{number:0>100}");
        log.append(&keyed(&format!("key {}", number % KEYS), Some(&value)), EPOCH).expect("appended");
    }
}

/// Commits everything durable, and runs all compaction that is due.
fn compact(store: &Store, log: &Log) {
    store.sync().expect("synced");
    log.record_high_watermark(log.durable());
    for _ in 0..50 {
        store.maintain();
    }
    assert_eq!(store.status().compaction.logs_waiting, 0, "nothing is due any more");
}

/// Sets the cleaning floor, as a leader does.
fn set_floor(log: &Log, floor: i64) {
    log.set_cleaning(Cleaning { floor: Offset(floor), ..Cleaning::default() });
}

/// Returns the offset and value of every record, and checks that reads make progress.
fn read_all(log: &Log) -> BTreeMap<i64, Option<String>> {
    let mut offset = log.start();
    let mut found = BTreeMap::new();
    while offset < log.end() {
        let run = log.read(offset, log.end(), 1 << 10, Residency::MayBlock).expect("readable");
        assert!(run.next_offset > offset, "a read at {offset} makes no progress");
        let mut bytes = run.bytes;
        while let Some(batch) = Batch::split_first(&mut bytes).expect("whole batches") {
            for record in batch.records(DecompressLimit { bytes_max: 1 << 20 }).expect("records") {
                let record = record.expect("a record");
                let value = record.value.map(|value| String::from_utf8(value.to_vec()).expect("text"));
                assert!(found.insert(record.offset, value).is_none());
            }
        }
        offset = run.next_offset;
    }
    found
}

/// Returns the bytes of all batches.
fn read_bytes(log: &Log) -> bytes::Bytes {
    let mut offset = log.start();
    let mut found = Vec::new();
    while offset < log.end() {
        let run = log.read(offset, log.end(), 1 << 20, Residency::MayBlock).expect("readable");
        found.extend_from_slice(&run.bytes);
        offset = run.next_offset;
    }
    found.into()
}

fn files(path: &Path) -> Vec<String> {
    let directory = path.join("logs").join(LOG.to_string());
    let names = std::fs::read_dir(directory).expect("the log's directory");
    let mut names: Vec<_> =
        names.map(|entry| entry.expect("an entry").file_name().into_string().expect("text")).collect();
    names.sort();
    names
}

#[test]
fn last_record_of_each_key_keeps_its_offset() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, log) = start(&path);
    write(&log, 200);
    let held = log.read(Offset(0), Offset(200), 3_000, Residency::MayBlock).expect("read");
    let copy = held.bytes.to_vec();
    let before = log.size_bytes();
    compact(&store, &log);
    assert!(log.size_bytes() < before / 4, "{} of {before} bytes", log.size_bytes());
    assert_eq!((log.start(), log.end()), (Offset(0), Offset(200)));
    let check = |log: &Log| {
        let found = read_all(log);
        let closed_end = *found.keys().nth(usize::try_from(KEYS).expect("small")).expect("an active segment");
        for (offset, value) in &found {
            let value = value.as_ref().expect("a value");
            assert_eq!(value.parse::<i64>().expect("a number"), *offset);
        }
        // The active segment keeps every record. The closed segments keep one record per key.
        assert!((150..200).contains(&closed_end), "{found:?}");
        assert_eq!(found.range(closed_end..).count(), usize::try_from(200 - closed_end).expect("some"));
        found
    };
    let found = check(&log);
    assert_eq!(held.bytes, copy, "a reader keeps what it holds");
    let names = files(&path);
    assert!(names.iter().any(|name| name == "00000000000000000000.1.log"), "{names:?}");
    // A read at a removed offset starts at the next remaining batch.
    let run = log.read(Offset(7), log.end(), 1, Residency::MayBlock).expect("readable");
    assert!(!run.bytes.is_empty() && run.next_offset > Offset(7));
    drop((log, store));
    let (store, log) = start(&path);
    assert_eq!(check(&log), found);
    assert_eq!(store.status().compaction.rounds, 0);
    compact(&store, &log);
    assert_eq!(store.status().compaction.rounds, 0, "what was compacted is not compacted again");
    store.checkpoint().expect("a checkpoint");
    let names = files(&path);
    assert_eq!(names.iter().filter(|name| name.ends_with(".log")).count(), 2, "{names:?}");
}

/// A follower that replicates the log after compaction must learn the same epoch boundaries, or it would later mislead
/// its own followers.
#[test]
fn replica_of_a_compacted_log_has_the_same_epoch_boundaries() {
    let directory = tempfile::tempdir().expect("a directory");
    let other = tempfile::tempdir().expect("another");
    let (store, log) = start(directory.path());
    for epoch in [EPOCH, LeaderEpoch(EPOCH.get() + 2), LeaderEpoch(EPOCH.get() + 3)] {
        log.begin_epoch(epoch);
        for number in 0..30 {
            let value = format!("{number:0>100}");
            log.append(&keyed(&format!("key {}", number % KEYS), Some(&value)), epoch).expect("appended");
        }
    }
    compact(&store, &log);
    compact(&store, &log);
    let (replica_store, replica) = start(other.path());
    let mut bytes = read_bytes(&log);
    while let Some(batch) = Batch::split_first(&mut bytes).expect("whole batches") {
        replica.append_as_follower(&batch).expect("appended");
    }
    assert!(read_all(&log).len() < 60, "something of every epoch but the last is gone");
    for epoch in 0..EPOCH.get() + 5 {
        let epoch = LeaderEpoch(epoch);
        assert_eq!(replica.end_offset_for(epoch), log.end_offset_for(epoch), "of {epoch:?}");
    }
    drop(replica_store);
}

#[test]
fn truncation_before_a_compacted_segments_first_record_removes_the_segment() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, log) = start(&path);
    for number in 0..120 {
        // Almost nothing of the second segment survives, but much of the first does.
        let key = if (15..45).contains(&number) { "often".to_string() } else { format!("key {number}") };
        log.append(&keyed(&key, Some(&format!("{number:0>100}"))), EPOCH).expect("appended");
    }
    compact(&store, &log);
    store.checkpoint().expect("a checkpoint");
    let names = files(&path);
    let second = names.iter().filter(|name| name.ends_with(".log")).nth(1).expect("a second segment");
    let base: i64 = second.split('.').next().and_then(|base| base.parse().ok()).expect("its base");
    let mut found = read_all(&log);
    assert!(base < 30 && found.range(base..40).next().is_none(), "{base}: {found:?}");
    log.truncate(Offset(30)).expect("truncated");
    found.split_off(&base);
    assert_eq!((log.end(), read_all(&log)), (Offset(base), found.clone()));
    log.append(&keyed("behind", Some("it")), EPOCH).expect("appended");
    store.sync().expect("synced");
    found.insert(base, Some("it".into()));
    drop((log, store));
    for _ in 0..2 {
        let (store, log) = start(&path);
        assert_eq!(read_all(&log), found);
        store.close().expect("closed");
    }
}

#[test]
fn small_key_map_needs_more_rounds_and_loses_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let mut options = options();
    options.compaction.memory_bytes = 0;
    let (store, _) = open_with(&path, CommitDriver::Stepped, options);
    let log = store.create_log(LOG, Offset::ZERO, compacted()).expect("created");
    for round in 0..4 {
        for key in 0..50 {
            log.append(&keyed(&format!("key {key}"), Some(&format!("{round:0>100}"))), EPOCH)
                .expect("appended");
        }
    }
    store.sync().expect("synced");
    log.record_high_watermark(log.durable());
    for _ in 0..400 {
        store.maintain();
    }
    let rounds = store.status().compaction.rounds;
    assert!(rounds > 10, "{rounds} rounds of 8 keys");
    let found = read_all(&log);
    let newest: Vec<_> = (150..200).filter(|offset| !found.contains_key(offset)).collect();
    assert!(newest.is_empty(), "missing are {newest:?}");
    assert!(found.len() < 120, "{} records are left", found.len());
}

#[test]
fn tombstone_outlives_the_value_it_deletes() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, log) = start(&path);
    write(&log, 40);
    let deleted = log.append(&keyed("key 3", None), EPOCH).expect("appended").base_offset.get();
    for _ in 0..60 {
        log.append(&keyed("another", Some(&"x".repeat(100))), EPOCH).expect("appended");
    }
    compact(&store, &log);
    let found = read_all(&log);
    assert_eq!(found.get(&deleted), Some(&None), "the first round that passes over it leaves it");
    assert!(!found.contains_key(&38), "and obeys it");
    set_floor(&log, i64::MAX);
    for _ in 0..100 {
        log.append(&keyed("another", Some(&"x".repeat(100))), EPOCH).expect("appended");
    }
    compact(&store, &log);
    let found = read_all(&log);
    assert!(!found.contains_key(&deleted) && !found.contains_key(&38), "{found:?}");
}

#[test]
fn corrupt_segment_is_skipped_and_later_tombstones_are_kept() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, log) = start(&path);
    log.append(&keyed("deleted", Some("value")), EPOCH).expect("appended");
    write(&log, 40);
    let deleted = log.append(&keyed("deleted", None), EPOCH).expect("appended").base_offset;
    write(&log, 60);
    store.sync().expect("synced");
    store.checkpoint().expect("a checkpoint");
    let segment = path.join("logs").join(LOG.to_string()).join("00000000000000000000.log");
    let mut bytes = std::fs::read(&segment).expect("the first segment");
    let at = bytes.len() - 20;
    bytes[at] ^= 1;
    std::fs::write(&segment, &bytes).expect("damaged");
    drop((log, store));
    let (store, log) = start(&path);
    set_floor(&log, i64::MAX);
    compact(&store, &log);
    assert!(store.status().compaction.segments_left_alone > 0);
    assert_eq!(std::fs::read(&segment).expect("still there"), bytes);
    let run = log.read(Offset(0), log.end(), 1, Residency::MayBlock).expect("in front of the damage");
    assert!(!run.bytes.is_empty());
    write(&log, 60);
    compact(&store, &log);
    let run = log.read(deleted, log.end(), 1, Residency::MayBlock).expect("readable");
    assert_eq!(run.next_offset, deleted.advance(1), "the tombstone is there");
    // The segment is readable again. The deleted value must go before its tombstone does.
    bytes[at] ^= 1;
    std::fs::write(&segment, &bytes).expect("whole");
    for _ in 0..2 {
        write(&log, 60);
        compact(&store, &log);
    }
    let found = read_all(&log);
    assert!(!found.contains_key(&0) && !found.contains_key(&deleted.get()), "{found:?}");
}

/// The settings change between two steps of a round, which checks them before it continues.
#[test]
fn round_stops_when_compaction_is_disabled() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, log) = start(&directory.path().join("data"));
    log.set_options(LogOptions { segment_bytes: 1 << 20, ..compacted() });
    let value = "x".repeat(100_000);
    // More than one step reads.
    for number in 0..60 {
        log.append(&keyed(&format!("key {}", number % KEYS), Some(&value)), EPOCH).expect("appended");
    }
    store.sync().expect("synced");
    log.record_high_watermark(log.durable());
    store.maintain();
    let begun = store.status().compaction;
    assert!(begun.bytes_read > 0 && begun.rounds == 0, "a round is under way: {begun:?}");
    log.set_options(LogOptions { compaction: None, ..compacted() });
    // The log may count as waiting until the round has ended.
    while store.status().compaction.logs_waiting > 0 {
        store.maintain();
    }
    assert_eq!(store.status().compaction.bytes_read, begun.bytes_read);
    assert_eq!(read_all(&log).len(), 60);
}

/// The settings change within a step, after its check. The log itself must reject the round's output.
#[test]
fn round_output_is_discarded_when_compaction_is_disabled() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let changed: Arc<Mutex<Option<Log>>> = Arc::default();
    let to_change = Arc::clone(&changed);
    let disk = HookedDisk::shared(OsDisk::shared(), move |step, path| {
        // The file that is synced here is installed next.
        let is_written = step == DiskOp::Sync && path.to_string_lossy().ends_with(".1.log");
        let log = if is_written { to_change.lock().take() } else { None };
        if let Some(log) = log {
            log.set_options(LogOptions { compaction: None, ..compacted() });
        }
        Ok(())
    });
    let setup = setup_on(disk, &path, options());
    let (store, _) = Store::open(setup).expect("the store opens");
    let log = store.create_log(LOG, Offset::ZERO, compacted()).expect("created");
    write(&log, 200);
    *changed.lock() = Some(log.clone());
    compact(&store, &log);
    assert!(changed.lock().is_none(), "nothing was written by a round");
    assert_eq!(read_all(&log).len(), 200);
    assert!(files(&path).iter().all(|name| !name.ends_with(".1.log")), "{:?}", files(&path));
}

#[test]
fn bounded_read_stops_at_the_bound_when_the_next_record_is_beyond_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, log) = start(&directory.path().join("data"));
    write(&log, 200);
    compact(&store, &log);
    let first = *read_all(&log).keys().next().expect("a record");
    assert!(first > 20, "{first}");
    let run = log.read(Offset(10), Offset(20), 1 << 10, Residency::MayBlock).expect("read");
    assert_eq!((run.bytes.len(), run.next_offset), (0, Offset(20)));
}

#[test]
fn repairing_a_compacted_segment_does_not_resurrect_a_deleted_record() {
    let directory = tempfile::tempdir().expect("a directory");
    let [path, other_path] = ["damaged", "not compacted"].map(|name| directory.path().join(name));
    let write_others = |log: &Log, count: i64| {
        for _ in 0..count {
            log.append(&keyed("another", Some(&"x".repeat(100))), EPOCH).expect("appended");
        }
    };
    let write_all = |log: &Log| {
        write_others(log, 30);
        for (key, value) in
            [("first", Some("30")), ("deleted", Some("31")), ("middle", Some("32")), ("deleted", None)]
        {
            log.append(&keyed(key, value), EPOCH).expect("appended");
        }
        write_others(log, 30);
    };
    let (store, log) = start(&path);
    set_floor(&log, i64::MAX);
    write_all(&log);
    compact(&store, &log);
    write_others(&log, 30);
    compact(&store, &log);
    let kept = read_all(&log);
    assert_eq!(kept.range(30..34).map(|(offset, _)| *offset).collect::<Vec<_>>(), [30, 32]);
    // Make that segment the last compacted one.
    let names: Vec<String> = files(&path).into_iter().filter(|name| name.ends_with(".log")).collect();
    let bases: Vec<i64> = names.iter().map(|name| name[..20].parse().expect("a base")).collect();
    let at = bases.iter().rposition(|base| *base <= 30).expect("there");
    log.truncate(Offset(bases[at + 1])).expect("truncated");
    store.close().expect("closed");
    drop((log, store));
    let file = path.join("logs").join(LOG.to_string()).join(&names[at]);
    let mut bytes = std::fs::read(&file).expect("the segment");
    let middle = position_of(&bytes, 32) + 61;
    bytes[middle] ^= 1;
    std::fs::write(&file, &bytes).expect("damaged");
    let (store, log) = start(&path);
    let (_other_store, replica) = start(&other_path);
    write_all(&replica);
    assert!(matches!(
        log.read(Offset(31), log.end(), 1, Residency::MayBlock),
        Err(ReadError::Damaged { .. })
    ));
    assert!(super::repair::repair_from(&log, &replica) > 0);
    let found = read_all(&log);
    assert!(found.contains_key(&32), "it was damaged and is repaired");
    assert!(!found.contains_key(&31) || found.contains_key(&33), "a deleted record came back: {found:?}");
    drop(store);
}

/// Returns the position in a segment of the batch that starts at this offset.
fn position_of(segment: &[u8], offset: i64) -> usize {
    let mut at = 0;
    while segment[at..at + 8] != offset.to_be_bytes() {
        let length = i32::from_be_bytes(segment[at + 8..at + 12].try_into().expect("four"));
        at += 12 + usize::try_from(length).expect("a length");
    }
    at
}

#[test]
fn producer_state_survives_compaction_and_truncation() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, log) = start(&path);
    for sequence in 0..100 {
        log.append(&idempotent(7, 100, Some((5, 0, sequence))), EPOCH).expect("appended");
    }
    compact(&store, &log);
    let committed = log.durable();
    for sequence in 100..110 {
        log.append(&idempotent(7, 100, Some((5, 0, sequence))), EPOCH).expect("appended");
    }
    log.truncate(committed).expect("truncated");
    for sequence in 95..100 {
        let retry = log.append(&idempotent(7, 100, Some((5, 0, sequence))), EPOCH).expect("answered");
        assert!(retry.duplicate && retry.base_offset == Offset(i64::from(sequence)), "{retry:?}");
    }
    let next = log.append(&idempotent(7, 100, Some((5, 0, 100))), EPOCH).expect("appended");
    assert_eq!((next.duplicate, next.base_offset), (false, Offset(100)));
}

#[test]
fn timestamp_lookups_skip_empty_batches() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, log) = start(&directory.path().join("data"));
    let at = |timestamp_ms: i64, producer: i64| {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(timestamp_ms, Some(b"key"), Some(&[1; 100]), &[]).expect("fits");
        builder.set_producer(producer, 0, 0);
        log.append(&Batch::parse(builder.finish().expect("a batch")).expect("parses"), EPOCH)
            .expect("appended");
    };
    for number in 0..60 {
        // The largest timestamp belongs to a record that is removed, while its producer's batch remains.
        at(if number == 3 { 9_999 } else { 1_000 + number }, number);
    }
    compact(&store, &log);
    let greatest = log.max_timestamp(log.end()).expect("readable").expect("a record");
    assert_eq!((greatest.offset, greatest.timestamp_ms), (Offset(59), 1_059));
    assert_eq!(log.offset_for_timestamp(5_000, log.end()).expect("readable"), None);
}

#[test]
fn segment_that_ends_in_an_offset_gap_is_readable_and_compacted() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, log) = start(&directory.path().join("data"));
    let append_at = |key: &str, base: i64| {
        let stamped = keyed(key, Some("value")).stamp(base, EPOCH.get(), None);
        let batch = Batch::parse(stamped.to_bytes()).expect("parses");
        log.append_as_follower(&batch).expect("appended");
    };
    append_at("a", 0);
    append_at("b", 1);
    append_at("c", 8);
    log.truncate(Offset(5)).expect("truncated");
    log.set_options(LogOptions { segment_bytes: 1, ..compacted() });
    append_at("a", 5);
    append_at("d", 6);
    let run = log.read(Offset(3), log.end(), 1, Residency::MayBlock).expect("readable");
    assert_eq!((run.bytes.is_empty(), run.next_offset), (false, Offset(6)));
    compact(&store, &log);
    assert_eq!(read_all(&log).into_keys().collect::<Vec<_>>(), [1, 5, 6]);
    let run = log.read(Offset(3), log.end(), 1, Residency::MayBlock).expect("readable");
    assert_eq!(run.next_offset, Offset(6));
}

#[test]
fn read_in_an_offset_gap_continues_in_a_later_epoch() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, log) = start(&directory.path().join("data"));
    let value = "x".repeat(500);
    log.append(&keyed("stays", Some(&value)), EPOCH).expect("appended");
    log.append(&keyed("key", Some(&value)), EPOCH).expect("appended");
    for epoch in 4..40 {
        log.begin_epoch(LeaderEpoch(epoch));
        log.append(&keyed("key", Some(&value)), LeaderEpoch(epoch)).expect("appended");
    }
    compact(&store, &log);
    let run = log.read(Offset(1), log.end(), 1, Residency::MayBlock).expect("readable");
    assert!(!run.bytes.is_empty() && run.next_offset > Offset(2), "{run:?}");
}
