//! Benchmarks the storage append path: 64 KiB batches are validated, written to a segment and committed by the journal.
//! It runs on tmpfs, if available, so that it measures CPU cost. It also times opening a store. Pin it to a core:
//! `taskset -c 0 cargo bench -p cairn-benches --bench append`.
#![expect(clippy::expect_used, reason = "a benchmark that cannot go on ends")]

use cairn_broker::{
    clock::SystemClock,
    disk::OsDisk,
    ids::{LeaderEpoch, LogId, Offset},
    storage::{CommitDriver, LogOptions, Store, StoreFailure, StoreListener, StoreOptions, StoreSetup},
};
use cairn_proto::record::{Batch, BatchBuilder, BatchOptions, DecompressLimit};
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use rand::Rng as _;
use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

const BATCH_BYTES: usize = 64 << 10;
const MAINTAIN_EVERY: Duration = Duration::from_millis(5);
const LIMIT: DecompressLimit = DecompressLimit { bytes_max: 1 << 20 };

struct PanicOnFailure;

impl StoreListener for PanicOnFailure {
    fn durable_advanced(&self, _advances: &[(LogId, Offset)]) {}
    fn store_failed(&self, failure: &StoreFailure) {
        panic!("{failure}");
    }
}

/// Runs store maintenance alongside the appends, as a broker does. Without it, appends would block indefinitely on a full
/// journal.
struct MaintenanceThread {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl MaintenanceThread {
    fn start(store: &Store) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let store = store.clone();
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                store.maintain();
                thread::sleep(MAINTAIN_EVERY);
            }
        });
        Self { stop, thread }
    }

    fn join(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("no panic");
    }
}

fn batch() -> Batch {
    let mut value = [0; 1024];
    rand::rng().fill_bytes(&mut value);
    let mut builder =
        BatchBuilder::new(BatchOptions { capacity_bytes: BATCH_BYTES, ..BatchOptions::default() });
    while builder.estimated_bytes() + 1056 <= BATCH_BYTES {
        builder.append(1_700_000_000_000, None, Some(&value), &[]).expect("room");
    }
    Batch::parse(builder.finish().expect("records")).expect("a batch")
}

fn temporary_directory() -> tempfile::TempDir {
    let memory = Path::new("/dev/shm");
    let directory = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    directory.expect("a directory")
}

fn open_store(path: &Path) -> Store {
    let setup = StoreSetup {
        disk: OsDisk::shared(),
        path: path.to_path_buf(),
        options: StoreOptions::default(),
        clock: SystemClock::shared(),
        driver: CommitDriver::Thread,
        listener: Arc::new(PanicOnFailure),
    };
    Store::open(setup).expect("a store").0
}

/// Opens a store that was closed cleanly. The `end_to_end` benchmark measures recovery after a crash.
fn open(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("open");
    group.sample_size(10);
    for logs in [0, 100_000] {
        let directory = temporary_directory();
        let store = open_store(directory.path());
        for id in 1..=logs {
            store.create_log(LogId(id), Offset::ZERO, LogOptions::default()).expect("a log");
        }
        store.close().expect("closed");
        drop(store);
        let time_opening = || {
            let started = Instant::now();
            let store = open_store(directory.path());
            let elapsed = started.elapsed();
            store.close().expect("closed");
            elapsed
        };
        group.bench_function(format!("{logs} empty logs"), |bencher| {
            bencher.iter_custom(|rounds| (0..rounds).map(|_| time_opening()).sum());
        });
    }
    group.finish();
}

fn append(criterion: &mut Criterion) {
    let directory = temporary_directory();
    let store = open_store(directory.path());
    let options =
        LogOptions { retention_bytes: Some(256 << 20), segment_bytes: 64 << 20, ..LogOptions::default() };
    let log = store.create_log(LogId(1), Offset::ZERO, options).expect("a log");
    let maintenance = MaintenanceThread::start(&store);
    let batch = batch();
    let mut group = criterion.benchmark_group("append");
    group.throughput(Throughput::Bytes(batch.total_bytes() as u64));
    let mut appended = 0_u32;
    group.bench_function("64 KiB batches, checked and journaled", |bencher| {
        bencher.iter(|| {
            batch.validate_produced(LIMIT).expect("valid");
            log.append(&batch, LeaderEpoch(1)).expect("appended");
            appended += 1;
            if appended.is_multiple_of(1024) {
                log.apply_retention(log.durable()).expect("retention");
            }
        });
        store.sync().expect("synced");
    });
    group.finish();
    maintenance.join();
    store.close().expect("closed");
}

criterion_group!(benches, append, open);
criterion_main!(benches);
