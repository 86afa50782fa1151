//! A corrupt replica is repaired from another one. It takes exactly the offsets that it lacks, and the repair is
//! durable.

use super::{
    damage::{closed_store, flip, readable, segments},
    *,
};

/// Repairs a log from another replica, a few batches at a time. Returns the number of requests.
pub(super) fn repair_from(log: &Log, replica: &Log) -> usize {
    let mut requests = 0;
    while let Some(mut repair) = log.start_repair().expect("begun") {
        while let Some(MissingRange { from, to }) = repair.next_missing() {
            let run = replica.read(from, to, 1_000, Residency::MayBlock).expect("a good copy");
            repair.supply(run.bytes, run.next_offset).expect("taken");
            requests += 1;
        }
        repair.finish().expect("in place");
    }
    assert_eq!((log.damaged_ranges(), log.first_damaged()), (Vec::new(), None));
    requests
}

/// A corrupt store and an intact replica of it.
struct ReplicaPair {
    _directory: tempfile::TempDir,
    damaged: std::path::PathBuf,
    good: Store,
}

impl ReplicaPair {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let damaged = directory.path().join("damaged");
        let good = directory.path().join("good");
        closed_store(&damaged);
        closed_store(&good);
        Self { _directory: directory, damaged, good: open(&good).0 }
    }

    fn replica(&self) -> Log {
        self.good.log(LOG).expect("there")
    }

    /// Opens the corrupt store, reads all of it, repairs it, and reopens it twice.
    fn repair_and_check(&self) {
        let (store, _) = open(&self.damaged);
        let log = store.log(LOG).expect("there");
        let first = (0..200).find(|offset| !readable(&log).contains(offset)).expect("damage");
        assert_eq!(log.first_damaged(), Some(Offset(first)));
        assert!(repair_from(&log, &self.replica()) > 0);
        assert_eq!(check_all(&log), 200);
        fill(&log, 30);
        store.sync().expect("synced");
        drop((log, store));
        for closes in [false, true] {
            let (store, report) = open(&self.damaged);
            assert_eq!(report.problems, Vec::<String>::new());
            assert_eq!(check_all(&store.log(LOG).expect("there")), 230);
            if closes {
                store.close().expect("closed");
            }
        }
    }
}

#[test]
fn flipped_bytes_are_repaired() {
    for (segment, position) in [(0, 5), (1, 700), (1, 1), (3, 2_222)] {
        let pair = ReplicaPair::new();
        flip(&segments(&pair.damaged)[segment], position);
        flip(&segments(&pair.damaged)[segment], position + 1_500);
        pair.repair_and_check();
    }
}

#[test]
fn active_segment_is_repaired_and_appends_continue() {
    let pair = ReplicaPair::new();
    let last = segments(&pair.damaged).pop().expect("a segment");
    flip(&last, 70);
    pair.repair_and_check();
}

#[test]
fn missing_and_short_segments_are_repaired() {
    let pair = ReplicaPair::new();
    let files = segments(&pair.damaged);
    std::fs::remove_file(&files[1]).expect("removed");
    let short = std::fs::read(&files[3]).expect("read");
    std::fs::write(&files[3], &short[..short.len() / 3]).expect("written");
    pair.repair_and_check();
}

#[test]
fn lost_directory_is_repaired() {
    let pair = ReplicaPair::new();
    std::fs::remove_dir_all(pair.damaged.join("logs/7")).expect("removed");
    pair.repair_and_check();
}

#[test]
fn range_that_is_readable_again_needs_no_replica() {
    let pair = ReplicaPair::new();
    let file = segments(&pair.damaged)[1].clone();
    flip(&file, 300);
    let (store, _) = open(&pair.damaged);
    let log = store.log(LOG).expect("there");
    assert!(readable(&log).len() < 200);
    flip(&file, 300);
    assert_eq!(repair_from(&log, &pair.replica()), 0);
    assert_eq!(check_all(&log), 200);
}

#[test]
fn repair_rejects_wrong_batches_and_accepts_the_missing_ones() {
    let pair = ReplicaPair::new();
    flip(&segments(&pair.damaged)[1], 700);
    let (store, _) = open(&pair.damaged);
    let log = store.log(LOG).expect("there");
    let replica = pair.replica();
    assert!(readable(&log).len() < 200);
    let mut repair = log.start_repair().expect("begun").expect("damage");
    let MissingRange { from, to } = repair.next_missing().expect("lacking");
    let read = |from: i64, to: i64| {
        let run = replica.read(Offset(from), Offset(to), 1 << 20, Residency::MayBlock).expect("read");
        (run.bytes, run.next_offset)
    };
    let right = read(from.get(), to.get());
    let renumbered = |offset: i64, epoch: i32| {
        let (bytes, _) = read(from.get(), from.get() + 1);
        Batch::parse(bytes).expect("one").stamp(offset, epoch, None).to_bytes()
    };
    let mut torn = right.0.to_vec();
    let last = torn.len() - 1;
    torn[last] ^= 1;
    let wrong: Vec<(&str, Bytes, Offset)> = vec![
        ("the one before", read(from.get() - 1, from.get()).0, to),
        ("the one after", read(to.get(), to.get() + 1).0, to),
        ("too much", read(from.get(), to.get() + 1).0, to),
        ("nothing", Bytes::new(), to),
        ("of another epoch", renumbered(from.get(), 2), to),
        ("of a later epoch", renumbered(from.get(), 4), to),
        ("also corrupt", torn.into(), to),
        ("half a batch", right.0.slice(..right.0.len() / 2), to),
        ("no progress", Bytes::new(), from),
        ("beyond the end", right.0.clone(), Offset(to.get() + 1)),
    ];
    for (case, bytes, to) in wrong {
        let result = repair.supply(bytes, to);
        assert!(matches!(result, Err(RepairError::Rejected { .. })), "{case}: {result:?}");
    }
    repair.supply(right.0, right.1).expect("the right ones");
    assert_eq!(repair.next_missing(), None);
    repair.finish().expect("in place");
    assert_eq!(check_all(&log), 200);
}

#[test]
fn truncation_during_a_repair_aborts_it_and_resurrects_nothing() {
    let pair = ReplicaPair::new();
    flip(&segments(&pair.damaged)[2], 700);
    let (store, _) = open(&pair.damaged);
    let log = store.log(LOG).expect("there");
    let replica = pair.replica();
    assert!(readable(&log).len() < 200);
    let mut repair = log.start_repair().expect("begun").expect("damage");
    let MissingRange { from, to } = repair.next_missing().expect("lacking");
    log.truncate(Offset(from.get() - 3)).expect("truncated");
    let run = replica.read(from, to, 1 << 20, Residency::MayBlock).expect("read");
    repair.supply(run.bytes, run.next_offset).expect("taken");
    assert!(matches!(repair.finish(), Err(RepairError::Stale)));
    assert_eq!((log.end(), log.first_damaged()), (Offset(from.get() - 3), None));
    assert_eq!(check_all(&log), from.get() - 3);
}

#[test]
fn deletion_during_a_repair_aborts_it_without_side_effects() {
    let pair = ReplicaPair::new();
    // Corrupt the first batch, so that the repair has not created a file yet.
    flip(&segments(&pair.damaged)[1], 20);
    let (store, _) = open(&pair.damaged);
    let log = store.log(LOG).expect("there");
    let replica = pair.replica();
    assert!(readable(&log).len() < 200);
    let mut repair = log.start_repair().expect("begun").expect("damage");
    let MissingRange { from, to } = repair.next_missing().expect("lacking");
    store.delete_log(LOG, DeletionCause::TopicDelete).expect("deleted");
    store.sync().expect("synced");
    store.maintain();
    let exists = || pair.damaged.join("logs/7").exists();
    assert!(!exists());
    let run = replica.read(from, to, 1 << 20, Residency::MayBlock).expect("read");
    let result = repair.supply(run.bytes, run.next_offset);
    assert!(matches!(result, Err(RepairError::Closed)), "{result:?}");
    assert!(store.failure().is_none() && !exists());
}

#[test]
fn lookup_by_time_succeeds_if_a_repair_finishes_meanwhile() {
    let pair = ReplicaPair::new();
    let file = segments(&pair.damaged)[1].clone();
    flip(&file, 300);
    let (store, _) = open(&pair.damaged);
    assert!(readable(&store.log(LOG).expect("there")).len() < 200);
    store.close().expect("closed");
    drop(store);

    // The repair runs when the lookup opens the corrupt segment.
    let to_repair = Arc::new(Mutex::new(None::<(Log, Log)>));
    let hooked = Arc::clone(&to_repair);
    let disk = cairn_disk::testing::HookedDisk::shared(OsDisk::shared(), move |_, path: &Path| {
        let logs = hooked.lock().take_if(|_| path == file);
        if let Some((log, replica)) = logs {
            repair_from(&log, &replica);
        }
        Ok(())
    });
    let (store, _) = Store::open(setup_on(disk, &pair.damaged, small_options())).expect("opens");
    let log = store.log(LOG).expect("there");
    let bound = log.damaged_ranges()[0].to;
    *to_repair.lock() = Some((log.clone(), pair.replica()));
    assert_eq!(log.offset_for_timestamp(5_000, bound).expect("searched"), None);
    assert_eq!(log.first_damaged(), None, "the repair has run");
}
