//! A power failure at any call of an erasure loses no record, and the next process completes the erasure.

use super::full_ring::{NoopListener, batch};
use anyhow::{Context as _, Result, ensure};
use cairn_base::{
    ids::{LeaderEpoch, LogId, Offset},
    testing::ManualClock,
};
use cairn_sim::{
    faulty_disk::{Call, CrashPolicy, FaultyDisk, Observer},
    storage::small_store_options,
};
use cairn_storage::{CommitDriver, DeletionCause, Log, LogOptions, Residency, Store, StoreSetup};
use parking_lot::Mutex;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use std::{path::PathBuf, sync::Arc, time::Duration};

const KEPT: LogId = LogId(1);
const DELETED: LogId = LogId(2);

/// Collects disks after a kill and after power failures at every call, each with the end that was durable then.
struct Interruptions {
    log: Log,
    disks: Mutex<Vec<(FaultyDisk, Offset)>>,
}

impl Observer for Interruptions {
    fn on_call(&self, disk: &FaultyDisk, call: &Call<'_>) {
        let mut random = ChaCha8Rng::seed_from_u64(call.number);
        let policy = CrashPolicy::sample(&mut random);
        let crashed = [policy, CrashPolicy::NOTHING].map(|policy| disk.crash(policy, &mut random));
        let disks = crashed.into_iter().chain([disk.kill(&mut random)]);
        self.disks.lock().extend(disks.map(|disk| (disk, self.log.durable())));
    }
}

fn open(disk: &FaultyDisk, clock: &Arc<ManualClock>) -> Result<Store> {
    let mut options = small_store_options();
    // Every batch is copied into the journal.
    options.journal.random_plans = false;
    options.erase_segment_after = Some(Duration::from_secs(5));
    let (store, report) = Store::open(StoreSetup {
        disk: disk.shared(),
        path: PathBuf::from("/store"),
        options,
        clock: Arc::clone(clock) as _,
        driver: CommitDriver::Stepped,
        listener: Arc::new(NoopListener),
    })?;
    ensure!(report.problems.is_empty(), "{report:?}");
    Ok(store)
}

/// Returns the files that hold this batch after a power failure.
fn holders(disk: &FaultyDisk, secret: &[u8]) -> Result<Vec<PathBuf>> {
    let disk = disk.crash(CrashPolicy::NOTHING, &mut ChaCha8Rng::seed_from_u64(0));
    let mut holders = Vec::new();
    for (path, _) in disk.files() {
        if disk.content(&path)?.windows(secret.len()).any(|window| window == secret) {
            holders.push(path);
        }
    }
    Ok(holders)
}

#[test]
fn erasure_survives_a_power_failure_at_any_call() -> Result<()> {
    let disk = FaultyDisk::new(1);
    let clock = Arc::default();
    let store = open(&disk, &clock)?;
    let kept = store.create_log(KEPT, Offset::ZERO, LogOptions::default())?;
    let deleted = store.create_log(DELETED, Offset::ZERO, LogOptions::default())?;
    let secret = batch(77)?;
    for _ in 0..20 {
        deleted.append(&secret, LeaderEpoch(1))?;
        store.sync()?;
        store.maintain();
    }
    // The bytes around the checksum, which the other log's batches do not share.
    let secret = &secret.bytes()[16..27];
    store.delete_log(DELETED, DeletionCause::TopicDelete)?;
    store.sync()?;
    store.maintain();
    ensure!(holders(&disk, secret)?.len() > 1, "the records must be in several journal files");

    let interruptions = Arc::new(Interruptions { log: kept.clone(), disks: Mutex::default() });
    disk.set_observer(Some(Arc::clone(&interruptions) as Arc<dyn Observer>));
    for round in 0..20 {
        clock.advance(Duration::from_secs(3));
        store.maintain();
        if round % 4 == 0 {
            kept.append(&batch(100)?, LeaderEpoch(1))?;
            store.sync()?;
        }
    }
    disk.set_observer(None);
    assert_eq!(holders(&disk, secret)?, Vec::<PathBuf>::new());

    for (number, (disk, durable)) in std::mem::take(&mut *interruptions.disks.lock()).into_iter().enumerate()
    {
        let store = open(&disk, &clock).with_context(|| format!("state {number}"))?;
        for _ in 0..20 {
            clock.advance(Duration::from_secs(3));
            store.maintain();
        }
        let log = store.log(KEPT).context("the log is gone")?;
        let read = log.read(Offset::ZERO, log.end(), 1 << 20, Residency::MayBlock)?;
        ensure!(read.next_offset >= durable, "state {number} ends at {}, before {durable}", read.next_offset);
        assert_eq!(holders(&disk, secret)?, Vec::<PathBuf>::new(), "state {number}");
    }
    Ok(())
}

#[test]
fn erasure_of_a_segment_survives_a_power_failure_at_any_call() -> Result<()> {
    let secret = [7; 200];
    let start = Offset(3);
    let disk = FaultyDisk::new(1);
    let clock = Arc::<ManualClock>::default();
    let run = |store: &Store, log: &Log, rounds| {
        for _ in 0..rounds {
            log.record_high_watermark(log.durable());
            clock.advance(Duration::from_secs(3));
            store.maintain();
        }
    };
    let store = open(&disk, &clock)?;
    let log = store.create_log(KEPT, Offset::ZERO, LogOptions::default())?;
    for value_bytes in [200, 200, 200, 100, 100] {
        log.append(&batch(value_bytes)?, LeaderEpoch(1))?;
    }
    log.advance_start(start, DeletionCause::DeleteRecords)?;
    store.sync()?;
    let live = log.read(start, Offset(5), 1 << 20, Residency::MayBlock)?.bytes.to_vec();

    let interruptions = Arc::new(Interruptions { log: log.clone(), disks: Mutex::default() });
    disk.set_observer(Some(Arc::clone(&interruptions) as Arc<dyn Observer>));
    for _ in 0..4 {
        run(&store, &log, 8);
        log.append(&batch(100)?, LeaderEpoch(1))?;
        store.sync()?;
    }
    disk.set_observer(None);
    // It makes the removal of the old file durable.
    store.checkpoint()?;
    assert_eq!(holders(&disk, &secret)?, Vec::<PathBuf>::new());

    for (number, (disk, durable)) in std::mem::take(&mut *interruptions.disks.lock()).into_iter().enumerate()
    {
        let store = open(&disk, &clock).with_context(|| format!("state {number}"))?;
        let log = store.log(KEPT).context("the log is gone")?;
        log.set_options(LogOptions::default());
        run(&store, &log, 32);
        store.checkpoint()?;
        ensure!(log.start() == start && log.end() >= durable, "state {number} ends at {}", log.end());
        let read = log.read(start, Offset(5), 1 << 20, Residency::MayBlock)?;
        ensure!(read.bytes == live, "state {number} has other records");
        // A killed process may not have synced its removal of the old file. If that returns, the next startup removes it.
        let disk = disk.crash(CrashPolicy::NOTHING, &mut ChaCha8Rng::seed_from_u64(0));
        open(&disk, &clock)?;
        assert_eq!(holders(&disk, &secret)?, Vec::<PathBuf>::new(), "state {number}");
    }
    Ok(())
}
