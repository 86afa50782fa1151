//! Runs the real scheduler and planner of the balancer on the quorum leader. The broker's balancer task and its measurements are
//! modelled: all disks and all partitions have the same size, and there is no traffic.

use super::records;
use crate::simulator::{
    proposals::Purpose,
    world::{World, partitions_of},
};
use anyhow::{Result, ensure};
use cairn_balancer::{Action, Broker, BrokerState, Cluster, Disk, Load, Mode, Move, Partition, Scheduler};
use cairn_base::ids::BrokerId;
use cairn_metadata::{BrokerRecord, BrokerSet, ClusterState, Command, DiskCondition, PartitionRecord};

/// The scheduler of one term.
#[derive(Default)]
pub(super) struct Balancer {
    term: u64,
    scheduler: Scheduler,
}

impl World {
    /// Runs one step of the balancer. During the random faults, a new rebalance starts as soon as one ends.
    pub(in crate::simulator) fn step_balancer(&mut self) {
        let restarts = !self.is_scripted() && !self.nemesis.is_over();
        let (Some(script), env) = (&mut self.script, &mut self.env) else { return };
        let machine = env.quorum.leader.and_then(|leader| self.machines.get_mut(&leader));
        let running = machine.filter(|machine| machine.paused_until <= env.now());
        let Some(process) = running.and_then(|machine| machine.process.as_mut()) else { return };
        let term = env.quorum.term;
        let image = &*process.image;
        if script.balancer.term != term {
            script.balancer = Balancer { term, scheduler: Scheduler::default() };
        }
        let commands = match image.balancer.rebalance.map(|rebalance| rebalance.since) {
            Some(since) => {
                match script.balancer.scheduler.step(&view(image), Mode::Rebalance(since.get()), env.now()) {
                    Action::Reassign(moves) => {
                        moves.iter().filter_map(|planned| reassignment(image, planned)).collect()
                    }
                    Action::Finish => vec![Command::FinishRebalance { since }],
                    Action::Wait | Action::Measure | Action::Start => Vec::new(),
                }
            }
            None if restarts => vec![Command::StartRebalance { automatic: false }],
            None => Vec::new(),
        };
        for command in commands {
            process.propose(command, Purpose::Control(term), env);
        }
    }
}

/// Checks that the brokers' numbers of replicas differ by at most one.
pub(super) fn check_balance(image: &ClusterState) -> Result<()> {
    let count = |broker: &BrokerId| records(image).filter(|record| record.replicas.contains(*broker)).count();
    let counts: Vec<usize> = image.brokers.keys().map(count).collect();
    let least = counts.iter().copied().min().unwrap_or(0);
    ensure!(counts.iter().all(|count| *count <= least + 1), "a rebalance ends with {counts:?} replicas");
    Ok(())
}

fn reassignment(image: &ClusterState, planned: &Move) -> Option<Command> {
    let mut all = partitions_of(image).into_iter().zip(records(image));
    let (partition, record) = all.find(|(_, record)| record.log.get() == planned.partition)?;
    let replicas = planned.to.iter().copied().map(BrokerId).collect();
    Some(Command::ReassignPartition { partition, partition_epoch: record.partition_epoch, replicas })
}

fn view(image: &ClusterState) -> Cluster {
    let ids = |brokers: &BrokerSet| -> Vec<u32> { brokers.iter().map(BrokerId::get).collect() };
    let broker = |(id, record): (&BrokerId, &BrokerRecord)| {
        let is_up = record.is_live() && record.disk == DiskCondition::Healthy;
        let state = if is_up { BrokerState::Up } else { BrokerState::Down };
        Broker {
            id: id.get(),
            rack: None,
            state,
            disk: Some(Disk { total_bytes: 1 << 40, free_bytes: 1 << 39 }),
        }
    };
    let partition = |topic, record: &PartitionRecord| Partition {
        id: record.log.get(),
        topic,
        replicas: ids(if record.target.is_empty() { &record.replicas } else { &record.target }),
        leader: record.leader.map(BrokerId::get),
        adding: (!record.target.is_empty()).then(|| ids(&record.adding)),
        is_degraded: !record.replicas.is_subset(&record.isr.union(&record.adding))
            || !record.unfit.is_empty(),
        load: Load { size_bytes: 1 << 30, ..Load::default() },
    };
    let topics = (0_u64..).zip(image.topics.values());
    let numbered =
        topics.flat_map(|(number, topic)| topic.partitions.iter().map(move |record| (number, record)));
    Cluster {
        brokers: image.brokers.iter().map(broker).collect(),
        partitions: numbered.map(|(topic, record)| partition(topic, record)).collect(),
        is_measured: true,
    }
}
