//! Append, read, roll, reopen, kill.

use super::*;

#[test]
fn only_offsets_near_the_end_are_the_tail() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, _) = open(&directory.path().join("data"));
    let options = LogOptions { segment_bytes: 100 << 10, ..LogOptions::default() };
    let log = store.create_log(LOG, Offset::ZERO, options).expect("created");
    for number in 0..20 {
        log.append(&batch(number, 20 << 10), EPOCH).expect("appended");
    }
    assert_eq!(
        (0..=20).filter(|offset| log.is_tail(Offset(*offset))).collect::<Vec<_>>(),
        [14, 15, 16, 17, 18, 19, 20]
    );
    let urgent = log.read_urgently(Offset(3), log.end(), 1).expect("readable");
    assert_eq!(urgent.next_offset, Offset(4));
}

#[test]
fn appended_batches_are_read_back_over_several_segments() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, _) = open(&directory.path().join("data"));
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    fill(&log, 200);
    assert_eq!((log.end(), log.durable()), (Offset(200), Offset(0)));
    store.sync().expect("synced");
    assert_eq!(log.durable(), Offset(200));
    assert_eq!(check_all(&log), 200);
    assert!(store.status().log_bytes > 200 * 100);
    let segments = std::fs::read_dir(directory.path().join("data/logs/7")).expect("listed").count();
    assert!(segments > 4, "{segments} segments");
}

#[test]
fn reading_the_tails_of_more_logs_than_stay_open_evicts_none() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, _) = open(&directory.path().join("data"));
    let logs = [1, 2, 3, 4, 5, 6].map(|id| {
        let log = store.create_log(LogId(id), Offset::ZERO, small_log()).expect("created");
        fill(&log, 3);
        store.sync().expect("synced");
        log
    });
    let is_open = |log: &Log| log.read(Offset::ZERO, log.end(), 1 << 20, Residency::Required).is_ok();
    for log in &logs {
        assert_eq!(logs.each_ref().map(is_open), [false, false, true, true, true, true]);
        assert_eq!(check_all(log), 3);
    }
    // A reader that stops before the end will come back, so its file stays open.
    logs[0].read(Offset::ZERO, Offset(3), 1, Residency::MayBlock).expect("readable");
    assert!(is_open(&logs[0]));
}

#[test]
fn read_respects_its_offset_bound_and_size_limit() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, _) = open(&directory.path().join("data"));
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    fill(&log, 20);
    let run = log.read(Offset(3), Offset(5), 1 << 20, Residency::MayBlock).expect("read");
    assert_eq!(run.next_offset, Offset(5));
    let run = log.read(Offset(3), Offset(20), 1, Residency::MayBlock).expect("read");
    assert_eq!(run.next_offset, Offset(4), "at least one batch");
    let run = log.read(Offset(20), Offset(20), 1, Residency::Required).expect("read");
    assert!(run.bytes.is_empty());
    assert!(matches!(
        log.read(Offset(21), Offset(30), 1, Residency::MayBlock),
        Err(ReadError::OutOfRange { .. })
    ));
}

#[test]
fn killed_store_recovers_everything_that_was_synced() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let mut ends = 0;
    for restart in 0..6 {
        let (store, report) = open(&path);
        assert!(report.problems.is_empty(), "restart {restart}: {:?}", report.problems);
        let log = match store.log(LOG) {
            Some(log) => log,
            None => store.create_log(LOG, Offset::ZERO, small_log()).expect("created"),
        };
        log.set_options(small_log());
        assert_eq!(log.end(), Offset(ends), "restart {restart}");
        assert_eq!(log.durable(), log.end());
        assert_eq!(check_all(&log), ends);
        fill(&log, 37);
        store.sync().expect("synced");
        if restart % 2 == 1 {
            store.checkpoint().expect("a checkpoint");
            fill(&log, 5);
            store.sync().expect("synced");
        }
        ends = log.end().get();
        // Never synced: may be lost.
        drop((log, store));
    }
}

/// A broker may crash repeatedly before it does any background work.
#[test]
fn repeated_early_crashes_reuse_a_few_journal_files() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let journal = JournalOptions { file_bytes_at_start: 256 << 10, ..small_options().journal };
    let options = StoreOptions { journal, ..small_options() };
    let start = || open_with(&path, CommitDriver::Stepped, options.clone()).0;
    let store = start();
    fill(&store.create_log(LOG, Offset::ZERO, small_log()).expect("created"), 37);
    store.sync().expect("synced");
    drop(store);
    for _ in 0..30 {
        drop(start());
    }
    let files = std::fs::read_dir(path.join("journal")).expect("listed").count();
    assert!(files <= 10, "{files} files");
    assert_eq!(check_all(&start().log(LOG).expect("there")), 37);
}

#[test]
fn empty_segment_is_left_out_of_a_checkpoint() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    for round in 0..3 {
        let (store, report) = open(&path);
        assert!(report.problems.is_empty(), "{:?}", report.problems);
        let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created or there");
        assert_eq!(log.end(), Offset(100 * round));
        fill(&log, 100);
        log.advance_start(log.end(), DeletionCause::DeleteRecords).expect("deleted");
        log.preallocate(100).expect("room");
        store.sync().expect("synced");
        store.checkpoint().expect("a checkpoint");
    }
}

#[test]
fn closed_store_replays_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, _) = open_with(&path, CommitDriver::Thread, small_options());
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    fill(&log, 100);
    log.record_high_watermark(Offset(90));
    store.close().expect("closed");
    assert!(matches!(
        log.append(&batch(100, 10), EPOCH),
        Err(AppendError::Closed(_) | AppendError::Failed(_))
    ));
    assert_eq!(check_all(&log), 100, "reads still work");
    let (store, report) = open(&path);
    assert_eq!(report.frames_replayed, 0);
    let log = store.log(LOG).expect("there");
    assert_eq!(check_all(&log), 100);
    assert_eq!(log.stored_high_watermark(), Offset(90));
    assert_eq!(log.latest_epoch(), Some(EPOCH));
}

#[test]
fn trimmed_epoch_without_records_stays_trimmed_after_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, _) = open(&path);
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    fill(&log, 10);
    // The replica leads briefly, then follows a leader that has more records of the previous epoch.
    log.begin_epoch(EPOCH.next());
    store.checkpoint().expect("a checkpoint");
    assert_eq!(log.trim_epochs(), Some(EPOCH));
    let stamped = batch(10, 10).stamp(10, EPOCH.get(), None).to_bytes();
    log.append_as_follower(&Batch::parse(stamped).expect("a batch")).expect("appended");
    store.sync().expect("synced");
    drop((log, store));
    let (store, _) = open(&path);
    let log = store.log(LOG).expect("there");
    assert_eq!(
        log.end_offset_for(EPOCH),
        Some((EPOCH, Offset(11))),
        "otherwise it would truncate its last record"
    );
}

#[test]
fn duplicates_are_detected_after_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, _) = open(&path);
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    for sequence in 0..8 {
        let number = u64::try_from(sequence).expect("positive");
        log.append(&idempotent(number, 10, Some((5, 0, sequence))), EPOCH).expect("appended");
        if sequence == 4 {
            store.checkpoint().expect("a checkpoint");
        }
    }
    store.sync().expect("synced");
    drop((log, store));
    let (store, _) = open(&path);
    let log = store.log(LOG).expect("there");
    let retry = log.append(&idempotent(6, 10, Some((5, 0, 6))), EPOCH).expect("a duplicate");
    assert!(retry.duplicate);
    assert_eq!((retry.base_offset, log.end()), (Offset(6), Offset(8)));
    assert!(matches!(
        log.append(&idempotent(9, 10, Some((5, 0, 9))), EPOCH),
        Err(AppendError::OutOfOrderSequence { expected: 8, .. })
    ));
}

#[test]
fn checkpoints_keep_the_journal_small_and_write_nothing_when_idle() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let options = StoreOptions { checkpoint_after_bytes: 1 << 20, ..small_options() };
    let (store, _) = open_with(&path, CommitDriver::Stepped, options);
    let log = store
        .create_log(LOG, Offset::ZERO, LogOptions { segment_bytes: 1 << 20, ..small_log() })
        .expect("created");
    for number in 0..2000 {
        log.append(&batch(number, 20_000), EPOCH).expect("appended");
        if number % 50 == 0 {
            store.sync().expect("synced");
            store.maintain();
        }
    }
    store.sync().expect("synced");
    let written = store.status().checkpoints;
    assert!(written > 10, "{written} checkpoints of 40 MB through a ring of 32 MiB");
    store.checkpoint().expect("a checkpoint");
    let written = store.status().checkpoints;
    store.checkpoint().expect("nothing to do");
    assert_eq!(store.status().checkpoints, written);
    assert_eq!(check_all(&log), 2000);
    drop((log, store));
    let (store, report) = open(&path);
    assert!(report.problems.is_empty(), "{:?}", report.problems);
    assert_eq!(check_all(&store.log(LOG).expect("there")), 2000);
}

#[test]
fn hundred_thousand_empty_logs_open_quickly() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, _) = open_with(&path, CommitDriver::Thread, StoreOptions::default());
    for id in 1..=100_000 {
        store.create_log(LogId(id), Offset::ZERO, LogOptions::default()).expect("created");
    }
    store.close().expect("closed");
    drop(store);
    let clock = SystemClock::shared();
    let before = clock.now();
    let (store, report) = open_with(&path, CommitDriver::Thread, StoreOptions::default());
    println!("100,000 empty logs open in {:?}", clock.now().since(before));
    assert_eq!((report.logs, store.log_ids().len()), (100_000, 100_000));
    assert_eq!(std::fs::read_dir(path.join("logs")).expect("listed").count(), 0);
}

#[test]
fn record_is_found_by_timestamp() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, _) = open(&directory.path().join("data"));
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    fill(&log, 150);
    let found = log.offset_for_timestamp(1_120, Offset(150)).expect("looked up").expect("found");
    assert_eq!((found.offset, found.timestamp_ms, found.leader_epoch), (Offset(120), 1_120, EPOCH));
    assert_eq!(log.offset_for_timestamp(1_120, Offset(120)).expect("looked up"), None);
    let greatest = log.max_timestamp(Offset(100)).expect("looked up").expect("found");
    assert_eq!(greatest.offset, Offset(99));
    let greatest = log.max_timestamp(Offset(150)).expect("looked up").expect("found");
    assert_eq!(greatest.offset, Offset(149));
}

#[test]
fn batch_too_large_for_the_journal_is_rejected_with_that_limit() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, _) = open(directory.path());
    let options = LogOptions { batch_bytes_max: 64 << 20, ..LogOptions::default() };
    let log = store.create_log(LOG, Offset(0), options).expect("created");
    let error = log.append(&large(9 << 20), EPOCH).expect_err("larger than a journal file");
    let AppendError::BeyondJournal { bytes_max, .. } = error else { panic!("{error}") };
    assert!(error.to_string().contains("journal-file-bytes-max"), "{error}");
    assert_eq!(store.exceeded_journal_limit(bytes_max), None);
    assert_eq!(store.exceeded_journal_limit(bytes_max + 1), Some(bytes_max));
    log.append(&large(bytes_max - 100), EPOCH).expect("a batch within the reported limit");
    let error = log.append(&large(65 << 20), EPOCH).expect_err("larger than the log's limit");
    assert!(error.to_string().contains("max.message.bytes"), "{error}");
}

fn large(value_bytes: usize) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1_000, None, Some(&vec![7; value_bytes]), &[]).expect("fits");
    Batch::parse(builder.finish().expect("a batch")).expect("parses")
}

#[test]
fn batch_of_any_size_gets_a_journal_file_that_fits() {
    let directory = tempfile::tempdir().expect("a directory");
    let journal = JournalOptions {
        file_bytes_at_start: 1 << 20,
        file_bytes_first: 1 << 20,
        file_bytes_max: 8 << 20,
        ring_bytes_max: 64 << 20,
        ..JournalOptions::default()
    };
    for kibibytes in (500..4_000).step_by(100) {
        let options = StoreOptions { journal: journal.clone(), ..small_options() };
        let (store, _) =
            open_with(&directory.path().join(kibibytes.to_string()), CommitDriver::Stepped, options);
        let options = LogOptions { batch_bytes_max: 8 << 20, ..LogOptions::default() };
        let log = store.create_log(LOG, Offset(0), options).expect("created");
        // Existing free files must not hide the need for a larger one.
        store.maintain();
        log.append(&large(kibibytes << 10), EPOCH).unwrap_or_else(|error| panic!("{kibibytes} KiB: {error}"));
    }
}
