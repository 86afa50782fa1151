//! One test per planted bug. The simulator must find each of them, or its silence about the real broker means little.

use crate::search::find_planted_bug;
use cairn_metadata::MetadataPlant;
use cairn_replication::{ReplicasOptions, ReplicationPlant};
use cairn_sim::{
    simulator::{Failure, FaultProfile, Plants, Scenario, simulate},
    storage::planted::DiskPlant,
};
use cairn_storage::options::StoreBug;

fn assert_found(plants: Plants) {
    assert_found_under(FaultProfile::Everything, plants);
}

fn assert_found_under(storm: FaultProfile, plants: Plants) {
    assert_found_with(Scenario { faults: storm, plants, ..Scenario::default() });
}

/// Like [`assert_found_as`], with any finding.
pub(super) fn assert_found_with(scenario: Scenario) {
    assert_found_as(scenario, "");
}

/// Returns the first failure that contains `finding`. Its seed must pass without the scenario's planted bugs.
pub(super) fn assert_found_as(scenario: Scenario, finding: &str) -> Failure {
    let found = find_planted_bug(|seed| {
        let failure = simulate(seed, &scenario).err()?;
        println!("seed {seed}: {}", failure.finding);
        failure.finding.contains(finding).then_some(failure)
    });
    let without_bug = Scenario { plants: Plants::default(), ..scenario };
    simulate(found.seed, &without_bug).unwrap_or_else(|failure| panic!("{failure}"));
    found
}

fn assert_replica_bug_found(plant: fn(&mut ReplicasOptions)) {
    assert_found(Plants { replicas: Some(plant), ..Plants::default() });
}

#[test]
fn finds_a_high_watermark_by_the_committed_isr() {
    assert_replica_bug_found(|options| options.plant = Some(ReplicationPlant::CommittedIsrCounts));
}

#[test]
fn finds_an_acknowledgement_before_it_is_durable() {
    assert_replica_bug_found(|options| options.plant = Some(ReplicationPlant::AckBeforeDurable));
}

#[test]
fn finds_a_truncation_to_the_high_watermark() {
    assert_replica_bug_found(|options| options.plant = Some(ReplicationPlant::TruncateToHighWatermark));
}

#[test]
fn finds_an_isr_member_whose_broker_epoch_nobody_checked() {
    let plant = |state: &mut cairn_metadata::ClusterState| {
        state.plant = Some(MetadataPlant::BrokerEpochUnchecked);
    };
    assert_found(Plants { metadata: Some(plant), ..Plants::default() });
}

#[test]
fn finds_eligible_replicas_that_are_never_forgotten() {
    let plant = |state: &mut cairn_metadata::ClusterState| {
        state.plant = Some(MetadataPlant::EligibleKept);
    };
    assert_found(Plants { metadata: Some(plant), ..Plants::default() });
}

#[test]
fn finds_a_memory_of_one_batch_too_few() {
    assert_replica_bug_found(|options| options.store.planted_bug = Some(StoreBug::FourBatchesKnown));
}

#[test]
fn finds_any_sequence_accepted_after_records_were_deleted() {
    let plant =
        |options: &mut ReplicasOptions| options.plant = Some(ReplicationPlant::AnySequenceAfterDeletion);
    assert_found_under(FaultProfile::Disks, Plants { replicas: Some(plant), ..Plants::default() });
}

#[test]
fn finds_a_producer_resumed_after_a_rejected_batch() {
    assert_replica_bug_found(|options| options.plant = Some(ReplicationPlant::RejectionsIgnored));
}

#[test]
fn finds_a_divergence_that_is_looked_at_too_late() {
    assert_replica_bug_found(|options| options.plant = Some(ReplicationPlant::StateBeforeDivergence));
}

#[test]
fn finds_a_sync_that_is_tried_again() {
    assert_found_under(
        FaultProfile::Disks,
        Plants { disk: Some(DiskPlant::SyncRetried), ..Plants::default() },
    );
}

#[test]
fn finds_a_log_start_that_is_copied_blindly() {
    let plant = |options: &mut ReplicasOptions| options.plant = Some(ReplicationPlant::LogStartCopied);
    assert_found_under(FaultProfile::Disks, Plants { replicas: Some(plant), ..Plants::default() });
}

#[test]
fn finds_a_change_of_the_isr_that_is_forgotten() {
    assert_replica_bug_found(|options| options.plant = Some(ReplicationPlant::ChangeForgotten));
}

#[test]
fn finds_damage_that_nobody_looks_for() {
    assert_replica_bug_found(|options| options.store.scrub.bytes_per_second = 0);
}

#[test]
fn finds_corruption_that_is_final_while_a_replica_has_the_records() {
    let plant =
        |options: &mut ReplicasOptions| options.plant = Some(ReplicationPlant::CorruptionFinalWithoutIsr);
    let plants = Plants { replicas: Some(plant), ..Plants::default() };
    assert_found_as(Scenario { faults: FaultProfile::Corruption, plants, ..Scenario::default() }, "I48");
}

#[test]
fn finds_a_compaction_that_drops_the_last_of_a_key() {
    assert_replica_bug_found(|options| options.store.planted_bug = Some(StoreBug::LastOfKeyDropped));
}

#[test]
fn finds_a_cleaning_floor_taken_over_the_isr() {
    let plant = |options: &mut ReplicasOptions| options.plant = Some(ReplicationPlant::FloorOverIsr);
    let plants = Plants { replicas: Some(plant), ..Plants::default() };
    assert_found_with(Scenario { only_compacted: true, plants, ..Scenario::default() });
}

#[test]
fn finds_a_stale_tail_that_is_alive_again() {
    assert_found(Plants { disk: Some(DiskPlant::StaleFramesAccepted), ..Plants::default() });
}
