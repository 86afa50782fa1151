//! Truncation copies the kept part of a segment, and truncated records never reappear.

use super::*;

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
