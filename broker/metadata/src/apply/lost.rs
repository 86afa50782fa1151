//! Applies the brokers' reports of lost objects.

use crate::{ClusterState, LossReport};

impl ClusterState {
    /// Ignores a report about a partition that has no pointer any more.
    pub(super) fn report_loss(&mut self, report: &LossReport) {
        let partition = report.partition;
        let record = self.tiering.pointer(partition).and_then(|_| self.partition(partition));
        let Some(leader_epoch) = record.map(|record| record.leader_epoch) else { return };
        match report.apply_to(self.tiering.lost.get(&partition), leader_epoch, self.index) {
            Some(loss) => self.tiering_mut().lost.insert(partition, loss),
            None => self.tiering_mut().lost.remove(&partition),
        };
    }
}
