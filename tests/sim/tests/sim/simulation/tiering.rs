//! Tiered storage on a faulty store, combined with the other scenarios, and its planted bugs.

use super::{env_number, planted::assert_found_as, run};
use cairn_metadata::{ClusterState, MetadataPlant};
use cairn_replication::{ReplicasOptions, ReplicationPlant};
use cairn_sim::simulator::{AfterRebuild, FaultProfile, Path, Plants, Scenario, simulate};
use cairn_tier::{TierOptions, TierPlant};
use std::time::Duration;

/// The seeds after which a path counts as not taken.
const SEEDS_MAX: u64 = 200;

fn tiering() -> Scenario {
    Scenario { tiering: true, ..Scenario::default() }
}

fn transactions() -> Scenario {
    Scenario { transactions: true, ..tiering() }
}

fn recovery() -> Scenario {
    Scenario { after_rebuild: Some(AfterRebuild::QuorumRecovery), ..tiering() }
}

/// Runs `seeds` seeds, and then more until each of `paths` has been taken.
fn run_through(scenario: Scenario, seeds: u64, paths: &[Path]) {
    let mut report = run(scenario, seeds);
    let mut further = seeds + 1..SEEDS_MAX;
    let mut missing = [paths, &[Path::Deletion]].concat();
    loop {
        missing.retain(|path| report.tiering.count(*path) == 0);
        if missing.is_empty() || env_number("SIMULATION_SEED").is_some() {
            return;
        }
        let seed = further.next().unwrap_or_else(|| panic!("no seed takes {missing:?}"));
        report = simulate(seed, &scenario).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

#[test]
fn random_faults_break_no_invariant() {
    let uploads = [Path::Commit, Path::Page, Path::DeposedCommit, Path::Reassignment];
    let deletions = [Path::DeleteRecords, Path::Retention, Path::PointerDropped];
    let reads = [Path::RemoteRead, Path::RemoteReadError, Path::RemoteLookup, Path::CorruptResponse];
    let store = [Path::LatePut, Path::LateDelete, Path::WriteAfterCrash, Path::AppendsDuringOutage];
    run_through(tiering(), 8, &[&uploads[..], &deletions, &reads, &store].concat());
}

#[test]
fn failing_disks_break_no_invariant() {
    run_through(Scenario { faults: FaultProfile::Disks, ..tiering() }, 3, &[Path::RemoteRead]);
}

#[test]
fn backups_of_compacted_topics_revive_no_key() {
    run_through(Scenario { only_compacted: true, ..tiering() }, 3, &[Path::Backup, Path::BackupRewrite]);
}

#[test]
fn remote_reads_hide_aborted_transactions() {
    run_through(transactions(), 16, &[Path::RemoteAbort, Path::SplitAbort, Path::Backup]);
}

#[test]
fn cut_off_leaders_break_no_invariant() {
    run_through(Scenario { stale_resolvers: true, ..transactions() }, 3, &[Path::RemoteRead]);
}

#[test]
fn full_disks_free_uploaded_segments() {
    run_through(Scenario { full_disks: true, ..transactions() }, 3, &[Path::SpaceFreed, Path::DeleteRecords]);
}

#[test]
fn turning_tiering_off_keeps_each_log_start() {
    let paths = [Path::TurnedOffUnaligned, Path::PointerDropped];
    run_through(Scenario { tiering_switches: true, ..tiering() }, 3, &paths);
}

#[test]
fn finds_an_electable_follower_that_lacks_the_oldest_records() {
    let plant = |state: &mut ClusterState| state.plant = Some(MetadataPlant::StartsNotCompared);
    let plants = Plants { metadata: Some(plant), ..Plants::default() };
    let scenario = Scenario { tiering_switches: true, plants, ..tiering() };
    assert_found_as(scenario, "R7 kept start");
}

#[test]
fn missing_directories_lose_no_record() {
    run_through(Scenario { several_directories: true, ..tiering() }, 3, &[Path::RemoteRead]);
}

#[test]
fn unclean_elections_keep_the_tiered_prefix() {
    run_through(
        Scenario { unclean_election: true, ..tiering() },
        3,
        &[Path::Reset, Path::DeposedUpload, Path::RemoteRead],
    );
}

#[test]
fn unclean_elections_keep_the_records_of_a_backup() {
    run_through(Scenario { unclean_election: true, only_compacted: true, ..tiering() }, 3, &[Path::Reset]);
}

#[test]
fn finds_a_leader_that_ignores_its_backup() {
    let plants = in_replicas(|options| options.plant = Some(ReplicationPlant::BackupIgnored));
    let scenario = Scenario { unclean_election: true, only_compacted: true, plants, ..tiering() };
    let failure = (1..SEEDS_MAX).find_map(|seed| simulate(seed, &scenario).err()).expect("a seed that fails");
    assert!(failure.finding.contains("leads and ends at"), "{failure}");
}

#[test]
fn adoption_after_a_quorum_recovery_loses_no_record() {
    run_through(recovery(), 4, &[Path::Adoption, Path::Reassignment, Path::RemoteRead]);
}

#[test]
fn sole_survivor_regains_the_tiered_records() {
    run_through(
        Scenario { unclean_election: true, ..recovery() },
        3,
        &[Path::Adoption, Path::Reset, Path::RemoteRead],
    );
}

#[test]
fn copies_and_returning_sources_change_nothing() {
    run_through(Scenario { copies: true, ..tiering() }, 4, &[Path::CopyDeposed, Path::SourceReturned]);
    run_through(Scenario { copies: true, ..recovery() }, 1, &[Path::CopyDeposed, Path::SourceReturned]);
}

#[test]
fn finds_a_second_owner() {
    let without_watch = in_tier(|options| options.plant = Some(TierPlant::ClaimWithoutWatch));
    let without_fence = in_tier(|options| options.plant = Some(TierPlant::FenceIgnored));
    let correct = Scenario { copies: true, ..tiering() };
    for (plants, finding) in [(without_watch, "R8: a copy"), (without_fence, "R8: an adopted source")] {
        let found = assert_found_as(Scenario { plants, ..correct }, finding);
        assert!(found.finding.contains("it changes"), "{found}");
    }
}

#[test]
fn lost_objects_are_uploaded_again_or_reported() {
    let paths = [Path::LossRepaired, Path::LossReported, Path::OfferUsed, Path::BucketGone];
    run_through(Scenario { lossy_store: true, ..tiering() }, 3, &paths);
}

/// In this seed, a former leader returns with a log that diverges before its leader's local start.
#[test]
fn diverged_follower_keeps_records_that_the_store_has_lost() {
    let scenario = Scenario { lossy_store: true, ..tiering() };
    simulate(200_712, &scenario).unwrap_or_else(|failure| panic!("{failure}"));
}

/// In this seed, a follower returns to a new leader with a higher local start, while the store is down.
#[test]
fn lagging_follower_joins_the_isr_once_the_store_returns() {
    simulate(200_473, &tiering()).unwrap_or_else(|failure| panic!("{failure}"));
}

/// In this seed, a follower has corrupt records that its leader has freed, while the store is down.
#[test]
fn corrupt_follower_joins_the_isr_once_the_store_returns() {
    let scenario = Scenario { tiering_switches: true, ..tiering() };
    simulate(41, &scenario).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn finds_a_local_deletion_without_a_proof() {
    let plants = in_replicas(|options| options.plant = Some(ReplicationPlant::DeletionWithoutProof));
    assert_found_as(Scenario { lossy_store: true, plants, ..tiering() }, "R9");
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for (seed, scenario) in [(1, tiering()), (2, tiering()), (3, transactions()), (4, recovery())] {
        let run = || simulate(seed, &scenario).unwrap_or_else(|failure| panic!("{failure}"));
        assert_eq!(run(), run(), "seed {seed}");
    }
}

fn assert_found(plants: Plants, finding: &str) {
    assert_found_as(Scenario { plants, ..tiering() }, finding);
}

fn in_tier(plant: fn(&mut TierOptions)) -> Plants {
    Plants { tier: Some(plant), ..Plants::default() }
}

fn in_replicas(plant: fn(&mut ReplicasOptions)) -> Plants {
    Plants { replicas: Some(plant), ..Plants::default() }
}

#[test]
fn finds_a_local_deletion_before_the_commit() {
    let plants = in_replicas(|options| options.plant = Some(ReplicationPlant::LocalDeletionBeforeCommit));
    assert_found(plants, "R1 local start");
}

#[test]
fn finds_an_upload_above_the_high_watermark() {
    let plants = in_replicas(|options| options.plant = Some(ReplicationPlant::UploadAboveHighWatermark));
    assert_found(plants, "above the high watermark");
}

#[test]
fn finds_a_commit_without_the_epoch_check() {
    let plant = |state: &mut ClusterState| state.plant = Some(MetadataPlant::TierEpochUnchecked);
    assert_found(Plants { metadata: Some(plant), ..Plants::default() }, "R3: its proposer is not");
}

#[test]
fn finds_a_remote_deletion_before_the_commit() {
    let plants = in_tier(|options| options.plant = Some(TierPlant::DeletionBeforeCommit));
    assert_found(plants, "which the committed manifest uses");
}

#[test]
fn finds_a_sweep_without_the_name_rule() {
    let plants = in_tier(|options| options.plant = Some(TierPlant::SweepWithoutNameRule));
    assert_found(plants, "which does not exist");
}

#[test]
fn finds_garbage_that_no_sweep_removes() {
    assert_found(
        in_tier(|options| options.sweep_interval = Duration::from_secs(3_600)),
        "R4: the unused object",
    );
}

#[test]
fn finds_a_cache_above_its_budget() {
    assert_found(in_tier(|options| options.read.cache_bytes *= 2), "R5: a cache");
}

#[test]
fn finds_records_that_are_never_uploaded() {
    assert_found(in_tier(|options| options.upload_interval = Duration::from_secs(3_600)), "R6: the uploads");
}
