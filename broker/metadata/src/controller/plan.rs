//! The controller's planner: computes commands from the cluster state and broker liveness. Pure. It may return the same
//! commands until they are applied; epoch checks reject those that are stale by then.
//!
//! Order of work: first fence one dead broker, on its own, because the resulting elections affect later decisions. Then
//! unfence brokers that have returned. Change partitions only while no broker is missing or suspect: restore preferred
//! leaders, move leadership from leaders that cannot write to in-sync replicas that can, move replicas (including
//! pending ones) off draining brokers, and grow internal topics to the default replication factor. Finally, complete
//! reassignments that nothing else would complete.

pub use crate::apply::state::feature_level::{plan_level, plan_level_alone};

use crate::{
    ClusterState, Command, DiskCondition, Liveness, PartitionRecord, Presence, apply::placement::Places,
    model::eligibility::Standing,
};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerId, TopicPartition},
};
use std::time::Duration;

/// How long a broker must stay connected before it regains its preferred leaderships.
const STEADY: Duration = Duration::from_secs(5);
/// Preferred leaders are restored within about this many steps, regardless of the partition count.
const RETURN_STEPS: usize = 64;
/// The lower bound of the limit on leader moves per step.
const RETURNS_MIN: usize = 16;
/// The maximum number of partitions that copy data for a reassignment at the same time.
const MOVING_MAX: usize = 32;

/// Returns all commands that are due.
pub fn plan(state: &ClusterState, liveness: &Liveness, now: Monotonic) -> Vec<Command> {
    let commands = plan_brokers(state, liveness, now);
    if commands.is_empty() { plan_partitions(state, liveness, now) } else { commands }
}

/// Plans fencing, unfencing and disk condition updates. Linear in the number of brokers.
pub fn plan_brokers(state: &ClusterState, liveness: &Liveness, now: Monotonic) -> Vec<Command> {
    // A single broker has no peer to detect its failure or to take over.
    if state.brokers.len() < 2 {
        return Vec::new();
    }
    let presence = |epoch, broker| liveness.presence(broker, epoch, now);
    let gone = state
        .brokers
        .iter()
        .find(|(broker, record)| !record.fenced && presence(record.epoch, **broker) == Presence::Gone);
    if let Some((broker, record)) = gone {
        return vec![Command::FenceBroker { broker: *broker, epoch: record.epoch }];
    }
    let mut commands = Vec::new();
    for (broker, record) in &state.brokers {
        let (broker, epoch) = (*broker, record.epoch);
        let Some(last) = liveness.last_heartbeat(broker, epoch) else { continue };
        if presence(epoch, broker) != Presence::Here {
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
    commands
}

/// Plans leader moves and reassignments, a few at a time. Linear in the number of partitions.
pub fn plan_partitions(state: &ClusterState, liveness: &Liveness, now: Monotonic) -> Vec<Command> {
    let is_calm = state.brokers.iter().all(|(broker, record)| {
        record.fenced
            || record.shutting_down
            || liveness.presence(*broker, record.epoch, now) == Presence::Here
    });
    if state.brokers.len() < 2 || !is_calm {
        return Vec::new();
    }
    let mut commands = move_leaders(state, liveness, now);
    commands.extend(move_replicas(state));
    commands.extend(end_moves(state));
    commands
}

fn move_leaders(state: &ClusterState, liveness: &Liveness, now: Monotonic) -> Vec<Command> {
    let is_steady = |partition: TopicPartition, record: &PartitionRecord| {
        let Some(preferred) = record.replicas.iter().next() else { return false };
        let broker = state.broker(preferred).filter(|_| record.isr.contains(preferred));
        record.leader.is_some_and(|leader| leader != preferred)
            && !record.unfit.contains(preferred)
            && broker.is_some_and(|broker| {
                let is_able = broker.is_live() && broker.disk == DiskCondition::Healthy && !broker.retiring;
                let steady_for = liveness.steady_for(preferred, broker.epoch, now);
                is_able
                    && steady_for >= STEADY
                    && !liveness.returns.was_in_vain(
                        partition,
                        record.leader_epoch,
                        (preferred, steady_for),
                        now,
                    )
            })
    };
    let at_once = (state.partition_count / RETURN_STEPS).max(RETURNS_MIN);
    let wanted = partitions(state).filter_map(|(partition, record, _)| {
        let to = if is_steady(partition, record) { None } else { Some(fitter_leader(state, record)?) };
        Some(Command::MoveLeader { partition, partition_epoch: record.partition_epoch, to })
    });
    wanted.take(at_once).collect()
}

/// Returns a fully eligible replacement for a last-resort leader. Elections already prefer one, but a new partition has
/// had no election.
fn fitter_leader(state: &ClusterState, record: &PartitionRecord) -> Option<BrokerId> {
    let is_able = |broker: BrokerId| state.standing(broker) == Standing::Able;
    let is_fitter = |broker: &BrokerId| record.isr.contains(*broker) && is_able(*broker);
    let reluctant = record.leader.filter(|leader| !is_able(*leader));
    reluctant.and_then(|_| record.replicas.iter().find(is_fitter))
}

fn move_replicas(state: &ClusterState) -> Vec<Command> {
    let places = Places::for_copies(state);
    let factor = usize::try_from(state.default_replicas(&places)).unwrap_or(usize::MAX);
    let is_retiring = |record: &PartitionRecord| {
        record.destination().iter().any(|broker| state.broker(broker).is_some_and(|broker| broker.retiring))
    };
    let is_thin = |record: &PartitionRecord, internal: bool| {
        internal && record.target.is_empty() && record.replicas.len() < factor
    };
    // A blocked reassignment costs nothing and does not count towards the limit. It may wait indefinitely for a leader,
    // for a new replica's broker that is down or full, or for a replica that stays.
    let is_copying = |record: &PartitionRecord| {
        let can_copy = |broker: BrokerId| state.standing(broker) == Standing::Able;
        record.leader.is_some() && !record.adding.is_subset(&record.isr) && record.adding.iter().all(can_copy)
    };
    let moving = partitions(state).filter(|(_, record, _)| is_copying(record)).count();
    partitions(state)
        // A partition without a leader has no source to copy from.
        .filter(|(_, record, _)| record.leader.is_some())
        .filter(|(_, record, internal)| is_retiring(record) || is_thin(record, *internal))
        .filter_map(|(partition, record, internal)| {
            let present = record.destination();
            let wanted = if is_thin(record, internal) { factor } else { present.len() };
            let replicas = places.keep_and_fill(present, wanted, record.log.get())?;
            let partition_epoch = record.partition_epoch;
            Some(Command::ReassignPartition { partition, partition_epoch, replicas })
        })
        .take(MOVING_MAX.saturating_sub(moving))
        .collect()
}

/// Completes reassignments whose target replicas are all in sync. Normally an ISR change does that, but after an
/// unclean election none may follow: the elected replica is in sync at once and may be the whole target. Repeating the
/// reassignment then completes it.
fn end_moves(state: &ClusterState) -> Vec<Command> {
    let can_stay = |record: &PartitionRecord, broker: BrokerId| {
        let is_fit = !record.unfit.contains(broker) && state.standing(broker) >= Standing::Reluctant;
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
mod tests;
