//! The controller's planner: computes commands from the cluster state and broker liveness. Pure. It may return the same
//! commands until they are applied; epoch checks reject those that are stale by then.
//!
//! Order of work: first fence one dead broker, on its own, because the resulting elections affect later decisions. Then
//! unfence brokers that have returned, and then replace leaders that their followers cannot reach.
//!
//! Make other changes only while no broker is missing or suspect: hold the unclean
//! elections that topics allow, restore preferred leaders, move leadership from leaders that are a last resort
//! to better in-sync replicas, move replicas (including pending ones) off draining and dead brokers, and grow internal
//! topics to the default replication factor. Finally, complete reassignments that nothing else would complete.

pub use super::feature_level::{LevelHolders, plan_level, plan_level_alone};
pub use super::rebuild::dead_brokers;

use super::{reachability::plan_handover, rebuild::plan_rebuilds, unclean_election::plan_unclean_elections};
use crate::{
    ClusterState, Command, Liveness, PartitionRecord, SessionStatus,
    apply::placement::ReplicaPlacer,
    model::{eligibility::Eligibility, plant::is_planted},
};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerId, TopicPartition},
};

/// The maximum number of unreachable leaders that one step replaces. The next step follows at once.
const HANDOVERS_MAX: usize = 256;
/// Preferred leaders are restored within about this many steps, regardless of the partition count.
const PREFERRED_ELECTION_STEPS: usize = 64;
/// The lower bound of the limit on leader moves per step.
const LEADER_MOVES_MIN: usize = 16;
/// The maximum number of partitions that copy data for a reassignment at the same time.
const REASSIGNMENTS_MAX: usize = 32;

/// Returns all commands that are due.
pub fn plan(state: &ClusterState, liveness: &Liveness, now: Monotonic) -> Vec<Command> {
    let commands = plan_brokers(state, liveness, now);
    if commands.is_empty() { plan_partitions(state, liveness, now) } else { commands }
}

/// Plans fencing, unfencing and disk condition updates, or else replaces unreachable leaders. Linear in the number of
/// brokers, and in the number of partitions while a link is down.
pub fn plan_brokers(state: &ClusterState, liveness: &Liveness, now: Monotonic) -> Vec<Command> {
    // A single broker has no peer to detect its failure or to take over.
    if state.brokers.len() < 2 {
        return Vec::new();
    }
    let status = |epoch, broker| liveness.status(broker, epoch, now);
    let expired = state
        .brokers
        .iter()
        .find(|(broker, record)| !record.fenced && status(record.epoch, **broker) == SessionStatus::Expired);
    if let Some((broker, record)) = expired {
        return vec![Command::FenceBroker { broker: *broker, epoch: record.epoch }];
    }
    let mut commands = Vec::new();
    for (broker, record) in &state.brokers {
        let broker = *broker;
        let epoch = record.epoch;
        let Some(last) = liveness.last_heartbeat(broker, epoch) else { continue };
        if status(epoch, broker) != SessionStatus::Alive {
            continue;
        }
        // Until the broker has applied its registration, it would act on the roles of its previous incarnation.
        if record.fenced && !record.shutting_down && last.applied.get() >= epoch.get() {
            commands.push(Command::UnfenceBroker { broker, epoch });
        }
        if record.disk != last.disk {
            commands.push(Command::ReportDisk { broker, epoch, disk: last.disk });
        }
    }
    if commands.is_empty() && liveness.reachability.has_outage(state) {
        let handovers =
            partitions(state).filter_map(|(id, record, _)| plan_handover(state, liveness, id, record, now));
        commands.extend(handovers.take(HANDOVERS_MAX));
    }
    commands
}

/// Plans unclean elections, leader moves and reassignments, a few at a time. Linear in the number of partitions.
pub fn plan_partitions(state: &ClusterState, liveness: &Liveness, now: Monotonic) -> Vec<Command> {
    let is_stable = state.brokers.iter().all(|(broker, record)| {
        record.fenced
            || record.shutting_down
            || liveness.status(*broker, record.epoch, now) == SessionStatus::Alive
    });
    if state.brokers.len() < 2 || !is_stable {
        return Vec::new();
    }
    let mut commands = plan_unclean_elections(state, liveness, now);
    commands.extend(plan_leader_moves(state, liveness, now));
    commands.extend(plan_reassignments(state, liveness, now));
    commands.extend(complete_reassignments(state));
    commands
}

fn plan_leader_moves(state: &ClusterState, liveness: &Liveness, now: Monotonic) -> Vec<Command> {
    let can_elect_preferred = |record: &PartitionRecord| {
        let Some(preferred) = record.replicas.iter().next() else { return false };
        let broker = state.broker(preferred).filter(|_| record.isr.contains(preferred));
        record.leader.is_some_and(|leader| leader != preferred)
            && !record.unfit.contains(preferred)
            && liveness.slow_brokers.may_regain_leadership(preferred, now)
            && (liveness.reachability.is_reliable(preferred, record, now)
                || is_planted!(state, UnreachableLeaderPreferred))
            && broker.is_some_and(|broker| {
                let connected_for = liveness.connected_for(preferred, broker.epoch, now);
                state.eligibility(preferred) == Eligibility::Eligible
                    && connected_for >= liveness.preferred_leader_delay()
            })
    };
    let limit = (state.partition_count / PREFERRED_ELECTION_STEPS).max(LEADER_MOVES_MIN);
    let moves = partitions(state).filter_map(|(partition, record, _)| {
        let to = if can_elect_preferred(record) {
            None
        } else {
            Some(better_leader(state, liveness, record, now)?)
        };
        Some(Command::MoveLeader { partition, partition_epoch: record.partition_epoch, to })
    });
    moves.take(limit).collect()
}

/// Returns a fully eligible replacement for a last-resort leader.
/// Elections already avoid a last resort, but a new partition has had no election.
fn better_leader(
    state: &ClusterState,
    liveness: &Liveness,
    record: &PartitionRecord,
    now: Monotonic,
) -> Option<BrokerId> {
    record.leader.filter(|leader| state.eligibility(*leader) != Eligibility::Eligible)?;
    record.replicas.iter().find(|broker| {
        record.isr.contains(*broker)
            && state.eligibility(*broker) == Eligibility::Eligible
            && liveness.reachability.is_reliable(*broker, record, now)
    })
}

fn plan_reassignments(state: &ClusterState, liveness: &Liveness, now: Monotonic) -> Vec<Command> {
    let placer = ReplicaPlacer::for_reassignment(state);
    let factor = usize::try_from(state.capped_default_factor(&placer)).unwrap_or(usize::MAX);
    let is_draining = |record: &PartitionRecord| {
        record
            .target_replicas()
            .iter()
            .any(|broker| state.broker(broker).is_some_and(|broker| broker.retiring))
    };
    let needs_more_replicas = |record: &PartitionRecord, internal: bool| {
        // A new replica could not copy past a corrupt leader's damage, so its reassignment would never end.
        let can_be_copied = record.leader.is_none_or(|leader| !record.trust(leader).is_corrupt);
        internal && record.target.is_empty() && record.replicas.len() < factor && can_be_copied
    };
    // A blocked reassignment costs nothing and does not count towards the limit. It may wait indefinitely for a leader,
    // for a new replica's broker that is down or full, or for a replica that stays.
    let is_copying = |record: &PartitionRecord| {
        let can_copy = |broker: BrokerId| state.accepts_copies(broker);
        record.leader.is_some() && !record.adding.is_subset(&record.isr) && record.adding.iter().all(can_copy)
    };
    let copying = partitions(state).filter(|(_, record, _)| is_copying(record)).count();
    let limit = REASSIGNMENTS_MAX.saturating_sub(copying);
    let dead = dead_brokers(state, liveness, now);
    if !dead.is_empty() {
        // Lost redundancy comes first. A step plans only one kind, so that no partition gets two commands.
        let all: Vec<_> = partitions(state).map(|(partition, record, _)| (partition, record)).collect();
        let rebuilds = plan_rebuilds(state, liveness, &dead, &all, limit);
        if !rebuilds.is_empty() {
            return rebuilds;
        }
    }
    partitions(state)
        // A partition without a leader has no source to copy from.
        .filter(|(_, record, _)| record.leader.is_some())
        .filter(|(_, record, internal)| is_draining(record) || needs_more_replicas(record, *internal))
        .filter_map(|(partition, record, internal)| {
            let current = record.target_replicas();
            let replica_count = if needs_more_replicas(record, internal) { factor } else { current.len() };
            let replicas = placer.keep_and_fill(current, replica_count, record.log.get())?;
            let partition_epoch = record.partition_epoch;
            Some(Command::ReassignPartition { partition, partition_epoch, replicas })
        })
        .take(limit)
        .collect()
}

/// Completes reassignments whose target replicas are all in sync. Normally an ISR change does that, but after an
/// unclean election none may follow: the elected replica is in sync at once and may be the whole target. Repeating the
/// reassignment then completes it.
fn complete_reassignments(state: &ClusterState) -> Vec<Command> {
    let can_stay = |record: &PartitionRecord, broker: BrokerId| {
        let is_fit = !record.unfit.contains(broker) && state.eligibility(broker) >= Eligibility::LastResort;
        is_fit && record.isr.contains(broker)
    };
    let is_done = |record: &PartitionRecord| {
        !record.target.is_empty() && record.target.iter().all(|broker| can_stay(record, broker))
    };
    let done = partitions(state).filter(|(_, record, _)| is_done(record));
    done.map(|(partition, record, _)| Command::ReassignPartition {
        partition,
        partition_epoch: record.partition_epoch,
        replicas: record.target.clone(),
    })
    .collect()
}

/// Iterates over all partitions, with a flag for those of internal topics.
fn partitions(state: &ClusterState) -> impl Iterator<Item = (TopicPartition, &PartitionRecord, bool)> {
    state.topics.iter().flat_map(|(id, topic)| {
        topic
            .numbered()
            .map(|(partition, record)| (TopicPartition { topic: *id, partition }, record, topic.internal))
    })
}

#[cfg(test)]
mod recovery_tests;
#[cfg(test)]
mod tests;
