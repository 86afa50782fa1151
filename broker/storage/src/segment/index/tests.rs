//! Tests the index against a plain list of the recorded batches.

use super::*;
use proptest::prelude::*;

const BASE: Offset = Offset(1_000);
const INTERVAL: u64 = 100;

/// Offset, position, bytes, max timestamp of each batch.
#[derive(Clone, Copy, Debug)]
struct BatchInfo {
    offset: i64,
    position: u64,
    bytes: u64,
    timestamp_ms: i64,
}

fn lay_out(shapes: &[(i64, u64, i64)]) -> Vec<BatchInfo> {
    let mut offset = BASE.get();
    let mut position = 0;
    let mut written = Vec::new();
    for (records, bytes, timestamp_ms) in shapes {
        written.push(BatchInfo { offset, position, bytes: *bytes, timestamp_ms: *timestamp_ms });
        offset += records;
        position += bytes;
    }
    written
}

fn indexed(batches: &[BatchInfo]) -> Index {
    let mut index = Index::new(BASE, INTERVAL);
    for batch in batches {
        index.record(Offset(batch.offset), batch.position, batch.timestamp_ms, 7);
    }
    index
}

fn shapes() -> impl Strategy<Value = Vec<(i64, u64, i64)>> {
    prop::collection::vec((1..20_i64, 61..400_u64, -1..50_i64), 0..60)
}

#[test]
fn empty_index_allocates_no_memory_and_points_at_the_start() {
    let index = Index::new(BASE, INTERVAL);
    assert_eq!(index.entries.capacity(), 0);
    assert_eq!(index.position_for_offset(Offset(1_005)), 0);
    assert_eq!(index.position_for_timestamp(5), 0);
    assert!(index.max_timestamp_ms() < 0 && index.last_append_ms() < 0);
}

#[test]
fn batches_beyond_32_bits_are_not_indexed() {
    let mut index = Index::new(BASE, INTERVAL);
    index.record(Offset(1_000), 0, 1, 7);
    index.record(Offset(1_001), 500, 2, 7);
    index.record(Offset(1_000 + (1 << 40)), 900, 3, 7);
    index.record(Offset(1_001 + (1 << 40)), 1 << 40, 4, 7);
    assert_eq!(index.position_for_offset(Offset(i64::MAX)), 500);
    assert_eq!(index.position_for_timestamp(4), 500);
    assert_eq!(index.max_timestamp_ms(), 4);
    assert_eq!(index.position_for_offset(Offset(0)), 0, "below the segment");
}

#[test]
fn every_corrupt_byte_of_a_file_is_detected() {
    let batches = lay_out(&[(3, 150, 5), (2, 150, 9), (8, 300, 2), (1, 80, 3)]);
    let file = indexed(&batches).encode_file(680);
    assert!(Index::decode_file(&file, BASE, INTERVAL).is_ok());
    assert!(Index::decode_file(&file, Offset(1), INTERVAL).is_err());
    for at in 0..file.len() {
        for bit in 0..8 {
            let mut damaged = file.clone();
            damaged[at] ^= 1 << bit;
            assert!(Index::decode_file(&damaged, BASE, INTERVAL).is_err(), "byte {at} bit {bit}");
        }
        assert!(Index::decode_file(&file[..at], BASE, INTERVAL).is_err(), "truncated at {at}");
    }
}

#[test]
fn unordered_or_out_of_range_entries_are_rejected_despite_a_valid_checksum() {
    let entry = |relative_offset, position, max_timestamp_before_ms| IndexEntry {
        relative_offset,
        position,
        max_timestamp_before_ms,
    };
    for entries in [
        vec![entry(5, 100, 1), entry(5, 200, 1)],
        vec![entry(5, 100, 1), entry(6, 100, 1)],
        vec![entry(5, 100, 2), entry(6, 200, 1)],
        vec![entry(5, 100, 100)],
        vec![entry(5, 1_000, 1)],
    ] {
        let index = Index {
            base: BASE,
            interval_bytes: INTERVAL,
            entries,
            max_timestamp_ms: 9,
            last_append_ms: 9,
            gaps: None,
        };
        assert!(Index::decode_file(&index.encode_file(1_000), BASE, INTERVAL).is_err(), "{index:?}");
    }
}

proptest! {
    #[test]
    fn offset_lookup_needs_only_a_bounded_scan(shapes in shapes()) {
        let batches = lay_out(&shapes);
        let index = indexed(&batches);
        for (batch, (records, ..)) in batches.iter().zip(&shapes) {
            for offset in batch.offset..batch.offset + records {
                let from = index.position_for_offset(Offset(offset));
                prop_assert!(batches.iter().any(|batch| batch.position == from));
                prop_assert!(from <= batch.position);
                prop_assert!(batch.position - from < INTERVAL, "{from} for {}", batch.position);
            }
        }
    }

    #[test]
    fn timestamp_lookup_never_skips_the_first_match(shapes in shapes(), wanted in 0..50_i64) {
        let batches = lay_out(&shapes);
        let index = indexed(&batches);
        let from = index.position_for_timestamp(wanted);
        if let Some(first) = batches.iter().find(|batch| batch.timestamp_ms >= wanted) {
            prop_assert!(from <= first.position);
            prop_assert!(first.position - from < INTERVAL + 400, "the scan is bounded");
        }
        let greatest = batches.iter().map(|batch| batch.timestamp_ms).max().unwrap_or(-1);
        prop_assert_eq!(index.max_timestamp_ms(), greatest);
    }

    #[test]
    fn truncation_restores_the_index_as_of_the_new_end(shapes in shapes(), kept in 0..60_usize) {
        let batches = lay_out(&shapes);
        let kept = kept.min(batches.len());
        let end = batches[..kept].last().map_or(0, |batch| batch.position + batch.bytes);
        // Each batch keeps only its first offset, so the longer ones leave gaps.
        let record = |index: &mut Index, batch: &BatchInfo| {
            index.record(Offset(batch.offset), batch.position, batch.timestamp_ms, 7);
            index.record_offsets(batch.position, Offset(batch.offset), Offset(batch.offset + 1));
        };
        let mut index = Index::new(BASE, INTERVAL);
        batches.iter().for_each(|batch| record(&mut index, batch));
        let from = index.truncate(end);
        batches[..kept].iter().filter(|batch| batch.position >= from).for_each(|batch| record(&mut index, batch));
        let mut expected = Index::new(BASE, INTERVAL);
        batches[..kept].iter().for_each(|batch| record(&mut expected, batch));
        expected.last_append_ms = index.last_append_ms;
        // In memory, checksums of 0 at the last entries may or may not be stored.
        let encoded = |index: &Index| {
            let mut bytes = index.encode_file(end);
            index.encode_gaps(0, &mut bytes);
            bytes
        };
        prop_assert_eq!(encoded(&index), encoded(&expected));
    }

    #[test]
    fn files_and_tails_survive_a_round_trip(shapes in shapes(), persisted in 0..60_usize) {
        let batches = lay_out(&shapes);
        let index = indexed(&batches);
        let end = batches.last().map_or(0, |batch| batch.position + batch.bytes);
        let (decoded, bytes) = Index::decode_file(&index.encode_file(end), BASE, INTERVAL).unwrap();
        prop_assert_eq!((&decoded, bytes), (&index, end));

        let mut partly = indexed(&batches[..persisted.min(batches.len())]);
        let mut tail = Vec::new();
        index.encode_tail(partly.len(), &mut tail);
        let mut cursor = Cursor::new(&tail);
        partly.decode_tail(&mut cursor).unwrap();
        prop_assert!(cursor.finish().is_ok());
        prop_assert_eq!(partly, index);
    }

    #[test]
    fn arbitrary_bytes_decode_to_an_index_or_an_error(bytes in prop::collection::vec(any::<u8>(), 0..120)) {
        let mut index = Index::new(BASE, INTERVAL);
        let tail = index.decode_tail(&mut Cursor::new(&bytes));
        prop_assert!(tail.is_err() || index.len() * ENTRY_BYTES <= bytes.len());
        let file = Index::decode_file(&append_checksum(bytes), BASE, INTERVAL);
        prop_assert!(file.is_err(), "random bytes do not begin with the magic");
    }
}
