//! Tests each idempotence rule, then compares the state with a model that remembers every batch.

#![expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "small numbers drawn by the tests themselves"
)]

use super::*;
use crate::decode::Cursor;
use proptest::prelude::*;

fn header(producer_id: i64, producer_epoch: i16, base_sequence: i32, records: i32) -> BatchHeader {
    BatchHeader {
        base_offset: 0,
        batch_length: 100,
        leader_epoch: 0,
        magic: 2,
        crc: 0,
        attributes: 0,
        last_offset_delta: records - 1,
        base_timestamp_ms: 5,
        max_timestamp_ms: 5,
        producer_id,
        producer_epoch,
        base_sequence,
        record_count: records,
    }
}

fn at(offset: i64, header: BatchHeader) -> BatchHeader {
    BatchHeader { base_offset: offset, ..header }
}

fn expected_sequence(result: Result<SequenceCheck, AppendError>) -> i32 {
    match result {
        Err(AppendError::OutOfOrderSequence { expected, .. }) => expected,
        other => panic!("{other:?}"),
    }
}

fn duplicate_of(result: Result<SequenceCheck, AppendError>) -> (i64, i64) {
    match result {
        Ok(SequenceCheck::Duplicate { base_offset, end_offset, .. }) => (base_offset.get(), end_offset.get()),
        other => panic!("{other:?}"),
    }
}

fn is_new(result: Result<SequenceCheck, AppendError>) -> bool {
    matches!(result, Ok(SequenceCheck::Append))
}

#[test]
fn facts_describe_the_newest_batch() {
    let mut producers = Producers::default();
    producers.record(&at(0, header(9, 0, 0, 3)), 100);
    producers.record(&at(3, header(9, 0, 3, 2)), 200);
    producers.record(&at(5, header(4, 2, 0, 1)), 300);
    let info = |producer_id, epoch, last_sequence, recorded_ms| ProducerInfo {
        producer_id,
        epoch,
        last_sequence: Some(last_sequence),
        recorded_ms,
        transaction_start: None,
    };
    assert_eq!(producers.describe(), [info(4, 2, 0, 300), info(9, 0, 4, 200)]);
}

#[test]
fn batches_without_a_producer_leave_no_trace() {
    let mut producers = Producers::default();
    let plain = header(-1, -1, -1, 4);
    assert!(is_new(producers.check(&plain, false)));
    producers.record(&plain, 0);
    assert!(producers.is_empty());
}

#[test]
fn sequences_must_be_consecutive_and_an_exact_retry_is_a_duplicate() {
    let mut producers = Producers::default();
    assert!(is_new(producers.check(&header(7, 0, 0, 3), false)));
    producers.record(&at(100, header(7, 0, 0, 3)), 0);
    assert_eq!(duplicate_of(producers.check(&header(7, 0, 0, 3), false)), (100, 103));
    assert!(is_new(producers.check(&header(7, 0, 3, 1), false)));
    assert_eq!(expected_sequence(producers.check(&header(7, 0, 4, 1), false)), 3);
    assert_eq!(expected_sequence(producers.check(&header(7, 0, 0, 2), false)), 3, "not the same batch");
    assert_eq!(
        expected_sequence(producers.check(&header(7, 0, 4, 1), true)),
        3,
        "a known producer must continue its sequence"
    );
}

#[test]
fn the_last_five_batches_are_remembered() {
    let mut producers = Producers::default();
    for sequence in 0..6 {
        producers.record(&at(i64::from(sequence) * 10, header(7, 0, sequence, 1)), 0);
    }
    for sequence in 1..6 {
        let repeated = producers.check(&header(7, 0, sequence, 1), false);
        assert_eq!(duplicate_of(repeated).0, i64::from(sequence) * 10);
    }
    assert_eq!(expected_sequence(producers.check(&header(7, 0, 0, 1), false)), 6);
}

#[test]
fn sequences_wrap_after_the_maximum() {
    let mut producers = Producers::default();
    producers.record(&at(0, header(7, 0, i32::MAX - 1, 2)), 0);
    assert!(is_new(producers.check(&header(7, 0, 0, 1), false)));
    producers.record(&at(2, header(7, 0, 0, 1)), 0);
    producers.record(&at(3, header(7, 0, i32::MAX, 3)), 0);
    assert_eq!(duplicate_of(producers.check(&header(7, 0, i32::MAX, 3), false)), (3, 6));
    assert!(is_new(producers.check(&header(7, 0, 2, 1), false)), "a batch across the wrap ends at 1");
}

#[test]
fn new_epoch_fences_older_ones_and_restarts_the_sequence() {
    let mut producers = Producers::default();
    producers.record(&at(0, header(7, 3, 0, 1)), 0);
    assert!(matches!(
        producers.check(&header(7, 2, 1, 1), false),
        Err(AppendError::ProducerFenced { producer_id: 7, producer_epoch: 2, current_epoch: 3 })
    ));
    assert_eq!(expected_sequence(producers.check(&header(7, 4, 1, 1), true)), 0);
    assert!(is_new(producers.check(&header(7, 4, 0, 1), false)));
    producers.record(&at(1, header(7, 4, 0, 1)), 0);
    assert_eq!(duplicate_of(producers.check(&header(7, 4, 0, 1), false)), (1, 2));
}

#[test]
fn unknown_producer_starts_at_zero_unless_it_resumes() {
    let producers = Producers::default();
    assert_eq!(expected_sequence(producers.check(&header(7, 0, 5, 1), false)), 0);
    assert!(is_new(producers.check(&header(7, 0, 5, 1), true)));
}

#[test]
fn expiry_keeps_the_highest_forgotten_id_from_level_2_on() {
    let mut producers = Producers::default();
    producers.record(&at(0, header(8, 0, 0, 1)), 1_000);
    assert_eq!(producers.expire_if(|recorded_ms| recorded_ms < 1_000), 0, "exactly as old as allowed");
    assert!(!producers.may_have_forgotten(0));
    assert_eq!(producers.expire_if(|recorded_ms| recorded_ms < 1_001), 1);
    assert!(!producers.contains(8) && !producers.is_empty(), "the forgotten id must be stored");
    for (level, flag, is_bounded) in [(FeatureLevel(2), 2, true), (FeatureLevel::FIRST, 1, false)] {
        producers.limit_to(level);
        let file = producers.encode_snapshot(Offset(1));
        assert_eq!(file[13], flag);
        let read = Producers::decode_snapshot(&file, Offset(1)).unwrap();
        assert_eq!([8, 9].map(|id| read.may_have_forgotten(id)), [true, !is_bounded]);
    }
}

#[test]
fn restored_log_counts_producers_without_known_history_as_forgotten() {
    let mut producers = Producers::default();
    (0..6).for_each(|sequence| producers.record(&at(sequence.into(), header(4, 0, sequence, 1)), 0));
    producers.record(&at(6, header(9, 0, 0, 1)), 0);
    let restored = producers.for_log_restored_to(Offset(1), 10);
    assert_eq!([4, 9].map(|id| restored.may_have_forgotten(id)), [true, false]);
}

#[test]
fn new_replica_expects_the_oldest_cached_batch_of_a_producer_with_only_later_ones() {
    let mut producers = Producers::default();
    (0..6).for_each(|sequence| producers.record(&at(sequence.into(), header(4, 0, sequence, 1)), 0));
    producers.record(&at(6, header(9, 0, 0, 1)), 0);
    let snapshot = producers.for_replica_starting_at(Offset(1), 10).encode_snapshot(Offset(1));
    let mut replica = Producers::decode_snapshot(&snapshot, Offset(1)).unwrap();
    assert_eq!([4, 9].map(|id| replica.may_have_forgotten(id)), [false, false]);
    let accepts = |replica: &Producers, id, sequence| replica.check(&header(id, 0, sequence, 1), false).ok();
    let results = [0, 1, 2].map(|sequence| accepts(&replica, 4, sequence));
    assert_eq!(results, [None, Some(SequenceCheck::Append), None]);
    assert_eq!(accepts(&replica, 9, 0), Some(SequenceCheck::Append));

    replica.record(&at(1, header(4, 0, 1, 1)), 0);
    assert!(matches!(accepts(&replica, 4, 1), Some(SequenceCheck::Duplicate { .. })));
    assert_eq!(accepts(&replica, 4, 2), Some(SequenceCheck::Append));
}

#[test]
fn duplicate_returns_the_original_append_time() {
    let mut producers = Producers::default();
    let stamped = BatchHeader { attributes: 1 << 3, max_timestamp_ms: 77, ..header(7, 0, 0, 1) };
    producers.record(&stamped, 0);
    let result = producers.check(&header(7, 0, 0, 1), false).unwrap();
    let expected =
        SequenceCheck::Duplicate { base_offset: Offset(0), end_offset: Offset(1), append_time_ms: Some(77) };
    assert_eq!(result, expected);
}

#[test]
fn markers_have_no_sequence_and_open_transactions_do_not_expire() {
    let mut producers = Producers::default();
    let id = 1 << 48;
    let data = at(10, BatchHeader { attributes: 1 << 4, ..header(id, 0, 0, 2) });
    let marker = BatchHeader { attributes: 1 << 4 | 1 << 5, ..header(id, 1, -1, 1) };
    producers.record(&data, 0);
    producers.transactions.record(&data, None, 0);
    assert_eq!(producers.describe()[0].transaction_start, Some(Offset(10)));
    assert_eq!(producers.expire_if(|_| true), 0, "an open transaction does not expire");
    assert!(is_new(producers.check(&marker, false)));
    producers.record(&at(12, marker), 0);
    assert!(is_new(producers.check(&header(id, 1, 0, 1), false)), "the marker's epoch begins at 0");
}

#[test]
fn reaches_beyond_detects_state_past_a_truncation_point() {
    let mut producers = Producers::default();
    producers.record(&at(10, header(7, 0, 0, 5)), 0);
    assert!(producers.reaches_beyond(Offset(14)));
    assert!(!producers.reaches_beyond(Offset(15)));
}

#[test]
fn every_corrupt_byte_of_a_snapshot_is_detected() {
    let mut producers = Producers::default();
    producers.record(&at(10, header(7, 0, 0, 5)), 0);
    producers.record(&at(15, header(9, 2, 4, 1)), 0);
    let file = producers.encode_snapshot(Offset(16));
    assert_eq!(Producers::decode_snapshot(&file, Offset(16)).unwrap(), producers);
    assert!(Producers::decode_snapshot(&file, Offset(17)).is_err(), "the snapshot is for another offset");
    let beyond = producers.encode_snapshot(Offset(15));
    assert!(Producers::decode_snapshot(&beyond, Offset(15)).is_err(), "reaches beyond its offset");
    for at in 0..file.len() {
        for bit in 0..8 {
            let mut damaged = file.clone();
            damaged[at] ^= 1 << bit;
            assert!(Producers::decode_snapshot(&damaged, Offset(16)).is_err(), "byte {at} bit {bit}");
        }
        assert!(Producers::decode_snapshot(&file[..at], Offset(16)).is_err(), "truncated at {at}");
    }
}

/// Generates produce attempts: which of three producers, the record count, `back` (if > 0, repeats an earlier batch),
/// and whether the producer's epoch is bumped.
fn attempts() -> impl Strategy<Value = Vec<(i64, i32, usize, bool)>> {
    prop::collection::vec((0..3_i64, 1..4_i32, 0..8_usize, prop::bool::weighted(0.05)), 1..120)
}

proptest! {
    /// A producer that retries at most five batches back never gets a batch into the log twice or out of order, however
    /// its epoch changes. State rebuilt from a snapshot plus the rest of the log, or plus a delta, equals the live
    /// state (I24, I40).
    #[test]
    fn agrees_with_a_log_that_remembers_everything(attempts in attempts(), cut in 0..120_usize) {
        let mut live = Producers::default();
        let mut log: Vec<BatchHeader> = Vec::new();
        let mut epochs = [0_i16; 3];
        for (id, records, back, next_epoch) in attempts {
            if next_epoch {
                epochs[id as usize] += 1;
            }
            let epoch = epochs[id as usize];
            let mine: Vec<BatchHeader> =
                log.iter().filter(|old| (old.producer_id, old.producer_epoch) == (id, epoch)).copied().collect();
            let next = mine.last().map_or(0, |last| sequence_after(last.last_sequence()));
            let repeated = (back > 0).then(|| mine.len().checked_sub(back)).flatten().map(|index| mine[index]);
            let sent = repeated.map_or(header(id, epoch, next, records), |old| BatchHeader { base_offset: 0, ..old });
            match (live.check(&sent, false), repeated) {
                (Ok(SequenceCheck::Append), None) => {
                    let end = log.last().map_or(0, BatchHeader::next_offset);
                    log.push(at(end, sent));
                    live.record(&at(end, sent), 1);
                }
                (Ok(SequenceCheck::Duplicate { base_offset, end_offset, .. }), Some(old)) => {
                    prop_assert!(back <= BATCHES_MAX);
                    prop_assert_eq!((base_offset.get(), end_offset.get()), (old.base_offset, old.next_offset()));
                }
                (Err(AppendError::OutOfOrderSequence { expected, .. }), Some(_)) => {
                    prop_assert!(back > BATCHES_MAX);
                    prop_assert_eq!(expected, next);
                }
                other => prop_assert!(false, "{other:?}"),
            }
        }
        let (first, second) = log.split_at(cut.min(log.len()));
        let mut rebuilt = Producers::default();
        first.iter().for_each(|batch| rebuilt.record(batch, 1));
        let end = Offset(first.last().map_or(0, BatchHeader::next_offset));
        let mut rebuilt = Producers::decode_snapshot(&rebuilt.encode_snapshot(end), end).unwrap();

        let mut delta = Vec::new();
        live.encode_since(end, &mut delta);
        let mut laid_over = rebuilt.clone();
        laid_over.decode_onto(&mut Cursor::new(&delta)).unwrap();
        prop_assert_eq!(&laid_over, &live);

        second.iter().for_each(|batch| rebuilt.record(batch, 1));
        prop_assert_eq!(&rebuilt, &live);
        log.iter().for_each(|batch| rebuilt.record(batch, 1));
        prop_assert_eq!(&rebuilt, &live, "recording a batch twice changes nothing");
    }

    #[test]
    fn arbitrary_bytes_decode_to_a_state_or_an_error(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let mut producers = Producers::default();
        let decoded = producers.decode_onto(&mut Cursor::new(&bytes));
        prop_assert!(decoded.is_err() || producers.len() * 35 <= bytes.len());
    }
}

#[test]
fn state_as_of_an_offset_substitutes_for_deleted_batches() {
    let mut producers = Producers::default();
    for (offset, batch) in [(0, header(1, 0, 0, 2)), (2, header(2, 0, 0, 1)), (3, header(2, 0, 1, 1))] {
        producers.record(&at(offset, batch), 100);
    }
    producers.record(&at(4, header(3, 0, 0, 1)), 100);
    let known = producers.as_of(Offset(3), 9);
    let facts: Vec<_> =
        known.describe().iter().map(|facts| (facts.producer_id, facts.last_sequence)).collect();
    assert_eq!(facts, [(1, Some(1)), (2, Some(0))]);
    assert!(!known.reaches_beyond(Offset(3)));
    let newest = producers.as_of(Offset(4), 1);
    assert!(
        newest.may_have_forgotten(1) && newest.contains(2) && !newest.contains(1),
        "the newest producer is kept and the others count as forgotten"
    );

    // A replica that starts at offset 3 and records the rest of the log has the same state as the original.
    let mut replica =
        Producers::decode_snapshot(&known.encode_snapshot(Offset(3)), Offset(3)).expect("whole");
    replica.record(&at(3, header(2, 0, 1, 1)), 100);
    replica.record(&at(4, header(3, 0, 0, 1)), 100);
    assert_eq!(replica, producers);
    assert_eq!(
        duplicate_of(replica.check(&header(1, 0, 0, 2), true)),
        (0, 2),
        "a retry is detected although its batch is deleted"
    );

    // So does a state rebuilt from the remaining batches and completed with the earlier state.
    let mut built = Producers::default();
    built.record(&at(3, header(2, 0, 1, 1)), 100);
    built.merge(producers.as_of(Offset(4), usize::MAX));
    assert_eq!(built, producers.as_of(Offset(4), usize::MAX));
}
