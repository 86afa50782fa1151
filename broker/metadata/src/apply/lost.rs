//! Applies the brokers' reports of lost objects.

use crate::{ClusterState, LossReport, OffsetSet};
use cairn_base::ids::TopicPartition;

impl ClusterState {
    /// The offsets that count in a partition's pointer, and whose objects are reported as lost.
    pub fn lost_offsets(&self, partition: TopicPartition) -> OffsetSet {
        let Some(loss) = self.tiering.lost.get(&partition) else { return OffsetSet::default() };
        let Some(pointer) = self.tier_pointer(partition) else { return OffsetSet::default() };
        loss.offsets.all().within(pointer.start..pointer.end).collect()
    }

    /// Ignores a report about a partition that has no pointer any more.
    pub(super) fn report_loss(&mut self, report: &LossReport) {
        let partition = report.partition;
        let record = self.tier_pointer(partition).and_then(|_| self.partition(partition));
        let Some(leader_epoch) = record.map(|record| record.leader_epoch) else { return };
        match report.apply_to(self.tiering.lost.get(&partition), leader_epoch, self.index) {
            Some(loss) => self.tiering_mut().lost.insert(partition, loss),
            None => self.tiering_mut().lost.remove(&partition),
        };
    }
}
