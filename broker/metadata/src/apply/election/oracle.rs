//! The previous election code, and the proof that the new code has the same results. In tests, every call of `reconcile`
//! runs both. `ORACLE_STATES` and `ORACLE_HISTORIES` set the size of the proof.

#![allow(clippy::print_stdout, reason = "the proof prints its counts")]

/// Counts a visit of an old branch if the condition holds.
macro_rules! hit {
    ($name:literal, $condition:expr) => {
        crate::apply::election::oracle::count($name, $condition)
    };
}

mod comparison;
mod context;
mod controller;
mod dispute;
mod election;
mod reconcile;
mod recovery_election;

pub(crate) use reconcile::reconcile;

use super::scenario::{Dice, Scenario};
use crate::{
    BrokerSet, ClusterState, Command, DiskCondition, LogEnd, PartitionRecord, ReplicaHealth, ReportedLogEnd,
    Rules,
    apply::context::Change,
    controller::{explain, unclean_election},
    model::eligibility::Eligibility,
    testing::{Cluster, map, partition, set},
};
use cairn_base::{ids::BrokerId, levels::FeatureLevel};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::{
    cell::RefCell,
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
};

thread_local!(static COUNTS: RefCell<BTreeMap<&'static str, u64>> = const { RefCell::new(BTreeMap::new()) });

fn count(name: &'static str, is_hit: bool) {
    COUNTS.with_borrow_mut(|counts| *counts.entry(name).or_default() += u64::from(is_hit));
}

pub(crate) fn assert_same(
    before: &PartitionRecord,
    change: &Change,
    new: &PartitionRecord,
    old: &PartitionRecord,
) {
    count("records compared", true);
    assert!(new == old, "results differ: {before:?}\n{change:?}\nnew {new:?}\nold {old:?}");
}

fn size(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |value| value.parse().unwrap())
}

/// Runs `work`. Returns false if both versions elect the same broker without a replica, which violates I6.
fn survives(seed: u64, work: impl FnOnce()) -> bool {
    let Err(panic) = catch_unwind(AssertUnwindSafe(work)) else { return true };
    let message = panic.downcast_ref::<String>().unwrap();
    assert!(message.starts_with("I6: ISR and ELR are replicas"), "seed {seed}: {message}");
    count("both elect a removed replica", true);
    false
}

fn compare_controller(state: &ClusterState, record: &PartitionRecord) {
    if record.leader.is_none() {
        count("explanations and plans compared", true);
        assert_eq!(explain::explain_no_leader(state, record), controller::explain_no_leader(state, record));
        assert_eq!(unclean_election::best_replica(state, record), controller::best_replica(state, record));
        assert_eq!(
            unclean_election::is_being_compared(state, record),
            controller::is_being_compared(state, record)
        );
    }
}

#[test]
fn generated_states_have_the_same_results() {
    let mut state = Cluster::with_brokers(5).state;
    for seed in 0..size("ORACLE_STATES", 100_000) {
        let mut scenario = Scenario::new(seed);
        #[cfg(feature = "planted-bugs")]
        {
            use crate::MetadataPlant::{EligibleKept, MoveCompletesEarly, RecoveryElectsEarly};
            let plants = [EligibleKept, MoveCompletesEarly, RecoveryElectsEarly];
            scenario.plant = plants.get(usize::try_from(seed % 17).unwrap()).copied();
        }
        if seed % 50 == 0 && scenario.before.leader.is_none() {
            // Cancels the reassignment, which leaves the reports and the candidates of the dropped replicas.
            let changed = &mut scenario.changed;
            changed.replicas = changed.replicas.filter(|broker| !changed.adding.contains(broker));
            changed.target = BrokerSet::default();
            changed.adding = BrokerSet::default();
            changed.removing = BrokerSet::default();
        }
        for (broker, eligibility) in &scenario.eligibility {
            let record = state.brokers.get_mut(broker).unwrap();
            record.fenced = *eligibility == Eligibility::Ineligible;
            record.disk = match eligibility {
                Eligibility::DiskFailed => DiskCondition::Failed,
                Eligibility::LastResort => DiskCondition::Full,
                _ => DiskCondition::Healthy,
            };
        }
        survives(seed, || compare_controller(&state, &scenario.run()));
    }
    let counts = COUNTS.take();
    println!("{counts:#?}");
    let sources = [
        include_str!("oracle/comparison.rs"),
        include_str!("oracle/context.rs"),
        include_str!("oracle/dispute.rs"),
        include_str!("oracle/election.rs"),
        include_str!("oracle/reconcile.rs"),
        include_str!("oracle/recovery_election.rs"),
    ];
    let branches = sources.iter().flat_map(|source| source.split("hit!(").skip(1));
    let names: Vec<_> = branches.map(|rest| rest.split('"').nth(1).unwrap()).collect();
    println!("{} branches", names.len());
    for name in names {
        assert!(counts.get(name).is_some_and(|count| *count > 0), "not reached: {name}");
    }
}

fn random_command(cluster: &mut Cluster, dice: &mut Dice) -> Command {
    let record = cluster.record(1, 0).clone();
    let PartitionRecord { leader_epoch, partition_epoch, .. } = record;
    let partition = partition(1, 0);
    let kind = dice.0.random_range(0..40);
    let any = BrokerId(dice.0.random_range(1..=4));
    let broker = if kind < 7 { record.leader.unwrap_or(any) } else { any };
    let epoch = cluster.epoch(broker.get());
    let broker_epoch = epoch;
    match kind {
        0..4 => {
            let isr = BrokerSet::one(broker).union(&dice.subset(&record.replicas, 0.6));
            let isr = isr.iter().map(|member| (member, cluster.epoch(member.get()))).collect();
            Command::ChangePartition { partition, broker, broker_epoch, leader_epoch, partition_epoch, isr }
        }
        4 => Command::ResignLeadership { partition, broker, broker_epoch, leader_epoch, partition_epoch },
        5..11 => {
            let mut registration = cluster.registration(broker.get());
            registration.level_max = Some(FeatureLevel::LATEST);
            registration.boot_id = Some(dice.pick(&["boot", "other"]).into());
            registration.suspect_logs.extend(dice.chance(0.2).then_some(record.log));
            registration.directories.retain(|_| dice.chance(0.9));
            Command::RegisterBroker(registration)
        }
        11 | 12 => Command::FenceBroker { broker, epoch },
        13..23 => Command::UnfenceBroker { broker, epoch },
        23..32 => {
            let ReportedLogEnd { last_epoch, end, suspect, history, .. } = dice.log(broker);
            let history = history.filter(|_| cluster.state.feature_level >= FeatureLevel(5));
            let ends = vec![LogEnd { partition, leader_epoch, last_epoch, end, suspect, history }];
            Command::ReportLogEnds { broker, epoch, ends }
        }
        32 | 33 => {
            let fitness = dice.pick(&[ReplicaHealth::Fit, ReplicaHealth::Fit, ReplicaHealth::Damaged]);
            Command::ReportFitness { partition, broker, broker_epoch, partition_epoch, fitness }
        }
        34 => Command::DisputeLeaders { broker, epoch, partitions: vec![(partition, leader_epoch)] },
        35 => Command::ReportDisk {
            broker,
            epoch,
            disk: dice.pick(&[DiskCondition::Full, DiskCondition::Failed]),
        },
        36 => Command::ReassignPartition {
            partition,
            partition_epoch,
            replicas: dice.subset(&set(&[1, 2, 3, 4]), 0.7),
        },
        37 => Command::CancelReassignment { partition, partition_epoch },
        38 => Command::ElectUnclean { partition, partition_epoch, replica: broker, accept_data_loss: true },
        _ if dice.chance(0.5) => Command::MoveLeader { partition, partition_epoch, to: Some(broker) },
        _ => Command::AlterTopic {
            topic: partition.topic,
            partitions: None,
            assignment: Vec::new(),
            set: map(&[
                ("min.insync.replicas", dice.pick(&["1", "2", "3"])),
                ("durability", dice.pick(&["fsync", "fsync", "async"])),
            ]),
            reset: Vec::new(),
        },
    }
}

/// Covers the records that real commands produce, in case the generated states omit some.
#[test]
fn command_histories_have_the_same_results() {
    for seed in 0..size("ORACLE_HISTORIES", 100) {
        let mut dice = Dice(ChaCha8Rng::seed_from_u64(seed));
        let mut cluster = Cluster::with_brokers(4);
        cluster.state.feature_level = FeatureLevel(dice.pick(&[1, 2, 3, 4, 5, 5, 6, 6]));
        cluster.create_on(1, &[("min.insync.replicas", dice.pick(&["1", "2", "3"]))], &[1, 2, 3]);
        let rules = dice.pick(&[Rules::First, Rules::Second]);
        for _ in 0..300 {
            let command = random_command(&mut cluster, &mut dice);
            let index = cluster.state.index.next();
            if !survives(seed, || {
                count("commands accepted", cluster.state.apply_with_rules(rules, index, &command).is_ok())
            }) {
                break;
            }
            compare_controller(&cluster.state, cluster.record(1, 0));
        }
    }
    println!("{:#?}", COUNTS.take());
}

/// A defect of both versions: a cancelled reassignment leaves the report of a dropped replica, which then wins.
#[test]
#[should_panic(expected = "I6: ISR and ELR are replicas")]
fn longest_log_elects_a_removed_replica() {
    let mut cluster = Cluster::with_brokers(4);
    cluster.create_on(1, &[("min.insync.replicas", "2")], &[1, 2]);
    let partition = partition(1, 0);
    let partition_epoch = cluster.record(1, 0).partition_epoch;
    cluster
        .apply(Command::ReassignPartition { partition, partition_epoch, replicas: set(&[1, 3, 4]) })
        .unwrap();
    cluster.change_isr(1, &[1, 3]).unwrap();
    [1, 3].into_iter().for_each(|broker| cluster.fence(broker));
    for broker in [1, 3] {
        let suspect_logs = vec![cluster.record(1, 0).log];
        let registration = crate::Registration { suspect_logs, ..cluster.registration(broker) };
        cluster.start(registration);
    }
    for (broker, end) in [(1, 5), (3, 9)] {
        let ends = vec![LogEnd {
            partition,
            leader_epoch: cluster.record(1, 0).leader_epoch,
            last_epoch: cairn_base::ids::LeaderEpoch(0),
            end: cairn_base::ids::Offset(end),
            suspect: false,
            history: None,
        }];
        let epoch = cluster.epoch(broker);
        cluster.apply(Command::ReportLogEnds { broker: BrokerId(broker), epoch, ends }).unwrap();
    }
    let partition_epoch = cluster.record(1, 0).partition_epoch;
    let _ = cluster.apply(Command::CancelReassignment { partition, partition_epoch });
}

/// A defect of both versions: restarted ELR members that complete a reassignment are in sync, but none is elected.
#[test]
fn reassignment_to_restarted_members_leaves_no_leader() {
    let mut cluster = Cluster::with_brokers(3);
    cluster.state.feature_level = FeatureLevel::LATEST;
    cluster.create_on(1, &[("min.insync.replicas", "2")], &[1, 2, 3]);
    cluster.change_isr(1, &[1]).unwrap();
    for broker in [2, 3] {
        let registration =
            crate::Registration { level_max: Some(FeatureLevel::LATEST), ..cluster.registration(broker) };
        cluster.start(registration);
    }
    let partition_epoch = cluster.record(1, 0).partition_epoch;
    let replicas = set(&[2, 3]);
    cluster
        .apply(Command::ReassignPartition { partition: partition(1, 0), partition_epoch, replicas })
        .unwrap();
    cluster.change_isr(1, &[1, 2, 3]).unwrap();
    let record = cluster.record(1, 0);
    assert_eq!((record.leader, &record.isr), (None, &set(&[2, 3])));
}
