//! I46 and I29: within bounded time after the last fault, every partition has a leader and a full ISR, every producer
//! has its responses, and consumers have read all committed records. All replicas are then intact (I37).

use super::world::{Client, World};
use anyhow::{Result, bail};
use cairn_metadata::PartitionRecord;
use std::fmt::Write as _;

impl World {
    /// Returns whether the cluster has recovered. Fails if it has not by the recovery deadline.
    pub(super) fn is_over(&mut self) -> Result<bool> {
        let Some(healed_at) = self.nemesis.healed_at else { return Ok(false) };
        let waited = self.stage.now().saturating_sub(healed_at);
        // Check only periodically, because the check costs more than most events.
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

    /// Describes the conditions that are not met yet.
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
            missing += "the machine with bit rot has not finished scrubbing; ";
        }
        for (number, client) in self.clients.iter().enumerate() {
            let done = match client {
                Client::Producer(producer) => producer.is_done(),
                Client::Pipelined(producer) => producer.is_done(),
                Client::Consumer(consumer) => consumer.is_done(&self.stage),
            };
            if !done {
                let what = match client {
                    Client::Producer(_) | Client::Pipelined(_) => "waits for a response".to_string(),
                    Client::Consumer(consumer) => format!("is at {}", consumer.position()),
                };
                let _ = write!(missing, "c{number} {what}; ");
            }
        }
        missing
    }
}
