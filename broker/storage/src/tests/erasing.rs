//! Deleted records leave the journal's files and partly deleted segments too, and an idle store then writes nothing.

mod forced;

use super::*;
use crate::{engine::checkpointer::APPEND_AGE_MAX, journal::erase::DELAY};
use cairn_base::{
    clock::{Clock, SharedClock},
    testing::ManualClock,
};
use cairn_disk::{DiskFile, Interceptor, intercept};
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

const SECRET: &[u8] = b"ada.lovelace@example.com";
const OTHER: LogId = LogId(8);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_hours(1);

/// Counts the bytes written to any file, and the zeros written over journal files.
#[derive(Clone, Default)]
struct Writes {
    bytes: Arc<AtomicU64>,
    zeros: Arc<AtomicU64>,
}

impl Interceptor for Writes {
    fn write_at(&self, file: &dyn DiskFile, position: u64, parts: &[&[u8]]) -> DiskResult<()> {
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let is_journal = file.path().extension().is_some_and(|extension| extension == "journal");
        if is_journal && parts[0].starts_with(&[0; 64]) {
            self.zeros.fetch_add(bytes, Ordering::Relaxed);
        }
        file.write_at(position, parts)
    }
}

struct Fixture {
    directory: tempfile::TempDir,
    clock: Arc<ManualClock>,
    writes: Writes,
}

impl Fixture {
    fn new() -> Self {
        Self {
            directory: tempfile::tempdir().expect("a directory"),
            clock: Arc::default(),
            writes: Writes::default(),
        }
    }

    fn try_open(&self) -> Result<(Store, RecoveryReport), OpenError> {
        let journal = JournalOptions {
            file_bytes_at_start: 256 << 10,
            file_bytes_first: 256 << 10,
            file_bytes_max: 256 << 10,
            ring_bytes_max: 1 << 20,
            ..JournalOptions::default()
        };
        let compaction = CompactorOptions { interval: Duration::ZERO, ..CompactorOptions::default() };
        let scrub = ScrubOptions { bytes_per_second: 0, ..ScrubOptions::default() };
        let options = StoreOptions { journal, compaction, scrub, ..small_options() };
        let disk = intercept(OsDisk::shared(), self.writes.clone());
        let clock = Arc::clone(&self.clock) as SharedClock;
        Store::open(StoreSetup { clock, ..setup_on(disk, self.directory.path(), options) })
    }

    fn open(&self) -> Store {
        let (store, report) = self.try_open().expect("opens");
        assert_eq!(report.problems, Vec::<String>::new());
        store
    }

    /// Opens a store with the secret in one log, and 20 records in another.
    fn open_with_secret(&self, options: LogOptions) -> (Store, Log) {
        let store = self.open();
        let log = store.create_log(LOG, Offset::ZERO, options).expect("created");
        log.append(&record(SECRET), EPOCH).expect("appended");
        fill(&store.create_log(OTHER, Offset::ZERO, small_log()).expect("created"), 20);
        store.sync().expect("synced");
        assert!(self.holders().iter().any(|name| name.ends_with(".journal")));
        (store, log)
    }

    /// Runs maintenance at the times that the store requests, for this long. Returns whether it has finished.
    fn run(&self, store: &Store, duration: Duration) -> bool {
        let started = self.clock.now();
        loop {
            while store.step() {}
            let Some(delay) = store.maintain() else { return true };
            if self.clock.now().since(started) + delay > duration {
                return false;
            }
            self.clock.advance(delay.max(Duration::from_millis(10)));
        }
    }

    /// Returns the files that have the secret.
    fn holders(&self) -> Vec<String> {
        let mut holders = Vec::new();
        let mut paths = vec![self.directory.path().to_path_buf()];
        while let Some(path) = paths.pop() {
            match std::fs::read_dir(&path) {
                Ok(entries) => paths.extend(entries.map(|entry| entry.expect("an entry").path())),
                Err(_) if has_secret(&std::fs::read(&path).expect("read")) => {
                    holders.push(path.display().to_string())
                }
                Err(_) => {}
            }
        }
        holders
    }

    /// Checks that the secret disappears within a minute, that nothing is written afterwards, and that the other log survives.
    #[track_caller]
    fn assert_erased(&self, store: Store) {
        self.run(&store, MINUTE);
        assert_eq!(self.holders(), Vec::<String>::new());
        // Appends after the erasure's checkpoint get their own.
        self.run(&store, APPEND_AGE_MAX + MINUTE);
        // A sync marker follows the last frame after a few milliseconds.
        self.clock.advance(Duration::from_secs(1));
        while store.step() {}
        let written = self.writes.bytes.load(Ordering::Relaxed);
        self.clock.advance(10 * MINUTE);
        self.run(&store, MINUTE);
        assert_eq!(self.writes.bytes.load(Ordering::Relaxed), written, "a clean store has written");
        let end = store.log(OTHER).expect("there").end();
        drop(store);
        assert_eq!(check_all(&self.open().log(OTHER).expect("there")), end.get());
    }
}

fn has_secret(bytes: &[u8]) -> bool {
    bytes.windows(SECRET.len()).any(|window| window == SECRET)
}

fn record(value: &[u8]) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1_000, Some(b"key"), Some(value), &[]).expect("fits");
    Batch::parse(builder.finish().expect("a batch")).expect("parses")
}

fn delete(store: &Store) {
    store.delete_log(LOG, DeletionCause::TopicDelete).expect("deleted");
}

#[test]
fn deleted_log_is_erased_and_maintenance_then_stops() {
    let fixture = Fixture::new();
    let (store, _) = fixture.open_with_secret(small_log());
    assert!(fixture.run(&store, APPEND_AGE_MAX + MINUTE), "nothing was deleted");
    assert_eq!(fixture.writes.zeros.load(Ordering::Relaxed), 0);
    delete(&store);
    assert!(fixture.run(&store, MINUTE));
    fixture.assert_erased(store);
}

#[test]
fn expired_and_truncated_records_are_erased() {
    type Removal = fn(&Log) -> Result<(), TruncateError>;
    let removals: [Removal; 2] =
        [|log| log.advance_start(log.end(), DeletionCause::Retention), |log| log.truncate(Offset::ZERO)];
    for remove in removals {
        let fixture = Fixture::new();
        let (store, log) = fixture.open_with_secret(small_log());
        remove(&log).expect("removed");
        fixture.assert_erased(store);
    }
}

#[test]
fn later_appends_do_not_keep_a_partly_deleted_segment() {
    let fixture = Fixture::new();
    let (store, log) = fixture.open_with_secret(small_log());
    fill(&log, 1);
    log.advance_start(Offset(1), DeletionCause::DeleteRecords).expect("advanced");
    fill(&log, 1);
    log.advance_start(Offset(2), DeletionCause::Retention).expect("advanced");
    fixture.assert_erased(store);
}

/// Returns a batch at `base` whose first record is the secret. The second is one that [`check_all`] accepts.
fn secret_and_number(base: i64) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for value in [SECRET, (base + 1).to_string().as_bytes()] {
        builder.append(1_000, Some(b"key"), Some(value), &[]).expect("fits");
    }
    let stamped =
        Batch::parse(builder.finish().expect("a batch")).expect("parses").stamp(base, EPOCH.get(), None);
    Batch::parse([stamped.header_bytes().as_slice(), stamped.body()].concat().into()).expect("parses")
}

impl Fixture {
    /// Opens a store whose log has the secret at offsets 0 and 2, a producer's batch between them, and live records from 3 to 9.
    fn open_partly_deleted(&self) -> (Store, Log) {
        let (store, log) = self.open_with_secret(small_log());
        log.append(&idempotent(1, 100, Some((5, 0, 0))), EPOCH).expect("appended");
        log.append_as_follower(&secret_and_number(2)).expect("appended");
        fill(&log, 6);
        commit(&store, &log);
        log.advance_start(Offset(3), DeletionCause::Retention).expect("advanced");
        (store, log)
    }

    /// Opens the store again, as a broker does.
    fn reopen(&self) -> (Store, Log) {
        let store = self.open();
        let log = store.log(LOG).expect("there");
        log.set_options(small_log());
        commit(&store, &log);
        (store, log)
    }

    /// Lets the compactor find the partly deleted segment, and then waits for its erasure.
    fn wait_an_hour(&self, store: &Store) {
        for _ in 0..2 {
            self.run(store, Duration::from_secs(1));
        }
        self.clock.advance(HOUR);
        for _ in 0..2 {
            self.run(store, MINUTE);
        }
    }
}

fn commit(store: &Store, log: &Log) {
    store.sync().expect("synced");
    log.record_high_watermark(log.durable());
}

#[test]
fn partly_deleted_segment_is_erased_once_and_keeps_its_live_records() {
    let fixture = Fixture::new();
    let (store, log) = fixture.open_partly_deleted();
    let pause = log.pause_compaction();
    fixture.run(&store, Duration::from_secs(1));
    assert_eq!(store.status().compaction.bytes_read, 0, "the segment may be deleted within the hour");
    fixture.wait_an_hour(&store);
    assert!(store.status().compaction.bytes_written > 0, "a pause of compaction does not delay it");
    drop(pause);
    assert_eq!(check_all(&log), 10);
    fill(&log, 1);
    commit(&store, &log);
    drop(log);
    fixture.assert_erased(store);

    let (store, log) = fixture.reopen();
    fixture.wait_an_hour(&store);
    let status = store.status().compaction;
    assert_eq!((status.bytes_written, status.logs_waiting, check_all(&log)), (0, 0, 11));
    let retry = log.append(&idempotent(1, 100, Some((5, 0, 0))), EPOCH).expect("a duplicate");
    assert!(retry.duplicate && retry.base_offset == Offset(1));
}

#[test]
fn segment_that_an_earlier_process_partly_deleted_is_erased() {
    let fixture = Fixture::new();
    fixture.open_partly_deleted().0.close().expect("closed");
    let (store, log) = fixture.reopen();
    fixture.wait_an_hour(&store);
    assert_eq!((fixture.holders(), check_all(&log)), (Vec::new(), 10));
}

#[test]
fn follower_erases_the_deleted_records_of_its_first_batch() {
    let fixture = Fixture::new();
    let store = fixture.open();
    let log = store.create_log(LOG, Offset(3), small_log()).expect("created");
    log.append_as_follower(&secret_and_number(2)).expect("appended");
    commit(&store, &log);
    fixture.wait_an_hour(&store);
    assert_eq!((fixture.holders(), check_all(&log)), (Vec::new(), 4));
}

#[test]
fn corrupt_segment_is_erased_after_its_repair() {
    let source = Fixture::new();
    let (_source_store, replica) = source.open_partly_deleted();
    let fixture = Fixture::new();
    fixture.open_partly_deleted().0.close().expect("closed");
    let file = &damage::segments(fixture.directory.path())[0];
    let bytes = std::fs::read(file).expect("read");
    // The batch that contains the log start.
    let position = bytes.windows(SECRET.len()).rposition(|window| window == SECRET).expect("there");
    damage::flip(file, position);
    let (store, log) = fixture.reopen();
    fixture.wait_an_hour(&store);
    let status = store.status().compaction;
    assert_eq!((status.bytes_written, status.segments_left_alone), (0, 1));

    log.read(log.start(), log.end(), 1 << 20, Residency::MayBlock).expect_err("corrupt");
    repair::repair_from(&log, &replica);
    fixture.wait_an_hour(&store);
    assert_eq!((fixture.holders(), check_all(&log)), (Vec::new(), 10));
}

#[test]
fn compacted_records_are_erased() {
    let compaction = CompactionOptions {
        dirty_ratio_min_millionths: 0,
        lag_min_ms: 0,
        lag_max_ms: None,
        delete_retention_ms: 0,
    };
    let fixture = Fixture::new();
    let (store, log) = fixture.open_with_secret(LogOptions { compaction: Some(compaction), ..small_log() });
    fill(&log, 60);
    store.sync().expect("synced");
    log.record_high_watermark(log.durable());
    // Compaction wakes the checkpoint's job without requesting a delay.
    fixture.run(&store, Duration::from_secs(1));
    fixture.assert_erased(store);
}

#[test]
fn leftovers_of_an_earlier_process_are_erased() {
    for closes in [false, true] {
        let fixture = Fixture::new();
        let (store, _) = fixture.open_with_secret(small_log());
        delete(&store);
        fixture.run(&store, Duration::from_secs(1));
        if closes {
            store.close().expect("closed");
        }
        drop(store);
        // The second startup reuses the file that has the secret.
        for _ in 0..2 {
            fixture.open().checkpoint().expect("a checkpoint");
        }
        fixture.assert_erased(fixture.open());
    }
}

#[test]
fn deletion_during_a_pass_is_erased_while_appends_continue() {
    let fixture = Fixture::new();
    let (store, _) = fixture.open_with_secret(small_log());
    delete(&store);
    fixture.run(&store, Duration::from_secs(1));
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created again");
    log.append(&record(SECRET), EPOCH).expect("appended");
    delete(&store);
    for _ in 0..240 {
        fill(&store.log(OTHER).expect("there"), 1);
        store.sync().expect("synced");
        store.maintain();
        fixture.clock.advance(Duration::from_millis(250));
    }
    assert_eq!(fixture.holders(), Vec::<String>::new());
    fixture.assert_erased(store);
}

#[test]
fn busy_journal_overwrites_most_deleted_frames_by_itself() {
    let fixture = Fixture::new();
    let (store, _) = fixture.open_with_secret(small_log());
    let other = store.log(OTHER).expect("there");
    let append_for = |duration: Duration| {
        for _ in 0..400 {
            fill(&other, 1);
            store.sync().expect("synced");
            store.maintain();
            fixture.clock.advance(duration / 400);
        }
    };
    append_for(DELAY);
    delete(&store);
    append_for(DELAY);
    append_for(DELAY);
    assert_eq!(fixture.holders(), Vec::<String>::new());
    let zeros = fixture.writes.zeros.load(Ordering::Relaxed);
    assert!(zeros < 256 << 10, "{zeros} bytes of zeros");
}

#[test]
fn deleting_records_that_were_erased_from_the_journal_starts_no_pass() {
    let fixture = Fixture::new();
    let (store, log) = fixture.open_with_secret(small_log());
    let other = store.log(OTHER).expect("there");
    other.advance_start(other.end(), DeletionCause::Retention).expect("advanced");
    assert!(fixture.run(&store, MINUTE));
    let zeros = fixture.writes.zeros.load(Ordering::Relaxed);
    log.advance_start(log.end(), DeletionCause::Retention).expect("advanced");
    assert!(fixture.run(&store, Duration::from_secs(1)));
    assert_eq!(fixture.writes.zeros.load(Ordering::Relaxed), zeros);
    fixture.assert_erased(store);
}

#[test]
fn many_changed_logs_do_not_delay_the_erasure() {
    let fixture = Fixture::new();
    let (store, _) = fixture.open_with_secret(small_log());
    for id in 100..164 {
        fill(&store.create_log(LogId(id), Offset::ZERO, small_log()).expect("created"), 1);
    }
    delete(&store);
    // At its usual pace, the checkpoint would take two seconds.
    assert!(fixture.run(&store, DELAY + Duration::from_secs(1)));
    assert_eq!(fixture.holders(), Vec::<String>::new());
}

#[test]
fn erased_journal_does_not_replace_a_lost_checkpoint() {
    let fixture = Fixture::new();
    let (store, _) = fixture.open_with_secret(small_log());
    delete(&store);
    assert!(fixture.run(&store, MINUTE));
    drop(store);
    std::fs::remove_file(fixture.directory.path().join("checkpoint")).expect("removed");
    let opened = fixture.try_open();
    assert!(
        matches!(&opened, Err(OpenError::Damaged { file, .. }) if file.ends_with("checkpoint")),
        "{opened:?}"
    );
}
