//! Applies the leaders' reports about their logs, and the operator's consent to a loss.

use crate::{ClusterState, LogReport, LogState, LossConsent, TierKind, TieringState};
use cairn_base::{
    ids::{LeaderEpoch, PartitionIndex, TopicId, TopicPartition},
    levels::Feature,
};

impl ClusterState {
    /// Returns what the partition's current leader has reported.
    pub fn log_state(&self, partition: TopicPartition) -> Option<LogState> {
        let report = self.tiering.logs.get(&partition)?;
        let record = self.partition(partition)?;
        (record.leader.is_some() && record.leader_epoch == report.leader_epoch).then_some(report.state)
    }

    /// Whether the partition serves nothing until its leader has read the store.
    pub fn waits_for_store(&self, partition: TopicPartition) -> bool {
        self.log_state(partition) == Some(LogState::Behind)
    }

    /// Whether an adoption needs the leader's report even if the log continues its pointer.
    pub fn adoption_needs_report(&self, partition: TopicPartition) -> bool {
        self.tiering.was_deposed
            || (self.tiering.is_recovered && self.partition_tier_kind(partition) == Some(TierKind::Backup))
    }

    /// Whether an operator may force an election although the partition has a leader.
    pub(crate) fn is_blocked_by_store(&self, partition: TopicPartition) -> bool {
        matches!(self.log_state(partition), Some(LogState::Behind | LogState::Diverged))
    }

    /// Whether the store may have the only copy of records that no operator has given up. An earlier leader's report counts,
    /// because a restart does not complete the log. So does a partition whose brokers are all down, perhaps with their disks.
    pub(super) fn needs_uploads(&self, partition: TopicPartition) -> bool {
        let is_down = self.feature_level.allows(Feature::BackupCatchUp)
            && self.tiering.pointer(partition).is_some_and(|pointer| !pointer.is_empty())
            && self
                .partition(partition)
                .is_some_and(|record| !record.replicas.iter().any(|broker| self.is_live(broker)));
        is_down
            || self.tiering.logs.get(&partition).is_some_and(|report| {
                matches!((report.state, report.consent), (LogState::Behind, _) | (LogState::Diverged, None))
            })
    }

    pub(super) fn consent_to_replace_log(&mut self, partition: TopicPartition) {
        let Some(leader_epoch) = self.partition(partition).map(|record| record.leader_epoch) else { return };
        if self.feature_level.allows(Feature::BackupCatchUp) {
            let consent = Some(LossConsent::ReplaceLog);
            self.tiering_mut()
                .logs
                .insert(partition, LogReport { leader_epoch, state: LogState::Behind, consent });
        }
    }

    pub(super) fn report_logs(&mut self, reports: &[(TopicPartition, LeaderEpoch, LogState)]) {
        for &(partition, leader_epoch, state) in reports {
            let is_current =
                self.partition(partition).is_some_and(|record| record.leader_epoch == leader_epoch);
            if !is_current || self.partition_tier_kind(partition).is_none() {
                continue;
            }
            let continues = matches!(state, LogState::Continues { .. });
            // A log that an adoption could not replace needs a new decision.
            let consent = self.tiering.loss_consent(partition).filter(|consent| {
                !continues && (state, *consent) != (LogState::Diverged, LossConsent::ReplaceLog)
            });
            let is_needed = self.adoption_needs_report(partition);
            let tiering = self.tiering_mut();
            if continues && !is_needed {
                tiering.logs.remove(&partition);
            } else {
                tiering.logs.insert(partition, LogReport { leader_epoch, state, consent });
            }
        }
    }
}

impl TieringState {
    /// Gives up the uploaded records that block the leader.
    pub(crate) fn abandon_uploads(&mut self, partition: TopicPartition) {
        if let Some(report) = self.logs.get_mut(&partition) {
            report.consent = Some(match report.state {
                LogState::Behind => LossConsent::SkipUnreadable,
                _ => LossConsent::ReplaceBackup,
            });
        }
    }

    pub(super) fn forget_log_reports(&mut self, topic: TopicId) {
        let at = |index| TopicPartition { topic, partition: PartitionIndex(index) };
        let reported: Vec<_> =
            self.logs.range(at(0)..=at(u32::MAX)).map(|(partition, _)| *partition).collect();
        for partition in &reported {
            self.logs.remove(partition);
        }
    }
}
