//! Changes a log at each step of a compaction round: before each disk call on a source or an output, and between the
//! last swap and its checkpoint. The log must then hold the right records, also after a kill and after another round.

use super::*;
use crate::{segment::layout::LogFile, tests::repair::repair_from};
use cairn_disk::OpenMode;
use std::os::unix::fs::FileExt as _;

/// Three closed segments and the active one.
const RECORDS: i64 = 80;
/// An offset within the second segment.
const MIDDLE: i64 = 35;

/// Changes the log. Records that it appends again have the version 1.
type Change = Arc<dyn Fn(&Store, &Log) + Send + Sync>;
/// The disk calls to let pass, and what to run before the next one.
type Trigger = Arc<Mutex<Option<(usize, Box<dyn FnOnce() + Send>)>>>;

/// Both versions of a record have the same size, so that a rewritten segment differs only in its contents.
fn value(offset: i64, version: u8) -> String {
    format!("{version}{offset:0>99}")
}

/// Every fourth record has the same key, and all others must survive compaction.
fn is_unique(offset: i64) -> bool {
    offset % 4 != 1
}

fn write_rest(log: &Log, version: u8) {
    for offset in log.end().get()..RECORDS {
        let key = if is_unique(offset) { format!("{offset:04}") } else { "same".into() };
        log.append(&keyed(&key, Some(&value(offset, version))), EPOCH).expect("appended");
    }
}

fn store_options() -> StoreOptions {
    let journal = JournalOptions { file_bytes_first: 256 << 10, ..JournalOptions::default() };
    // With one open segment, the round opens each source.
    StoreOptions { journal, open_segments_max: 1, ..options() }
}

fn open_log(disk: SharedDisk, path: &Path, options: &StoreOptions) -> (Store, Log) {
    let (store, report) = Store::open(setup_on(disk, path, options.clone())).expect("it opens");
    assert!(report.problems.is_empty(), "{:?}", report.problems);
    let log = store.create_log(LOG, Offset::ZERO, compacted()).expect("created or there");
    log.set_options(compacted());
    (store, log)
}

/// Runs a round with `change` before its disk call number `step`, or after the round if it has no such call. Returns
/// whether it had.
fn race(path: &Path, options: &StoreOptions, step: usize, change: &Change) -> (Store, Log, bool) {
    let trigger = Trigger::default();
    let hooked = Arc::clone(&trigger);
    let disk = HookedDisk::shared(OsDisk::shared(), move |operation, path| {
        // An output is created under the log's lock.
        let is_step = path.extension().is_some_and(|extension| extension == "log")
            && operation != DiskOp::Open(OpenMode::CreateOrTruncate);
        let due = hooked
            .lock()
            .take_if(|(calls, _)| is_step && std::mem::replace(calls, calls.saturating_sub(1)) == 0);
        if let Some((_, change)) = due {
            change();
        }
        Ok(())
    });
    let (store, log) = open_log(disk, path, options);
    write_rest(&log, 0);
    store.sync().expect("synced");
    store.checkpoint().expect("written");
    store.maintain();
    log.record_high_watermark(log.durable());
    let change = Arc::clone(change);
    let changed = (store.clone(), log.clone());
    *trigger.lock() = Some((step, Box::new(move || change(&changed.0, &changed.1))));
    store.maintain();
    let late = trigger.lock().take();
    let is_within_round = late.is_none();
    if let Some((_, change)) = late {
        assert!(step >= 9 && store.status().compaction.rounds == 1, "the round has {step} steps");
        change();
    }
    store.sync().expect("synced");
    (store, log, is_within_round)
}

/// Checks that the log starts at `start`, and has version 1 of the records from `rewritten_from` on.
fn check(log: &Log, start: i64, rewritten_from: i64, step: usize) {
    assert_eq!(
        (log.start(), log.end(), log.first_damaged()),
        (Offset(start), Offset(RECORDS), None),
        "step {step}"
    );
    let found = read_all(log);
    for offset in (start..RECORDS).filter(|offset| is_unique(*offset) || found.contains_key(offset)) {
        let expected = Some(value(offset, u8::from(offset >= rewritten_from)));
        assert_eq!(found.get(&offset), Some(&expected), "step {step}: wrong record at {offset}");
    }
}

fn at_each_step(
    options: &StoreOptions,
    start: i64,
    rewritten_from: i64,
    change: impl Fn(&Store, &Log) + Send + Sync + 'static,
) {
    let change: Change = Arc::new(change);
    for step in 0.. {
        let directory = tempfile::tempdir().expect("a directory");
        let (store, log, is_within_round) = race(directory.path(), options, step, &change);
        check(&log, start, rewritten_from, step);
        drop((log, store));
        let (store, log) = open_log(OsDisk::shared(), directory.path(), options);
        check(&log, start, rewritten_from, step);
        compact(&store, &log);
        check(&log, start, rewritten_from, step);
        if !is_within_round {
            return;
        }
    }
}

fn truncate_and_refill(_: &Store, log: &Log) {
    log.truncate(Offset(MIDDLE)).expect("truncated");
    write_rest(log, 1);
}

#[test]
fn truncated_records_do_not_return() {
    at_each_step(&store_options(), 0, MIDDLE, truncate_and_refill);
}

#[test]
fn round_does_not_read_the_file_that_replaced_its_source() {
    let directory = tempfile::tempdir().expect("a directory");
    let change: Change = Arc::new(|_, log| {
        log.truncate(Offset(5)).expect("truncated");
        write_rest(log, 1);
    });
    let (store, log, _) = race(directory.path(), &store_options(), 0, &change);
    assert_eq!(store.status().compaction.bytes_read, 0);
    check(&log, 0, 5, 0);
}

#[cfg(feature = "planted-bugs")]
#[test]
#[should_panic(expected = "wrong record at 35")]
fn finds_swap_that_ignores_changed_sources() {
    let planted_bug = Some(crate::options::StoreBug::ChangedSourcesReplaced);
    at_each_step(&StoreOptions { planted_bug, ..store_options() }, 0, MIDDLE, truncate_and_refill);
}

#[test]
fn new_segments_with_the_sources_names_are_kept() {
    at_each_step(&store_options(), 0, 0, |_, log| {
        log.truncate(Offset::ZERO).expect("truncated");
        write_rest(log, 1);
    });
}

#[test]
fn deleted_records_do_not_return() {
    at_each_step(&store_options(), MIDDLE, RECORDS, |_, log| {
        log.advance_start(Offset(MIDDLE), DeletionCause::DeleteRecords).expect("deleted");
    });
}

#[test]
fn reset_log_keeps_only_its_new_records() {
    at_each_step(&store_options(), MIDDLE, MIDDLE, |_, log| {
        let producers = crate::state::producers::Producers::default().encode_snapshot(Offset(MIDDLE));
        log.reset(Offset(MIDDLE), DeletionCause::Retention, producers.into()).expect("reset");
        write_rest(log, 1);
    });
}

#[test]
fn repaired_segment_stays_intact() {
    let directory = tempfile::tempdir().expect("a directory");
    let (_other_store, replica) = start(directory.path());
    write_rest(&replica, 0);
    at_each_step(&store_options(), 0, RECORDS, move |store, log| {
        let core = Arc::clone(&store.engine().logs.read()[&LOG]);
        let mut state = core.state.lock();
        // Reads trust the bytes that this process wrote.
        state.segments[1].fresh_from = u64::MAX;
        let id = state.segments[1].id();
        drop(state);
        let file =
            std::fs::File::options().write(true).open(store.engine().files.file(LOG, LogFile::Segment(id)));
        file.expect("a segment").write_all_at(b"corrupt", 100).expect("written");
        let read = log.read(id.base, log.end(), 1, Residency::MayBlock);
        assert!(matches!(read, Err(ReadError::Damaged { .. })), "{read:?}");
        assert!(repair_from(log, &replica) > 0);
    });
}

#[test]
fn deleted_log_leaves_no_file() {
    let change: Change =
        Arc::new(|store, _| store.delete_log(LOG, DeletionCause::Retention).expect("deleted"));
    for step in 0.. {
        let directory = tempfile::tempdir().expect("a directory");
        let (store, log, is_within_round) = race(directory.path(), &store_options(), step, &change);
        store.maintain();
        assert!(!store.engine().files.directory(LOG).exists(), "step {step}");
        store.close().expect("the directory is not fenced");
        drop((log, store));
        assert!(open(directory.path()).0.log(LOG).is_none(), "step {step}");
        if !is_within_round {
            return;
        }
    }
}
