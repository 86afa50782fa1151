//! A full journal ring on a full disk, with the real journal thread. Appends are rejected in bounded time, the store is
//! not fenced, and appends resume once space is available.

use anyhow::{Context, Result};
use cairn_base::{
    clock::SystemClock,
    ids::{LeaderEpoch, LogId, Offset},
};
use cairn_record::{Batch, BatchBuilder, BatchOptions};
use cairn_sim::faulty_disk::FaultyDisk;
use cairn_storage::{
    AppendError, CommitDriver, JournalOptions, Log, LogOptions, Store, StoreFailure, StoreListener,
    StoreOptions, StoreSetup,
};
use std::{
    path::PathBuf,
    sync::{
        Arc,
        mpsc::{Receiver, channel},
    },
    time::Duration,
};

const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct NoopListener;

impl StoreListener for NoopListener {
    fn durable_advanced(&self, _advances: &[(LogId, Offset)]) {}
    fn store_failed(&self, _failure: &StoreFailure) {}
}

/// At most two journal files of 256 KiB, segments preallocated for all appends of the test, and no reserve. On the full
/// disk, even a checkpoint has no space.
fn options() -> StoreOptions {
    StoreOptions {
        journal: JournalOptions {
            ring_bytes_max: 512 << 10,
            file_bytes_first: 256 << 10,
            file_bytes_max: 256 << 10,
            ..JournalOptions::default()
        },
        checkpoint_after_bytes: 128 << 10,
        allocate_bytes_min: 64 << 20,
        allocate_bytes_max: 64 << 20,
        reserve_bytes: 0,
        ..StoreOptions::default()
    }
}

pub(super) fn batch(value_bytes: usize) -> Result<Batch> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1_000, None, Some(&vec![7; value_bytes]), &[])?;
    Ok(Batch::parse(builder.finish()?)?)
}

fn open_store(disk: &FaultyDisk, options: StoreOptions) -> Result<(Store, Log)> {
    let (store, _) = Store::open(StoreSetup {
        disk: disk.shared(),
        path: PathBuf::from("/store"),
        options,
        clock: SystemClock::shared(),
        driver: CommitDriver::Thread,
        listener: Arc::new(NoopListener),
    })?;
    let log = store.create_log(LogId(1), Offset(0), LogOptions::default())?;
    Ok((store, log))
}

/// Appends `count` batches on a new thread, which sends the count when it is done.
fn append_all(log: &Log, value_bytes: usize, count: usize) -> Receiver<Result<usize>> {
    let (done, receiver) = channel();
    let log = log.clone();
    std::thread::spawn(move || {
        let append = |_| -> Result<_> { Ok(log.append(&batch(value_bytes)?, LeaderEpoch(1))?) };
        let appended: Result<Vec<_>> = (0..count).map(append).collect();
        let _ = done.send(appended.map(|appended| appended.len()));
    });
    receiver
}

/// Appends on a new thread until an append is rejected.
fn append_until_rejected(log: &Log, value_bytes: usize) -> Receiver<(usize, AppendError)> {
    let (done, receiver) = channel();
    let log = log.clone();
    std::thread::spawn(move || {
        let Ok(batch) = batch(value_bytes) else { return };
        for count in 0.. {
            if let Err(error) = log.append(&batch, LeaderEpoch(1)) {
                let _ = done.send((count, error));
                return;
            }
        }
    });
    receiver
}

#[test]
fn full_ring_on_full_disk_rejects_promptly_and_resumes_with_space() -> Result<()> {
    let disk = FaultyDisk::new(1);
    let (store, log) = open_store(&disk, options())?;
    log.append(&batch(100)?, LeaderEpoch(1))?;
    store.sync()?;
    disk.set_capacity(Some(disk.used_bytes()));
    // Several threads append, and no thread runs maintenance.
    let receivers: Vec<_> = (0..3).map(|_| append_until_rejected(&log, 10_000)).collect();
    let mut appended = 1;
    for receiver in receivers {
        let (count, error) = receiver.recv_timeout(TIMEOUT).context("the append timed out")?;
        assert!(matches!(error, AppendError::NoSpace(_)), "{error}");
        assert!(error.to_string().contains("full"), "{error}");
        appended += count;
    }
    assert!(appended > 10, "{appended} batches until the ring was full");
    assert!(store.failure().is_none(), "{:?}", store.failure());
    let (_, retry_error) = append_until_rejected(&log, 10_000).recv_timeout(TIMEOUT)?;
    assert!(matches!(retry_error, AppendError::NoSpace(_)), "{retry_error}");

    disk.set_capacity(None);
    // Wait for the backoff that follows a rejection.
    std::thread::sleep(Duration::from_millis(1_100));
    append_all(&log, 10_000, 200).recv_timeout(TIMEOUT).context("appends did not resume")??;
    store.sync()?;
    assert_eq!(log.durable(), Offset(i64::try_from(appended + 200)?));
    Ok(store.close()?)
}

#[test]
fn batch_too_large_for_journal_files_is_rejected_without_blocking_others() -> Result<()> {
    let disk = FaultyDisk::new(2);
    let roomy = StoreOptions { journal: JournalOptions::default(), ..options() };
    let (store, log) = open_store(&disk, roomy)?;
    log.append(&batch(100)?, LeaderEpoch(1))?;
    disk.set_capacity(Some(disk.used_bytes()));
    // The first journal file is 256 KiB.
    let large =
        append_until_rejected(&log, 700_000).recv_timeout(TIMEOUT).context("the large append timed out")?;
    assert!(matches!(large, (0, AppendError::NoSpace(_))), "{large:?}");
    append_all(&log, 100, 1)
        .recv_timeout(TIMEOUT)
        .context("a small append is blocked by the large one")??;
    store.sync()?;
    assert_eq!(log.durable(), Offset(2));

    disk.set_capacity(None);
    append_all(&log, 700_000, 5)
        .recv_timeout(TIMEOUT)
        .context("the append waits for a journal file that is never created")??;
    store.sync()?;
    assert_eq!(log.durable(), Offset(7));
    Ok(store.close()?)
}
