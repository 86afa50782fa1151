//! A replica that is reset to its leader's log start has producer state before it has any record.

use super::*;
use cairn_base::levels::FeatureLevel;

/// Builds a log whose start is its end and which knows this many producers. Returns what it sends to a follower.
fn leader(path: &Path, producers: i64) -> (Offset, Bytes) {
    let (store, _) = open(path);
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    for producer in 0..producers {
        log.append(&idempotent(0, 10, Some((producer, 0, 0))), EPOCH).expect("appended");
    }
    log.advance_start(log.end(), DeletionCause::Retention).expect("advanced");
    log.start_snapshot()
}

#[test]
fn producer_state_of_an_empty_log_survives_every_checkpoint() {
    // A few producers are stored in the checkpoint, and many in a snapshot file.
    for producers in [1, 100] {
        let directory = tempfile::tempdir().expect("a directory");
        let (start, snapshot) = leader(&directory.path().join("leader"), producers);
        let path = directory.path().join("follower");
        let (store, _) = open(&path);
        let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
        log.reset(start, DeletionCause::Retention, snapshot).expect("begun");
        store.checkpoint().expect("a checkpoint");
        store.close().expect("closed");
        drop((log, store));
        for restart in 0..3 {
            let (store, report) = open(&path);
            assert_eq!(report.problems, Vec::<String>::new(), "restart {restart}");
            let log = store.log(LOG).expect("there");
            assert_eq!((log.start(), log.end()), (start, start));
            assert_eq!(log.producers().len(), usize::try_from(producers).expect("small"));
            store.close().expect("closed");
        }
        let (store, _) = open(&path);
        let log = store.log(LOG).expect("there");
        let retry = log.append(&idempotent(0, 10, Some((0, 0, 0))), EPOCH).expect("a duplicate");
        assert!(retry.duplicate);
        log.append(&batch(0, 10), EPOCH).expect("appended");
        store.close().expect("closed");
    }
}

/// More than a journal file of [`tiny_journal`] holds.
const MANY_PRODUCERS: i64 = 3_000;

fn tiny_journal(feature_level: FeatureLevel) -> StoreOptions {
    let bytes = 128 << 10;
    let journal = JournalOptions {
        file_bytes_at_start: bytes,
        file_bytes_first: bytes,
        file_bytes_max: bytes,
        ring_bytes_max: 3 * bytes,
        ..JournalOptions::default()
    };
    StoreOptions { journal, feature_level, ..small_options() }
}

/// Creates a log that knows many producers, and has none of their records.
fn many_producers(path: &Path, feature_level: FeatureLevel) -> (Store, Log) {
    let (store, _) =
        open_with(path, CommitDriver::Stepped, StoreOptions { feature_level, ..small_options() });
    let log = store.create_log(LOG, Offset::ZERO, LogOptions::default()).expect("created");
    for producer in 0..MANY_PRODUCERS {
        log.append(&idempotent(0, 10, Some((producer, 0, 0))), EPOCH).expect("appended");
    }
    log.advance_start(log.end(), DeletionCause::Retention).expect("advanced");
    (store, log)
}

/// Recovers the store, and returns whether it recognizes a retry of the oldest producer.
fn knows_oldest_producer(path: &Path, options: StoreOptions) -> bool {
    let (store, report) = open_with(path, CommitDriver::Stepped, options);
    assert_eq!(report.problems, Vec::<String>::new());
    let log = store.log(LOG).expect("there");
    log.append(&idempotent(0, 10, Some((0, 0, 0))), EPOCH).expect("accepted").duplicate
}

#[test]
fn new_replica_gets_every_producer_from_level_6_even_with_a_small_journal() {
    for (level, knows) in [(FeatureLevel(5), false), (FeatureLevel::LATEST, true)] {
        let directory = tempfile::tempdir().expect("a directory");
        let (start, snapshot) = many_producers(&directory.path().join("leader"), level).1.start_snapshot();
        let path = directory.path().join("follower");
        let (store, _) = open_with(&path, CommitDriver::Stepped, tiny_journal(level));
        let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
        log.reset(start, DeletionCause::Retention, snapshot).expect("reset");
        drop((log, store));
        assert_eq!(knows_oldest_producer(&path, tiny_journal(level)), knows, "level {level:?}");
    }
}

#[test]
fn recovery_after_a_truncation_to_the_log_start_keeps_every_producer() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, log) = many_producers(directory.path(), FeatureLevel::LATEST);
    fill(&log, 3);
    log.truncate(log.start()).expect("truncated");
    drop((log, store));
    assert!(knows_oldest_producer(directory.path(), small_options()));
}
