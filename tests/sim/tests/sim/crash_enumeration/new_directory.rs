//! A checkpoint that relies on files in a log's directory must also make the directory's own entry durable.

use anyhow::{Context, Result, ensure};
use cairn_base::{
    clock::SystemClock,
    ids::{LeaderEpoch, LogId, Offset},
};
use cairn_record::{Batch, BatchBuilder, BatchOptions};
use cairn_sim::faulty_disk::{CrashPolicy, FaultyDisk};
use cairn_storage::{
    CommitDriver, LogOptions, RecoveryReport, Store, StoreFailure, StoreListener, StoreOptions, StoreSetup,
};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use std::{path::PathBuf, sync::Arc};

const LOG: LogId = LogId(1);

struct NoopListener;

impl StoreListener for NoopListener {
    fn durable_advanced(&self, _advances: &[(LogId, Offset)]) {}
    fn store_failed(&self, _failure: &StoreFailure) {}
}

fn open_store(disk: &FaultyDisk) -> Result<(Store, RecoveryReport)> {
    Ok(Store::open(StoreSetup {
        disk: disk.shared(),
        path: PathBuf::from("/store"),
        options: StoreOptions::default(),
        clock: SystemClock::shared(),
        driver: CommitDriver::Stepped,
        listener: Arc::new(NoopListener),
    })?)
}

#[test]
fn log_truncated_before_its_first_checkpoint_survives_power_loss() -> Result<()> {
    let disk = FaultyDisk::new(1);
    let (store, _) = open_store(&disk)?;
    let log = store.create_log(LOG, Offset(0), LogOptions::default())?;
    for _ in 0..3 {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(1_000, None, Some(b"value"), &[])?;
        log.append(&Batch::parse(builder.finish()?)?, LeaderEpoch(1))?;
    }
    log.truncate(Offset(2))?;
    store.checkpoint()?;
    let (store, report) = open_store(&disk.crash(CrashPolicy::NOTHING, &mut ChaCha8Rng::seed_from_u64(1)))?;
    ensure!(report.problems.is_empty(), "{:?}", report.problems);
    ensure!(store.log(LOG).context("the log is missing")?.end() == Offset(2));
    Ok(())
}
