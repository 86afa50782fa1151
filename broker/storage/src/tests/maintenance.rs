//! Maintenance rounds are frequent, so they visit only logs that have work to do.

use super::*;
use std::{sync::mpsc, thread, time::Duration};

#[test]
fn maintenance_skips_a_log_that_was_only_created() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, _) = open(&directory.path().join("data"));
    let quiet = LogId(1);
    store.create_log(quiet, Offset::ZERO, LogOptions::default()).expect("created");
    let log = store.create_log(LOG, Offset::ZERO, LogOptions::default()).expect("created");
    for _ in 0..2 {
        log.append(&batch(0, 600_000), EPOCH).expect("appended");
    }
    let core = |id: LogId| Arc::clone(&store.engine().logs.read()[&id]);
    let (quiet, written) = (core(quiet), core(LOG));
    // Any thread that visits this log blocks.
    let locked = quiet.state.lock();
    let (done, is_done) = mpsc::channel();
    let other = store.clone();
    let round = thread::spawn(move || {
        other.maintain();
        done.send(()).expect("heard");
    });
    let passed = is_done.recv_timeout(Duration::from_secs(10));
    drop(locked);
    assert!(passed.is_ok(), "the round visited the idle log");
    round.join().expect("it ends");
    let state = written.state.lock();
    let active = state.segments.last().expect("a segment");
    assert_eq!(active.written_back, active.bytes, "writeback was started for the other log");
}
