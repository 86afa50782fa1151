//! Races conditional writers through crashes and cut-off leaders, and checks that the simulator finds each planted bug.

use super::{planted::assert_found_with, run};
use cairn_record::{Batch, BatchBuilder, BatchOptions, DecompressLimit, Retained};
use cairn_replication::{APPEND_ID_HEADER, ReplicasOptions, ReplicationPlant, StoredWrite, identify_write};
use cairn_sim::simulator::{ConditionalCounts, Plants, Scenario};

fn scenario(is_cut_off: bool) -> Scenario {
    Scenario { conditional: true, stale_resolvers: is_cut_off, ..Scenario::default() }
}

fn assert_found(is_cut_off: bool, plant: fn(&mut ReplicasOptions)) {
    assert_found_with(Scenario {
        plants: Plants { replicas: Some(plant), ..Plants::default() },
        ..scenario(is_cut_off)
    });
}

#[test]
fn at_most_one_racing_write_succeeds() {
    for (is_cut_off, seeds) in [(false, 5), (true, 3)] {
        let ConditionalCounts { written, recognized, conflicts } =
            run(scenario(is_cut_off), seeds).conditional;
        assert!(written > recognized && recognized > 0 && conflicts > 0, "some outcome never occurred");
    }
}

/// The simulated writers use one key, so compaction never keeps their first record while it removes a later one.
#[test]
fn retry_is_recognized_while_compaction_keeps_the_first_record() -> anyhow::Result<()> {
    let batch = |id: &[u8], last: &[u8], timestamp_ms| {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(timestamp_ms, Some(b"a"), None, &[(APPEND_ID_HEADER, Some(id))])?;
        builder.append(timestamp_ms, Some(b"b"), None, &[])?;
        builder.append(timestamp_ms, Some(b"c"), Some(last), &[])?;
        builder.finish()
    };
    let stored = Batch::parse(Batch::parse(batch(b"x", b"1", 5)?)?.stamp(10, 0, None).to_bytes())?;
    for (removed, id, last, expected) in [
        (11, b"x", b"1", StoredWrite::Same(vec![5, -1, 5])),
        (11, b"x", b"2", StoredWrite::ReusedId),
        (11, b"y", b"1", StoredWrite::Other),
        (10, b"x", b"1", StoredWrite::Unknown),
    ] {
        let limit = DecompressLimit { bytes_max: 1 << 20 };
        let Retained::Rewritten(kept) = stored.retain(limit, None, |record| record.offset != removed)? else {
            anyhow::bail!("one record should be removed");
        };
        assert_eq!(identify_write(batch(id, last, 6)?, None, 10, kept.bytes().clone()), expected);
    }
    Ok(())
}

#[test]
fn finds_a_condition_on_the_high_watermark() {
    assert_found(false, |options| options.plant = Some(ReplicationPlant::ConditionOnHighWatermark));
}

#[test]
fn finds_a_conflict_from_uncommitted_records() {
    assert_found(false, |options| options.plant = Some(ReplicationPlant::ConflictBeforeCommit));
}

#[test]
fn finds_a_stored_write_that_is_rejected_as_invalid() {
    assert_found(false, |options| options.plant = Some(ReplicationPlant::ValidationBeforeCondition));
}

#[test]
fn finds_a_stored_write_that_is_not_recognized_by_its_digest() {
    let plants = Plants { ignores_append_digests: true, ..Plants::default() };
    assert_found_with(Scenario { plants, ..scenario(false) });
}

#[test]
fn finds_a_conflict_from_a_replaced_leader() {
    assert_found(true, |options| options.plant = Some(ReplicationPlant::LeadershipNotProved));
}
