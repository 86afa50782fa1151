//! A forced compaction and a purge remove a record at once, and report completion only when no file has it.

use super::*;
use cairn_base::ids::{PartitionIndex, ProducerId};
use cairn_record::Marker;

/// Options under which compaction would not run for a day.
fn lazy() -> LogOptions {
    let compaction = CompactionOptions {
        dirty_ratio_min_millionths: 1_000_000,
        lag_min_ms: 86_400_000,
        lag_max_ms: None,
        delete_retention_ms: 0,
    };
    LogOptions { compaction: Some(compaction), ..small_log() }
}

fn step(fixture: &Fixture, store: &Store) {
    while store.step() {}
    store.maintain();
    fixture.clock.advance(Duration::from_millis(100));
}

/// Erases as a broker does, while `busy` runs between the steps. Checks the files at the moment of completion.
#[track_caller]
fn assert_purged(fixture: &Fixture, store: &Store, log: &Log, mut busy: impl FnMut()) {
    let below = log.end();
    let started = fixture.clock.now();
    let mut purge = None;
    while !purge.as_ref().is_some_and(Purge::is_complete) {
        assert!(fixture.clock.now().since(started) < DELAY, "{:?}", log.force_compaction(below));
        commit(store, log);
        busy();
        step(fixture, store);
        if purge.is_none() && log.force_compaction(below) == ForcedCompaction::Complete {
            purge = store.begin_purge().expect("not fenced");
        }
    }
    assert_eq!(fixture.holders(), Vec::<String>::new());
}

#[test]
fn active_segment_is_compacted_while_it_grows() {
    let fixture = Fixture::new();
    let (store, log) = fixture.open_with_secret(LogOptions { segment_bytes: 1 << 20, ..lazy() });
    fill(&log, 1);
    assert_eq!(log.force_compaction(log.end()), ForcedCompaction::Uncommitted);
    assert_purged(&fixture, &store, &log, || fill(&log, 1));
}

#[test]
fn record_below_the_log_start_needs_no_tombstone() {
    let fixture = Fixture::new();
    let (store, log) = fixture.open_with_secret(lazy());
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1_000, Some(b"other"), Some(b"kept"), &[]).expect("fits");
    log.append(&Batch::parse(builder.finish().expect("a batch")).expect("parses"), EPOCH).expect("appended");
    log.advance_start(Offset(1), DeletionCause::DeleteRecords).expect("advanced");
    assert_purged(&fixture, &store, &log, || {});
}

#[test]
fn open_transaction_is_reported_and_its_aborted_record_is_removed() {
    let fixture = Fixture::new();
    let store = fixture.open();
    let log = store.create_log(LOG, Offset::ZERO, lazy()).expect("created");
    let producer_id = ProducerId(1).for_transactions(PartitionIndex(0)).get();
    let options =
        BatchOptions { producer_id, producer_epoch: 0, base_sequence: 0, ..BatchOptions::default() };
    let mut builder = BatchBuilder::new(BatchOptions { transactional: true, ..options });
    builder.append(1_000, Some(b"key"), Some(SECRET), &[]).expect("fits");
    log.append(&Batch::parse(builder.finish().expect("a batch")).expect("parses"), EPOCH).expect("appended");
    commit(&store, &log);
    for _ in 0..5 {
        assert_eq!(log.force_compaction(log.end()), ForcedCompaction::OpenTransaction);
        step(&fixture, &store);
    }
    assert_ne!(fixture.holders(), Vec::<String>::new());
    let abort = Marker { commits: false, coordinator_epoch: 0, number: 1 }.to_batch(producer_id, 0, 1_000);
    log.append(&abort, EPOCH).expect("appended");
    assert_purged(&fixture, &store, &log, || {});
}
