//! One test per planted bug. The simulator must find each of them, or its silence about the real broker means little.

use cairn_metadata::MetadataPlant;
use cairn_replication::{ReplicasOptions, ReplicationPlant};
use cairn_sim::{
    simulator::{Plants, Scenario, Storm, simulate, simulate_all},
    storage::planted::DiskPlant,
};
use cairn_storage::options::StorePlant;

/// The seeds after which a bug counts as not found.
const SEEDS_MAX: u64 = 400;

fn finds(plants: Plants) {
    finds_in(Storm::Everything, plants);
}

fn finds_in(storm: Storm, plants: Plants) {
    finds_with(Scenario { storm, plants, ..Scenario::default() });
}

fn finds_with(scenario: Scenario) {
    let plants = scenario.plants;
    match simulate_all(1..1 + SEEDS_MAX, &scenario, 1) {
        Ok(report) => panic!("{plants:?} was not found with {SEEDS_MAX} seeds: {report:?}"),
        Err(failures) => {
            let Some(failure) = failures.first() else { return };
            println!("{plants:?}: seed {}: {}", failure.seed, failure.finding);
            // The same seed must pass without the planted bug.
            let honest = Scenario { plants: Plants::default(), ..scenario };
            simulate(failure.seed, &honest).unwrap_or_else(|failure| panic!("{failure}"));
        }
    }
}

fn finds_in_replicas(plant: fn(&mut ReplicasOptions)) {
    finds(Plants { replicas: Some(plant), ..Plants::default() });
}

#[test]
fn finds_a_high_watermark_by_the_committed_isr() {
    finds_in_replicas(|options| options.plant = Some(ReplicationPlant::CommittedIsrCounts));
}

#[test]
fn finds_an_acknowledgement_before_it_is_durable() {
    finds_in_replicas(|options| options.plant = Some(ReplicationPlant::AckBeforeDurable));
}

#[test]
fn finds_a_truncation_to_the_high_watermark() {
    finds_in_replicas(|options| options.plant = Some(ReplicationPlant::TruncateToHighWatermark));
}

#[test]
fn finds_an_isr_member_whose_broker_epoch_nobody_checked() {
    let plant = |state: &mut cairn_metadata::ClusterState| {
        state.plant = Some(MetadataPlant::BrokerEpochUnchecked);
    };
    finds(Plants { metadata: Some(plant), ..Plants::default() });
}

#[test]
fn finds_eligible_replicas_that_are_never_forgotten() {
    let plant = |state: &mut cairn_metadata::ClusterState| {
        state.plant = Some(MetadataPlant::EligibleKept);
    };
    finds(Plants { metadata: Some(plant), ..Plants::default() });
}

#[test]
fn finds_a_memory_of_one_batch_too_few() {
    finds_in_replicas(|options| options.store.plant = Some(StorePlant::FourBatchesKnown));
}

#[test]
fn finds_any_sequence_accepted_after_records_were_deleted() {
    let plant =
        |options: &mut ReplicasOptions| options.plant = Some(ReplicationPlant::AnySequenceAfterDeletion);
    finds_in(Storm::Disks, Plants { replicas: Some(plant), ..Plants::default() });
}

#[test]
fn finds_a_producer_resumed_after_a_rejected_batch() {
    finds_in_replicas(|options| options.plant = Some(ReplicationPlant::RejectionsIgnored));
}

#[test]
fn finds_a_divergence_that_is_looked_at_too_late() {
    finds_in_replicas(|options| options.plant = Some(ReplicationPlant::StateBeforeDivergence));
}

#[test]
fn finds_a_sync_that_is_tried_again() {
    finds_in(Storm::Disks, Plants { disk: Some(DiskPlant::SyncRetried), ..Plants::default() });
}

#[test]
fn finds_a_log_start_that_is_copied_blindly() {
    let plant = |options: &mut ReplicasOptions| options.plant = Some(ReplicationPlant::LogStartCopied);
    finds_in(Storm::Disks, Plants { replicas: Some(plant), ..Plants::default() });
}

#[test]
fn finds_a_change_of_the_isr_that_is_forgotten() {
    finds_in_replicas(|options| options.plant = Some(ReplicationPlant::ChangeForgotten));
}

#[test]
fn finds_damage_that_nobody_looks_for() {
    finds_in_replicas(|options| options.store.scrub.bytes_per_second = 0);
}

#[test]
fn finds_a_compaction_that_drops_the_last_of_a_key() {
    finds_in_replicas(|options| options.store.plant = Some(StorePlant::LastOfKeyDropped));
}

#[test]
fn finds_a_cleaning_floor_taken_over_the_isr() {
    let plant = |options: &mut ReplicasOptions| options.plant = Some(ReplicationPlant::FloorOverIsr);
    let plants = Plants { replicas: Some(plant), ..Plants::default() };
    finds_with(Scenario { only_compacted: true, plants, ..Scenario::default() });
}

#[test]
fn finds_a_stale_tail_that_is_alive_again() {
    finds(Plants { disk: Some(DiskPlant::AgelessFrames), ..Plants::default() });
}
