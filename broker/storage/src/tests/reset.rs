//! A replica that is reset to its leader's log start has producer state before it has any record.

use super::*;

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
