//! A stalled disk blocks the writer, but no caller that must not block.

use super::*;
use cairn_disk::testing::{DiskOp, Stall};
use std::{thread, time::Duration};

#[test]
fn append_blocked_on_disk_does_not_block_nonblocking_reads() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let stall = Arc::new(Stall::default());
    let setup = setup_on(stall.disk(OsDisk::shared()), &path, small_options());
    let (store, _) = Store::open(setup).expect("the store opens");
    let log = store.create_log(LOG, Offset::ZERO, LogOptions::default()).expect("created");
    fill(&log, 3);
    // The second batch needs more space than the segment has.
    for (step, value_bytes) in [(DiskOp::Write, 100), (DiskOp::Allocate, 100_000)] {
        let end = log.end();
        let writes = log.clone();
        let appended = batch(0, value_bytes);
        stall.begin(step, &path.join("logs"));
        let writer = thread::spawn(move || writes.append(&appended, EPOCH).expect("appended"));
        stall.wait_until_stalled();
        let read = log.read(Offset(0), end, 1 << 20, Residency::Required);
        let is_blocked = log.is_blocked();
        assert!(stall.end(), "{step:?}: a reader waited for the disk");
        assert_eq!(writer.join().expect("it ends").base_offset, end);
        if step == DiskOp::Write {
            assert_eq!(read.expect("it is in memory").next_offset, end);
        } else {
            assert!(matches!(read, Err(ReadError::WouldBlock)), "{read:?}");
        }
        assert_eq!(is_blocked, step != DiskOp::Write);
        assert!(!log.is_blocked(), "the log is no longer blocked");
    }
    let read = log.read(Offset(0), log.end(), 1 << 20, Residency::Required);
    assert_eq!(read.expect("it is in memory").next_offset, Offset(5));
}

#[test]
fn append_blocked_before_the_journal_is_not_hidden_by_another_directory() {
    let directory = tempfile::tempdir().expect("a directory");
    let stall = Arc::new(Stall::default());
    let path = directory.path().join("second");
    let extra =
        ExtraStore { path: path.clone(), last_epoch: Ok(None), is_remembered: false, is_outdated: false };
    let setup = setup_on(stall.disk(OsDisk::shared()), &directory.path().join("first"), small_options());
    let (stores, _) = StoreSet::open(&setup, None, &[extra]).expect("the stores open");
    let second = stores.all().nth(1).expect("a second store");
    let blocked = second.create_log(LOG, Offset::ZERO, LogOptions::default()).expect("created");
    let healthy = stores.first().create_log(LogId(8), Offset::ZERO, LogOptions::default()).expect("created");
    assert_eq!(stores.take_append_delay_us(), None);

    stall.begin(DiskOp::Allocate, &path.join("logs"));
    let writer = thread::spawn(move || blocked.append(&batch(0, 100_000), EPOCH).expect("appended"));
    stall.wait_until_stalled();
    let pause = Duration::from_millis(50);
    setup.clock.sleep(pause);
    fill(&healthy, 3);
    let delay = stores.take_append_delay_us().map(Duration::from_micros);
    assert!(stall.end(), "the measurement waited for the disk");
    writer.join().expect("it ends");
    assert!(delay >= Some(pause), "{delay:?}");
}
