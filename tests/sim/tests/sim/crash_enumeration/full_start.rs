//! A replica that restarts on a full disk can recover its logs, and truncate them to follow a new leader.

use super::full_ring::{NoopListener, batch};
use anyhow::Result;
use cairn_base::{
    clock::SystemClock,
    ids::{LeaderEpoch, LogId, Offset},
};
use cairn_sim::faulty_disk::FaultyDisk;
use cairn_storage::{
    CommitDriver, DeletionCause, JournalOptions, LogOptions, OpenError, RecoveryReport, Store, StoreOptions,
    StoreSetup, TruncateError, Urgency,
};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

fn open(disk: &FaultyDisk) -> Result<(Store, RecoveryReport), OpenError> {
    let options = StoreOptions {
        journal: JournalOptions {
            ring_bytes_max: 8 << 20,
            file_bytes_first: 4 << 20,
            file_bytes_max: 4 << 20,
            ..JournalOptions::default()
        },
        allocate_bytes_min: 4 << 10,
        allocate_bytes_max: 4 << 10,
        reserve_bytes: 64 << 10,
        ..StoreOptions::default()
    };
    let setup = StoreSetup {
        disk: disk.shared(),
        path: PathBuf::from("/store"),
        options,
        clock: SystemClock::shared(),
        driver: CommitDriver::Stepped,
        listener: Arc::new(NoopListener),
    };
    Store::open(setup)
}

#[test]
fn recovery_allocates_no_space_for_deleted_records() -> Result<()> {
    let disk = FaultyDisk::new(3);
    let (store, _) = open(&disk)?;
    let options = LogOptions { segment_bytes: 150_000, ..LogOptions::default() };
    let log = store.create_log(LogId(1), Offset(0), options)?;
    // Let the journal grow until it can hold the appends without a checkpoint.
    for _ in 0..50 {
        store.maintain();
    }
    store.checkpoint()?;
    // Each batch gets its own segment and is also in the journal.
    for _ in 0..12 {
        log.append(&batch(100_000)?, LeaderEpoch(1))?;
        store.sync()?;
    }
    log.advance_start(Offset(11), DeletionCause::DeleteRecords)?;
    store.sync()?;
    store.maintain();
    drop((log, store));
    disk.shared().sync_dir(Path::new("/store/logs/1"))?;
    let files = disk.files();
    let segments = files.iter().filter(|(path, _)| path.extension().is_some_and(|kind| kind == "log"));
    assert_eq!(segments.count(), 1, "the other segments must be deleted: {files:?}");
    disk.set_capacity(Some(disk.used_bytes()));

    let (store, report) = open(&disk)?;
    assert!(report.frames_replayed > 12, "{report:?}");
    let log = store.log(LogId(1)).expect("the log exists");
    assert_eq!((log.start(), log.end()), (Offset(11), Offset(12)));
    disk.set_capacity(None);
    log.append(&batch(100)?, LeaderEpoch(1))?;
    Ok(store.close()?)
}

#[test]
fn only_a_short_and_awaited_copy_to_quarantine_uses_the_reserve() -> Result<()> {
    for urgency in [Urgency::Awaited, Urgency::BlocksDecisions] {
        let disk = FaultyDisk::new(3);
        let (store, _) = open(&disk)?;
        let log = store.create_log(LogId(1), Offset(0), LogOptions::default())?;
        for bytes in [40_000, 100] {
            log.append(&batch(bytes)?, LeaderEpoch(1))?;
        }
        store.sync()?;
        store.maintain();
        disk.set_capacity(Some(disk.used_bytes()));

        let copy = |from, urgency| log.quarantine_tail(Offset(from), LeaderEpoch(2), urgency);
        assert!(matches!(copy(1, Urgency::Backlog), Err(TruncateError::NoSpace(_))));
        assert!(matches!(copy(0, urgency), Err(TruncateError::NoSpace(_))));
        let (from, file) = copy(1, urgency)?;
        assert_eq!(from, Offset(1));
        assert!(disk.shared().exists(&file)?);
    }
    Ok(())
}
