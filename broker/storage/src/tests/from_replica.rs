//! A corrupt replica is repaired from another one. It takes exactly the offsets that it lacks, and the repair is
//! durable.

use super::{
    damage::{closed_store, flip, readable, segments},
    *,
};

/// Repairs a log from another replica, a few batches at a time. Returns the number of requests.
pub(super) fn heal_from(log: &Log, replica: &Log) -> usize {
    let mut asked = 0;
    while let Some(mut healing) = log.heal().expect("begun") {
        while let Some(Lacking { from, to }) = healing.lacks() {
            let run = replica.read(from, to, 1_000, Residency::MayBlock).expect("a good copy");
            healing.give(run.bytes, run.next_offset).expect("taken");
            asked += 1;
        }
        healing.finish().expect("in place");
    }
    assert_eq!((log.damaged_ranges(), log.first_damaged()), (Vec::new(), None));
    asked
}

/// A corrupt store and an intact replica of it.
struct Copies {
    _directory: tempfile::TempDir,
    damaged: std::path::PathBuf,
    good: Store,
}

impl Copies {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let (damaged, good) = (directory.path().join("damaged"), directory.path().join("good"));
        closed_store(&damaged);
        closed_store(&good);
        Self { _directory: directory, damaged, good: open(&good).0 }
    }

    fn replica(&self) -> Log {
        self.good.log(LOG).expect("there")
    }

    /// Opens the corrupt store, reads all of it, repairs it, and reopens it twice.
    fn heal(&self) {
        let (store, _) = open(&self.damaged);
        let log = store.log(LOG).expect("there");
        let first = (0..200).find(|offset| !readable(&log).contains(offset)).expect("damage");
        assert_eq!(log.first_damaged(), Some(Offset(first)));
        assert!(heal_from(&log, &self.replica()) > 0);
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
        let copies = Copies::new();
        flip(&segments(&copies.damaged)[segment], position);
        flip(&segments(&copies.damaged)[segment], position + 1_500);
        copies.heal();
    }
}

#[test]
fn active_segment_is_repaired_and_appends_continue() {
    let copies = Copies::new();
    let last = segments(&copies.damaged).pop().expect("a segment");
    flip(&last, 70);
    copies.heal();
}

#[test]
fn missing_and_short_segments_are_repaired() {
    let copies = Copies::new();
    let files = segments(&copies.damaged);
    std::fs::remove_file(&files[1]).expect("removed");
    let short = std::fs::read(&files[3]).expect("read");
    std::fs::write(&files[3], &short[..short.len() / 3]).expect("written");
    copies.heal();
}

#[test]
fn lost_directory_is_repaired() {
    let copies = Copies::new();
    std::fs::remove_dir_all(copies.damaged.join("logs/7")).expect("removed");
    copies.heal();
}

#[test]
fn range_that_is_readable_again_needs_no_replica() {
    let copies = Copies::new();
    let file = segments(&copies.damaged)[1].clone();
    flip(&file, 300);
    let (store, _) = open(&copies.damaged);
    let log = store.log(LOG).expect("there");
    assert!(readable(&log).len() < 200);
    flip(&file, 300);
    assert_eq!(heal_from(&log, &copies.replica()), 0);
    assert_eq!(check_all(&log), 200);
}

#[test]
fn repair_rejects_wrong_batches_and_accepts_the_missing_ones() {
    let copies = Copies::new();
    flip(&segments(&copies.damaged)[1], 700);
    let (store, _) = open(&copies.damaged);
    let (log, replica) = (store.log(LOG).expect("there"), copies.replica());
    assert!(readable(&log).len() < 200);
    let mut healing = log.heal().expect("begun").expect("damage");
    let Lacking { from, to } = healing.lacks().expect("lacking");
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
    for (what, bytes, to) in wrong {
        let refused = healing.give(bytes, to);
        assert!(matches!(refused, Err(HealError::Refused { .. })), "{what}: {refused:?}");
    }
    healing.give(right.0, right.1).expect("the right ones");
    assert_eq!(healing.lacks(), None);
    healing.finish().expect("in place");
    assert_eq!(check_all(&log), 200);
}

#[test]
fn truncation_during_a_repair_aborts_it_and_resurrects_nothing() {
    let copies = Copies::new();
    flip(&segments(&copies.damaged)[2], 700);
    let (store, _) = open(&copies.damaged);
    let (log, replica) = (store.log(LOG).expect("there"), copies.replica());
    assert!(readable(&log).len() < 200);
    let mut healing = log.heal().expect("begun").expect("damage");
    let Lacking { from, to } = healing.lacks().expect("lacking");
    log.truncate(Offset(from.get() - 3)).expect("truncated");
    let run = replica.read(from, to, 1 << 20, Residency::MayBlock).expect("read");
    healing.give(run.bytes, run.next_offset).expect("taken");
    assert!(matches!(healing.finish(), Err(HealError::Overtaken)));
    assert_eq!((log.end(), log.first_damaged()), (Offset(from.get() - 3), None));
    assert_eq!(check_all(&log), from.get() - 3);
}

#[test]
fn deletion_during_a_repair_aborts_it_without_side_effects() {
    let copies = Copies::new();
    // Corrupt the first batch, so that the repair has not created a file yet.
    flip(&segments(&copies.damaged)[1], 20);
    let (store, _) = open(&copies.damaged);
    let (log, replica) = (store.log(LOG).expect("there"), copies.replica());
    assert!(readable(&log).len() < 200);
    let mut healing = log.heal().expect("begun").expect("damage");
    let Lacking { from, to } = healing.lacks().expect("lacking");
    store.delete_log(LOG, DeletionCause::TopicDelete).expect("deleted");
    store.sync().expect("synced");
    store.maintain();
    let is_there = || copies.damaged.join("logs/7").exists();
    assert!(!is_there());
    let run = replica.read(from, to, 1 << 20, Residency::MayBlock).expect("read");
    let given = healing.give(run.bytes, run.next_offset);
    assert!(matches!(given, Err(HealError::Closed)), "{given:?}");
    assert!(store.failure().is_none() && !is_there());
}
