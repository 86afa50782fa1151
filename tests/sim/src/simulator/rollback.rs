//! One machine's disk goes back to an earlier moment, between the other random faults. It does so alone, during a power
//! failure of all machines, or after they have all stopped cleanly. No committed record may be lost.
//!
//! The disk goes back only while the other replicas are in sync. A lagging replica would be a second fault, with which the
//! cluster may have to record a loss. The replication tests in `rolled_back.rs` cover that.

use super::{event::Event, machine::Crash, world::World};
use crate::faulty_disk::{CrashPolicy, FaultyDisk};
use anyhow::{Context as _, Result};
use cairn_base::ids::BrokerId;
use cairn_metadata::PartitionRecord;
use rand::RngExt;
use std::time::Duration;

/// The probability of a snapshot after each event on the machine.
const SNAPSHOT_PROBABILITY: f64 = 0.01;
/// How long the other faults pause for the replicas to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(8);

/// The state of this fault.
pub(super) struct Rollback {
    pub(super) victim: BrokerId,
    /// Each snapshot with its time, oldest first.
    snapshots: Vec<(Duration, FaultyDisk)>,
    /// Until this time, the next fault is a rollback.
    due_until: Duration,
    pub(super) count: u64,
}

impl Rollback {
    pub(super) fn new(victim: BrokerId) -> Self {
        Self { victim, snapshots: Vec::new(), due_until: Duration::ZERO, count: 0 }
    }
}

impl World {
    /// Sometimes takes a snapshot of the volume, which has any part of the unsynced writes.
    pub(super) fn snapshot_disk(&mut self, affected: Option<BrokerId>) {
        let is_wanted = !self.nemesis.is_over() && self.nemesis.bit_rot.is_none();
        if let Some(rollback) = &mut self.nemesis.rollback
            && let Some(machine) = self.machines.get(&rollback.victim)
            && is_wanted
            && affected == Some(rollback.victim)
            && self.env.random.random_bool(SNAPSHOT_PROBABILITY)
        {
            let policy = CrashPolicy::sample(&mut self.env.random);
            rollback.snapshots.push((self.env.now(), machine.disk.crash(policy, &mut self.env.random)));
        }
    }

    /// Returns whether a rollback, or the wait for one, takes the place of the next random fault.
    pub(super) fn inject_rollback(&mut self) -> Result<bool> {
        let now = self.env.now();
        let Some(rollback) = self.nemesis.rollback.as_mut().filter(|state| !state.snapshots.is_empty())
        else {
            return Ok(false);
        };
        if now >= rollback.due_until {
            if self.env.random.random_bool(0.6) {
                return Ok(false);
            }
            rollback.due_until = now + CATCH_UP_TIMEOUT;
            self.env.network.restore();
        }
        let victim = rollback.victim;
        if self.are_peers_in_sync(victim) && self.may_lose(victim, true) {
            self.roll_back(victim)?;
        }
        self.env.schedule_between(100, 1_000, Event::Fault);
        Ok(true)
    }

    fn are_peers_in_sync(&self, victim: BrokerId) -> bool {
        let is_in_sync = |record: &PartitionRecord| {
            let peers = record.replicas.without(victim);
            peers.len() >= 2 && peers.is_subset(&record.isr) && record.target.is_empty()
        };
        self.possible_states().iter().all(|state| {
            let mut records = state.topics.values().flat_map(|topic| topic.partitions.iter());
            records.all(|record| !record.replicas.contains(victim) || is_in_sync(record))
        })
    }

    fn roll_back(&mut self, victim: BrokerId) -> Result<()> {
        let policy = CrashPolicy::sample(&mut self.env.random);
        let outage = if self.has_async_partition() { Crash::Kill } else { Crash::PowerLoss(policy) };
        match self.env.random.random_range(0..4_u8) {
            0 => self.crash(victim, outage),
            1 => self.machines.values_mut().try_for_each(|machine| machine.stop(&mut self.env))?,
            _ => (1..=self.env.settings.brokers).for_each(|broker| self.crash(BrokerId(broker), outage)),
        }
        let rollback = self.nemesis.rollback.as_mut().context("no rollback")?;
        // Prefer recent snapshots, because the registration alone exposes one from before the last restart.
        let count = rollback.snapshots.len();
        let oldest = if self.env.random.random_bool(0.6) { count.saturating_sub(4) } else { 0 };
        let (taken_at, disk) = rollback.snapshots.remove(self.env.random.random_range(oldest..count));
        rollback.due_until = Duration::ZERO;
        rollback.count += 1;
        self.env.log(format_args!("fault: the disk of b{victim} goes back to {taken_at:?}"));
        let machine = self.machines.get_mut(&victim).context("no such machine")?;
        machine.clear_faults();
        machine.disk = disk;
        self.env.oracle.snapshots.retain(|(owner, _), _| *owner != victim);
        for partition in self.env.oracle.partitions.values_mut() {
            partition.restored.insert(victim);
        }
        Ok(())
    }
}
