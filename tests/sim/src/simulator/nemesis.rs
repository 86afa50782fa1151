//! Injects a random sequence of faults, limited to those that the cluster guarantees to survive. At the end of the
//! fault phase, it clears all faults at once.

use super::{
    Storm,
    event::{Event, Letter, Place},
    machine::End,
    network::Weather,
    rot::Rot,
    stage::Stage,
    world::World,
};
use crate::faulty_disk::CrashPolicy;
use anyhow::Result;
use cairn_base::ids::{BrokerEpoch, BrokerId};
use cairn_metadata::{ClusterState, Durability, PartitionRecord};
use rand::{Rng, seq::IndexedRandom};
use std::{collections::BTreeMap, iter, sync::Arc, time::Duration};

/// The state of fault injection.
#[derive(Default)]
pub(super) struct Nemesis {
    /// When all faults were cleared.
    pub(super) healed_at: Option<Duration>,
    /// Brokers that may have lost replicated data, with their broker epoch at the time. They count as unreliable until
    /// they register again.
    lossy: BTreeMap<BrokerId, BrokerEpoch>,
    /// The last fault's target, if the next fault hits it again.
    struck: Option<BrokerId>,
    /// The machine that suffers bit rot, if any.
    pub(super) rot: Option<Rot>,
}

impl Nemesis {
    /// Whether the fault phase has ended.
    pub(super) fn is_over(&self) -> bool {
        self.healed_at.is_some()
    }
}

/// A kind of fault.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Restart,
    PowerCut,
    DiskLost,
    KillAll,
    PowerCutAll,
    SuddenEnd,
    Pause,
    Weather,
    OneWay,
    Isolate,
    NetworkHeals,
    Clock,
    DiskFull,
    DiskFails,
    DiskHeals,
    BitsFlip,
}

const FAULTS: &[Fault] = &[
    Fault::Kill,
    Fault::Kill,
    Fault::Restart,
    Fault::Restart,
    Fault::PowerCut,
    Fault::PowerCut,
    Fault::DiskLost,
    Fault::KillAll,
    Fault::PowerCutAll,
    Fault::SuddenEnd,
    Fault::SuddenEnd,
    Fault::Pause,
    Fault::Pause,
    Fault::Weather,
    Fault::Weather,
    Fault::OneWay,
    Fault::Isolate,
    Fault::NetworkHeals,
    Fault::NetworkHeals,
    Fault::Clock,
    Fault::DiskFull,
    Fault::DiskFails,
    Fault::DiskHeals,
    Fault::BitsFlip,
];

/// The faults used in [`Storm::Disks`].
const DISK_FAULTS: &[Fault] = &[
    Fault::PowerCut,
    Fault::PowerCut,
    Fault::PowerCutAll,
    Fault::Kill,
    Fault::DiskFails,
    Fault::DiskFails,
    Fault::DiskFails,
    Fault::DiskFull,
    Fault::DiskHeals,
    Fault::BitsFlip,
];

impl World {
    /// Injects the next fault, or ends the fault phase.
    pub(super) fn fault(&mut self) -> Result<()> {
        if self.stage.now() > self.stage.settings.stormy {
            self.heal();
            return Ok(());
        }
        self.is_rot_over();
        if let Some(broker) = self.nemesis.struck.take() {
            self.stage.between(100, 2_500, Event::Fault);
            self.stage.note(format_args!("fault: b{broker} is struck again"));
            let end = self.any_end(broker);
            self.end(broker, end);
            return Ok(());
        }
        let brokers: Vec<BrokerId> = self.machines.keys().copied().collect();
        let (faults, again) = match self.stage.settings.storm {
            Storm::Everything => (FAULTS, 0.25),
            Storm::Disks => (DISK_FAULTS, 0.6),
        };
        let random = &mut self.stage.random;
        let (Some(fault), Some(broker)) = (faults.choose(random).copied(), brokers.choose(random).copied())
        else {
            return Ok(());
        };
        let policy = CrashPolicy::sample(random);
        // The next fault may hit the same machine before it has recovered from this one.
        self.nemesis.struck = random.random_bool(again).then_some(broker);
        let next_ms = if self.nemesis.struck.is_some() { 1_000 } else { 2_500 };
        self.stage.between(100, next_ms, Event::Fault);
        self.stage.note(format_args!("fault: {fault:?} at b{broker}"));
        match fault {
            Fault::Kill => self.end(broker, End::Kill),
            Fault::PowerCut => {
                if self.may_lose(broker, false) {
                    self.end(broker, End::PowerCut(policy));
                }
            }
            Fault::DiskLost => {
                if self.may_lose(broker, true) {
                    self.end(broker, End::DiskLost);
                }
            }
            Fault::KillAll => brokers.into_iter().for_each(|broker| self.end(broker, End::Kill)),
            Fault::PowerCutAll => {
                if !self.counts_unsynced() {
                    brokers.into_iter().for_each(|broker| self.end(broker, End::PowerCut(policy)));
                }
            }
            Fault::Weather | Fault::OneWay | Fault::Isolate | Fault::NetworkHeals => {
                self.network_fault(fault, broker);
            }
            Fault::BitsFlip => self.flip_bits(broker),
            _ => self.machine_fault(fault, broker),
        }
        Ok(())
    }

    /// Returns the number of brokers that lost data and have not registered again.
    pub(super) fn lossy(&self) -> usize {
        let latest = self.stage.quorum.latest();
        let lossy = self.nemesis.lossy.iter();
        lossy
            .filter(|(broker, epoch)| latest.broker(**broker).is_some_and(|record| record.epoch == **epoch))
            .count()
    }

    /// Whether some partition counts unsynced writes as replicated.
    fn counts_unsynced(&self) -> bool {
        let latest = self.stage.quorum.latest();
        let mut records = latest.topics.values().flat_map(|topic| topic.partitions.iter());
        records.any(|record| record.election_durability() == Durability::Async)
    }

    /// Whether the cluster guarantees to survive this machine losing its whole disk, or its unsynced data. That
    /// requires each affected partition to be complete on another machine that has lost nothing. If so, records the
    /// loss.
    pub(super) fn may_lose(&mut self, broker: BrokerId, whole_disk: bool) -> bool {
        let is_safe = |record: &PartitionRecord| {
            let is_lossy = whole_disk || record.election_durability() == Durability::Async;
            !is_lossy || self.is_spared(broker, record)
        };
        let states = self.states_ahead();
        let topics = states.iter().flat_map(|state| state.topics.values());
        let is_safe = topics.flat_map(|topic| topic.partitions.iter()).all(|one| is_safe(one));
        is_safe && self.note_loss(broker)
    }

    /// Returns the current cluster state, and the state after each command in flight. An ISR proposed before a loss may
    /// be accepted after it, and replicas outside that ISR are then ineligible even if they are complete.
    pub(super) fn states_ahead(&self) -> Vec<Arc<ClusterState>> {
        let Stage { agenda, quorum, .. } = &self.stage;
        let under_way = agenda.planned().filter_map(|event| match event {
            Event::Letter { letter: Letter::Propose { command, .. }, .. } => Some(command),
            _ => None,
        });
        let foreseen = under_way.filter_map(|command| quorum.foresee(command).ok());
        iter::once(quorum.latest()).chain(foreseen.map(|(state, _)| state)).collect()
    }

    /// Whether a partition survives the loss of this broker's replica: another replica is complete and has lost
    /// nothing.
    pub(super) fn is_spared(&self, broker: BrokerId, record: &PartitionRecord) -> bool {
        let latest = self.stage.quorum.latest();
        let has_lost = |one: BrokerId| {
            let current = latest.broker(one).map(|record| record.epoch);
            self.nemesis.lossy.get(&one).copied() == current
                || self.nemesis.rot.is_some_and(|rot| rot.is_at(one))
        };
        let complete = record.isr.union(&record.elr);
        let (lost, whole): (Vec<_>, Vec<_>) =
            complete.iter().filter(|one| *one != broker).partition(|one| has_lost(*one));
        // The ISR may shrink to any subset of its minimum size, and each such subset must contain an intact replica.
        let lost = u32::try_from(lost.len()).unwrap_or(u32::MAX);
        !record.replicas.contains(broker) || (lost + 1 < record.min_isr && !whole.is_empty())
    }

    /// Marks the broker as possibly having lost data until it registers again, because a partition created in the
    /// meantime may also count unsynced writes. Returns whether the broker is registered.
    fn note_loss(&mut self, broker: BrokerId) -> bool {
        let epoch = self.stage.quorum.latest().broker(broker).map(|record| record.epoch);
        epoch.is_some_and(|epoch| {
            self.nemesis.lossy.insert(broker, epoch);
            true
        })
    }

    pub(super) fn end(&mut self, broker: BrokerId, end: End) {
        if matches!(end, End::PowerCut(_)) {
            self.note_loss(broker);
        }
        let Some(machine) = self.machines.get_mut(&broker) else { return };
        if machine.process.is_some() {
            machine.end(end, &mut self.stage);
            machine.paused_until = Duration::ZERO;
            self.stage.between(50, 4_000, Event::Start(broker));
        }
    }

    fn network_fault(&mut self, fault: Fault, broker: BrokerId) {
        let stage = &mut self.stage;
        let here = Place::Broker(broker);
        let others = self.machines.keys().copied().filter(|other| *other != broker).map(Place::Broker);
        match fault {
            Fault::Weather => stage.network.weather = Weather::sample(&mut stage.random),
            Fault::NetworkHeals => stage.network.heal(),
            Fault::OneWay => {
                let outwards = stage.random.random_bool(0.5);
                for other in others.filter(|_| stage.random.random_bool(0.6)) {
                    let (from, to) = if outwards { (here, other) } else { (other, here) };
                    stage.network.block(from, to);
                }
            }
            _ => {
                for other in others {
                    stage.network.block(here, other);
                    stage.network.block(other, here);
                }
            }
        }
    }

    fn machine_fault(&mut self, fault: Fault, broker: BrokerId) {
        let unsynced = self.counts_unsynced();
        if matches!(fault, Fault::SuddenEnd) {
            self.note_loss(broker);
        }
        if matches!(fault, Fault::DiskFails) && !self.may_lose(broker, false) {
            return;
        }
        let (Some(machine), stage) = (self.machines.get_mut(&broker), &mut self.stage) else { return };
        match fault {
            Fault::Restart => {
                if let Some(process) = &mut machine.process {
                    process.begin_shutdown(stage);
                    process.speak(stage);
                    stage.between(100, 2_000, Event::Stop { broker, life: machine.life });
                }
            }
            Fault::Pause => {
                let length = Duration::from_millis(stage.random.random_range(50..6_000));
                machine.paused_until = stage.now() + length;
            }
            Fault::Clock => {
                let hours = [-24, -1, 1, 24];
                let step_ms = hours.choose(&mut stage.random).copied().unwrap_or(1) * 3_600_000;
                machine.clock.step_wall(step_ms);
                machine.clock.set_rate(stage.random.random_range(900_000..1_100_000));
            }
            Fault::DiskFull => {
                let room = stage.random.random_range(0..64 << 10);
                machine.fill_disk(room);
            }
            Fault::DiskFails => machine.fail_disk(stage),
            Fault::DiskHeals => machine.disk.set_capacity(None),
            _ => {
                let calls = stage.random.random_range(0..60);
                let policy = CrashPolicy::sample(&mut stage.random);
                let end =
                    if unsynced || stage.random.random_bool(0.5) { End::Kill } else { End::PowerCut(policy) };
                machine.end_within(calls, end, stage);
            }
        }
    }

    /// Clears all faults, and restarts the brokers that are down or have failed.
    pub(super) fn heal(&mut self) {
        self.stage.note(format_args!("all faults are healed"));
        self.stage.network.heal();
        self.nemesis.healed_at = Some(self.stage.now());
        self.stage.settings.sync_ms_max = 3;
        let brokers: Vec<BrokerId> = self.machines.keys().copied().collect();
        for broker in brokers {
            let Some(machine) = self.machines.get_mut(&broker) else { continue };
            machine.heal();
            let failed =
                machine.process.as_ref().is_some_and(|process| process.has_failed() || process.is_damaged());
            if failed {
                self.end(broker, End::Kill);
            }
            self.stage.between(50, 500, Event::Start(broker));
        }
    }
}
