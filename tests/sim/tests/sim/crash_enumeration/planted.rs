//! Planted bugs. The checker finds nothing in the real store, so these tests prove that it can detect bugs.

use cairn_sim::storage::{CrashTest, enumerate_crashes, planted::DiskPlant};
use cairn_storage::options::StorePlant;

/// Number of seeds to try before a bug counts as undetected.
const SEEDS_MAX: u64 = 12;

fn finding_in(plant: impl std::fmt::Debug, test: impl Fn(u64) -> CrashTest) -> String {
    for seed in 1..=SEEDS_MAX {
        if let Err(error) = enumerate_crashes(&test(seed)) {
            let text = format!("{error:#}");
            println!("{plant:?}: {text}");
            return text;
        }
    }
    panic!("{plant:?} was not found with {SEEDS_MAX} seeds");
}

fn finding(plant: DiskPlant) -> String {
    finding_in(plant, |seed| CrashTest { plant: Some(plant), ..super::test(seed) })
}

#[test]
fn finds_an_acknowledgement_before_the_sync() {
    assert!(finding(DiskPlant::SkipSync(".journal")).contains("cut at call"));
}

#[test]
fn finds_a_journal_file_recycled_before_the_segments_are_synced() {
    assert!(finding(DiskPlant::SkipSync(".log")).contains("cut at call"));
}

#[test]
fn finds_an_unsynced_segment_directory_entry() {
    assert!(finding(DiskPlant::SkipSyncDir("/logs/")).contains("cut at call"));
}

#[test]
fn finds_an_unsynced_journal_directory_entry() {
    assert!(finding(DiskPlant::SkipSyncDir("/journal")).contains("cut at call"));
}

#[test]
fn finds_a_block_of_a_synced_group_rewritten() {
    assert!(finding(DiskPlant::RewriteBlock).contains("cut at call"));
}

#[test]
fn finds_an_accepted_frame_from_an_older_file_generation() {
    finding(DiskPlant::AgelessFrames);
}

fn finding_in_store(plant: StorePlant) -> String {
    finding_in(plant, |seed| {
        let mut test = super::test(seed);
        test.settings.store.plant = Some(plant);
        test
    })
}

#[test]
fn finds_a_truncation_that_was_not_journaled() {
    let text = finding_in_store(StorePlant::TruncateNotJournaled);
    // Either truncated records reappear, or recovery looks for a segment that the truncation removed.
    assert!(text.contains("allowed is") || text.contains("the segment is missing"), "{text}");
}

#[test]
fn finds_old_segments_removed_before_the_compaction_is_checkpointed() {
    let text = finding_in_store(StorePlant::ReplacedRemovedAtOnce);
    assert!(text.contains("the segment is missing"), "{text}");
}

#[test]
fn finds_a_compacted_segment_that_was_not_synced() {
    assert!(finding_in_store(StorePlant::CompactedNotSynced).contains("cut at call"));
}

#[test]
fn finds_an_unsynced_in_place_batch() {
    assert!(finding_in_store(StorePlant::InPlaceNotSynced).contains("cut at call"));
}

#[test]
fn finds_an_in_place_batch_with_an_unsynced_directory_entry() {
    assert!(finding_in_store(StorePlant::InPlaceNotNamed).contains("cut at call"));
}

#[test]
fn finds_a_backlog_that_was_not_synced() {
    assert!(finding_in_store(StorePlant::BacklogNotSynced).contains("cut at call"));
}

#[test]
fn finds_a_write_buffer_not_flushed_by_sync() {
    assert!(finding_in_store(StorePlant::TailNotSynced).contains("cut at call"));
}

#[test]
fn finds_an_in_place_batch_overwritten_by_recovery() {
    finding_in_store(StorePlant::InPlaceReused);
}

#[test]
fn finds_the_last_record_of_a_key_dropped() {
    let text = finding_in_store(StorePlant::LastOfKeyDropped);
    assert!(text.contains("is missing"), "{text}");
}

#[test]
fn finds_a_repair_that_uses_the_wrong_offsets() {
    finding_in_store(StorePlant::HealedUnchecked);
}
