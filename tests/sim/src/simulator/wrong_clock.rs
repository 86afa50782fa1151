//! Polls the brokers' clocks, gives one machine a wrong clock, and checks deletion by age against the true time.

use super::{
    clock::{EARLY_MS_MAX, WALL_START_MS},
    event::{Endpoint, Event},
    machine::Crash,
    world::World,
};
use crate::faulty_disk::CrashPolicy;
use anyhow::{Result, ensure};
use cairn_base::{
    clock::Clock,
    ids::{BrokerId, Offset, TopicPartition},
};
use cairn_quorum::ClockPoll;
use rand::{RngExt, seq::IndexedRandom};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(400);
const HOUR_MS: i64 = 3_600_000;
/// The `retention.ms` of untiered topics in a run with a wrong clock.
pub(super) const RETENTION_MS: i64 = 8_000;

impl World {
    fn true_ms(&self) -> Result<i64> {
        Ok(WALL_START_MS + i64::try_from(self.env.now().as_millis())?)
    }

    /// Lets a registered broker poll the other clocks and save its time, if that is due. A poll takes no time.
    pub(super) fn poll_clocks(&mut self, broker: BrokerId) -> Result<()> {
        let now = self.env.now();
        let process = self.machines.get(&broker).and_then(|machine| machine.process.as_ref());
        let Some(process) = process.filter(|process| process.epoch.is_some() && process.clock_poll_at <= now)
        else {
            return Ok(());
        };
        let clock = &process.clock.cluster;
        let mut poll = ClockPoll::default();
        for peer in self.machines.values().filter(|peer| peer.id != broker) {
            let is_connected =
                self.env.network.is_connected(Endpoint::Broker(broker), Endpoint::Broker(peer.id));
            match peer.process.as_ref().filter(|_| is_connected && peer.paused_until <= now) {
                Some(peer) => poll.readings.push(clock.receive(peer.clock.cluster.reading())),
                None => poll.silent += 1,
            }
        }
        clock.update(&poll);
        // Offsets, producers and transactional ids expire by this time too, but later than a run ends.
        if let Some(ages) = self.env.settings.wrong_clock.and_then(|_| clock.ages()) {
            let ahead_ms = ages.now_ms - self.true_ms()?;
            ensure!(ahead_ms <= EARLY_MS_MAX, "b{broker} deletes by a time that is {ahead_ms} ms ahead");
        }
        if let Some(machine) = self.machines.get_mut(&broker)
            && let Some(process) = &mut machine.process
        {
            process.clock_poll_at = now + POLL_INTERVAL;
            if let Some(saved) = process.clock.cluster.saved_if_due(machine.saved_clock.as_ref()) {
                machine.saved_clock = Some(saved);
            }
        }
        Ok(())
    }

    /// Chooses the machine with the wrong clock, before any broker starts.
    pub(super) fn choose_wrong_clock(&mut self) {
        let broker = BrokerId(self.env.random.random_range(1..=self.env.settings.brokers));
        self.env.settings.wrong_clock = Some(broker);
        // At its first startup, a single broker has nothing to compare its clock with.
        if self.env.settings.brokers > 1 {
            self.change_clock(broker);
        }
    }

    /// Sets or corrects the clock of `broker`, alone or together with another fault. Ends the fault phase when it is over.
    pub(super) fn continue_wrong_clock(&mut self, broker: BrokerId) {
        let brokers = self.env.settings.brokers;
        if self.env.now() > self.env.settings.fault_phase {
            self.clear_faults();
            // With a majority of right clocks, records must expire although one stays wrong.
            if brokers >= 3 {
                self.change_clock(broker);
            }
            return;
        }
        self.env.schedule_between(1_000, 6_000, Event::Fault);
        self.env.network.restore();
        let power_loss = match self.has_async_partition() {
            true => Crash::Kill,
            false => Crash::PowerLoss(CrashPolicy::sample(&mut self.env.random)),
        };
        let any = BrokerId(self.env.random.random_range(1..=brokers));
        match self.env.random.random_range(0..6) {
            0 => self.crash(broker, Crash::Kill),
            1 => (1..=brokers).for_each(|id| self.crash(BrokerId(id), power_loss)),
            2 => self.crash(any, Crash::Kill),
            3 => self.isolate(any),
            _ => {}
        }
        self.change_clock(broker);
    }

    /// Gives a machine's clock a random error, which may be zero.
    fn change_clock(&mut self, broker: BrokerId) {
        // Only another broker can distinguish the correction of a slow clock from downtime.
        let hours: &[i64] =
            if self.env.settings.brokers == 1 { &[0, 1, 192] } else { &[-720, -1, 0, 0, 1, 192] };
        let hours = hours.choose(&mut self.env.random).copied().unwrap_or(0);
        self.env.log(format_args!("fault: the clock of b{broker} is off by {hours} h"));
        if let Some(machine) = self.machines.get(&broker) {
            machine.clock.clear_faults();
            machine.clock.step_wall(hours * HOUR_MS);
        }
    }

    /// Returns the highest log start of a partition, if its records expire after [`RETENTION_MS`].
    fn expired_below(&self, id: TopicPartition) -> Option<Offset> {
        if !self.env.settings.expires_untiered_records() || self.env.oracle.partitions.get(&id)?.is_compacted
        {
            return None;
        }
        let running = self.machines.values().filter_map(|machine| machine.process.as_ref());
        running.filter_map(|process| Some(process.replicas.describe(id)?.log_start)).max()
    }

    /// I39: no record is deleted by age before its retention time has passed since it arrived. Then allows the deletion.
    pub(super) fn check_expiry(&mut self, id: TopicPartition) -> Result<()> {
        let Some(start) = self.expired_below(id) else { return Ok(()) };
        let true_ms = self.true_ms()?;
        let oracle = self.env.oracle.partition(id);
        for header in oracle.batches(oracle.delete_requested_to, start) {
            let age_ms = true_ms - oracle.arrived_ms(header);
            ensure!(
                age_ms >= RETENTION_MS - EARLY_MS_MAX,
                "retention deleted young records: offset {} of partition {id} is {age_ms} ms old",
                header.base_offset
            );
        }
        oracle.delete_requested_to = oracle.delete_requested_to.max(start.min(oracle.high_watermark));
        Ok(())
    }

    /// Whether a partition still has records that must expire.
    pub(super) fn awaits_expiry(&self) -> bool {
        let mut partitions = self.env.oracle.partitions.iter();
        partitions
            .any(|(id, oracle)| self.expired_below(*id).is_some_and(|start| start < oracle.high_watermark))
    }
}
