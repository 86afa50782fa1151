//! Makes followers free segments that their leader keeps, and then turns tiering off. The operator's usual steps turn it on
//! again. Checks that no election can move a log's start (R7).

use super::{Path, operator::ENABLE};
use crate::simulator::{
    machine::Crash,
    settings::Settings,
    view::View,
    world::{World, partitions_of},
};
use anyhow::{Result, ensure};
use cairn_base::ids::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use cairn_metadata::{Command, PartitionRecord, TierKind};
use rand::{RngExt, seq::IteratorRandom};
use std::{ops::Range, time::Duration};

/// Free space that is below a simulated broker's headroom, so that it frees segments, but enough for some appends.
const ROOM_BYTES: Range<u64> = 24 << 10..64 << 10;

/// The last time that a partition's tiering was turned off.
#[derive(Clone, Copy)]
pub(super) struct TurnedOff {
    /// The leader epoch that the change began.
    epoch: LeaderEpoch,
    /// The local start of the first leader since then.
    start: Option<Offset>,
}

impl TurnedOff {
    pub(super) fn at(record: &PartitionRecord) -> Self {
        Self { epoch: record.leader_epoch, start: None }
    }
}

impl Settings {
    /// Gives every run followers, and a log that is tiered from its first record.
    pub(super) fn prepare_switches(&mut self) {
        self.brokers = 3;
        self.topics = 1;
        self.batches = 80;
        self.fault_phase = Duration::from_secs(20);
        self.compacted_fraction = 0.0;
        self.level_held_until = Duration::ZERO;
    }
}

impl World {
    /// Fills the disk of a follower, or turns tiering off if one has freed segments.
    pub(super) fn switch_tiering(&mut self) {
        if !self.env.settings.tiering_switches || !self.allows_interference() {
            return;
        }
        let latest = self.env.quorum.latest();
        for id in partitions_of(&latest) {
            let pointer = latest.tiering.pointer(id).filter(|pointer| pointer.kind == TierKind::Tier);
            let Some((pointer, record)) = pointer.zip(latest.partition(id)) else { continue };
            let Some(leader) = record.leader.filter(|_| !pointer.is_empty()) else { continue };
            let followers = record.isr.without(leader);
            let leader_start = self.local_start(leader, id);
            if leader_start.is_some() && followers.iter().any(|one| self.local_start(one, id) > leader_start)
            {
                return self.turn_tiering_off(id, record);
            }
            // Always the same follower, so that a later leader has probably freed nothing.
            let machine = followers.iter().max().and_then(|follower| self.machines.get_mut(&follower));
            if let Some(machine) = machine {
                self.env.log(format_args!("fault: the disk of b{} is nearly full", machine.id));
                machine.fill_disk(self.env.random.random_range(ROOM_BYTES));
            }
        }
    }

    fn local_start(&self, broker: BrokerId, id: TopicPartition) -> Option<Offset> {
        let (_, local_start) = self.machines.get(&broker)?.process.as_ref()?.replicas.starts(id)?;
        Some(local_start)
    }

    /// Frees the disks, sometimes kills a replica, and proposes the change.
    fn turn_tiering_off(&mut self, id: TopicPartition, record: &PartitionRecord) {
        // The change leaves only the leader in the ISR, so that replica must be intact.
        if self.lossy_count() > 0 || self.nemesis.bit_rot.is_some() {
            return;
        }
        self.machines.values_mut().for_each(|machine| machine.disk.set_capacity(None));
        self.env.tiering.coverage.record(Path::TurnedOffUnaligned, true);
        self.propose_as_operator(Command::AlterTopic {
            topic: id.topic,
            partitions: None,
            assignment: Vec::new(),
            set: [(ENABLE.into(), "false".into())].into(),
            reset: Vec::new(),
        });
        let victim = record.replicas.iter().choose(&mut self.env.random);
        if let Some(victim) = victim.filter(|_| self.env.random.random_bool(0.4)) {
            self.crash(victim, Crash::Kill);
        }
    }
}

/// R7: once tiering is off, every electable replica has all records that the leader had then. Only a deletion or a new
/// upload lets it start later.
pub(in crate::simulator) fn check_kept_start(view: &mut View<'_>) -> Result<()> {
    let record = &view.record;
    let tier = &mut view.oracle.tier;
    let released = tier.requested_to.max(tier.start_max).max(tier.end());
    let Some(turned_off) = tier.turned_off.as_mut().filter(|_| record.loss_events.is_empty()) else {
        return Ok(());
    };
    let leader =
        view.replicas.iter().find(|one| one.status.leading && one.status.leader_epoch >= turned_off.epoch);
    turned_off.start = turned_off.start.or(leader.map(|leader| leader.status.local_start));
    let Some(start) = turned_off.start else { return Ok(()) };
    let electable = record.isr.union(&record.elr);
    for replica in view.replicas.iter().filter(|one| one.is_registered && electable.contains(one.broker)) {
        ensure!(
            replica.status.local_start <= start.max(released),
            "b{} is electable and starts at {}, but the log started at {start} when tiering was turned off",
            replica.broker,
            replica.status.local_start
        );
    }
    Ok(())
}
