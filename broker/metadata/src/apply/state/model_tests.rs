//! Tests the state machine against a data model: one partition with three replicas and their logs, a leader that
//! appends, acknowledges and changes its ISR, brokers that crash, lose their disks and return, and operator commands.
//! In any order of events, every ISR and ELR member has all acknowledged records (I2), and so does the leader (I1).

use super::*;
use crate::{
    Command, PartitionRecord, RecoveryState, ReplicaHealth,
    testing::{Cluster, map, partition, set},
};
use cairn_base::ids::LeaderEpoch;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet};

const BROKERS: u32 = 4;
const STEPS: usize = 300;

/// Identifies a record: the leader epoch of its append, and a unique number.
type Entry = (LeaderEpoch, u32);

#[derive(Default)]
struct Disk {
    log: Vec<Entry>,
    is_up: bool,
    /// The log length that the replica has reported to the leader of this epoch.
    reported: (LeaderEpoch, usize),
}

/// An ISR change request that is in flight.
struct InFlight {
    command: Command,
    leader_epoch: LeaderEpoch,
    isr: BTreeSet<u32>,
}

struct World {
    cluster: Cluster,
    disks: BTreeMap<u32, Disk>,
    acknowledged: Vec<Entry>,
    in_flight: Option<InFlight>,
    /// The leader's log end at its election.
    epoch_start: (LeaderEpoch, usize),
    random: ChaCha8Rng,
    next: u32,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut cluster = Cluster::with_brokers(BROKERS);
        cluster.create_on(1, &[], &[1, 2, 3]);
        let disks = (1..=BROKERS).map(|broker| (broker, Disk { is_up: true, ..Disk::default() })).collect();
        Self {
            cluster,
            disks,
            acknowledged: Vec::new(),
            in_flight: None,
            epoch_start: (LeaderEpoch(0), 0),
            random: ChaCha8Rng::seed_from_u64(seed),
            next: 0,
        }
    }

    fn record(&self) -> PartitionRecord {
        self.cluster.record(1, 0).clone()
    }

    /// The leader, if its process runs.
    fn leader(&self) -> Option<u32> {
        self.record().leader.map(|leader| leader.get()).filter(|leader| self.disks[leader].is_up)
    }

    fn disk(&mut self, broker: u32) -> &mut Disk {
        self.disks.get_mut(&broker).expect("all are there")
    }

    fn append(&mut self) {
        let epoch = self.record().leader_epoch;
        let Some(leader) = self.leader() else { return };
        self.next += 1;
        let entry = (epoch, self.next);
        self.disk(leader).log.push(entry);
    }

    /// A follower truncates what the leader does not have, then fetches a few more records.
    fn fetch(&mut self, follower: u32) {
        let record = self.record();
        let Some(leader) = self.leader().filter(|leader| *leader != follower) else { return };
        if !record.replicas.contains(BrokerId(follower)) || !self.disks[&follower].is_up {
            return;
        }
        let source = self.disks[&leader].log.clone();
        let more = self.random.random_range(0..4);
        let disk = self.disk(follower);
        let common = disk.log.iter().zip(&source).take_while(|(own, others)| own == others).count();
        disk.log.truncate(common);
        disk.log.extend(source.iter().skip(common).take(more));
        disk.reported = (record.leader_epoch, disk.log.len());
    }

    /// The leader requests an ISR change, which may be delivered later.
    fn request_isr_change(&mut self, member: u32) {
        let record = self.record();
        let Some(leader) = self.leader().filter(|leader| *leader != member) else { return };
        if self.in_flight.is_some() {
            return;
        }
        let mut isr: BTreeSet<u32> = record.isr.iter().map(BrokerId::get).collect();
        if !isr.remove(&member) {
            let (epoch, reported) = self.disks[&member].reported;
            let is_known = epoch == record.leader_epoch && record.replicas.contains(BrokerId(member));
            if !is_known || reported < self.acknowledged.len() || reported < self.epoch_start.1 {
                return;
            }
            isr.insert(member);
        }
        let with_epoch = |broker: &u32| (BrokerId(*broker), self.cluster.epoch(*broker));
        let command = Command::ChangePartition {
            partition: partition(1, 0),
            broker: BrokerId(leader),
            broker_epoch: self.cluster.epoch(leader),
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
            isr: isr.iter().map(with_epoch).collect(),
        };
        self.in_flight = Some(InFlight { command, leader_epoch: record.leader_epoch, isr });
    }

    fn deliver(&mut self) {
        if let Some(request) = self.in_flight.take() {
            let _ = self.cluster.apply(request.command);
        }
    }

    /// Advances the high watermark to what every member of the maximal ISR has reported.
    fn acknowledge(&mut self) {
        let record = self.record();
        if record.leader_epoch != self.epoch_start.0 {
            let end = record.leader.map_or(0, |leader| self.disks[&leader.get()].log.len());
            self.epoch_start = (record.leader_epoch, end);
        }
        let Some(leader) = self.leader() else { return };
        if u32::try_from(record.isr.len()).expect("few") < record.min_isr {
            return;
        }
        let mut maximal: BTreeSet<u32> = record.isr.iter().map(BrokerId::get).collect();
        if let Some(request) =
            self.in_flight.as_ref().filter(|request| request.leader_epoch == record.leader_epoch)
        {
            maximal.extend(&request.isr);
        }
        let replicated = |broker: &u32| match &self.disks[broker] {
            disk if *broker == leader => disk.log.len(),
            disk if disk.reported.0 == record.leader_epoch => disk.reported.1,
            _ => 0,
        };
        let end = maximal.iter().map(replicated).min().unwrap_or(0);
        if end > self.acknowledged.len() {
            self.acknowledged = self.disks[&leader].log[..end].to_vec();
        }
    }

    fn restart(&mut self, broker: u32) {
        let is_fenced = self.cluster.state.broker(BrokerId(broker)).is_some_and(|record| record.fenced);
        if self.disks[&broker].is_up || !is_fenced {
            return;
        }
        let mut registration = self.cluster.registration(broker);
        if self.random.random_bool(0.3) {
            registration.disk_epoch = None;
            self.disk(broker).log.clear();
        }
        self.cluster.apply(Command::RegisterBroker(registration)).expect("it is fenced");
        let disk = self.disk(broker);
        disk.is_up = true;
        disk.reported = (LeaderEpoch(-1), 0);
    }

    fn run_operator_command(&mut self, broker: u32) {
        let record = self.record();
        let partition = partition(1, 0);
        let partition_epoch = record.partition_epoch;
        let epoch = self.cluster.epoch(broker);
        let command = match self.random.random_range(0..7) {
            0 => Command::MoveLeader { partition, partition_epoch, to: Some(BrokerId(broker)) },
            1 => {
                let others: Vec<_> = (1..=BROKERS).filter(|other| *other != broker).map(BrokerId).collect();
                let count = self.random.random_range(2..=others.len());
                let replicas = others.into_iter().take(count).collect();
                Command::ReassignPartition { partition, partition_epoch, replicas }
            }
            2 => Command::CancelReassignment { partition, partition_epoch },
            3 => Command::AlterTopic {
                topic: partition.topic,
                partitions: None,
                assignment: Vec::new(),
                set: map(&[("min.insync.replicas", ["1", "2", "3"][self.random.random_range(0..3)])]),
                reset: Vec::new(),
            },
            4 if self.disks[&broker].is_up => Command::BeginShutdown { broker: BrokerId(broker), epoch },
            5 => Command::RetireBroker { broker: BrokerId(broker), retiring: self.random.random() },
            _ => Command::ResignLeadership {
                partition,
                broker: BrokerId(broker),
                broker_epoch: epoch,
                leader_epoch: record.leader_epoch,
                partition_epoch,
            },
        };
        let _ = self.cluster.apply(command);
    }

    fn step(&mut self) {
        let broker = self.random.random_range(1..=BROKERS);
        match self.random.random_range(0..40) {
            0..8 => self.append(),
            8..22 => self.fetch(broker),
            22..26 => self.request_isr_change(broker),
            26..29 => self.deliver(),
            29 => self.disk(broker).is_up = false,
            // Sometimes fence a running broker, as after a pause or a network partition.
            30 | 31 if !self.disks[&broker].is_up || self.random.random_bool(0.2) => {
                self.cluster.fence(broker)
            }
            32..36 => self.restart(broker),
            36..39 if self.disks[&broker].is_up => self.cluster.unfence(broker),
            39 => self.run_operator_command(broker),
            _ => {}
        }
        self.acknowledge();
    }

    fn check(&self) -> Result<(), String> {
        let record = self.record();
        if !record.loss_events.is_empty()
            || record.recovery_state != RecoveryState::Recovered && record.replicas.len() == 1
        {
            return Err("a loss was declared: no step here may lead to one".into());
        }
        let complete = record.isr.union(&record.elr);
        if complete.is_empty()
            && record.recovery_state == RecoveryState::Recovered
            && !self.acknowledged.is_empty()
        {
            return Err(format!("I2: no replica is known to have the acknowledged records: {record:?}"));
        }
        for member in complete.iter() {
            if !self.disks[&member.get()].log.starts_with(&self.acknowledged) {
                return Err(format!("I2: broker {member} lacks acknowledged records: {record:?}"));
            }
        }
        match record.leader {
            Some(leader) if !record.isr.contains(leader) => Err(format!("I1: {leader} leads: {record:?}")),
            _ => Ok(()),
        }
    }
}

/// Runs one random history. An error names the violated invariant and the step.
fn run(seed: u64, prepare: impl Fn(&mut ClusterState)) -> Result<usize, String> {
    let mut world = World::new(seed);
    prepare(&mut world.cluster.state);
    for step in 0..STEPS {
        world.step();
        world.check().map_err(|problem| format!("seed {seed}, step {step}: {problem}"))?;
    }
    Ok(world.acknowledged.len())
}

#[test]
fn eligible_replicas_have_all_acknowledged_records() {
    let acknowledged: usize = (0..500).map(|seed| run(seed, |_| {}).expect("no rule is broken")).sum();
    assert!(acknowledged > 500 * 5, "the histories make progress: {acknowledged}");
}

#[cfg(feature = "planted-bugs")]
#[test]
fn planted_bugs_are_found() {
    use crate::MetadataPlant;
    for plant in [MetadataPlant::EligibleKept, MetadataPlant::BrokerEpochUnchecked] {
        let found = (0..20_000).find_map(|seed| run(seed, |state| state.plant = Some(plant)).err());
        println!("{plant:?}: {}", found.expect("the model finds it"));
    }
}

/// Covers replica damage, which the random histories above do not include.
#[test]
fn damaged_leader_hands_over_or_continues_alone() {
    let mut cluster = Cluster::with_brokers(3);
    cluster.create_on(1, &[], &[1, 2, 3]);
    let report = |cluster: &Cluster, broker: u32, fitness| Command::ReportFitness {
        partition: partition(1, 0),
        broker: BrokerId(broker),
        broker_epoch: cluster.epoch(broker),
        partition_epoch: cluster.record(1, 0).partition_epoch,
        fitness,
    };
    let damaged = report(&cluster, 1, ReplicaHealth::Damaged);
    cluster.apply(damaged).expect("current");
    let record = cluster.record(1, 0).clone();
    assert_eq!((record.leader, record.isr, record.unfit), (Some(BrokerId(2)), set(&[2, 3]), set(&[1])));
    let ineligible = cluster.change_isr(1, &[1, 2, 3]).expect("answered");
    assert!(matches!(ineligible, Outcome::Partition { ineligible: true, .. }), "{ineligible:?}");
    cluster.fence(3);
    let damaged = report(&cluster, 2, ReplicaHealth::Damaged);
    cluster.apply(damaged).expect("current");
    let record = cluster.record(1, 0).clone();
    assert_eq!(
        (record.leader, record.isr),
        (Some(BrokerId(2)), set(&[2])),
        "no other complete replica is running"
    );
    // Broker 3 left while the ISR was below its minimum, so it is complete and intact.
    cluster.unfence(3);
    let record = cluster.record(1, 0).clone();
    assert_eq!((record.leader, record.isr), (Some(BrokerId(3)), set(&[3])));
    let repaired = report(&cluster, 1, ReplicaHealth::Fit);
    cluster.apply(repaired).expect("current");
    cluster.change_isr(1, &[1, 3]).expect("current");
    assert_eq!(cluster.record(1, 0).isr, set(&[1, 3]));
}
