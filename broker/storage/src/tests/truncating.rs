//! Truncation changes no bytes that a reader holds, and truncated records never reappear.

use super::*;
use crate::{
    log::ReadPlan,
    segment::{
        layout::TEMPORARY_SUFFIX,
        scan::{Paging, WalkError},
    },
};
use cairn_disk::testing::{DiskOp, HookedDisk, Stall};
use std::{
    os::unix::fs::MetadataExt as _,
    sync::atomic::{AtomicBool, Ordering},
};

/// A reader takes the `held` records at the end of a log, at the first high watermark. The log receives the other high watermarks,
/// grows to 20 records, and is truncated to 15. Returns whether its segment was copied.
fn is_copied(high_watermarks: &[i64], held: std::ops::Range<i64>) -> bool {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, _) = open(&path);
    let log = store.create_log(LOG, Offset::ZERO, LogOptions::default()).expect("created");
    fill(&log, held.end);
    let (first, later) = high_watermarks.split_first().expect("a high watermark");
    assert!(log.record_high_watermark(Offset(*first)));
    let held = log.read(Offset(held.start), Offset(held.end), 1 << 20, Residency::MayBlock).expect("read");
    let held_bytes = held.bytes.to_vec();
    for high_watermark in later {
        assert!(log.record_high_watermark(Offset(*high_watermark)));
    }
    fill(&log, 20 - log.end().get());
    let file = damage::segments(&path).remove(0);
    let inode = file.metadata().expect("the segment").ino();

    log.truncate(Offset(15)).expect("truncated");
    let metadata = file.metadata().expect("the segment");
    assert_eq!(metadata.len(), 15 * batch(0, 100).total_bytes() as u64);
    assert_eq!(std::fs::read_dir(file.parent().expect("a directory")).expect("listed").count(), 1);
    log.append(&batch(15, 300), EPOCH).expect("appended");
    store.sync().expect("synced");
    assert_eq!(held.bytes.as_ref(), held_bytes.as_slice());
    drop((log, store));
    let (store, report) = open(&path);
    assert_eq!(report.problems, Vec::<String>::new());
    assert_eq!(check_all(&store.log(LOG).expect("there")), 16);
    metadata.ino() != inode
}

#[test]
fn truncation_copies_a_segment_only_if_a_reader_may_hold_its_tail() {
    assert!(!is_copied(&[15], 0..15), "the reader holds only committed records");
    assert!(is_copied(&[15], 10..16), "the reader holds an uncommitted record");
    assert!(is_copied(&[10, 15], 10..16), "the high watermark has not passed the reader's records");
    assert!(!is_copied(&[10, 15], 10..15), "the reader's records have since been committed");
    assert!(is_copied(&[18], 0..18), "committed records are truncated");
    assert!(is_copied(&[18, 15], 0..18), "the high watermark has fallen");
}

#[test]
fn reader_that_arrives_while_the_truncate_frame_is_written_keeps_its_bytes() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let stall = Arc::new(Stall::default());
    let setup = setup_on(stall.disk(OsDisk::shared()), &path, small_options());
    let (store, _) = Store::open(setup).expect("the store opens");
    let log = store.create_log(LOG, Offset::ZERO, LogOptions::default()).expect("created");
    fill(&log, 20);
    store.sync().expect("synced");
    stall.begin(DiskOp::Write, &path.join("journal"));
    let (held, held_bytes) = std::thread::scope(|scope| {
        scope.spawn(|| log.truncate(Offset(15)).expect("truncated"));
        stall.wait_until_stalled();
        let held = log.read(Offset(15), Offset(20), 1 << 20, Residency::MayBlock).expect("read");
        let held_bytes = held.bytes.to_vec();
        assert!(stall.end());
        (held, held_bytes)
    });
    log.append(&batch(15, 300), EPOCH).expect("appended");
    assert_eq!(check_all(&log), 16);
    assert_eq!(held.bytes.as_ref(), held_bytes.as_slice());
}

#[test]
fn checkpoint_and_read_finish_while_a_truncation_copies_the_segment() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let stall = Arc::new(Stall::default());
    let setup = setup_on(stall.disk(OsDisk::shared()), &path, small_options());
    let (store, _) = Store::open(setup).expect("the store opens");
    let log = store.create_log(LOG, Offset::ZERO, LogOptions::default()).expect("created");
    fill(&log, 20);
    store.sync().expect("synced");
    let _held = log.read(Offset(15), Offset(20), 1 << 20, Residency::MayBlock).expect("read");
    let mut copy = damage::segments(&path).remove(0).into_os_string();
    copy.push(TEMPORARY_SUFFIX);
    stall.begin(DiskOp::Write, Path::new(&copy));
    std::thread::scope(|scope| {
        scope.spawn(|| log.truncate(Offset(15)).expect("truncated"));
        stall.wait_until_stalled();
        store.checkpoint().expect("a checkpoint");
        assert_eq!(check_all(&log), 20);
        assert!(stall.end(), "the checkpoint or the read waited for the copy");
    });
    log.append(&batch(15, 300), EPOCH).expect("appended");
    assert_eq!(check_all(&log), 16);
}

#[test]
fn copy_uses_the_reserve_if_allocation_reserved_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let is_full = AtomicBool::new(true);
    let disk = HookedDisk::shared(OsDisk::shared(), move |operation, path| {
        let is_copy = path.to_string_lossy().ends_with(&format!(".log{TEMPORARY_SUFFIX}"));
        let fails = is_copy && operation == DiskOp::Write && is_full.swap(false, Ordering::Relaxed);
        if fails { no_space(path) } else { Ok(()) }
    });
    let setup = setup_on(disk, &directory.path().join("data"), small_options());
    let (store, _) = Store::open(setup).expect("the store opens");
    let log = store.create_log(LOG, Offset::ZERO, LogOptions::default()).expect("created");
    fill(&log, 20);
    store.sync().expect("synced");
    let _held = log.read(Offset(15), Offset(20), 1 << 20, Residency::MayBlock).expect("read");
    log.truncate(Offset(15)).expect("truncated");
    assert_eq!(check_all(&log), 15);
}

#[test]
fn plan_does_not_open_the_file_that_replaced_its_segment() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, _) = open(&directory.path().join("data"));
    let log = store.create_log(LOG, Offset::ZERO, LogOptions::default()).expect("created");
    fill(&log, 20);
    let core = Arc::clone(&store.engine().logs.read()[&LOG]);
    let mut state = core.state.lock();
    // As if the cache had closed the file.
    state.segments[0].open = std::sync::Weak::new();
    let plan = ReadPlan::new(&state, &state.segments[0], Paging::Read, |_| (Offset::ZERO, 0), Offset::ZERO);
    drop(state);
    log.truncate(Offset(15)).expect("truncated");
    assert!(matches!(log.open(&plan), Err(WalkError::WouldBlock)));
}

#[test]
fn truncation_rebuilds_producers_without_reading_the_start_of_the_segment() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, _) = open(&path);
    let options = LogOptions { segment_bytes: 1 << 20, ..LogOptions::default() };
    let log = store.create_log(LOG, Offset::ZERO, options).expect("created");
    let send = |sequence: i32| {
        let number = u64::try_from(sequence).expect("positive");
        log.append(&idempotent(number, 1000, Some((5, 0, sequence))), EPOCH).expect("appended")
    };
    for sequence in 0..200 {
        assert!(log.record_high_watermark(Offset(sequence.min(140).into())));
        send(sequence);
    }
    store.checkpoint().expect("a checkpoint");
    // A rebuild that read this batch would count every producer as possibly forgotten.
    damage::flip(&damage::segments(&path)[0], 100 * batch(0, 1000).total_bytes() + HEADER_BYTES + 20);
    // The second truncation must not use a snapshot of records that the first one removed.
    for end in [170, 140] {
        log.truncate(Offset(end.into())).expect("truncated");
        assert!(!log.may_have_forgotten(6));
        assert!((end - 5..end).all(|sequence| send(sequence).duplicate));
        assert!(!send(end).duplicate);
    }
}

#[test]
fn truncated_log_accepts_appends_and_readers_keep_their_bytes() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, _) = open(&path);
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    fill(&log, 100);
    store.sync().expect("synced");
    let held = log.read(Offset(60), Offset(100), 500, Residency::MayBlock).expect("read");
    let copy = held.bytes.to_vec();
    log.truncate(Offset(55)).expect("truncated");
    assert_eq!((log.end(), log.durable()), (Offset(55), Offset(55)));
    assert_eq!(check_all(&log), 55);
    fill(&log, 100);
    assert_eq!(held.bytes.as_ref(), copy.as_slice());
    store.sync().expect("synced");
    assert_eq!(check_all(&log), 155);
    drop((log, store));
    let (store, report) = open(&path);
    assert!(report.problems.is_empty(), "{:?}", report.problems);
    assert_eq!(check_all(&store.log(LOG).expect("there")), 155);
}

#[test]
fn records_kept_by_a_truncation_are_verified_on_read() {
    // Truncate in the middle of a segment, and at its end, which makes it the active segment again.
    for at_segment_end in [false, true] {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("data");
        let (store, _) = open(&path);
        let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
        fill(&log, 40);
        let files = damage::segments(&path);
        let next = files[1].file_stem().and_then(|name| name.to_str()?.parse().ok()).expect("its base");
        damage::flip(&files[0], 3 * batch(3, 100).total_bytes() + HEADER_BYTES + 2);
        let end: i64 = if at_segment_end { next } else { 10 };
        log.truncate(Offset(end)).expect("truncated");
        let found = damage::readable(&log);
        let lost: Vec<i64> = (0..end).filter(|offset| !found.contains(offset)).collect();
        assert_eq!(lost, [3]);
    }
}

#[test]
fn truncated_records_do_not_reappear_after_a_crash() {
    for (checkpoint_before, checkpoint_after) in [(false, false), (true, false), (false, true), (true, true)]
    {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("data");
        let (store, _) = open(&path);
        let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
        for sequence in 0..50 {
            let number = u64::try_from(sequence).expect("positive");
            log.append(&idempotent(number, 100, Some((5, 0, sequence))), EPOCH).expect("appended");
        }
        if checkpoint_before {
            store.checkpoint().expect("a checkpoint");
        }
        log.truncate(Offset(31)).expect("truncated");
        if checkpoint_after {
            store.checkpoint().expect("a checkpoint");
        }
        drop((log, store));
        let (store, report) = open(&path);
        assert!(report.problems.is_empty(), "{:?}", report.problems);
        let log = store.log(LOG).expect("there");
        assert_eq!(log.end(), Offset(31));
        assert_eq!(check_all(&log), 31);
        let retry =
            log.append(&idempotent(31, 100, Some((5, 0, 31))), EPOCH).expect("the next of its producer");
        assert!(!retry.duplicate);
        assert_eq!(retry.base_offset, Offset(31));
        let retry = log.append(&idempotent(30, 100, Some((5, 0, 30))), EPOCH).expect("a duplicate");
        assert!(retry.duplicate);
    }
}

#[test]
fn truncation_to_a_segment_base_and_to_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, _) = open(&path);
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    fill(&log, 100);
    log.truncate(Offset(20)).expect("truncated");
    fill(&log, 3);
    log.truncate(Offset::ZERO).expect("truncated");
    assert_eq!((log.end(), log.latest_epoch()), (Offset::ZERO, None));
    fill(&log, 30);
    store.sync().expect("synced");
    assert_eq!(check_all(&log), 30);
    drop((log, store));
    let (store, _) = open(&path);
    assert_eq!(check_all(&store.log(LOG).expect("there")), 30);
}

#[test]
fn epochs_end_where_the_next_begins() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, _) = open(&path);
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    fill(&log, 10);
    log.begin_epoch(LeaderEpoch(5));
    log.append(&batch(10, 100), LeaderEpoch(5)).expect("appended");
    assert!(matches!(log.append(&batch(11, 100), EPOCH), Err(AppendError::NotContiguous { .. })));
    store.sync().expect("synced");
    drop((log, store));
    let (store, _) = open(&path);
    let log = store.log(LOG).expect("there");
    assert_eq!(log.end_offset_for(EPOCH), Some((EPOCH, Offset(10))));
    assert_eq!(log.end_offset_for(LeaderEpoch(5)), Some((LeaderEpoch(5), Offset(11))));
    assert_eq!(log.end_offset_for(LeaderEpoch(6)), None);
    log.truncate(Offset(10)).expect("truncated");
    assert_eq!(log.latest_epoch(), Some(EPOCH));
}

#[test]
fn offsets_reused_after_a_truncation_are_not_marked_corrupt() {
    let mut state = state::LogState::new(Offset(0), small_log());
    let file = std::path::PathBuf::new();
    let detail = String::new();
    state.record_damage(DamagedRange { from: Offset(4), to: Offset(17), file, position: 0, detail });
    state.lower_end(Offset(13), 0);
    assert!(state.damage_at(Offset(12)).is_some(), "the kept part is still corrupt");
    assert!(state.damage_at(Offset(13)).is_none(), "offset 13 will be reused");
}

#[test]
fn log_truncated_to_its_start_keeps_its_producer_state() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, _) = open(&path);
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    let send = |log: &Log, sequence: i32| {
        let number = u64::try_from(sequence).expect("positive");
        log.append(&idempotent(number, 100, Some((5, 0, sequence))), EPOCH).expect("appended")
    };
    for sequence in 0..6 {
        send(&log, sequence);
    }
    store.checkpoint().expect("a checkpoint");
    // More batches than the producer state remembers.
    for sequence in 6..15 {
        send(&log, sequence);
    }
    log.advance_start(Offset(6), DeletionCause::DeleteRecords).expect("advanced");
    log.truncate(Offset(6)).expect("truncated");
    assert_eq!((log.start(), log.end()), (Offset(6), Offset(6)));
    drop((log, store));
    for restart in 0..2 {
        let (store, report) = open(&path);
        assert!(report.problems.is_empty(), "{:?}", report.problems);
        let log = store.log(LOG).expect("there");
        assert!(send(&log, 5).duplicate, "restart {restart}");
        assert_eq!(send(&log, 6).duplicate, restart > 0);
        store.sync().expect("synced");
        assert_eq!(check_all(&log), 7);
    }
}

/// Truncates a log at 75 that knows a producer from before its log start, and checks that recovery knows the producer
/// too.
fn check_early_producer_survives(others: i64, truncated_batches: i32) {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, _) = open(&path);
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    let send = |log: &Log, producer: i64, sequence: i32| {
        log.append(&idempotent(0, 100, Some((producer, 0, sequence))), EPOCH).expect("appended")
    };
    for sequence in 0..5 {
        send(&log, 5, sequence);
    }
    for producer in 0..others {
        send(&log, 100 + producer, 0);
    }
    fill(&log, 85 - log.end().get());
    log.advance_start(Offset(40), DeletionCause::Retention).expect("advanced");
    store.checkpoint().expect("a checkpoint");
    for sequence in 0..truncated_batches {
        send(&log, 5, 5 + sequence);
    }
    log.truncate(Offset(75)).expect("truncated");
    assert!(send(&log, 5, 4).duplicate);
    drop((log, store));
    let (store, report) = open(&path);
    assert_eq!(report.problems, Vec::<String>::new());
    let retry = send(&store.log(LOG).expect("there"), 5, 4);
    assert!(retry.duplicate && retry.base_offset == Offset(4), "{retry:?}");
}

#[test]
fn recovery_after_a_truncation_keeps_producers_whose_batches_are_deleted() {
    // The truncated batches supersede all that the checkpoint knows of the producer.
    check_early_producer_survives(0, 6);
    // The checkpoint builds on a snapshot that the truncation removed.
    check_early_producer_survives(80, 0);
}

#[test]
fn checkpoint_during_a_truncation_keeps_the_producer_state_of_deleted_segments() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, _) = open(directory.path());
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    let send = |log: &Log, sequence| log.append(&idempotent(0, 10, Some((5, 0, sequence))), EPOCH);
    // Only the first batch gets into a snapshot on disk.
    for sequence in 0..2 {
        store.checkpoint().expect("a checkpoint");
        send(&log, sequence).expect("appended");
        fill(&log, 60);
        assert!(log.record_high_watermark(log.end()));
    }
    let end = log.end();
    log.advance_start(Offset(end.get() - 1), DeletionCause::Retention).expect("advanced");
    for sequence in 2..8 {
        send(&log, sequence).expect("appended");
    }
    store.sync().expect("synced");
    // As if the truncation were waiting for its frame.
    let core = Arc::clone(&store.engine().logs.read()[&LOG]);
    core.state.lock().truncating = Some(store.engine().journal.next_sequence());
    store.checkpoint().expect("a checkpoint");
    log.truncate(end).expect("truncated");
    drop((core, log, store));

    let (store, _) = open(directory.path());
    assert_eq!(send(&store.log(LOG).expect("recovered"), 2).expect("in sequence").base_offset, end);
}
