//! Offsets that compaction has removed from inside a batch.

use super::{super::compaction::RUNS_MAX, *};
use cairn_record::{Compression, Retained};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeSet;

const LIMIT: DecompressLimit = DecompressLimit { bytes_max: 1 << 24 };

fn compacted(batch: &Batch, keeps: impl Fn(i64) -> bool) -> Batch {
    match batch.retain(LIMIT, None, |record| keeps(record.offset)).unwrap() {
        Retained::Whole => batch.clone(),
        Retained::Rewritten(rewritten) => rewritten,
        Retained::Nothing => batch.emptied(),
    }
}

/// Acquires as the driver does, until it has records or there are none. Returns their offsets.
fn take_scanning(delivery: &mut Delivery, log: &[Batch], max: usize, is_strict: bool) -> Vec<i64> {
    let end = Offset(log[log.len() - 1].header().next_offset());
    for _ in 0..1000 {
        let Some(from) = delivery.next_read().filter(|from| *from < end) else { return Vec::new() };
        let source = read(log, from);
        let acquired = delivery.acquire(A, from, &source, max, is_strict, at(0));
        if acquired.records() > 0 {
            return ranges(&acquired).into_iter().flat_map(|(first, last, _)| first..=last).collect();
        }
        if acquired.needs_scan {
            assert!(Scan::is_needed(&source));
            delivery.on_scanned(Scan::of(&source, from));
        }
    }
    panic!("the acquisition makes no progress");
}

#[test]
fn only_the_records_of_a_compacted_batch_are_locked() {
    for compression in Compression::ALL {
        let whole = batch(0..5000, None).with_compression(compression, LIMIT).unwrap();
        let log = [compacted(&whole, |offset| [7, 8, 4990].contains(&offset)), batch(5000..5002, None)];
        let mut delivery = fresh(Settings { unfinished_max: 4, ..SETTINGS });
        assert_eq!(take_scanning(&mut delivery, &log, 100, true), [7, 8, 4990, 5000]);
        assert!(!Scan::is_needed(&read(&log, Offset(5000))));
    }
}

#[test]
fn batch_with_more_runs_than_one_scan_is_delivered_completely() {
    let end = 3 * i64::try_from(RUNS_MAX).unwrap();
    let log = [compacted(&batch(0..end, None), |offset| offset % 2 == 0)];
    let mut delivery = fresh(Settings { unfinished_max: 10_000, ..SETTINGS });
    let first = take_scanning(&mut delivery, &log, 10_000, false);
    let second = take_scanning(&mut delivery, &log, 10_000, false);
    assert_eq!(first.len(), RUNS_MAX);
    assert!(first.into_iter().chain(second).eq((0..end).step_by(2)));
    assert_eq!(delivery.next_read(), Some(Offset(end)));
}

#[test]
fn repeated_compaction_neither_locks_a_hole_nor_skips_a_record() {
    for seed in 0..100 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut log: Vec<Batch> = (0..6).map(|index| batch(index * 10..index * 10 + 10, None)).collect();
        let mut present: BTreeSet<i64> = (0..60).collect();
        let mut ended: BTreeSet<i64> = BTreeSet::new();
        let mut delivery = fresh(Settings { unfinished_max: random.random_range(1..30), ..SETTINGS });
        while delivery.snapshot().start() < Offset(60) {
            present.retain(|_| random.random_bool(0.95));
            log = log.iter().map(|batch| compacted(batch, |offset| present.contains(&offset))).collect();
            for offset in take_scanning(&mut delivery, &log, random.random_range(1..15), random.random()) {
                assert!(present.contains(&offset), "seed {seed}: offset {offset} has no record");
                let is_last = delivery.snapshot().ranges.iter().any(|range| {
                    (range.first..=range.last).contains(&Offset(offset)) && range.delivery_count == 2
                });
                let kind = if is_last || random.random() { AckKind::Accept } else { AckKind::Release(None) };
                assert!(!ended.contains(&offset), "seed {seed}: offset {offset} was accepted");
                ended.extend((kind == AckKind::Accept).then_some(offset));
                delivery.acknowledge(A, &[ack(offset, offset, kind)], at(0)).unwrap();
            }
            write(&mut delivery, at(0));
        }
        assert!(ended.is_superset(&present), "seed {seed}");
        assert_eq!(delivery.snapshot().dead, 0, "seed {seed}");
    }
}

#[test]
fn record_that_is_removed_while_it_is_locked_does_not_die() {
    let log = [batch(0..3, None), batch(3..4, None), batch(4..6, None), batch(6..7, None)];
    let mut delivery = fresh(Settings { is_compacted: true, ..SETTINGS });
    take(&mut delivery, &log, A, 7, at(0));
    delivery.acknowledge(A, &[ack(0, 6, AckKind::Reject)], at(0)).unwrap();
    assert_eq!(write(&mut delivery, at(0)).dead, 0);

    // Retention has deleted offset 0, and the read ends before offset 6.
    let left = [compacted(&log[0], |offset| offset == 2), log[2].clone()];
    let source = Read { log_start: Offset(1), ..read(&left, Offset(1)) };
    let removed = removed_letters(&delivery.dead_letters(9), &source);
    assert!(removed.iter().map(|letter| letter.offset.get()).eq([1, 3]), "{removed:?}");
    delivery.on_removed(&removed);
    let rest = delivery.dead_letters(9);
    delivery.on_archived(&rest);
    let snapshot = write(&mut delivery, at(0));
    assert_eq!((snapshot.start(), snapshot.dead), (Offset(7), 5));
}

#[cfg(feature = "planted-bugs")]
#[test]
fn planted_bug_locks_holes() {
    let planted = Planted::new(Some(CoordinatorBug::RemovedOffsetsLocked));
    let start = Snapshot::at(Offset::ZERO);
    let mut delivery = Delivery::open(&start, EPOCH, Offset::ZERO..Offset(3), SETTINGS, planted, at(0));
    let log = [compacted(&batch(0..3, None), |offset| offset == 2)];
    assert_eq!(take_scanning(&mut delivery, &log, 9, true), [0, 1, 2]);
}
