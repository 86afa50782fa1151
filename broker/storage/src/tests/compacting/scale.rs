//! The cost of compaction: logs with more keys than the offset map holds, and large logs beside small ones.

use super::*;
use cairn_disk::OpenMode;
use std::{
    os::unix::fs::FileExt as _,
    sync::atomic::{AtomicUsize, Ordering},
};

/// Room for about 900 keys.
const SMALL_MEMORY: usize = 32 << 10;
const MANY_KEYS: i64 = 10_000;

struct Fixture {
    log: Log,
    store: Store,
    directory: tempfile::TempDir,
}

impl Fixture {
    fn new(disk: SharedDisk, memory_bytes: usize) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let compaction =
            CompactorOptions { memory_bytes, bytes_per_second: 1 << 40, interval: Duration::ZERO };
        let setup = setup_on(disk, directory.path(), StoreOptions { compaction, ..options() });
        let (store, _) = Store::open(setup).expect("it opens");
        let log_options = LogOptions { segment_bytes: 512 << 10, ..compacted() };
        let log = store.create_log(LOG, Offset::ZERO, log_options).expect("created");
        Self { log, store, directory }
    }

    /// Commits a record for each key, and closes their segments. A negative key stands for the tombstone of its opposite.
    fn write(&self, keys: impl Iterator<Item = i64>) {
        for keys in keys.collect::<Vec<_>>().chunks(50) {
            let mut builder = BatchBuilder::new(BatchOptions::default());
            for key in keys {
                let value = (*key >= 0).then_some([b'v'; 200].as_slice());
                builder.append(1_000, Some(&key.abs().to_be_bytes()), value, &[]).expect("fits");
            }
            let batch = Batch::parse(builder.finish().expect("a batch")).expect("parses");
            self.log.append(&batch, EPOCH).expect("appended");
        }
        self.log.roll_if_active_below(self.log.end());
        self.log.append(&keyed("last", Some("value")), EPOCH).expect("appended");
        self.store.sync().expect("synced");
        self.log.record_high_watermark(self.log.durable());
    }

    /// Runs all due compaction, and returns the counters.
    fn compact(&self) -> CompactionStatus {
        while self.store.status().compaction.logs_waiting > 0 {
            self.store.maintain();
        }
        self.store.status().compaction
    }

    /// Loads distinct keys and then updates or deletes most of them, with a compaction after each.
    fn load_and_update(&self) -> CompactionStatus {
        self.write(0..MANY_KEYS);
        self.compact();
        self.write(updates());
        self.compact()
    }
}

/// Scattered keys, of which some repeat and some are deleted.
fn updates() -> impl Iterator<Item = i64> {
    (0..MANY_KEYS).map(|number| (number % 8_000 * 7_919 % MANY_KEYS) * if number % 97 == 0 { -1 } else { 1 })
}

#[test]
fn replaced_segment_is_closed() {
    let fixture = Fixture::new(OsDisk::shared(), 16 << 20);
    fixture.write((0..50).chain(0..50));
    assert!(fixture.compact().bytes_read > 0);
    assert!(fixture.store.status().open_segments <= 2, "only the output and the active segment remain");
}

/// Checks the records against those of a log whose keys fit into memory.
fn assert_same_as_in_memory(fixture: &Fixture) {
    let reference = Fixture::new(OsDisk::shared(), 16 << 20);
    reference.load_and_update();
    let expected = read_all(&reference.log);
    assert_eq!(expected.len(), 10_002);
    assert!(read_all(&fixture.log) == expected, "other records remain");
}

/// Returns a disk that calls `hook` before compaction creates an output.
fn on_output(hook: impl Fn(&Path) + Send + Sync + 'static) -> SharedDisk {
    HookedDisk::shared(OsDisk::shared(), move |operation, path: &Path| {
        if operation == DiskOp::Open(OpenMode::CreateOrTruncate) && full_disk::is_compaction_output(path) {
            hook(path);
        }
        Ok(())
    })
}

#[test]
fn keys_beyond_the_map_take_one_round_and_linear_work() {
    let fixture = Fixture::new(OsDisk::shared(), SMALL_MEMORY);
    let status = fixture.load_and_update();
    let produced = 2 * MANY_KEYS.unsigned_abs() * 217;
    assert_eq!(status.rounds, 2);
    assert!(status.bytes_read < 4 * produced && status.bytes_written < produced, "{status:?}");
    assert_same_as_in_memory(&fixture);
    assert!(files(fixture.directory.path()).iter().all(|name| !name.ends_with(".tmp")));
}

#[test]
fn keys_beyond_all_buckets_take_further_rounds() {
    let fixture = Fixture::new(OsDisk::shared(), 8 << 10);
    let rounds = fixture.load_and_update().rounds;
    assert!((3..20).contains(&rounds), "{rounds} rounds");
    assert_same_as_in_memory(&fixture);
}

#[test]
fn compaction_continues_without_space_for_a_spill() {
    let disk = HookedDisk::shared(OsDisk::shared(), |operation, path: &Path| {
        if operation == DiskOp::Allocate && path.ends_with("keys.tmp") { no_space(path) } else { Ok(()) }
    });
    let fixture = Fixture::new(disk, 4 * SMALL_MEMORY);
    assert!(fixture.load_and_update().rounds > 2);
    assert_same_as_in_memory(&fixture);
}

#[test]
fn corrupt_spill_is_detected_and_repeated() {
    let spill = Mutex::new(None);
    let spills = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&spills);
    let disk = HookedDisk::shared(OsDisk::shared(), move |operation, path: &Path| {
        let is_spill = path.ends_with("keys.tmp");
        if is_spill && operation == DiskOp::Remove && counted.fetch_add(1, Ordering::Relaxed) == 1 {
            *spill.lock() = std::fs::File::options().write(true).open(path).ok();
        } else if is_spill
            && operation == DiskOp::Write
            && let Some(file) = &*spill.lock()
        {
            // These bytes read as entries that all have one key.
            file.write_all_at(&[0; 4096], 0).expect("written");
        }
        Ok(())
    });
    let fixture = Fixture::new(disk, SMALL_MEMORY);
    fixture.load_and_update();
    assert_eq!(spills.load(Ordering::Relaxed), 3, "the second spill is repeated");
    assert_same_as_in_memory(&fixture);
}

#[test]
fn group_that_is_redone_after_corruption_still_drops_spilled_records() {
    let disk = on_output(|output| {
        let second = output.with_file_name(format!("{:020}.log", 1_000));
        let file = std::fs::File::options().write(true).open(second).expect("the second segment");
        file.write_all_at(b"corrupt", 100).expect("written");
    });
    let fixture = Fixture::new(disk, SMALL_MEMORY);
    for keys in [0..1_000, 1_000..2_000, 0..999] {
        fixture.write(keys);
    }
    assert_eq!(fixture.compact().segments_left_alone, 1);
    let first =
        fixture.log.read(Offset::ZERO, Offset(1_000), 1 << 20, Residency::MayBlock).expect("readable");
    assert!(first.bytes.len() < 500, "{} bytes remain", first.bytes.len());
}

#[test]
fn only_changed_segments_are_written() {
    let outputs = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&outputs);
    let disk = on_output(move |_| {
        counted.fetch_add(1, Ordering::Relaxed);
    });
    let fixture = Fixture::new(disk, SMALL_MEMORY);
    let outputs_after = |keys: std::ops::Range<i64>| {
        fixture.write(keys);
        fixture.compact();
        outputs.swap(0, Ordering::Relaxed)
    };
    assert_eq!(outputs_after(0..2_000), 0);
    assert_eq!(outputs_after(1_950..4_000), 1);
    // Only the second segment changes, by its key "last". The first one ends with an emptied batch.
    assert_eq!(outputs_after(4_000..6_000), 1);
}

#[test]
fn small_log_does_not_wait_for_a_large_one() {
    let fixture = Fixture::new(OsDisk::shared(), 16 << 20);
    fixture.write(0..45_000);
    while fixture.store.status().compaction.bytes_read == 0 {
        fixture.store.maintain();
    }
    let small = fixture.store.create_log(LogId(8), Offset::ZERO, compacted()).expect("created");
    write(&small, 100);
    fixture.store.sync().expect("synced");
    small.record_high_watermark(small.durable());
    while small.compacted_to() == Offset::ZERO {
        fixture.store.maintain();
    }
    assert_eq!(fixture.log.compacted_to(), Offset::ZERO);
    assert_eq!(fixture.compact().rounds, 2);
}

#[test]
fn replaced_files_are_removed_during_a_round() {
    let fixture = Fixture::new(OsDisk::shared(), 16 << 20);
    fixture.write((0..MANY_KEYS).chain((0..MANY_KEYS).step_by(10)));
    while files(fixture.directory.path()).contains(&format!("{:020}.log", 0)) {
        fixture.store.maintain();
    }
    assert_eq!(fixture.store.status().compaction.rounds, 0);
}

#[test]
fn rounds_of_many_logs_share_checkpoints() {
    let fixture = Fixture::new(OsDisk::shared(), SMALL_MEMORY);
    let create = |id| fixture.store.create_log(LogId(id), Offset::ZERO, compacted()).expect("created");
    let logs: Vec<Log> = (10..30).map(create).collect();
    logs.iter().for_each(|log| write(log, 30));
    fixture.store.sync().expect("synced");
    for log in &logs {
        log.record_high_watermark(log.durable());
    }
    assert_eq!(fixture.compact().rounds, 20);
    fixture.store.maintain();
    assert!(logs.iter().all(|log| log.checkpointed_compacted_to() > Offset::ZERO));
    assert!(fixture.store.status().checkpoints < 15);
}
