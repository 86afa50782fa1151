//! Changes the store's condition, and interrupts brokers between the steps of an upload or a deletion.

use super::{
    Path,
    lost_objects::copies_end,
    store::{Condition, StoreFault},
};
use crate::simulator::{
    clients::Client,
    event::{Datagram, Event},
    machine::Crash,
    world::World,
};
use anyhow::{Result, ensure};
use cairn_base::ids::{BrokerId, TopicPartition};
use cairn_metadata::Command;
use cairn_objects::ErrorKind;
use rand::{RngExt, seq::IndexedRandom};
use std::time::Duration;

const FAULTS: &[StoreFault] = &[
    StoreFault::Slow,
    StoreFault::Slow,
    StoreFault::Stalled,
    StoreFault::Stalled,
    StoreFault::Stalled,
    StoreFault::Corrupt,
    StoreFault::Corrupt,
    StoreFault::Rejected(ErrorKind::Unavailable),
    StoreFault::Rejected(ErrorKind::Denied),
    StoreFault::Rejected(ErrorKind::Full),
];
const OUTAGE: Condition = Condition { fault: StoreFault::Stalled, fraction: 1.0, broker: None };
/// How long producers may take to finish during an outage of the store, after all other faults have ended.
const PRODUCED_WITHIN: Duration = Duration::from_secs(45);

impl World {
    /// Starts the store's next fault, or ends its last one.
    pub(in crate::simulator) fn change_store_condition(&mut self) -> Result<()> {
        let condition = match self.nemesis.faults_cleared_at {
            None => self.damage_store().or_else(|| self.sample_condition()),
            Some(cleared_at) => self.keeps_store_down(cleared_at)?.then_some(OUTAGE),
        };
        self.env.log(format_args!("fault of the store: {condition:?}"));
        self.env.tiering.bucket.condition = condition;
        let is_healed = condition.is_none() && self.nemesis.is_over();
        if is_healed {
            self.env.tiering.healed_at = Some(self.env.now());
        }
        if !is_healed || !self.resolve_lost_objects()? {
            self.env.schedule_between(300, 2_000, Event::StoreFault);
        }
        Ok(())
    }

    /// Makes all requests to the store fail or time out, until [`Self::end_store_outage`].
    pub(in crate::simulator) fn begin_store_outage(&mut self) {
        let rejects = self.env.random.random_bool(0.5);
        let fault = if rejects { StoreFault::Rejected(ErrorKind::Unavailable) } else { StoreFault::Stalled };
        self.env.tiering.bucket.condition = Some(Condition { fault, ..OUTAGE });
    }

    pub(in crate::simulator) fn end_store_outage(&mut self) {
        self.env.tiering.bucket.condition = None;
    }

    fn sample_condition(&mut self) -> Option<Condition> {
        let awaits_adoption = self.env.quorum.latest().tiering.is_recovered;
        if awaits_adoption && self.is_stage_late() {
            return None;
        }
        // An adoption must not take a corrupt response for the absence of records.
        if awaits_adoption && self.env.random.random_bool(0.3) {
            return Some(Condition { fault: StoreFault::Corrupt, fraction: 0.4, broker: None });
        }
        let random = &mut self.env.random;
        let broker = BrokerId(random.random_range(1..=self.env.settings.brokers));
        let broker = random.random_bool(0.2).then_some(broker);
        let fault = *FAULTS.choose(random)?;
        let fraction = *[0.1, 0.3, 1.0].choose(random)?;
        random.random_bool(0.6).then_some(Condition { fault, fraction, broker })
    }

    /// R5: in some runs, the store responds again only after the producers have finished. Only a leader that must reset
    /// its log after a loss, and a follower that needs a proof, may wait for it.
    fn keeps_store_down(&mut self, cleared_at: Duration) -> Result<bool> {
        let mut processes = self.machines.values().filter_map(|machine| machine.process.as_ref());
        let is_resetting = processes.any(|process| !process.replicas.pending_resets().is_empty());
        let has_loss = self.env.oracle.partitions.values().any(|oracle| oracle.losses > 0);
        let is_producing = self.clients.iter().any(|client| {
            !matches!(client, Client::Consumer(_) | Client::Reader(_)) && !client.is_done(&self.env)
        });
        let is_chosen = self.env.tiering.bucket.condition == Some(OUTAGE) || self.env.random.random_bool(0.2);
        // A follower that may have the last copy of lost records does not catch up without the store.
        let may_hold_follower = self.env.tiering.losses.is_some()
            || !self.env.quorum.latest().tiering.lost.is_empty()
            || self.partitions().into_iter().any(|id| self.awaits_proof_to_commit(id) == Some(true));
        let stays_down = is_chosen && is_producing && !(is_resetting && has_loss) && !may_hold_follower;
        ensure!(
            !stays_down || self.env.now() < cleared_at + PRODUCED_WITHIN,
            "R5: producers do not finish while the store is down"
        );
        self.env.tiering.coverage.record(Path::AppendsDuringOutage, stays_down);
        Ok(stays_down)
    }

    /// Whether the ISR is below its minimum, and a follower can join it only by deleting records that the leader has freed (R9).
    fn awaits_proof_to_commit(&self, id: TopicPartition) -> Option<bool> {
        let latest = self.env.quorum.latest();
        let record = latest.partition(id).filter(|record| record.isr.len() < record.min_isr as usize)?;
        let oracle = self.env.oracle.partitions.get(&id)?;
        let log_of = |broker| self.machines.get(&broker)?.process.as_ref()?.replicas.log(id);
        let freed_to = log_of(record.leader?)?.start();
        let mut lagging =
            record.replicas.iter().filter(|broker| !record.isr.contains(*broker)).filter_map(log_of);
        Some(lagging.any(|log| {
            let is_corrupt = log.first_damaged().is_some_and(|first| first < freed_to);
            log.start() < freed_to && (is_corrupt || copies_end(&log, oracle) <= freed_to)
        }))
    }

    /// Whether the scenario tolerates additional faults and changes now.
    pub(super) fn allows_interference(&self) -> bool {
        !self.nemesis.is_over() && !self.is_scripted() && !self.env.settings.full_disks
    }

    /// Sometimes kills, isolates or pauses a broker whose write is about to take effect.
    pub(super) fn interrupt_writer(&mut self, broker: BrokerId) {
        if !self.allows_interference() || !self.env.random.random_bool(0.008) {
            return;
        }
        self.env.log(format_args!("ambush: b{broker} is interrupted during a write to the store"));
        if self.env.random.random_bool(0.5) {
            self.crash(broker, Crash::Kill);
        } else if self.env.random.random_bool(0.5) {
            self.isolate(broker);
        } else if let Some(machine) = self.machines.get_mut(&broker) {
            let until = self.env.now() + Duration::from_millis(self.env.random.random_range(1_000..5_000));
            machine.paused_until = machine.paused_until.max(until);
        }
    }

    /// Returns how long to delay the change of a pointer, if at all. Its proposer may lose the leadership meanwhile.
    pub(in crate::simulator) fn delay_tier_proposal(&mut self, datagram: &Datagram) -> Option<Duration> {
        let Datagram::Propose { command, .. } = datagram else { return None };
        let partition = match &**command {
            Command::CommitTiers { commits, .. } => commits.first()?.partition,
            Command::RaiseTierStarts { starts, .. } => starts.first()?.partition,
            _ => return None,
        };
        if !self.allows_interference() || !self.env.random.random_bool(0.15) {
            return None;
        }
        let latest = self.env.quorum.latest();
        let record = latest.partition(partition)?;
        if self.env.random.random_bool(0.7) {
            let to = record.isr.iter().find(|broker| Some(*broker) != record.leader);
            self.propose_as_operator(Command::MoveLeader {
                partition,
                partition_epoch: record.partition_epoch,
                to,
            });
        }
        Some(Duration::from_millis(self.env.random.random_range(100..2_000)))
    }
}
