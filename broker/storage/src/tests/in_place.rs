//! Large appends are stored only in their segments, and are as durable as those that the journal also holds.

use super::{
    damage::{flip, readable, segments},
    *,
};

/// The size of this many batches from `fill`.
fn bytes_of(batches: u64) -> u64 {
    batches * batch(0, 100).total_bytes() as u64
}

fn bulk_options() -> StoreOptions {
    let journal = JournalOptions { in_place_bytes_min: 4 << 10, ..small_options().journal };
    StoreOptions { journal, ..small_options() }
}

fn bulk_store(path: &Path) -> Store {
    open_with(path, CommitDriver::Stepped, bulk_options()).0
}

/// A store with one empty log.
fn bulk_log(path: &Path) -> (Store, Log) {
    let store = bulk_store(path);
    let log = store.create_log(LOG, Offset::ZERO, LogOptions::default()).expect("created");
    (store, log)
}

/// Bytes that the journal takes for these appends.
fn journal_bytes(store: &Store, log: &Log, appends: i64) -> u64 {
    let before = store.status().journal_bytes_uncheckpointed;
    fill(log, appends);
    store.sync().expect("synced");
    store.status().journal_bytes_uncheckpointed - before
}

#[test]
fn bulk_appends_are_written_once_and_survive_a_kill() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, log) = bulk_log(&path);
    assert!(journal_bytes(&store, &log, 10) >= bytes_of(10), "few bytes are written to the journal");
    let bulk = journal_bytes(&store, &log, 1_000);
    assert!(bulk < bytes_of(1_000), "{bulk} bytes of the journal for {}", bytes_of(1_000));
    assert!(journal_bytes(&store, &log, 10) >= bytes_of(10));
    drop((log, store));
    let (store, report) = open(&path);
    assert_eq!(report.problems, Vec::<String>::new());
    let log = store.log(LOG).expect("there");
    assert_eq!(check_all(&log), 1_020);
    fill(&log, 10);
    assert_eq!(check_all(&log), 1_030);
}

#[test]
fn in_place_bytes_count_towards_the_next_checkpoint() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let options = StoreOptions { checkpoint_after_bytes: 64 << 10, ..bulk_options() };
    let (store, _) = open_with(&path, CommitDriver::Stepped, options);
    let log = store.create_log(LOG, Offset::ZERO, LogOptions::default()).expect("created");
    let batches = (1_u64..1_000).find(|number| {
        log.append(&batch(*number, 2_000), EPOCH).expect("appended");
        if number.is_multiple_of(50) {
            store.sync().expect("synced");
            store.maintain();
        }
        store.status().checkpoints > 0
    });
    let bytes = batches.expect("a checkpoint") * batch(0, 2_000).total_bytes() as u64;
    assert!(bytes > 256 << 10 && bytes <= 512 << 10, "it came after {bytes} bytes");
}

#[test]
fn flipped_in_place_byte_is_detected_after_a_kill_and_by_verify() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, log) = bulk_log(&path);
    journal_bytes(&store, &log, 500);
    drop((log, store));
    let verified = || verify(&*OsDisk::shared(), &path, &mut |_| {}).expect("verified");
    assert_eq!((verified().damage, verified().batches), (Vec::new(), 500));
    let file = segments(&path)[0].clone();
    flip(&file, usize::try_from(bytes_of(100)).expect("small") + 100);
    let damage = verified().damage;
    assert_eq!(damage.len(), 1, "{damage:?}");
    assert_eq!(damage[0].file, file);
    let (store, _) = open(&path);
    let log = store.log(LOG).expect("there");
    assert_eq!(readable(&log).len(), 499);
}

#[test]
fn journal_holds_whole_batches_after_a_truncation_until_a_checkpoint() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, log) = bulk_log(&path);
    journal_bytes(&store, &log, 500);
    log.truncate(Offset(300)).expect("truncated");
    assert!(journal_bytes(&store, &log, 500) >= bytes_of(500), "recovery may write the old batches again");
    drop((log, store));
    let store = bulk_store(&path);
    let log = store.log(LOG).expect("there");
    assert_eq!(check_all(&log), 800);
    assert!(journal_bytes(&store, &log, 500) >= bytes_of(500), "so may the next recovery");
    store.checkpoint().expect("written");
    assert!(journal_bytes(&store, &log, 500) < bytes_of(500));
    drop((log, store));
    assert_eq!(check_all(&open(&path).0.log(LOG).expect("there")), 1_800);
}
