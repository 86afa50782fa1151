//! What the controller does next: the cluster's state and who is alive in, commands out. Pure; the same commands may come out
//! again until they are applied, and a command that is out of date by then is refused by its epochs.
//!
//! In this order: one broker that is gone is fenced, alone, because its partitions' next leaders change what follows. Then those
//! that are back may lead again. Only when nobody is missing or in doubt, partitions are moved: home to their preferred leaders, off
//! leaders that cannot write while others in sync can, away from brokers that are being emptied, also where they were only on their
//! way there, and the broker's own topics to as many replicas as new ones get. And moves are ended that nothing else ends.

pub use super::state::feature_level::{plan_level, plan_level_alone};

use super::{
    ClusterState, Command, DiskCondition, Liveness, PartitionRecord, Presence, placement::Places,
    standing::Standing,
};
use crate::{
    clock::Monotonic,
    ids::{BrokerId, TopicPartition},
};
use std::time::Duration;

/// A broker gets its leaderships back once it has been there for so long.
const STEADY: Duration = Duration::from_secs(5);
/// Preferred leaders return within about so many steps, however many partitions there are.
const RETURN_STEPS: usize = 64;
/// Leaders that move in one step at least.
const RETURNS_MIN: usize = 16;
/// Partitions that move between brokers at the same time at most.
const MOVING_MAX: usize = 32;

/// Everything that is to be done now.
pub fn plan(state: &ClusterState, liveness: &Liveness, now: Monotonic) -> Vec<Command> {
    let commands = plan_brokers(state, liveness, now);
    if commands.is_empty() { plan_partitions(state, liveness, now) } else { commands }
}

/// Fences, unfences, and takes over what brokers say of their disks. Costs as much as there are brokers.
pub fn plan_brokers(state: &ClusterState, liveness: &Liveness, now: Monotonic) -> Vec<Command> {
    // Nobody could tell whether a broker alone is there, and nobody could take over.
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
        // Before it knows of its registration it would act on what an earlier life was told.
        if record.fenced && !record.shutting_down && last.applied.get() >= epoch.get() {
            commands.push(Command::UnfenceBroker { broker, epoch });
        }
        if record.disk != last.disk {
            commands.push(Command::ReportDisk { broker, epoch, disk: last.disk });
        }
    }
    commands
}

/// Moves partitions, a few at a time. Costs as much as there are partitions.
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

/// Who should lead in place of a broker that is only to lead where nobody else can. Elections see to that; a new partition had none.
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
    // What only waits costs nobody anything, and may wait for ever: for a leader, for a broker that is gone or has no space, or for
    // one that stays.
    let is_copying = |record: &PartitionRecord| {
        let can_copy = |broker: BrokerId| state.standing(broker) == Standing::Able;
        record.leader.is_some() && !record.adding.is_subset(&record.isr) && record.adding.iter().all(can_copy)
    };
    let moving = partitions(state).filter(|(_, record, _)| is_copying(record)).count();
    partitions(state)
        // Nothing moves that has no leader to copy from.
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

/// A move is ended by the change of the partition that says that all who are wanted are in sync. After an election with a loss none may
/// follow: who was elected is in sync at once, and may be all that is wanted. The same move again ends it then.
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

/// All partitions, and whether they belong to a topic of the broker's own.
fn partitions(state: &ClusterState) -> impl Iterator<Item = (TopicPartition, &PartitionRecord, bool)> {
    state.topics.iter().flat_map(|(id, topic)| {
        topic
            .numbered()
            .map(|(partition, record)| (TopicPartition { topic: *id, partition }, record, topic.internal))
    })
}

#[cfg(test)]
mod tests;
