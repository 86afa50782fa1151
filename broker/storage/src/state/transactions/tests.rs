//! Compares the transaction state with a model that rereads the whole log.

use super::*;
use crate::decode::Cursor;
use cairn_base::ids::PartitionIndex;
use proptest::prelude::*;

/// One offset of a log: a producer, and the outcome if the offset holds a marker.
type Entry = (i64, Option<bool>);

fn producer(index: i64) -> i64 {
    ProducerId(index).for_transactions(PartitionIndex(3)).get()
}

fn record(state: &mut Transactions, offset: i64, producer_id: i64, commits: Option<bool>) {
    let marker = commits.map(|commits| Marker { commits, coordinator_epoch: 0, number: offset + 1 });
    let template = Marker { commits: true, coordinator_epoch: 0, number: 0 }.to_batch(producer_id, 0, 0);
    let attributes = if marker.is_some() { 0b11_0000 } else { 0b1_0000 };
    state.record(&BatchHeader { base_offset: offset, attributes, ..*template.header() }, marker, 0);
}

fn state_of(log: &[Entry]) -> Transactions {
    let mut state = Transactions::default();
    (0..)
        .zip(log)
        .for_each(|(offset, &(producer_id, commits))| record(&mut state, offset, producer_id, commits));
    state
}

/// Returns the first offsets of the open transactions, and the aborted transactions.
fn model(log: &[Entry]) -> (BTreeMap<i64, Offset>, Vec<AbortedTransaction>) {
    let mut open = BTreeMap::new();
    let mut aborted = Vec::new();
    for (offset, (producer_id, commits)) in (0..).map(Offset).zip(log.iter().copied()) {
        match commits {
            None => drop(open.entry(producer_id).or_insert(offset)),
            Some(commits) => {
                aborted.extend(open.remove(&producer_id).filter(|_| !commits).map(|first_offset| {
                    AbortedTransaction { producer_id, first_offset, marker_offset: offset }
                }))
            }
        }
    }
    aborted.sort_by_key(|aborted| aborted.first_offset);
    (open, aborted)
}

fn logs() -> impl Strategy<Value = Vec<Entry>> {
    prop::collection::vec(((0..4_i64).prop_map(producer), prop::option::weighted(0.4, any::<bool>())), 1..40)
}

proptest! {
    #[test]
    fn stable_offset_and_aborted_index_match_the_model(log in logs(), from in 0..40_i64, length in 1..20_i64) {
        let state = state_of(&log);
        for (high_watermark, committed) in (0..).map(Offset).zip(0..=log.len()) {
            let expected = model(&log[..committed]).0.into_values().min().unwrap_or(high_watermark);
            prop_assert_eq!(state.unstable().stable_offset(high_watermark), expected);
        }
        let to = Offset(from + length); let from = Offset(from);
        let mut expected = model(&log).1;
        expected.retain(|aborted| aborted.marker_offset >= from && aborted.first_offset < to);
        prop_assert_eq!(state.aborted(from..to), expected);
    }

    #[test]
    fn snapshot_and_delta_restore_the_state(log in logs(), at in 1..40_usize) {
        let at = at.min(log.len());
        let mut encoded = Vec::new();
        let state = state_of(&log);
        state_of(&log[..at]).encode_since(Offset::ZERO, &mut encoded);
        state.encode_since(Offset(i64::try_from(at).expect("small")), &mut encoded);
        let mut decoded = Transactions::default();
        let mut bytes = Cursor::new(&encoded);
        decoded.decode_onto(&mut bytes).expect("a snapshot");
        decoded.decode_onto(&mut bytes).expect("a delta");
        prop_assert_eq!(decoded, state);
    }
}

#[test]
fn lost_batches_make_open_transactions_unknown() {
    let mut state = state_of(&[(producer(1), None), (producer(1), Some(true)), (producer(2), None)]);
    state.skip_lost(Offset(3)..Offset(7));
    assert_eq!((state.unknown(), state.all_open()), (Some(Offset(2)..Offset(7)), Vec::new()));
    assert_eq!(state.decided_below(Offset(9)), Offset(2));
    state.forget_aborted_below(Offset(7));
    assert_eq!(state.decided_below(Offset(9)), Offset(9));
}

#[test]
fn transactional_attribute_of_an_ordinary_producer_opens_nothing() {
    assert!(state_of(&[(7, None)]).is_empty());
}

#[test]
fn new_replica_knows_the_numbers_of_markers_below_its_start() {
    use crate::state::producers::Producers;
    let early = producer(1);
    let late = producer(2);
    let start = Offset(2);
    let mut leader = Producers::default();
    leader.transactions = state_of(&[(early, None), (early, Some(true)), (early, None), (late, Some(true))]);

    let snapshot = leader.for_replica_starting_at(start, 10).encode_snapshot(start);
    let mut replica = Producers::decode_snapshot(&snapshot, start).expect("a valid snapshot");
    record(&mut replica.transactions, 2, early, None);
    assert_eq!([early, late].map(|id| replica.transactions.marked(id)), [2, 0]);
    assert_eq!(replica.transactions.open(early), leader.transactions.open(early));

    // A truncation rebuilds the state from the replica's own batches.
    let mut rebuilt = Producers::default();
    rebuilt.merge(replica.as_of(start, usize::MAX));
    assert_eq!((rebuilt.transactions.marked(early), rebuilt.transactions.open(early)), (2, None));
}
