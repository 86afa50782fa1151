//! I46 and I29: behind the last fault, within bounded time, every partition has a leader and all of its replicas in sync, every
//! producer was answered, and consumers have seen everything that was committed. All replicas are whole then (I37).

use super::world::{Client, World};
use anyhow::{Result, bail};
use cairn_broker::metadata::PartitionRecord;
use std::fmt::Write as _;

impl World {
    /// Whether all is well. Behind the time for healing everything that is not, is a finding.
    pub(super) fn is_over(&mut self) -> Result<bool> {
        let Some(healed_at) = self.nemesis.healed_at else { return Ok(false) };
        let waited = self.stage.now().saturating_sub(healed_at);
        // Looked at now and then only: it takes longer than most events.
        if !self.events.is_multiple_of(64) && waited < self.stage.settings.healing {
            return Ok(false);
        }
        let missing = self.missing();
        if missing.is_empty() {
            self.check_copies()?;
            return Ok(true);
        }
        if waited > self.stage.settings.healing {
            bail!("I46: {waited:?} after the last fault: {missing}");
        }
        Ok(false)
    }

    /// What is not yet as it should be.
    fn missing(&mut self) -> String {
        let mut missing = String::new();
        let latest = self.stage.quorum.latest();
        let is_well = |record: &PartitionRecord| {
            record.leader.is_some() && record.target.is_empty() && record.replicas.same_members(&record.isr)
        };
        for topic in latest.topics.values() {
            for record in topic.partitions.iter().filter(|record| !is_well(record)) {
                let _ = write!(missing, "{}: {record:?}; ", topic.name);
            }
        }
        for (broker, record) in latest.brokers.iter().filter(|(_, record)| record.fenced) {
            let _ = write!(missing, "b{broker} is fenced: {record:?}; ");
        }
        for process in self.machines.values().filter_map(|machine| machine.process.as_ref()) {
            if process.is_damaged() {
                let _ = write!(missing, "b{} is damaged; ", process.id);
            }
        }
        if !self.is_rot_over() {
            missing += "the machine that forgot has not read everything again; ";
        }
        for (number, client) in self.clients.iter().enumerate() {
            let done = match client {
                Client::Producer(producer) => producer.is_done(),
                Client::Pipelined(producer) => producer.is_done(),
                Client::Consumer(consumer) => consumer.is_done(&self.stage),
            };
            if !done {
                let what = match client {
                    Client::Producer(_) | Client::Pipelined(_) => "waits for an answer".to_string(),
                    Client::Consumer(consumer) => format!("is at {}", consumer.position()),
                };
                let _ = write!(missing, "c{number} {what}; ");
            }
        }
        missing
    }
}
