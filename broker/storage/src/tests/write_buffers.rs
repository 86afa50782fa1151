//! Appends through the direct I/O write buffer are read, truncated and recovered like any others, on a real
//! file system.

use super::{damage::segments, *};
use cairn_disk::DiskError;
use cairn_disk::testing::{DiskOp, HookedDisk, Stall};
use std::{
    io::ErrorKind,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

/// Options with one write buffer, which every append uses.
fn buffer_options() -> WriteBufferOptions {
    let unread_for = Duration::ZERO;
    WriteBufferOptions {
        files_max: 1,
        buffer_bytes: 32 << 10,
        bytes_per_second_min: 0,
        unread_for,
        for_leaders: true,
    }
}

fn open_log(disk: SharedDisk, path: &Path, write_buffer: WriteBufferOptions) -> (Store, Log) {
    let (store, _) = Store::open(setup_on(disk, path, StoreOptions { write_buffer, ..small_options() }))
        .expect("it opens");
    let log = store.create_log(LOG, Offset::ZERO, LogOptions::default()).expect("created");
    (store, log)
}

/// Whether the last record has reached the file of the log's only segment.
fn is_in_file(path: &Path, log: &Log) -> bool {
    let content = std::fs::read(&segments(path)[0]).expect("a segment");
    // The value's last byte comes just before the header count.
    content[usize::try_from(log.size_bytes()).expect("small") - 2] != 0
}

#[test]
fn write_buffer_survives_a_kill_with_and_without_a_checkpoint() {
    for checkpoints in [false, true] {
        let directory = tempfile::tempdir().expect("a directory");
        let (store, log) = open_log(OsDisk::shared(), directory.path(), buffer_options());
        for count in [500, 1, 30] {
            fill(&log, count);
            store.sync().expect("synced");
            if checkpoints {
                store.checkpoint().expect("written");
            }
            assert_eq!(is_in_file(directory.path(), &log), checkpoints);
        }
        drop((log, store));
        assert_eq!(check_all(&open(directory.path()).0.log(LOG).expect("there")), 531);
    }
}

#[test]
fn reader_waits_for_a_write_buffer_once_and_then_reads_from_the_page_cache() {
    let directory = tempfile::tempdir().expect("a directory");
    let write_buffer = WriteBufferOptions { unread_for: Duration::from_secs(3600), ..buffer_options() };
    let (_store, log) = open_log(OsDisk::shared(), directory.path(), write_buffer);
    let read_resident = |offset| log.read(Offset(offset), log.end(), 1 << 20, Residency::Required);
    fill(&log, 300);
    assert!(matches!(read_resident(299), Err(ReadError::WouldBlock)));
    assert_eq!(check_all(&log), 300);
    fill(&log, 300);
    assert_eq!(read_resident(599).expect("in the cache").next_offset, Offset(600));
}

#[test]
fn leader_has_no_write_buffer_unless_configured() {
    let directory = tempfile::tempdir().expect("a directory");
    let (_store, log) = open_log(
        OsDisk::shared(),
        directory.path(),
        WriteBufferOptions { for_leaders: false, ..buffer_options() },
    );
    fill(&log, 100);
    assert!(is_in_file(directory.path(), &log));
    let copy = Batch::parse(batch(100, 10_000).stamp(100, EPOCH.get(), None).to_bytes()).expect("a batch");
    log.append_as_follower(&copy).expect("appended");
    assert!(!is_in_file(directory.path(), &log));
}

#[test]
fn idle_write_buffer_releases_its_buffer_to_another_log() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, log) = open_log(OsDisk::shared(), directory.path(), buffer_options());
    let other = store.create_log(LogId(8), Offset::ZERO, LogOptions::default()).expect("created");
    let other_has_buffer = || {
        fill(&other, 50);
        other.read(Offset(other.end().get() - 1), other.end(), 1, Residency::Required).is_err()
    };
    fill(&log, 10);
    assert!(!other_has_buffer());
    while let Some(wait) = store.maintain().filter(|wait| *wait < Duration::from_secs(1)) {
        thread::sleep(wait);
    }
    assert!(is_in_file(directory.path(), &log));
    assert!(other_has_buffer());
}

#[test]
fn concurrent_reads_checkpoints_and_appends_share_a_write_buffer() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, log) = open_log(OsDisk::shared(), directory.path(), buffer_options());
    thread::scope(|scope| {
        let appender = scope.spawn(|| (0..300).for_each(|round| fill(&log, round % 97)));
        let checkpoints = scope.spawn({
            let store = &store;
            move || {
                while !appender.is_finished() {
                    store.checkpoint().expect("written");
                }
            }
        });
        while !checkpoints.is_finished() {
            let last = Offset((log.end().get() - 1).max(0));
            log.read(last, log.end(), 1 << 20, Residency::MayBlock).expect("its checksum is right");
            thread::sleep(Duration::from_millis(1));
        }
    });
    let end = check_all(&log);
    store.checkpoint().expect("written");
    drop((log, store));
    assert_eq!(check_all(&open(directory.path()).0.log(LOG).expect("there")), end);
}

#[test]
fn failed_flush_fences_the_directory_and_stays_readable() {
    let directory = tempfile::tempdir().expect("a directory");
    let is_full = Arc::new(AtomicBool::new(false));
    let stall = Arc::new(Stall::default());
    let disk_full = Arc::clone(&is_full);
    let disk = HookedDisk::shared(OsDisk::shared(), move |step, path| {
        let fails = step == DiskOp::Write && disk_full.load(Ordering::SeqCst);
        if fails { Err(DiskError::from_io("write", path, &ErrorKind::StorageFull.into())) } else { Ok(()) }
    });
    let (store, log) = open_log(stall.disk(disk), directory.path(), buffer_options());
    fill(&log, 300);
    stall.begin(DiskOp::Write, &directory.path().join("logs"));
    thread::scope(|scope| {
        scope.spawn(|| store.checkpoint().expect_err("a permanent failure, not a retriable rejection"));
        stall.wait_until_stalled();
        fill(&log, 50);
        store.sync().expect("synced");
        is_full.store(true, Ordering::SeqCst);
        assert!(stall.end(), "appends waited for the flush of the buffer");
    });
    assert!(matches!(log.append(&batch(350, 100), EPOCH), Err(AppendError::Failed(_))));
    assert_eq!(check_all(&log), 350);
    drop((log, store));
    assert_eq!(check_all(&open(directory.path()).0.log(LOG).expect("there")), 350);
}

#[test]
fn flush_that_fails_for_a_reader_fences_the_directory_in_the_next_round() {
    let directory = tempfile::tempdir().expect("a directory");
    let fails_once = Arc::new(AtomicBool::new(false));
    let armed = Arc::clone(&fails_once);
    let disk = HookedDisk::shared(OsDisk::shared(), move |step, path| {
        let fails = step == DiskOp::Write && armed.swap(false, Ordering::SeqCst);
        if fails { Err(DiskError::from_io("write", path, &ErrorKind::Other.into())) } else { Ok(()) }
    });
    let (store, log) = open_log(disk, directory.path(), buffer_options());
    store.maintain();
    fill(&log, 10);
    store.sync().expect("synced");
    fails_once.store(true, Ordering::SeqCst);
    assert_eq!(check_all(&log), 10);
    store.maintain();
    assert!(log.failure().is_some());
    drop((log, store));
    assert_eq!(check_all(&open(directory.path()).0.log(LOG).expect("there")), 10);
}

#[test]
fn segment_opened_by_a_reader_during_an_append_keeps_its_write_buffer() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, log) = open_log(OsDisk::shared(), directory.path(), buffer_options());
    fill(&log, 10);
    store.checkpoint().expect("written");
    drop((log, store));
    let concurrent_log = Arc::new(Mutex::new(None::<Log>));
    let once = Arc::clone(&concurrent_log);
    let disk = HookedDisk::shared(OsDisk::shared(), move |_, _| {
        let log = once.lock().take();
        log.inspect(|log| fill(log, 100));
        Ok(())
    });
    let options = StoreOptions { write_buffer: buffer_options(), ..small_options() };
    let (store, _) = Store::open(setup_on(disk, directory.path(), options)).expect("it opens");
    let log = store.log(LOG).expect("there");
    *concurrent_log.lock() = Some(log.clone());
    log.read(Offset::ZERO, log.end(), 1, Residency::MayBlock).expect("read");
    assert!(log.end() == Offset(110) && !is_in_file(directory.path(), &log));
    store.checkpoint().expect("written");
    assert!(is_in_file(directory.path(), &log));
}
