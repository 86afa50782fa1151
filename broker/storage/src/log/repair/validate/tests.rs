//! Tests which batches a repair accepts and which it rejects.

use super::*;
use cairn_record::{BatchBuilder, BatchOptions};

fn batch(base: i64, records: usize, epoch: i32) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for _ in 0..records {
        builder.append(1_000, None, Some(b"value"), &[]).expect("fits");
    }
    let batch = Batch::parse(builder.finish().expect("a batch")).expect("parses");
    batch.stamp(base, epoch, None).to_bytes().to_vec()
}

/// Offsets 10 to 20 are missing; epoch 2 begins at 15, epoch 5 at 20.
fn validate(batches: &[Vec<u8>], to: i64, change: impl FnOnce(&mut Rules<'_>)) -> Result<usize, String> {
    let mut epochs = EpochCache::default();
    for (epoch, start) in [(1, 0), (2, 15), (5, 20)] {
        epochs.assign(LeaderEpoch(epoch), Offset(start));
    }
    let mut rules = Rules {
        epochs: &epochs,
        epochs_may_be_missing: false,
        may_have_gaps: false,
        first_base_min: Offset(10),
        epoch_before: None,
        planted: Planted::default(),
    };
    change(&mut rules);
    let mut epochs_from_start = epochs.clone();
    epochs_from_start.truncate_from_start(Offset(10));
    if rules.first_base_min < Offset(10) {
        rules.epochs = &epochs_from_start;
    }
    let missing_range = MissingRange { from: Offset(10), to: Offset(20) };
    let found = validate_batches(batches.concat().into(), Offset(to), missing_range, rules);
    found.map(|batches| batches.len()).map_err(|error| error.to_string())
}

#[test]
fn only_complete_batches_at_the_missing_offsets_are_accepted() {
    let all = [batch(10, 5, 1), batch(15, 5, 2)];
    assert_eq!(validate(&all, 20, |_| {}), Ok(2));
    assert_eq!(validate(&all[..1], 15, |_| {}), Ok(1), "the rest comes later");
    assert!(validate(&all[..1], 20, |_| {}).is_err(), "the end is missing");
    assert!(validate(&all[1..], 20, |_| {}).is_err(), "the beginning is missing");
    assert!(validate(&[batch(10, 11, 1)], 20, |_| {}).is_err(), "the batch extends past the range");
    assert!(
        validate(&[batch(10, 5, 1), batch(15, 5, 1)], 20, |_| {}).is_err(),
        "the batch's epoch had already ended"
    );
}

#[test]
fn compacted_log_allows_gaps_but_not_wrong_order_or_epochs() {
    let gaps = |rules: &mut Rules<'_>| rules.may_have_gaps = true;
    assert_eq!(validate(&[batch(12, 1, 1), batch(17, 2, 2)], 20, gaps), Ok(2));
    assert_eq!(validate(&[], 20, gaps), Ok(0));
    assert!(validate(&[batch(17, 2, 2), batch(12, 1, 1)], 20, gaps).is_err());
    assert!(validate(&[batch(12, 1, 2)], 20, gaps).is_err());
}

#[test]
fn log_starting_inside_a_batch_accepts_that_batch() {
    let begins = |rules: &mut Rules<'_>| rules.first_base_min = Offset(8);
    assert_eq!(validate(&[batch(8, 7, 1), batch(15, 5, 2)], 20, begins), Ok(2));
    assert!(validate(&[batch(8, 7, 1), batch(15, 5, 2)], 20, |_| {}).is_err());
    assert!(
        validate(&[batch(7, 8, 1), batch(15, 5, 2)], 20, begins).is_err(),
        "the batch overlaps the previous one"
    );
    assert!(validate(&[batch(8, 2, 1), batch(10, 5, 1), batch(15, 5, 2)], 20, begins).is_err());
}

#[test]
fn unknown_epochs_are_accepted_if_frames_are_missing() {
    let missing = |rules: &mut Rules<'_>| rules.epochs_may_be_missing = true;
    // This log has no entry for epoch 3.
    let unseen = [batch(10, 5, 1), batch(15, 2, 2), batch(17, 3, 3)];
    assert!(validate(&unseen, 20, |_| {}).is_err());
    assert_eq!(validate(&unseen, 20, missing), Ok(3));
    assert!(validate(&[batch(10, 5, 3), batch(15, 5, 2)], 20, missing).is_err(), "epochs never decrease");
    assert!(
        validate(&[batch(10, 10, 6)], 20, missing).is_err(),
        "the epoch is above that of the following batch"
    );
}
