//! Injects a random sequence of faults, limited to those that the cluster guarantees to survive. At the end of the
//! fault phase, it clears all faults at once.

use super::{
    FaultProfile,
    bit_rot::BitRot,
    directories::DirectoryFaults,
    env::Env,
    event::{Datagram, Endpoint, Event},
    machine::Crash,
    network::Conditions,
    world::World,
};
use crate::faulty_disk::CrashPolicy;
use anyhow::Result;
use cairn_base::ids::{BrokerEpoch, BrokerId};
use cairn_metadata::{ClusterState, Durability, PartitionRecord};
use rand::{RngExt, seq::IndexedRandom};
use std::{collections::BTreeMap, iter, sync::Arc, time::Duration};

/// The state of fault injection.
#[derive(Default)]
pub(super) struct Nemesis {
    /// When all faults were cleared.
    pub(super) faults_cleared_at: Option<Duration>,
    /// Brokers that may have lost replicated data, with their broker epoch at the time. They count as unreliable until
    /// they register again.
    lost_data: BTreeMap<BrokerId, BrokerEpoch>,
    pub(super) directories: DirectoryFaults,
    pub(super) rollback: Option<super::rollback::Rollback>,
    /// The last fault's target, if the next fault hits it again.
    repeat_target: Option<BrokerId>,
    /// The lasting fault, once it has begun.
    pub(super) outage: Option<super::lasting_faults::Outage>,
    /// See [`Scenario::slow_machine`](super::Scenario::slow_machine).
    pub(super) slow_machine: Option<super::slow_machine::SlowMachine>,
    /// The machine that suffers bit rot, if any.
    pub(super) bit_rot: Option<BitRot>,
}

impl Nemesis {
    /// Whether the fault phase has ended.
    pub(super) fn is_over(&self) -> bool {
        self.faults_cleared_at.is_some()
    }
}

/// A kind of fault.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Restart,
    PowerLoss,
    DiskLost,
    KillAll,
    PowerLossAll,
    MidOperationCrash,
    Pause,
    NetworkConditions,
    OneWay,
    StaleName,
    Isolate,
    NetworkRestored,
    Clock,
    DiskFull,
    DiskError,
    DiskFreed,
    BitFlips,
}

const FAULTS: &[Fault] = &[
    Fault::Kill,
    Fault::Kill,
    Fault::Restart,
    Fault::Restart,
    Fault::PowerLoss,
    Fault::PowerLoss,
    Fault::DiskLost,
    Fault::KillAll,
    Fault::PowerLossAll,
    Fault::MidOperationCrash,
    Fault::MidOperationCrash,
    Fault::Pause,
    Fault::Pause,
    Fault::NetworkConditions,
    Fault::NetworkConditions,
    Fault::OneWay,
    Fault::StaleName,
    Fault::Isolate,
    Fault::NetworkRestored,
    Fault::NetworkRestored,
    Fault::Clock,
    Fault::DiskFull,
    Fault::DiskError,
    Fault::DiskFreed,
    Fault::BitFlips,
];

/// The faults used in [`FaultProfile::Disks`].
const DISK_FAULTS: &[Fault] = &[
    Fault::PowerLoss,
    Fault::PowerLoss,
    Fault::PowerLossAll,
    Fault::Kill,
    Fault::DiskError,
    Fault::DiskError,
    Fault::DiskError,
    Fault::DiskFull,
    Fault::DiskFreed,
    Fault::BitFlips,
];

/// The faults used in [`FaultProfile::Corruption`].
const CORRUPTION_FAULTS: &[Fault] = &[
    Fault::BitFlips,
    Fault::BitFlips,
    Fault::BitFlips,
    Fault::BitFlips,
    Fault::Kill,
    Fault::Restart,
    Fault::PowerLoss,
    Fault::KillAll,
    Fault::Isolate,
    Fault::NetworkRestored,
];

impl World {
    /// Injects the next fault, or ends the fault phase.
    pub(super) fn inject_fault(&mut self) -> Result<()> {
        if self.env.now() > self.env.settings.fault_phase {
            self.mount_all()?;
            self.clear_faults();
            return Ok(());
        }
        if self.env.settings.stale_resolvers {
            self.isolate_for_long();
            return Ok(());
        }
        if self.env.settings.stalled_metadata {
            self.stall_a_leader();
            return Ok(());
        }
        if let Some(fault) = self.env.settings.lasting_fault {
            return self.continue_lasting_fault(fault);
        }
        if self.env.settings.several_directories {
            return self.inject_directory_fault();
        }
        self.clear_finished_bit_rot();
        if self.inject_rollback()? {
            return Ok(());
        }
        if let Some(broker) = self.nemesis.repeat_target.take() {
            self.env.schedule_between(100, 2_500, Event::Fault);
            self.env.log(format_args!("fault: b{broker} is struck again"));
            let crash = self.sample_crash(broker);
            self.crash(broker, crash);
            return Ok(());
        }
        let brokers: Vec<BrokerId> = self.machines.keys().copied().collect();
        let (faults, repeat_probability) = match self.env.settings.faults {
            FaultProfile::Everything => (FAULTS, 0.25),
            FaultProfile::Disks => (DISK_FAULTS, 0.6),
            FaultProfile::Corruption => (CORRUPTION_FAULTS, 0.1),
        };
        let random = &mut self.env.random;
        let (Some(fault), Some(broker)) = (faults.choose(random).copied(), brokers.choose(random).copied())
        else {
            return Ok(());
        };
        let policy = CrashPolicy::sample(random);
        // The next fault may hit the same machine before it has recovered from this one.
        self.nemesis.repeat_target = random.random_bool(repeat_probability).then_some(broker);
        let next_ms = if self.nemesis.repeat_target.is_some() { 1_000 } else { 2_500 };
        self.env.schedule_between(100, next_ms, Event::Fault);
        self.env.log(format_args!("fault: {fault:?} at b{broker}"));
        match fault {
            Fault::Kill => self.crash(broker, Crash::Kill),
            Fault::PowerLoss => {
                if self.may_lose(broker, false) {
                    self.crash(broker, Crash::PowerLoss(policy));
                }
            }
            Fault::DiskLost => {
                if self.may_lose(broker, true) {
                    self.crash(broker, Crash::DiskLost);
                }
            }
            Fault::StaleName => self.make_name_stale(broker),
            Fault::KillAll => brokers.into_iter().for_each(|broker| self.crash(broker, Crash::Kill)),
            Fault::PowerLossAll => {
                if !self.has_async_partition() {
                    brokers.into_iter().for_each(|broker| self.crash(broker, Crash::PowerLoss(policy)));
                }
            }
            Fault::NetworkConditions | Fault::OneWay | Fault::Isolate | Fault::NetworkRestored => {
                self.network_fault(fault, broker);
            }
            Fault::BitFlips => self.flip_bits(broker),
            _ => self.machine_fault(fault, broker),
        }
        Ok(())
    }

    /// Isolates one broker until the others have replaced it and run new transactions.
    fn isolate_for_long(&mut self) {
        let broker = BrokerId(self.env.random.random_range(1..=self.env.settings.brokers));
        self.env.log(format_args!("fault: only b{broker} is isolated"));
        self.env.network.restore();
        self.isolate(broker);
        self.env.schedule_between(6_000, 10_000, Event::Fault);
    }

    /// Cuts a broker off from the other brokers.
    pub(super) fn isolate(&mut self, broker: BrokerId) {
        self.network_fault(Fault::Isolate, broker);
    }

    /// Returns the number of brokers that lost data and have not registered again.
    pub(super) fn lossy_count(&self) -> usize {
        let latest = self.env.quorum.latest();
        let lost_data = self.nemesis.lost_data.iter();
        lost_data
            .filter(|(broker, epoch)| latest.broker(**broker).is_some_and(|record| record.epoch == **epoch))
            .count()
    }

    /// Whether some partition counts unsynced writes as replicated.
    pub(super) fn has_async_partition(&self) -> bool {
        let latest = self.env.quorum.latest();
        let mut records = latest.topics.values().flat_map(|topic| topic.partitions.iter());
        records.any(|record| record.election_durability() == Durability::Async)
    }

    /// Whether the cluster guarantees to survive this machine losing its whole disk, or its unsynced data. That
    /// requires each affected partition to be complete on another machine that has lost nothing. If so, records the
    /// loss.
    pub(super) fn may_lose(&mut self, broker: BrokerId, whole_disk: bool) -> bool {
        let is_safe = |record: &PartitionRecord| {
            let is_lossy = whole_disk || record.election_durability() == Durability::Async;
            !is_lossy || self.survives_loss(broker, record)
        };
        let states = self.possible_states();
        let topics = states.iter().flat_map(|state| state.topics.values());
        let is_safe = topics.flat_map(|topic| topic.partitions.iter()).all(|candidate| is_safe(candidate));
        is_safe && self.record_loss(broker)
    }

    /// Returns the current cluster state, and the state after each command in flight. An ISR proposed before a loss may
    /// be accepted after it, and replicas outside that ISR are then ineligible even if they are complete.
    pub(super) fn possible_states(&self) -> Vec<Arc<ClusterState>> {
        let Env { queue: agenda, quorum, .. } = &self.env;
        let in_flight = agenda.scheduled().filter_map(|event| match event {
            Event::Datagram { datagram: Datagram::Propose { command, .. }, .. } => Some(&**command),
            _ => None,
        });
        // A leader whose proposal was dropped sends it again.
        let running = self.machines.values().filter_map(|machine| machine.process.as_ref());
        let repeated = running.flat_map(|process| process.proposals.isr_changes());
        let previewed = in_flight.chain(repeated).filter_map(|command| quorum.preview(command).ok());
        iter::once(quorum.latest()).chain(previewed.map(|(state, _)| state)).collect()
    }

    /// Whether a partition survives the loss of this broker's replica: another replica is complete and has lost
    /// nothing.
    pub(super) fn survives_loss(&self, broker: BrokerId, record: &PartitionRecord) -> bool {
        let latest = self.env.quorum.latest();
        let has_lost = |candidate: BrokerId| {
            let current = latest.broker(candidate).map(|record| record.epoch);
            self.nemesis.lost_data.get(&candidate).copied() == current
                || self.nemesis.bit_rot.is_some_and(|bit_rot| bit_rot.is_at(candidate))
        };
        // Until the comparison of the logs, any other loss would be a second wrong disk.
        let has_gone_back =
            |victim| victim != broker && (has_lost(victim) || record.restarted.contains(victim));
        if self.nemesis.rollback.as_ref().is_some_and(|rollback| has_gone_back(rollback.victim)) {
            return false;
        }
        let complete = record.isr.union(&record.elr);
        let (lost, intact): (Vec<_>, Vec<_>) = complete
            .iter()
            .filter(|candidate| *candidate != broker)
            .partition(|candidate| has_lost(*candidate));
        // The ISR may shrink to any subset of its minimum size, and each such subset must contain an intact replica.
        let lost = u32::try_from(lost.len()).unwrap_or(u32::MAX);
        !record.replicas.contains(broker) || (lost + 1 < record.min_isr && !intact.is_empty())
    }

    /// Marks the broker as possibly having lost data until it registers again, because a partition created in the
    /// meantime may also count unsynced writes. Returns whether the broker is registered, and has no
    /// registration in flight, which would clear the mark although it predates the loss.
    fn record_loss(&mut self, broker: BrokerId) -> bool {
        let epoch_in = |state: &ClusterState| state.broker(broker).map(|record| record.epoch);
        let epoch = epoch_in(&self.env.quorum.latest());
        let is_settled = self.possible_states().iter().all(|state| epoch_in(state) == epoch);
        epoch.filter(|_| is_settled).is_some_and(|epoch| {
            self.nemesis.lost_data.insert(broker, epoch);
            true
        })
    }

    pub(super) fn crash(&mut self, broker: BrokerId, crash: Crash) {
        if matches!(crash, Crash::PowerLoss(_)) {
            self.record_loss(broker);
        }
        let Some(machine) = self.machines.get_mut(&broker) else { return };
        if machine.process.is_some() {
            machine.crash(crash, &mut self.env);
            machine.paused_until = Duration::ZERO;
            self.env.schedule_between(50, 4_000, Event::Start(broker));
        }
    }

    fn network_fault(&mut self, fault: Fault, broker: BrokerId) {
        let env = &mut self.env;
        let endpoint = Endpoint::Broker(broker);
        let others = self.machines.keys().copied().filter(|other| *other != broker).map(Endpoint::Broker);
        match fault {
            Fault::NetworkConditions => env.network.conditions = Conditions::sample(&mut env.random),
            Fault::NetworkRestored => env.network.restore(),
            Fault::OneWay => {
                let outwards = env.random.random_bool(0.5);
                for other in others.filter(|_| env.random.random_bool(0.6)) {
                    let (from, to) = if outwards { (endpoint, other) } else { (other, endpoint) };
                    env.network.block(from, to);
                }
            }
            _ => {
                for other in others {
                    env.network.block(endpoint, other);
                    env.network.block(other, endpoint);
                }
            }
        }
    }

    fn machine_fault(&mut self, fault: Fault, broker: BrokerId) {
        let unsynced = self.has_async_partition();
        if matches!(fault, Fault::MidOperationCrash) {
            self.record_loss(broker);
        }
        if matches!(fault, Fault::DiskError) && !self.may_lose(broker, false) {
            return;
        }
        let (Some(machine), env) = (self.machines.get_mut(&broker), &mut self.env) else { return };
        match fault {
            Fault::Restart => {
                if let Some(process) = &mut machine.process {
                    process.begin_shutdown(env);
                    process.flush(env);
                    env.schedule_between(
                        100,
                        2_000,
                        Event::Stop { broker, incarnation: machine.incarnation },
                    );
                }
            }
            Fault::Pause => {
                let length = Duration::from_millis(env.random.random_range(50..6_000));
                machine.paused_until = env.now() + length;
            }
            Fault::Clock => {
                // A step of hours could postpone a delayed record by 15 minutes, which no run would wait for.
                let unit_ms = if env.settings.queues { 200 } else { 3_600_000 };
                let step_ms = [-24, -1, 1, 24].choose(&mut env.random).copied().unwrap_or(1) * unit_ms;
                machine.clock.step_wall(step_ms);
                env.tiering.has_clock_fault = true;
                machine.clock.set_rate(env.random.random_range(900_000..1_100_000));
            }
            Fault::DiskFull => {
                let room = env.random.random_range(0..64 << 10);
                machine.fill_disk(room);
            }
            Fault::DiskError => machine.fail_disk(env),
            Fault::DiskFreed => machine.disk.set_capacity(None),
            _ => {
                let calls = env.random.random_range(0..60);
                let policy = CrashPolicy::sample(&mut env.random);
                let crash = if unsynced || env.random.random_bool(0.5) {
                    Crash::Kill
                } else {
                    Crash::PowerLoss(policy)
                };
                machine.crash_after_calls(calls, crash, env);
            }
        }
    }

    /// Clears all faults, and restarts the brokers that are down or have failed.
    pub(super) fn clear_faults(&mut self) {
        self.env.log(format_args!("all faults are healed"));
        self.env.network.restore();
        self.nemesis.faults_cleared_at = Some(self.env.now());
        self.env.settings.sync_ms_max = 3;
        self.env.settings.apply_ms_max = 0;
        self.env.settings.start_ms_max = 100;
        let brokers: Vec<BrokerId> = self.machines.keys().copied().collect();
        for broker in brokers {
            let Some(machine) = self.machines.get_mut(&broker) else { continue };
            machine.clear_faults();
            let failed =
                machine.process.as_ref().is_some_and(|process| process.has_failed() || process.is_damaged());
            if failed {
                self.crash(broker, Crash::Kill);
            }
            self.env.schedule_between(50, 500, Event::Start(broker));
        }
    }
}
