//! Applies the commands for a partition without a replica that is known to be complete: brokers report their log ends, or an
//! operator accepts a loss.

use super::context::Change;
use crate::{
    ClusterState, Leaderless, LogEnd, Outcome, PartitionRecord, RecoveryState, Rejection, ReportedLogEnd,
    model::eligibility::Eligibility,
};
use cairn_base::{
    ids::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch, TopicPartition},
    levels::Feature,
};

impl ClusterState {
    /// Returns the partitions that need an election by log end and still lack this broker's report. The broker sends
    /// them with [`Command::ReportLogEnds`](crate::Command::ReportLogEnds).
    pub fn unreported_log_ends(&self, broker: BrokerId) -> Vec<TopicPartition> {
        let Some(epoch) = self.broker(broker).filter(|record| record.is_live()).map(|record| record.epoch)
        else {
            return Vec::new();
        };
        let needs_report = |record: &PartitionRecord| {
            let reported = record.leaderless.iter().flat_map(|leaderless| &leaderless.log_ends);
            needs_log_ends(record)
                && (record.replicas.contains(broker) || record.is_recovering())
                && !reported.into_iter().any(|end| end.broker == broker && end.broker_epoch == epoch)
        };
        let all = self.topics.iter().flat_map(|(topic, records)| {
            records
                .numbered()
                .map(|(partition, record)| (TopicPartition { topic: *topic, partition }, record))
        });
        all.filter(|(_, record)| needs_report(record)).map(|(id, _)| id).collect()
    }

    pub(crate) fn report_log_ends(
        &mut self,
        broker: BrokerId,
        epoch: BrokerEpoch,
        ends: &[LogEnd],
    ) -> Result<Outcome, Rejection> {
        self.check_broker_epoch(broker, epoch)?;
        for end in ends {
            let LogEnd { partition, leader_epoch, last_epoch, end, suspect, history } = *end;
            let is_current = |record: &&PartitionRecord| {
                needs_log_ends(record)
                    && record.leader_epoch == leader_epoch
                    && (record.replicas.contains(broker) || record.is_recovering())
            };
            let Some(record) = self.partition(partition).filter(is_current) else { continue };
            let change = Change::isr(&record.isr);
            let known = ReportedLogEnd { broker, broker_epoch: epoch, last_epoch, end, suspect, history };
            self.update_partition(partition, &change, |record| {
                if let Some(leaderless) = &mut record.leaderless {
                    leaderless.log_ends.retain(|end| end.broker != broker);
                    leaderless.log_ends.push(known);
                }
            })?;
        }
        Ok(Outcome::Done)
    }

    pub(crate) fn dispute_leaders(
        &mut self,
        broker: BrokerId,
        epoch: BrokerEpoch,
        partitions: &[(TopicPartition, LeaderEpoch)],
    ) -> Result<Outcome, Rejection> {
        let is_live = self.check_broker_epoch(broker, epoch)?.is_live();
        for (id, leader_epoch) in partitions {
            let is_current = |record: &PartitionRecord| {
                record.leader_epoch == *leader_epoch
                    && record.replicas.contains(broker)
                    && record.leader.is_some_and(|leader| leader != broker)
            };
            if is_live && self.partition(*id).is_some_and(is_current) {
                self.update_partition(*id, &Change::default(), |record| {
                    record.leader = None;
                    record.leaderless = Some(Box::new(Leaderless {
                        candidates: record.isr.union(&record.elr),
                        disputed_by: Some(broker),
                        ..Leaderless::default()
                    }));
                })?;
            }
        }
        Ok(Outcome::Done)
    }

    pub(crate) fn elect_unclean(
        &mut self,
        id: TopicPartition,
        sent: PartitionEpoch,
        replica: BrokerId,
        accept_data_loss: bool,
    ) -> Result<Outcome, Rejection> {
        let before = self.partition_at_epoch(id, sent)?;
        if !accept_data_loss {
            return Err(Rejection::LossNotAccepted { partition: id });
        }
        // An unfit replica leads only as a last resort, and may have no log at all.
        let may_replace =
            |leader| before.unfit.contains(leader) && self.feature_level.allows(Feature::UnfitLeaderElection);
        let is_blocked = self.is_blocked_by_store(id);
        if let Some(leader) = before.leader.filter(|leader| !may_replace(*leader) && !is_blocked) {
            return Err(Rejection::Invalid(format!("{id} has a leader, broker {leader}")));
        }
        if !before.replicas.contains(replica) || self.eligibility(replica) == Eligibility::Ineligible {
            return Err(Rejection::Invalid(format!(
                "broker {replica} has no replica of {id}, or is not running"
            )));
        }
        if is_blocked && before.leader == Some(replica) {
            self.tiering_mut().abandon_uploads(id);
        }
        let change = Change { forced_leader: Some(replica), new_leadership: true, ..Change::default() };
        self.update_partition(id, &change, |_| {})
    }
}

fn needs_log_ends(record: &PartitionRecord) -> bool {
    has_no_complete_replica(record) || record.compares_logs() || record.is_disputed()
}

/// Whether every formerly complete replica may have lost records.
fn has_no_complete_replica(record: &PartitionRecord) -> bool {
    record.leader.is_none()
        && record.isr.is_empty()
        && record.elr.is_empty()
        && record.recovery_state != RecoveryState::Recovered
}
