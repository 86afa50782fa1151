//! I49: a demotion never takes an ISR below its minimum, and no replica stays standby while its ISR needs it.

use crate::simulator::world::partitions_of;
use anyhow::{Result, ensure};
use cairn_metadata::ClusterState;

/// Checks the step from one image to the next.
pub(in crate::simulator) fn check(before: &ClusterState, after: &ClusterState) -> Result<()> {
    let is_demotion = after.brokers.iter().any(|(broker, record)| {
        record.demotion.is_some() && before.broker(*broker).is_some_and(|known| known.demotion.is_none())
    });
    for id in partitions_of(after) {
        let Some(record) = after.partition(id) else { continue };
        // A single replica has no redundancy, whatever the topic allows.
        let minimum = usize::try_from(record.min_isr)?.max(2);
        let size_before = before.partition(id).map_or(0, |known| known.isr.len());
        ensure!(
            !is_demotion || record.isr.len() >= minimum.min(size_before),
            "I49: a demotion takes the ISR of {id} below its minimum: {record:?}"
        );
        ensure!(
            record.standby.is_empty() || record.isr.len() >= minimum,
            "I49: {id} has a standby replica while its ISR is below its minimum: {record:?}"
        );
    }
    Ok(())
}
