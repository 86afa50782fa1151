//! I47: a broker deletes a log only while another broker stores all of its committed records, and a reassignment drops a
//! replica only once the new ones are in sync. The check watches the stores, so it does not depend on the brokers' own rule.

use super::{event::Incarnation, world::World};
use anyhow::{Result, ensure};
use cairn_base::ids::{BrokerId, Offset, TopicPartition};
use cairn_metadata::ClusterState;
use std::{collections::BTreeMap, sync::Arc};

/// What the last check saw.
#[derive(Default)]
pub(super) struct StoredLogs {
    /// The end of each stored log, assigned or not, and the process that had it.
    ends: BTreeMap<(TopicPartition, BrokerId), (Incarnation, Offset)>,
    image: Arc<ClusterState>,
}

impl StoredLogs {
    /// Returns the end of a broker's log when it last ran.
    pub(super) fn end(&self, id: TopicPartition, broker: BrokerId) -> Option<Offset> {
        self.ends.get(&(id, broker)).map(|(_, end)| *end)
    }

    /// Forgets the metadata, and the logs of brokers that lost their disks.
    pub(super) fn on_quorum_lost(&mut self, lost: &[BrokerId]) {
        self.ends.retain(|(_, broker), _| !lost.contains(broker));
        self.image = Arc::default();
    }
}

impl World {
    /// Checks the reassignments that the last event completed, and the logs that the affected broker deleted.
    pub(super) fn check_log_deletions(&mut self, affected: Option<BrokerId>) -> Result<()> {
        let latest = self.env.quorum.latest();
        let before = std::mem::replace(&mut self.stored_logs.image, Arc::clone(&latest));
        let process = affected.and_then(|broker| self.machines.get(&broker)?.process.as_ref());
        for (id, oracle) in &self.env.oracle.partitions {
            if before.index != latest.index {
                check_dropped_replicas(*id, &before, &latest)?;
            }
            let Some((process, record)) = process.zip(latest.partition(*id)) else { continue };
            let ends = &mut self.stored_logs.ends;
            let broker = process.id;
            if let Some(log) = process.replicas.stored_log(record.log) {
                ends.insert((*id, broker), (process.incarnation, log.end()));
            } else if let Some((incarnation, end)) = ends.remove(&(*id, broker))
                && incarnation == process.incarnation
            {
                let others = ends.iter().filter(|((partition, _), _)| partition == id);
                let remaining = others.map(|(_, (_, end))| *end).max().unwrap_or_default();
                let committed = end.min(oracle.high_watermark);
                ensure!(
                    remaining >= committed,
                    "I47: b{broker} deletes the only copy of offsets {remaining}..{committed} of {id}: {record:?}"
                );
            }
        }
        Ok(())
    }
}

fn check_dropped_replicas(id: TopicPartition, before: &ClusterState, after: &ClusterState) -> Result<()> {
    let Some((before, after)) = before.partition(id).zip(after.partition(id)) else { return Ok(()) };
    let original = before.replicas.filter(|broker| !before.adding.contains(broker));
    // A demoted replacement joins the ISR and goes on standby in the same change.
    let caught_up = after.isr.union(&after.standby);
    ensure!(
        original.is_subset(&after.replicas) || after.replicas.is_subset(&original.union(&caught_up)),
        "I47: {id} drops a replica before its replacement is in sync: {before:?} to {after:?}"
    );
    Ok(())
}
