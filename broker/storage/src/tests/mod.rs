//! Tests the store on a real file system. Appended records must read back, in the same process and after any restart.
//! Dropping a store without `close` and without stepping it simulates a kill.

#![expect(clippy::disallowed_methods, reason = "these tests look at the files behind the store's back")]

mod arrival;
mod closed_segments;
mod compacting;
mod corrupt_headers;
mod damage;
mod deferred;
mod deleting;
mod erasing;
mod following;
mod gap_checksums;
mod in_place;
mod journal_salvage;
mod lifecycle;
mod maintenance;
mod out_of_memory;
mod producer_expiry;
mod removing;
mod repair;
mod reset;
mod scrubbing;
mod several_stores;
mod staging;
mod stalling;
mod torn_writes;
mod truncating;
mod unmapping;
mod uploading;
mod verifying;
mod write_buffers;

use super::*;
use cairn_base::{
    clock::SystemClock,
    ids::{LeaderEpoch, LogId, Offset},
};
use cairn_disk::{DiskError, DiskErrorKind, DiskResult, OsDisk, SharedDisk};
use cairn_record::{Batch, BatchBuilder, BatchHeader, BatchOptions, DecompressLimit, HEADER_BYTES};
use parking_lot::Mutex;
use std::{path::Path, sync::Arc};

pub(crate) const LOG: LogId = LogId(7);
pub(crate) const EPOCH: LeaderEpoch = LeaderEpoch(3);

/// Records the durable ends that the store reports.
#[derive(Default)]
pub(crate) struct DurableRecorder(pub(crate) Mutex<Vec<(LogId, Offset)>>);

impl StoreListener for DurableRecorder {
    fn durable_advanced(&self, advances: &[(LogId, Offset)]) {
        self.0.lock().extend_from_slice(advances);
    }
    fn store_failed(&self, _failure: &StoreFailure) {}
}

fn no_space<T>(path: &Path) -> DiskResult<T> {
    let path = path.to_path_buf();
    let detail = "injected by the test".to_string();
    Err(DiskError { kind: DiskErrorKind::NoSpace, operation: "allocate space in", path, detail })
}

/// Small sizes, so that rolls and checkpoints happen in every test.
pub(crate) fn small_options() -> StoreOptions {
    StoreOptions {
        journal: JournalOptions {
            file_bytes_at_start: 4 << 20,
            file_bytes_first: 4 << 20,
            file_bytes_max: 8 << 20,
            ring_bytes_max: 32 << 20,
            ..JournalOptions::default()
        },
        index_interval_bytes: 256,
        open_segments_max: 4,
        reserve_bytes: 64 << 10,
        ..StoreOptions::default()
    }
}

pub(crate) fn small_log() -> LogOptions {
    LogOptions { segment_bytes: 4096, ..LogOptions::default() }
}

pub(crate) fn open(path: &Path) -> (Store, RecoveryReport) {
    open_with(path, CommitDriver::Stepped, small_options())
}

pub(crate) fn open_with(path: &Path, driver: CommitDriver, options: StoreOptions) -> (Store, RecoveryReport) {
    let setup = StoreSetup { driver, ..setup_on(OsDisk::shared(), path, options) };
    Store::open(setup).expect("the store opens")
}

/// Returns the setup for a store on this disk, with stepped commits.
pub(crate) fn setup_on(disk: SharedDisk, path: &Path, options: StoreOptions) -> StoreSetup {
    StoreSetup {
        disk,
        path: path.to_path_buf(),
        options,
        clock: SystemClock::shared(),
        driver: CommitDriver::Stepped,
        listener: Arc::new(DurableRecorder::default()),
    }
}

/// A batch of one record whose value is a zero-padded number.
pub(crate) fn batch(number: u64, value_bytes: usize) -> Batch {
    idempotent(number, value_bytes, None)
}

pub(crate) fn idempotent(number: u64, value_bytes: usize, producer: Option<(i64, i16, i32)>) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    let digits = number.to_string();
    let value = "0".repeat(value_bytes.saturating_sub(digits.len())) + &digits;
    builder
        .append(1_000 + i64::try_from(number).expect("small"), Some(b"key"), Some(value.as_bytes()), &[])
        .expect("fits");
    if let Some((id, epoch, sequence)) = producer {
        builder.set_producer(id, epoch, sequence);
    }
    let batch = Batch::parse(builder.finish().expect("a batch")).expect("parses");
    batch.validate_produced(DecompressLimit { bytes_max: 1 << 20 }).expect("valid");
    batch
}

/// Appends batches whose numbers equal their offsets.
pub(crate) fn fill(log: &Log, count: i64) {
    for _ in 0..count {
        let number = log.end().get();
        let appended =
            log.append(&batch(u64::try_from(number).expect("positive"), 100), EPOCH).expect("appended");
        assert_eq!(appended.base_offset, Offset(number));
    }
}

/// Reads everything from the start and checks that each record's number is its offset.
pub(crate) fn check_all(log: &Log) -> i64 {
    let mut offset = log.start();
    while offset < log.end() {
        let run = log.read(offset, log.end(), 1 << 20, Residency::MayBlock).expect("readable");
        assert!(run.next_offset > offset, "a read at {offset} makes no progress");
        let mut bytes = run.bytes.clone();
        while let Some(read) = Batch::split_first(&mut bytes).expect("whole batches") {
            assert!(read.crc_ok());
            for record in read.records(DecompressLimit { bytes_max: 1 << 20 }).expect("records") {
                let record = record.expect("a record");
                let value = record.value.expect("a value");
                let number: i64 = std::str::from_utf8(&value).expect("text").parse().expect("a number");
                assert_eq!(number, record.offset, "record at {}", record.offset);
            }
        }
        offset = run.next_offset;
    }
    offset.get()
}
