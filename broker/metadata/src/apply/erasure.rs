//! Starts erasures, and decides when a partition's is complete: once every registered broker has reported
//! [`ErasureStep::Done`] in the same partition epoch, and the remote store has no older objects. A former replica may still have
//! a log or journal frames, so brokers without a replica count too.

use crate::{
    ClusterState, Erasure, ErasureChange, ErasureReport, ErasureStep, ErasureWait, Outcome, PartitionErasure,
    Rejection,
};
use cairn_base::ids::{BrokerId, MetadataIndex, TopicId, TopicPartition};
use std::collections::BTreeSet;

impl ClusterState {
    /// Returns the id and the progress of a partition's unfinished erasure.
    pub fn pending_erasure(&self, partition: TopicPartition) -> Option<(MetadataIndex, &PartitionErasure)> {
        let erasure = self.erasures.get(&partition.topic)?;
        Some((erasure.id, erasure.pending.get(&partition)?))
    }

    /// Returns what a partition's erasure waits for. If that is nothing, the next report completes it.
    pub fn erasure_waits(&self, partition: TopicPartition) -> Vec<ErasureWait> {
        let Some((_, pending)) = self.pending_erasure(partition) else { return Vec::new() };
        let Some(record) = self.partition(partition) else { return Vec::new() };
        let mut waits = Vec::from_iter(pending.below.is_none().then_some(ErasureWait::Leader));
        for &broker in self.brokers.keys() {
            let step = pending.step(broker, record.partition_epoch);
            if step != Some(ErasureStep::Done) {
                waits.push(ErasureWait::Broker(broker, step));
            }
        }
        let uses_store = self.topic(partition.topic).is_some_and(|topic| self.tier_kind(topic).is_some());
        if uses_store && pending.backup_replaced_in != Some(record.leader_epoch) {
            waits.push(ErasureWait::Backup);
        }
        // A new backup's leader deletes those objects too.
        if !uses_store && self.tiering.cleanups.contains_key(&partition.topic) {
            waits.push(ErasureWait::Cleanup);
        }
        waits
    }

    pub(crate) fn alter_erasure(&mut self, change: &ErasureChange) -> Result<Outcome, Rejection> {
        match change {
            ErasureChange::Start { topic } => self.start_erasure(*topic)?,
            ErasureChange::Report { broker, epoch, has_quarantine, reports } => {
                self.check_broker_epoch(*broker, *epoch)?;
                for report in reports {
                    self.report_erasure(*broker, *has_quarantine, report);
                    self.complete_erasure(report.partition);
                }
            }
            ErasureChange::BackupsReplaced(replaced) => {
                for &(partition, leader_epoch, id) in replaced {
                    let erasure = self.erasures.get_mut(&partition.topic).filter(|erasure| erasure.id == id);
                    if let Some(pending) = erasure.and_then(|erasure| erasure.pending.get_mut(&partition)) {
                        pending.backup_replaced_in = pending.backup_replaced_in.max(Some(leader_epoch));
                    }
                    self.complete_erasure(partition);
                }
            }
        }
        Ok(Outcome::Done)
    }

    fn start_erasure(&mut self, id: TopicId) -> Result<(), Rejection> {
        self.tiering.check_not_restoring()?;
        let topic = self.topic(id).ok_or(Rejection::UnknownTopic { topic: id })?;
        if !topic.config()?.cleanup.compact {
            return Err(Rejection::Invalid(format!(
                "the topic {:?} is not compacted, so only retention or a deletion of records removes a key",
                topic.name
            )));
        }
        let partitions = topic.numbered().map(|(partition, _)| TopicPartition { topic: id, partition });
        let pending = partitions.map(|partition| (partition, PartitionErasure::default())).collect();
        self.erasures.insert(id, Erasure { id: self.index, pending, quarantines: BTreeSet::new() });
        Ok(())
    }

    /// Records a report, or returns `None` if it is stale.
    fn report_erasure(
        &mut self,
        broker: BrokerId,
        has_quarantine: bool,
        report: &ErasureReport,
    ) -> Option<()> {
        let ErasureReport { partition, id, partition_epoch, below, step } = *report;
        let record = self.partition(partition).filter(|record| record.partition_epoch == partition_epoch)?;
        let is_leader = record.leader == Some(broker);
        let erasure = self.erasures.get_mut(&partition.topic).filter(|erasure| erasure.id == id)?;
        let pending = erasure.pending.get_mut(&partition)?;
        // The end falls only after an election that lost records. Steps that refer to a higher end still hold.
        if is_leader && pending.below.is_none_or(|known| below < known) {
            pending.below = Some(below);
        }
        if below < pending.below? {
            return None;
        }
        if std::mem::replace(&mut pending.partition_epoch, partition_epoch) != partition_epoch {
            pending.steps.clear();
        }
        pending.steps.insert(broker, step);
        erasure.quarantines.extend(has_quarantine.then_some(broker));
        Some(())
    }

    fn complete_erasure(&mut self, partition: TopicPartition) {
        if self.erasure_waits(partition).is_empty()
            && let Some(erasure) = self.erasures.get_mut(&partition.topic)
        {
            erasure.pending.remove(&partition);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Command,
        snapshot::{self, StoredPosition},
        testing::{Cluster, partition, topic_id},
    };
    use cairn_base::{ids::Offset, levels::FeatureLevel};

    #[derive(serde::Serialize, serde::Deserialize)]
    struct NoPosition;

    impl StoredPosition for NoPosition {
        fn is_valid(&self) -> bool {
            true
        }
    }

    fn start(cluster: &mut Cluster, topic: u128) -> Result<Outcome, Rejection> {
        cluster.apply(Command::AlterErasure(ErasureChange::Start { topic: topic_id(topic) }))
    }

    /// Three brokers, of which 1 and 2 have a topic that is being erased.
    fn erasing(configs: &[(&str, &str)]) -> Cluster {
        let mut cluster = Cluster::with_brokers(3);
        cluster.state.feature_level = FeatureLevel::LATEST;
        cluster.create_on(1, &[configs, &[("cleanup.policy", "compact")]].concat(), &[1, 2]);
        start(&mut cluster, 1).unwrap();
        cluster
    }

    fn done(cluster: &Cluster, broker: u32) -> Command {
        let report = ErasureReport {
            partition: partition(1, 0),
            id: cluster.state.erasures[&topic_id(1)].id,
            partition_epoch: cluster.record(1, 0).partition_epoch,
            below: Offset(10),
            step: ErasureStep::Done,
        };
        Command::AlterErasure(ErasureChange::Report {
            broker: BrokerId(broker),
            epoch: cluster.epoch(broker),
            has_quarantine: false,
            reports: vec![report],
        })
    }

    fn report(cluster: &mut Cluster, brokers: &[u32]) -> Vec<ErasureWait> {
        for &broker in brokers {
            cluster.apply(done(cluster, broker)).unwrap();
        }
        cluster.state.erasure_waits(partition(1, 0))
    }

    #[test]
    fn erasure_waits_for_all_brokers_in_one_partition_epoch() {
        let silent = |broker| ErasureWait::Broker(BrokerId(broker), None);
        let mut cluster = erasing(&[]);
        assert_eq!(report(&mut cluster, &[2]), [ErasureWait::Leader, silent(1), silent(2), silent(3)]);
        assert_eq!(report(&mut cluster, &[1, 2]), [silent(3)], "a broker without a replica counts");
        let file = snapshot::encode::<NoPosition>(&cluster.state, None);
        assert_eq!(snapshot::decode::<NoPosition>(&file).unwrap().0.erasures, cluster.state.erasures);
        let late = done(&cluster, 3);
        cluster.fence(2);
        cluster.apply(late).unwrap();
        assert_eq!(report(&mut cluster, &[1]), [silent(2), silent(3)]);
        report(&mut cluster, &[2, 3]);
        assert!(cluster.state.pending_erasure(partition(1, 0)).is_none());
        assert!(cluster.state.pending_erasure(partition(1, 1)).is_some());
        cluster.apply(Command::DeleteTopic { topic: topic_id(1) }).unwrap();
        assert!(cluster.state.erasures.is_empty());
    }

    #[test]
    fn reports_for_an_earlier_erasure_do_not_count() {
        let mut cluster = erasing(&[("remote.storage.enable", "true")]);
        let replaced = |cluster: &Cluster| {
            let id = cluster.state.erasures[&topic_id(1)].id;
            let entry = (partition(1, 0), cluster.record(1, 0).leader_epoch, id);
            Command::AlterErasure(ErasureChange::BackupsReplaced(vec![entry]))
        };
        let earlier = [done(&cluster, 1), replaced(&cluster)];
        start(&mut cluster, 1).unwrap();
        for command in earlier {
            cluster.apply(command).unwrap();
        }
        assert_eq!(report(&mut cluster, &[])[0], ErasureWait::Leader);
        assert_eq!(report(&mut cluster, &[1, 2, 3]), [ErasureWait::Backup]);
        cluster.apply(replaced(&cluster)).unwrap();
        assert!(cluster.state.pending_erasure(partition(1, 0)).is_none());
    }

    #[test]
    fn erasure_needs_a_compacted_topic_and_level_6() {
        let mut cluster = erasing(&[]);
        cluster.create_on(2, &[], &[1]);
        assert!(start(&mut cluster, 2).unwrap_err().to_string().contains("is not compacted"));
        cluster.state.feature_level = FeatureLevel::FIRST;
        assert!(start(&mut cluster, 1).unwrap_err().to_string().contains("level 6"));
    }
}
