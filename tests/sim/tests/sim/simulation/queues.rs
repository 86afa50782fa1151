//! Share groups under faults, and one test per planted bug in them.

use super::{env_number, planted::assert_found_as, run};
use cairn_coordinator::{CoordinatorBug, GroupOptions, Planted};
use cairn_replication::{ReplicasOptions, ReplicationPlant};
use cairn_service::ServiceBug;
use cairn_sim::simulator::{LastingFault, Plants, QueueCounts, QueueFault, Scenario, simulate};
use cairn_storage::options::StoreBug;

fn queues() -> Scenario {
    Scenario { transactions: true, queues: true, ..Scenario::default() }
}

fn cut_off() -> Scenario {
    Scenario { stale_resolvers: true, ..queues() }
}

fn stalled() -> Scenario {
    Scenario { stalled_metadata: true, ..queues() }
}

fn new_queues() -> Scenario {
    Scenario { queue_starts: true, ..queues() }
}

fn frozen_coordinator() -> Scenario {
    Scenario { queue_fault: Some(QueueFault::FrozenCoordinator), ..queues() }
}

fn store_outage() -> Scenario {
    Scenario { queue_fault: Some(QueueFault::StoreOutage), tiering: true, ..queues() }
}

/// Runs `seeds` seeds, and then more until they have reached every case that `wanted` counts.
fn run_reaching<const N: usize>(scenario: Scenario, seeds: u64, wanted: fn(QueueCounts) -> [u64; N]) {
    let mut reached = wanted(run(scenario, seeds).queues);
    let mut further = seeds + 1..=crate::search::SEEDS_MAX;
    while reached.contains(&0) && env_number("SIMULATION_SEED").is_none() {
        let seed = further.next().unwrap_or_else(|| panic!("a case is missing: {reached:?}"));
        let report = simulate(seed, &scenario).unwrap_or_else(|failure| panic!("{failure}"));
        reached.iter_mut().zip(wanted(report.queues)).for_each(|(sum, count)| *sum += count);
    }
}

#[test]
fn queues_keep_their_invariants() {
    run_reaching(queues(), 8, |counts| {
        let QueueCounts { expired, delays_resumed, dead_letters, archiving_resumed, .. } = counts;
        let QueueCounts { aborted, compacted, lost, resets, fenced_writes, .. } = counts;
        [
            expired,
            delays_resumed,
            dead_letters,
            archiving_resumed,
            aborted,
            compacted,
            lost,
            resets,
            fenced_writes,
            counts.dead_jobs_resumed,
            counts.redriven,
            counts.discarded,
        ]
    });
}

#[test]
fn queues_keep_their_invariants_while_a_broker_is_cut_off() {
    run_reaching(cut_off(), 3, |counts| [counts.unproved, counts.dead_letters]);
}

#[test]
fn queues_keep_their_invariants_while_disks_stay_full() {
    run_reaching(Scenario { full_disks: true, ..queues() }, 3, |counts| [counts.lost, counts.dead_letters]);
}

#[test]
fn queues_keep_their_invariants_while_a_leader_applies_no_metadata() {
    run_reaching(stalled(), 3, |counts| [counts.fenced_writes, counts.resets]);
}

#[test]
fn queues_keep_their_invariants_while_a_link_stays_cut() {
    run(Scenario { lasting_fault: Some(LastingFault::CutLink), ..queues() }, 4);
}

#[test]
fn queue_of_another_leader_continues_while_the_coordinator_is_frozen() {
    run(frozen_coordinator(), 2);
}

#[test]
fn queues_deliver_local_records_while_the_store_is_down() {
    run(store_outage(), 2);
}

#[test]
fn new_queues_start_where_their_settings_say() {
    run_reaching(new_queues(), 3, |counts| [counts.starts, counts.added_partitions]);
}

#[test]
fn one_event_may_commit_an_abort_and_the_state_that_skips_its_record() {
    simulate(125_787, &new_queues()).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in 1..=5 {
        let run = || simulate(seed, &queues()).unwrap_or_else(|failure| panic!("{failure}"));
        assert_eq!(run(), run(), "seed {seed}");
    }
}

fn assert_found(scenario: Scenario, plants: Plants, finding: &str) {
    assert_found_as(Scenario { plants, ..scenario }, finding);
}

fn assert_coordinator_bug_found(plant: fn(&mut GroupOptions), finding: &str) {
    assert_found(queues(), Plants { coordinators: Some(plant), ..Plants::default() }, finding);
}

#[test]
fn finds_an_accept_confirmed_before_it_is_durable() {
    assert_coordinator_bug_found(
        |options| options.planted = Planted::new(Some(CoordinatorBug::AcceptBeforeDurable)),
        "is confirmed before it is durable",
    );
}

#[test]
fn finds_a_write_with_a_stale_token() {
    assert_coordinator_bug_found(
        |options| options.planted = Planted::new(Some(CoordinatorBug::StaleTokenAccepted)),
        "Q4: the stored state",
    );
}

#[test]
fn finds_a_start_offset_that_passes_a_delayed_record() {
    assert_coordinator_bug_found(
        |options| options.planted = Planted::new(Some(CoordinatorBug::StartPassesDelayed)),
        "is finished without a reason",
    );
}

#[test]
fn finds_a_record_archived_before_its_dead_letter() {
    assert_coordinator_bug_found(
        |options| options.planted = Planted::new(Some(CoordinatorBug::ArchiveBeforeDeadLetter)),
        "is archived before its dead letter is durable",
    );
}

#[test]
fn finds_an_old_timer_that_releases_a_new_lock() {
    assert_coordinator_bug_found(
        |options| options.planted = Planted::new(Some(CoordinatorBug::OldTimerReleasesLock)),
        "Q1",
    );
}

#[test]
fn finds_a_last_attempt_that_is_not_alone() {
    assert_coordinator_bug_found(
        |options| options.planted = Planted::new(Some(CoordinatorBug::RedeliveriesNotNarrowed)),
        "Q7",
    );
}

#[test]
fn finds_a_lock_on_an_offset_that_compaction_has_removed() {
    assert_coordinator_bug_found(
        |options| options.planted = Planted::new(Some(CoordinatorBug::RemovedOffsetsLocked)),
        "is acquired, but the batches do not hold",
    );
}

#[test]
fn finds_a_deposed_leader_that_delivers_an_accepted_record() {
    let plant = |options: &mut ReplicasOptions| options.plant = Some(ReplicationPlant::LeadershipNotProved);
    let plants = Plants { replicas: Some(plant), ..Plants::default() };
    assert_found(cut_off(), plants, "is delivered after its accept or reject was confirmed");
}

#[test]
fn finds_an_aborted_record_that_is_delivered() {
    let plant =
        |options: &mut ReplicasOptions| options.store.planted_bug = Some(StoreBug::AbortedNotCheckpointed);
    assert_found(queues(), Plants { replicas: Some(plant), ..Plants::default() }, "Q5");
}

fn in_service(bug: ServiceBug) -> Plants {
    Plants { service: cairn_service::Planted::new(bug), ..Plants::default() }
}

#[test]
fn finds_a_deposed_leader_that_lowers_the_stored_end() {
    assert_found(stalled(), in_service(ServiceBug::ClampWithoutProof), "Q4: the stored state falls");
}

#[test]
fn finds_dead_letters_that_did_not_fit_into_their_batch() {
    assert_found(
        queues(),
        in_service(ServiceBug::AllLettersCounted),
        "is archived before its dead letter is durable",
    );
}

#[test]
fn finds_a_start_by_stale_settings() {
    assert_found(new_queues(), in_service(ServiceBug::StartByStaleSettings), "is older than its join");
}

#[test]
fn finds_a_join_before_the_start_is_stored() {
    assert_found(new_queues(), in_service(ServiceBug::JoinBeforeStart), "which was sent after its join");
}

#[test]
fn finds_an_added_partition_that_starts_at_its_end() {
    assert_found(
        new_queues(),
        in_service(ServiceBug::AddedPartitionStartsAtEnd),
        "starts the added partition",
    );
}

#[test]
fn finds_an_open_that_needs_the_store() {
    assert_found(store_outage(), in_service(ServiceBug::StartSearchedOnEveryOpen), "Q10");
}

#[test]
fn finds_a_tiered_redelivery_that_blocks_local_records() {
    assert_found(store_outage(), in_service(ServiceBug::TieredRedeliveryNotPostponed), "Q10");
}

#[test]
fn finds_a_session_that_serves_only_one_connection() {
    assert_found(frozen_coordinator(), in_service(ServiceBug::SessionBoundToConnection), "Q9");
}

fn all_partitions_assigned() -> Plants {
    let plant = |options: &mut GroupOptions| {
        options.planted = Planted::new(Some(CoordinatorBug::AllPartitionsAssigned))
    };
    Plants { coordinators: Some(plant), ..Plants::default() }
}

#[test]
fn finds_kafka_workers_that_get_all_partitions() {
    assert_found(new_queues(), all_partitions_assigned(), "Q8");
}

#[test]
fn finds_a_frozen_coordinator_that_stalls_all_workers() {
    assert_found(frozen_coordinator(), all_partitions_assigned(), "Q10");
}
