//! Fills disks while transactions run, and keeps them full. The operator must still be able to delete every committed
//! record of an output, which requires that the open transactions end (T11).
//!
//! The quorum is a model that needs no disk space, and brokers do not report their full disks to it.

use crate::simulator::{event::Event, machine::Crash, world::World};
use anyhow::{Result, ensure};
use cairn_base::ids::{BrokerId, TopicPartition};
use rand::RngExt;
use std::time::Duration;

/// The operator starts deleting after this long, when the segments' preallocated space is used up.
const DELETES_AFTER: Duration = Duration::from_secs(5);
/// The longest transaction timeout, a restart, and a few changes of the ISR.
const DELETED_WITHIN: Duration = Duration::from_secs(45);

/// The disks that are full.
pub(super) struct FullDisks {
    brokers: Vec<BrokerId>,
    since: Duration,
    /// Whether those brokers are still to be killed.
    restarts: bool,
}

impl World {
    /// Takes the next step of the scenario, in place of a random fault.
    pub(in crate::simulator) fn keep_disks_full(&mut self) -> Result<()> {
        let output = self.transactional.layout.map(|layout| layout.outputs[0]).or(self.queues.deletable());
        if let Some(output) = output.filter(|_| self.env.now() > self.env.settings.fault_phase / 2) {
            let mut full = self.transactional.full_disks.take().unwrap_or_else(|| self.choose_disks(output));
            // Another program takes all space that becomes free.
            self.machines
                .values_mut()
                .filter(|machine| full.brokers.contains(&machine.id))
                .for_each(|machine| machine.fill_disk(0));
            let full_for = self.env.now() - full.since;
            if full_for > DELETES_AFTER / 2 && std::mem::take(&mut full.restarts) {
                full.brokers.iter().for_each(|broker| self.crash(*broker, Crash::Kill));
            }
            if full_for > DELETES_AFTER {
                if self.is_emptied(output) {
                    self.clear_faults();
                    return Ok(());
                }
                let open: Vec<_> = self.env.oracle.partition(output).model.open().collect();
                ensure!(
                    full_for < DELETED_WITHIN,
                    "T11: records cannot be deleted after {full_for:?} on full disks; open: {open:?}"
                );
                self.request_deletion(output);
            }
            self.transactional.full_disks = Some(full);
        }
        self.env.schedule_between(200, 600, Event::Fault);
        Ok(())
    }

    /// Chooses all brokers, or all but the output's leader, whose log then grows beyond what the followers can store.
    fn choose_disks(&mut self, output: TopicPartition) -> FullDisks {
        let leader = self.env.quorum.latest().partition(output).and_then(|record| record.leader);
        let spared = leader.filter(|_| self.machines.len() > 1 && self.env.random.random_bool(0.5));
        let brokers: Vec<_> =
            self.machines.keys().copied().filter(|broker| Some(*broker) != spared).collect();
        self.env.log(format_args!("fault: the disks of {brokers:?} stay full"));
        FullDisks { brokers, since: self.env.now(), restarts: self.env.random.random_bool(0.5) }
    }

    /// Whether all in-sync and eligible replicas have deleted everything below the leader's high watermark.
    fn is_emptied(&self, output: TopicPartition) -> bool {
        let status = |broker| self.machines.get(&broker)?.process.as_ref()?.replicas.describe(output);
        let latest = self.env.quorum.latest();
        let Some(record) = latest.partition(output) else { return false };
        let Some(leader) = record.leader.and_then(status).filter(|leader| leader.leading) else {
            return false;
        };
        let complete = record.isr.union(&record.elr);
        complete
            .iter()
            .all(|broker| status(broker).is_some_and(|replica| replica.local_start >= leader.high_watermark))
    }
}
