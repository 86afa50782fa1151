//! Makes one machine of a healthy cluster slow, and later injects a second fault on another. While the slow machine is the only
//! fault, the controller must demote its broker and no other. A broker whose only fault is a blocked reconciler fences itself instead.

use super::{
    event::{Endpoint, Event},
    invariants,
    machine::{Crash, Machine},
    settings::Settings,
    world::World,
};
use crate::faulty_disk::CrashPolicy;
use anyhow::{Context as _, Result, ensure};
use cairn_base::ids::{BrokerId, TopicPartition};
use cairn_metadata::{ClusterState, Command, Demotion, PartitionRecord};
use rand::{RngExt, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;
use std::{collections::BTreeSet, time::Duration};

/// The broker's default `slow-broker-timeout-ms`.
const SLOW_TIMEOUT: Duration = Duration::from_secs(3);
/// The cluster must have its topics, with full ISRs, by this time.
const HEALTHY_BY: Duration = Duration::from_secs(20);
/// The longest time until the demotion. It allows for measurements that miss a stutter, because the producers send little.
/// It allows for followers that were late with a new topic just before the fault, and so make the peers count as busy for a while.
const DEMOTION_DELAY_MAX: Duration = Duration::from_secs(20);
/// The interval of the scenario's steps.
const STEP: Duration = Duration::from_millis(20);
/// Each step extends a hang to this far ahead.
const HANG: Duration = Duration::from_millis(100);

/// What happened to slow and demoted brokers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DemotionCounts {
    /// Demotions by the controller.
    pub slow: u64,
    /// Demotions by the operator.
    pub operator: u64,
    /// Standby replicas that rejoined an ISR during the second fault, while their broker was still demoted.
    pub recalled: u64,
    /// Runs in which the slow broker deferred a partition.
    pub deferred: u64,
    /// Runs in which the slow broker fenced itself.
    pub self_fenced: u64,
}

impl DemotionCounts {
    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            slow: self.slow + other.slow,
            operator: self.operator + other.operator,
            recalled: self.recalled + other.recalled,
            deferred: self.deferred + other.deferred,
            self_fenced: self.self_fenced + other.self_fenced,
        }
    }
}

/// How the machine is slow.
#[derive(Clone, Copy, Debug)]
enum Symptom {
    /// The disk completes its pending work only once in this time.
    SlowDisk(Duration),
    /// The whole machine stands still for this part of each second.
    Stutter(Duration),
    /// The disk completes nothing, and its partitions are blocked.
    HungDisk,
    /// The disk completes nothing, and the broker applies no metadata.
    HungDiskAndMetadata,
    /// The broker applies no metadata, but still commits, as if another data directory hung.
    BlockedReconciler,
}

impl Symptom {
    fn sample(random: &mut ChaCha8Rng) -> Self {
        match random.random_range(0..9_u8) {
            0 | 1 => Self::SlowDisk(Duration::from_millis(random.random_range(200..600))),
            2 | 3 => Self::Stutter(Duration::from_millis(random.random_range(400..700))),
            4 | 5 => Self::HungDisk,
            6 => Self::HungDiskAndMetadata,
            _ => Self::BlockedReconciler,
        }
    }

    /// Blocks the machine or its disk once. Returns the time until it must be blocked again.
    fn block(self, machine: &mut Machine, now: Duration) -> Duration {
        match self {
            Self::SlowDisk(latency) => {
                machine.disk_blocked_until = now + latency;
                latency + Duration::from_millis(1)
            }
            Self::Stutter(length) => {
                machine.paused_until = now + length;
                Duration::from_secs(1)
            }
            Self::HungDisk => {
                machine.disk_blocked_until = now + HANG;
                if let Some(process) = &mut machine.process {
                    process.images.partitions_blocked_until = now + HANG;
                }
                STEP
            }
            Self::HungDiskAndMetadata => {
                Self::BlockedReconciler.block(machine, now);
                Self::HungDisk.block(machine, now)
            }
            Self::BlockedReconciler => {
                if let Some(process) = &mut machine.process {
                    process.images.block_reconciler(now + HANG);
                }
                STEP
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// The slow machine is the only fault, and its broker must be demoted by this time.
    AwaitingDemotion(Duration),
    /// The second fault begins at this time.
    AwaitingSecondFault(Duration),
    /// Both faults end at this time.
    BothFaults(Duration),
}

/// The slow machine, once its fault has begun.
pub(super) struct SlowMachine {
    broker: BrokerId,
    symptom: Symptom,
    next_block_at: Duration,
    stage: Stage,
    has_operator_demotions: bool,
    /// The replicas that became standby, and have not rejoined their ISR since.
    standby: BTreeSet<(TopicPartition, BrokerId)>,
    pub(super) counts: DemotionCounts,
}

impl Settings {
    /// Turns demotion on, uses the broker's default lag time and fast disks, and keeps the producers busy throughout the faults.
    pub(super) fn prepare_slow_machine(&mut self) {
        self.slow_timeout = Some(SLOW_TIMEOUT);
        self.brokers = self.brokers.max(3);
        self.topics = 3;
        // With fewer, many stutters would delay no batch.
        self.producers = 4;
        self.consumers = 1;
        self.batches = 130;
        self.sync_ms_max = 3;
        self.awaits_image_commands = true;
        self.level_held_until = Duration::ZERO;
        // A demotion outlasts the fault by its probation.
        self.recovery_timeout += SLOW_TIMEOUT * 10;
        self.replicas.lag_time = cairn_replication::ReplicasOptions::default().lag_time;
    }
}

impl World {
    /// Whether the run has a slow machine, and its second fault is still to come.
    pub(super) fn awaits_second_fault(&self) -> bool {
        let stage = self.nemesis.slow_machine.as_ref().map(|slow| slow.stage);
        self.env.settings.slow_timeout.is_some() && !matches!(stage, Some(Stage::BothFaults(_)))
    }

    /// Keeps the machine slow, and moves to the next stage when it is due.
    pub(super) fn continue_slow_machine(&mut self) -> Result<()> {
        let now = self.env.now();
        let Some(slow) = &mut self.nemesis.slow_machine else {
            self.env.schedule_after(STEP, Event::Fault);
            self.nemesis.slow_machine = self.choose_slow_machine();
            ensure!(
                self.nemesis.slow_machine.is_some() || now < HEALTHY_BY,
                "the cluster has not become healthy without any fault"
            );
            return Ok(());
        };
        let broker = slow.broker;
        let machine = self.machines.get_mut(&broker).context("no such machine")?;
        if let Some(process) = &machine.process {
            slow.counts.deferred |= u64::from(process.replicas.deferred_partitions() > 0);
            slow.counts.self_fenced |= u64::from(process.replicas.stall_reason().is_some());
        }
        if now >= slow.next_block_at {
            slow.next_block_at = now + slow.symptom.block(machine, now);
        }
        let latest = self.env.quorum.latest();
        match slow.stage {
            Stage::AwaitingDemotion(_) if demotion_of(&latest, broker).is_some() => {
                let delay = Duration::from_millis(self.env.random.random_range(0..3_000));
                slow.stage = Stage::AwaitingSecondFault(now + delay);
            }
            Stage::AwaitingDemotion(deadline) => {
                ensure!(now < deadline, "I49: b{broker} is not demoted despite its {:?}", slow.symptom);
            }
            Stage::AwaitingSecondFault(begin) if now >= begin => {
                let length = Duration::from_millis(self.env.random.random_range(4_000..12_000));
                slow.stage = Stage::BothFaults(now + length);
                self.inject_second_fault(broker, length)?;
            }
            Stage::BothFaults(end) if now >= end => {
                self.clear_faults();
                return Ok(());
            }
            Stage::AwaitingSecondFault(_) | Stage::BothFaults(_) => {}
        }
        self.env.schedule_after(STEP, Event::Fault);
        Ok(())
    }

    /// Chooses a replica of the first topic, which uses `fsync`. Returns `None` until the cluster is healthy.
    fn choose_slow_machine(&mut self) -> Option<SlowMachine> {
        let latest = self.env.quorum.latest();
        let is_healthy = |record: &PartitionRecord| record.replicas.same_members(&record.isr);
        let has_topics = usize::try_from(self.env.settings.topics) == Ok(self.served.len());
        if !has_topics || !self.served.iter().all(|id| latest.partition(*id).is_some_and(is_healthy)) {
            return None;
        }
        let topic = latest.topics.values().find(|topic| topic.name == "topic-0")?;
        let record = latest.partition(*self.served.iter().find(|id| id.topic == topic.id)?)?;
        let now = self.env.now();
        let random = &mut self.env.random;
        let symptom = Symptom::sample(random);
        // The requests to a stuttering leader wait in its sockets, where no broker measures them.
        let is_measured = |broker| !matches!(symptom, Symptom::Stutter(_)) || record.leader != Some(broker);
        let broker = *record.replicas.filter(is_measured).as_slice().choose(random)?;
        let stage = if matches!(symptom, Symptom::BlockedReconciler) {
            // No delay shows this fault. The second one begins shortly before or after the broker fences itself.
            Stage::AwaitingSecondFault(now + Duration::from_millis(random.random_range(9_000..16_000)))
        } else if random.random_bool(0.3) {
            // The second fault races with the demotion.
            Stage::AwaitingSecondFault(now + Duration::from_millis(random.random_range(0..5_000)))
        } else {
            Stage::AwaitingDemotion(now + DEMOTION_DELAY_MAX)
        };
        let has_operator_demotions = random.random_bool(0.4);
        self.env.log(format_args!("fault: {symptom:?} at b{broker}"));
        Some(SlowMachine {
            broker,
            symptom,
            next_block_at: now,
            stage,
            has_operator_demotions,
            standby: BTreeSet::new(),
            counts: DemotionCounts::default(),
        })
    }

    /// Takes another machine down for up to `length`, or cuts one of its links until all faults end.
    fn inject_second_fault(&mut self, slow: BrokerId, length: Duration) -> Result<()> {
        let broker = self.choose_other_broker(slow)?;
        let policy = CrashPolicy::sample(&mut self.env.random);
        let choice = self.env.random.random_range(0..3_u8);
        let crash = match choice {
            0 => {
                let peer = self.choose_other_broker(broker)?;
                self.env.log(format_args!("fault: the link between b{broker} and b{peer} is cut"));
                self.env.network.block(Endpoint::Broker(broker), Endpoint::Broker(peer));
                self.env.network.block(Endpoint::Broker(peer), Endpoint::Broker(broker));
                return Ok(());
            }
            1 if self.may_lose(broker, false) => Crash::PowerLoss(policy),
            _ => Crash::Kill,
        };
        self.machines.get_mut(&broker).context("no such machine")?.crash(crash, &mut self.env);
        self.env.schedule_between(500, u64::try_from(length.as_millis())?, Event::Start(broker));
        Ok(())
    }

    fn choose_other_broker(&mut self, excluded: BrokerId) -> Result<BrokerId> {
        let others: Vec<BrokerId> = self.machines.keys().copied().filter(|id| *id != excluded).collect();
        others.choose(&mut self.env.random).copied().context("the cluster has only one broker")
    }

    /// During the second fault, the operator may demote any broker or end that demotion. Afterwards it ends all of its demotions.
    pub(super) fn operate_demotions(&mut self) {
        let active = self.nemesis.slow_machine.as_ref().filter(|slow| slow.has_operator_demotions);
        let Some(slow_broker) = active.filter(|_| !self.awaits_second_fault()).map(|slow| slow.broker) else {
            return;
        };
        let latest = self.env.quorum.latest();
        for (&broker, record) in &latest.brokers {
            let from = record.demotion;
            let is_own = from == Some(Demotion::Operator);
            // Returning the slow broker to the controller would count as a relapse, and double its probation.
            let is_kept = is_own && broker == slow_broker;
            let is_due =
                if self.nemesis.is_over() { is_own } else { !is_kept && self.env.random.random_bool(0.08) };
            if is_due {
                let to = (!is_own).then_some(Demotion::Operator);
                self.propose_as_operator(Command::SetDemotion { broker, from, to });
            }
        }
    }

    /// Checks and counts what the commands between two images did to demoted brokers.
    pub(super) fn check_demotions(&mut self, before: &ClusterState, after: &ClusterState) -> Result<()> {
        invariants::check_demotion(before, after)?;
        let is_only_fault = self.awaits_second_fault();
        let is_during_both_faults = !is_only_fault && !self.nemesis.is_over();
        let Some(slow) = &mut self.nemesis.slow_machine else { return Ok(()) };
        for (&broker, record) in &after.brokers {
            match record.demotion.filter(|demotion| demotion_of(before, broker) != Some(*demotion)) {
                Some(Demotion::Slow) => {
                    ensure!(
                        broker == slow.broker || !is_only_fault,
                        "I49: the healthy broker b{broker} is demoted because of b{}'s {:?}",
                        slow.broker,
                        slow.symptom
                    );
                    slow.counts.slow += 1;
                }
                Some(Demotion::Operator) => slow.counts.operator += 1,
                None => {}
            }
        }
        for &id in &self.served {
            let Some(record) = after.partition(id) else { continue };
            slow.standby.extend(record.standby.iter().map(|broker| (id, broker)));
            for broker in record.isr.iter() {
                let has_rejoined = slow.standby.remove(&(id, broker));
                if has_rejoined && is_during_both_faults && demotion_of(after, broker).is_some() {
                    slow.counts.recalled += 1;
                }
            }
        }
        Ok(())
    }
}

fn demotion_of(state: &ClusterState, broker: BrokerId) -> Option<Demotion> {
    state.broker(broker)?.demotion
}
