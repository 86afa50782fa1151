//! Which appends may use the reserve on a full disk, and how much of it.

use super::full_ring::{NoopListener, batch};
use anyhow::Result;
use cairn_base::{
    clock::SystemClock,
    ids::{LeaderEpoch, LogId, Offset, PartitionIndex, ProducerId},
};
use cairn_record::{Batch, BatchBuilder, BatchOptions, Marker};
use cairn_sim::faulty_disk::FaultyDisk;
use cairn_storage::{AppendError, CommitDriver, Log, LogOptions, Store, StoreOptions, StoreSetup, Urgency};
use std::sync::Arc;

const EPOCH: LeaderEpoch = LeaderEpoch(1);
const RESERVE_BYTES: u64 = 128 << 10;

fn open_log(disk: &FaultyDisk) -> Result<(Store, Log)> {
    let (store, _) = Store::open(StoreSetup {
        disk: disk.shared(),
        path: "/store".into(),
        options: StoreOptions {
            reserve_bytes: RESERVE_BYTES,
            feature_level: cairn_base::levels::FeatureLevel::LATEST,
            ..StoreOptions::default()
        },
        clock: SystemClock::shared(),
        driver: CommitDriver::Stepped,
        listener: Arc::new(NoopListener),
    })?;
    let log = store.create_log(LogId(1), Offset(0), LogOptions::default())?;
    Ok((store, log))
}

fn producer(number: i64) -> i64 {
    ProducerId(number).for_transactions(PartitionIndex(0)).get()
}

fn marker(number: i64) -> Batch {
    Marker { commits: true, coordinator_epoch: 1, number: 1 }.to_batch(producer(number), 0, 1_000)
}

/// Returns a log with an open transaction of producer 1, and no room for the smallest batch.
fn full_log(disk: &FaultyDisk) -> Result<(Store, Log)> {
    let (store, log) = open_log(disk)?;
    let mut builder = BatchBuilder::new(BatchOptions { transactional: true, ..BatchOptions::default() });
    builder.set_producer(producer(1), 0, 0);
    builder.append(1_000, None, Some(b"open"), &[])?;
    log.append(&Batch::parse(builder.finish()?)?, EPOCH)?;
    disk.set_capacity(Some(disk.used_bytes()));
    for value_bytes in [1_000, 0] {
        while log.append(&batch(value_bytes)?, EPOCH).is_ok() {}
    }
    Ok((store, log))
}

fn lacks_space<T>(result: &Result<T, AppendError>) -> bool {
    matches!(result, Err(AppendError::NoSpace(_)))
}

#[test]
fn only_a_marker_that_ends_a_transaction_uses_the_reserve() -> Result<()> {
    let (_store, log) = full_log(&FaultyDisk::new(1))?;
    assert!(lacks_space(&log.append(&marker(2), EPOCH)));
    log.append(&marker(1), EPOCH)?;
    assert!(lacks_space(&log.append(&batch(0)?, EPOCH)), "the rest of the marker's block is reserved");
    Ok(())
}

#[test]
fn restarted_follower_appends_a_marker_but_not_the_records_after_it() -> Result<()> {
    let disk = FaultyDisk::new(1);
    full_log(&disk)?.0.close()?;
    let (_store, log) = open_log(&disk)?;
    disk.set_capacity(Some(disk.used_bytes()));
    let end = log.end();
    let at = |batch: Batch, offset| Batch::parse(batch.stamp(offset, EPOCH.get(), None).to_bytes());
    let pushed = [at(marker(1), end.get())?, at(batch(10)?, end.get() + 1)?];
    assert!(lacks_space(&log.append_all_as_follower(&pushed, Urgency::Awaited)));
    assert_eq!((log.end(), log.open_transactions().len()), (end.advance(1), 0));
    Ok(())
}

#[test]
fn decisions_leave_half_of_the_reserve_for_a_restart() -> Result<()> {
    let disk = FaultyDisk::new(1);
    let (store, log) = full_log(&disk)?;
    let before = log.size_bytes();
    while log.append_decision(&batch(1_000)?, EPOCH).is_ok() {}
    let used = log.size_bytes() - before;
    let end = log.end();
    assert!(used.abs_diff(RESERVE_BYTES / 2) <= 8 << 10, "{used} bytes");
    store.sync()?;
    drop((log, store));
    let (_store, log) = open_log(&disk)?;
    disk.set_capacity(None);
    assert_eq!(log.append(&batch(10)?, EPOCH)?.base_offset, end);
    Ok(())
}
