//! Tests which records of a batch compaction keeps.

use super::*;
use cairn_record::{BatchBuilder, BatchOptions};

/// Key and value.
type Pair = (Option<&'static str>, Option<&'static str>);

const PRODUCER: i64 = 1 << 48;

fn batch(base: i64, pairs: &[Pair], transactional: bool) -> Batch {
    let producer_id = if transactional { PRODUCER } else { -1 };
    let mut builder = BatchBuilder::new(BatchOptions {
        producer_id,
        producer_epoch: if transactional { 0 } else { -1 },
        base_sequence: if transactional { 0 } else { -1 },
        transactional,
        ..BatchOptions::default()
    });
    for (key, value) in pairs {
        builder.append(1_000, key.map(str::as_bytes), value.map(str::as_bytes), &[]).expect("fits");
    }
    let sent = Batch::parse(builder.finish().expect("a batch")).expect("parses");
    Batch::parse(sent.stamp(base, 1, None).to_bytes()).expect("parses")
}

fn round(entries: &[(&str, i64)], known_to: i64) -> Round {
    let hasher = KeyHasher::default();
    let mut newest = OffsetMap::new(1 << 16, 1_000);
    for (key, offset) in entries {
        newest.insert(hasher.hash(key.as_bytes()), Offset(*offset));
    }
    Round {
        hasher,
        superseded: Superseded::ByKey(newest),
        mapped_to: Offset(known_to),
        now_ms: Some(50_000),
        delete_retention_ms: 10_000,
        keeps_tombstones: false,
        floor: Offset(known_to),
        aborted: AbortedRanges::default(),
    }
}

/// Offsets of the records that are left.
fn kept_offsets(round: &Round, batch: &Batch) -> Vec<i64> {
    let rest = match round.filter_batch(batch).expect("readable") {
        Retained::Whole => batch.clone(),
        Retained::Rewritten(rest) => rest,
        Retained::Nothing => return Vec::new(),
    };
    rest.records(DECOMPRESS_LIMIT).expect("records").map(|record| record.expect("a record").offset).collect()
}

const VALUE: Option<&str> = Some("value");

#[test]
fn only_superseded_records_are_dropped() {
    let pairs = [(Some("a"), VALUE), (Some("b"), VALUE), (None, VALUE), (Some("c"), VALUE)];
    let batch = batch(10, &pairs, false);
    assert_eq!(kept_offsets(&round(&[("a", 20), ("b", 11), ("c", 5)], 30), &batch), [11, 12, 13]);
    assert_eq!(kept_offsets(&round(&[], 30), &batch), [10, 11, 12, 13]);
    assert_eq!(
        kept_offsets(&round(&[("a", 20)], 10), &batch),
        [10, 11, 12, 13],
        "the batch is past the range that the map covers"
    );
    assert_eq!(kept_offsets(&round(&[("a", 11), ("b", 12), ("c", 20)], 30), &batch), [12]);
}

#[test]
fn aborted_records_are_dropped_and_committed_ones_leave_their_transaction() {
    let aborted =
        AbortedTransaction { producer_id: PRODUCER, first_offset: Offset(9), marker_offset: Offset(11) };
    let round = Round { aborted: [aborted].into_iter().collect(), ..round(&[], 30) };
    assert_eq!(round.filter_batch(&batch(10, &[(Some("a"), VALUE)], true)), Ok(Retained::Nothing));
    for base in [8, 12] {
        let committed = batch(base, &[(Some("a"), VALUE)], true);
        assert_eq!(round.filter_batch(&committed), Ok(Retained::Rewritten(committed.without_transaction())));
    }
}

#[test]
fn marker_is_dropped_only_below_the_floor() {
    let marker =
        cairn_record::Marker { commits: false, coordinator_epoch: 0, number: 1 }.to_batch(PRODUCER, 0, 0);
    let marker = Batch::parse(marker.stamp(10, 1, None).to_bytes()).expect("parses");
    let kept = |floor| kept_offsets(&Round { floor: Offset(floor), ..round(&[], 30) }, &marker);
    assert_eq!((kept(10), kept(11)), (vec![10], vec![]));
}

#[test]
fn a_tombstone_stays_until_its_horizon_has_passed() {
    let with_tombstone = batch(10, &[(Some("a"), None), (Some("b"), VALUE)], false);
    let mut first = round(&[("a", 10), ("b", 11)], 30);
    let Retained::Rewritten(stamped) = first.filter_batch(&with_tombstone).expect("readable") else {
        panic!("the batch must get a delete horizon")
    };
    assert_eq!((stamped.header().has_delete_horizon(), stamped.header().base_timestamp_ms), (true, 60_000));
    let mut later = round(&[], 30);
    for (now_ms, offsets) in [(Some(59_999), vec![10, 11]), (None, vec![10, 11]), (Some(60_000), vec![11])] {
        later.now_ms = now_ms;
        assert_eq!(kept_offsets(&later, &stamped), offsets, "at {now_ms:?}");
    }
    for (floor, offsets) in [(10, vec![10, 11]), (11, vec![11])] {
        later.floor = Offset(floor);
        assert_eq!(kept_offsets(&later, &stamped), offsets, "with the floor at {floor}");
    }
    later.keeps_tombstones = true;
    assert_eq!(kept_offsets(&later, &stamped), [10, 11], "earlier data was not examined");
    // No delete horizon is set while the records that the tombstone deletes may remain.
    first.keeps_tombstones = true;
    assert_eq!(first.filter_batch(&with_tombstone), Ok(Retained::Whole));
    assert_eq!(
        round(&[], 11).filter_batch(&with_tombstone),
        Ok(Retained::Whole),
        "the map ends inside the batch"
    );
    let without_clock = Round { now_ms: None, ..round(&[], 30) };
    assert_eq!(without_clock.filter_batch(&with_tombstone), Ok(Retained::Whole));
}

#[test]
fn empty_batch_is_dropped() {
    let empty = batch(10, &[(Some("a"), VALUE)], false).emptied();
    assert_eq!(round(&[], 30).filter_batch(&empty), Ok(Retained::Nothing));
}

#[test]
fn batch_that_a_horizon_would_make_too_large_keeps_its_tombstones() {
    let batch = batch(10, &[(Some("a"), None), (Some("b"), VALUE)], false);
    let round = round(&[], 30);
    let Ok(Retained::Rewritten(grown)) = round.filter_batch(&batch) else { panic!("no horizon was set") };
    assert!(grown.total_bytes() > batch.total_bytes());
    assert!(matches!(round.filter_within(&batch, batch.total_bytes()), Ok(Retained::Whole)));
}

#[test]
fn earliest_timestamp_does_not_stop_compaction() {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(i64::MIN, Some(b"a"), Some(b"old"), &[]).expect("fits");
    builder.append(i64::MIN, Some(b"a"), None, &[]).expect("fits");
    let batch = Batch::parse(builder.finish().expect("a batch")).expect("parses");
    assert_eq!(kept_offsets(&round(&[("a", 1)], 30), &batch), [1]);
}
