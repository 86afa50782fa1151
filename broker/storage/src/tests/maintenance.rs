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
    let quiet = Arc::clone(&store.engine().logs.read()[&quiet]);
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
}

#[test]
fn commit_starts_write_back_and_its_failure_fences_the_directory() {
    struct FailingWriteBack;
    impl cairn_disk::Interceptor for FailingWriteBack {
        fn start_writeback(
            &self,
            file: &dyn cairn_disk::DiskFile,
            _: u64,
            _: u64,
        ) -> cairn_disk::DiskResult<()> {
            if file.path().extension().is_none_or(|extension| extension != "log") {
                return Ok(());
            }
            Err(cairn_disk::DiskError::from_io("write back", file.path(), &std::io::ErrorKind::Other.into()))
        }
    }
    let directory = tempfile::tempdir().expect("a directory");
    let disk = cairn_disk::intercept(OsDisk::shared(), FailingWriteBack);
    let (store, _) = Store::open(setup_on(disk, directory.path(), StoreOptions::default())).expect("opens");
    let log = store.create_log(LOG, Offset::ZERO, LogOptions::default()).expect("created");
    // The third batch completes the segment's first piece.
    for is_fenced in [false, false, true] {
        log.append(&batch(0, 100_000), EPOCH).expect("appended");
        assert_eq!(store.sync().is_err(), is_fenced);
    }
    drop((log, store));
    assert_eq!(open(directory.path()).0.log(LOG).expect("recovered").end(), Offset(3));
}
