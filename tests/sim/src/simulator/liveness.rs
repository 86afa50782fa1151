//! I46 and I29: within bounded time after the last fault, every partition has a leader and a full ISR, every producer
//! has its responses, and consumers have read all committed records. All replicas are then intact (I37).

use super::{clients::Client, machine::Crash, world::World};
use anyhow::{Result, bail};
use cairn_metadata::PartitionRecord;
use std::fmt::Write as _;

impl World {
    /// Returns whether the cluster has recovered. Fails if it has not by the recovery deadline.
    pub(super) fn has_recovered(&mut self) -> Result<bool> {
        let Some(cleared_at) = self.nemesis.faults_cleared_at else { return Ok(false) };
        let waited = self.env.now().saturating_sub(self.env.tiering.healed_at.unwrap_or(cleared_at));
        // Check only periodically, because the check costs more than most events.
        if !self.events.is_multiple_of(64) && waited < self.env.settings.recovery_timeout {
            return Ok(false);
        }
        self.restart_failed_brokers();
        let unmet = self.unmet_conditions();
        let has_ended = if self.env.settings.queues {
            self.has_queue_workload_ended(unmet.is_empty())?
        } else {
            !self.env.settings.transactions || self.has_transactional_workload_ended(unmet.is_empty())?
        };
        if unmet.is_empty() {
            if !has_ended || !self.have_tiers_settled()? {
                return Ok(false);
            }
            self.check_replicas()?;
            self.partitions().into_iter().try_for_each(|id| self.check_transactions(id, true))?;
            return Ok(true);
        }
        // Producers start again if the operator recreates their topic.
        self.env.tiering.idle_since = None;
        if waited > self.env.settings.recovery_timeout {
            bail!("I46: {waited:?} after the last fault: {unmet}");
        }
        Ok(false)
    }

    /// A disk error from the fault phase surfaces late if it hit a reader that flushed a write buffer: only the next
    /// maintenance round fences the directory. An operator then restarts the broker.
    fn restart_failed_brokers(&mut self) {
        let faulty = self.machines.values().filter(|machine| machine.is_disk_faulty);
        let failed =
            faulty.filter_map(|machine| machine.process.as_ref().filter(|process| process.has_failed()));
        for (broker, failure) in failed.map(|process| (process.id, process.failure())).collect::<Vec<_>>() {
            self.env.log(format_args!("b{broker} is restarted after a late failure: {failure:?}"));
            self.crash(broker, Crash::Kill);
        }
    }

    /// Describes the conditions that are not met yet.
    fn unmet_conditions(&mut self) -> String {
        let mut unmet = String::new();
        let latest = self.env.quorum.latest();
        let is_healthy = |record: &PartitionRecord| {
            record.leader.is_some() && record.target.is_empty() && record.replicas.same_members(&record.isr)
        };
        for topic in latest.topics.values() {
            for record in topic.partitions.iter().filter(|record| !is_healthy(record)) {
                let _ = write!(unmet, "{}: {record:?}; ", topic.name);
            }
        }
        for id in self.partitions().into_iter().filter(|id| !latest.partition(*id).is_none_or(is_healthy)) {
            for process in self.machines.values().filter_map(|machine| machine.process.as_ref()) {
                let _ = write!(unmet, "b{} has {:?}; ", process.id, process.replicas.describe(id));
            }
        }
        for (broker, record) in latest.brokers.iter().filter(|(_, record)| record.fenced) {
            let _ = write!(unmet, "b{broker} is fenced: {record:?}; ");
        }
        for (broker, record) in latest.brokers.iter().filter(|(_, record)| record.demotion.is_some()) {
            let _ = write!(unmet, "b{broker} is demoted: {:?}; ", record.demotion);
        }
        for process in self.machines.values().filter_map(|machine| machine.process.as_ref()) {
            if process.is_damaged() {
                let _ = write!(unmet, "b{} is damaged; ", process.id);
            }
        }
        if self.awaits_expiry() {
            unmet += "old records have not expired; ";
        }
        if !self.clear_finished_bit_rot() {
            unmet += "the machine with bit rot has not finished scrubbing; ";
        }
        for (number, client) in self.clients.iter().enumerate() {
            if !client.is_done(&self.env) {
                let state = match client {
                    Client::Producer(_) | Client::Pipelined(_) | Client::Conditional(_) => {
                        "waits for a response".to_string()
                    }
                    Client::Consumer(consumer) => format!("is at {}", consumer.position()),
                    Client::Importer(_) => "has not learned of a promotion".to_string(),
                    Client::Reader(reader) => format!("is at {}", reader.position),
                };
                let _ = write!(unmet, "c{number} {state}; ");
            }
        }
        unmet
    }
}
