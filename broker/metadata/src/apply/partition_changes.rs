//! The only way to change partitions. Each record goes through the partition rules, and unchanged records stay shared
//! with the previous state, so a command's cost is proportional to what it changes.

use super::{
    context::{Change, PartitionContext},
    reconcile::reconcile,
};
use crate::{
    BrokerSet, ClusterState, Outcome, PartitionRecord, Rejection, Topic, model::eligibility::Eligibility,
};
use cairn_base::ids::{BrokerId, PartitionEpoch, TopicId, TopicPartition};
use std::sync::Arc;

impl ClusterState {
    pub(crate) fn is_live(&self, broker: BrokerId) -> bool {
        self.eligibility(broker) > Eligibility::Ineligible
    }

    pub(crate) fn eligibility(&self, broker: BrokerId) -> Eligibility {
        Eligibility::of(self.brokers.get(&broker))
    }

    /// Calls `work` with the rule inputs for a topic's partitions.
    pub(crate) fn with_context<T>(&self, topic: &Topic, work: impl FnOnce(&PartitionContext<'_>) -> T) -> T {
        let eligibility = |broker: BrokerId| self.eligibility(broker);
        work(&PartitionContext {
            eligibility: &eligibility,
            brokers: &self.brokers,
            configured_min_isr: topic.configured_min_isr(),
            index: self.index,
            level: self.feature_level,
            #[cfg(feature = "planted-bugs")]
            plant: self.plant,
        })
    }

    /// Reapplies the rules to every partition of a broker whose eligibility changed.
    pub(crate) fn reconcile_partitions_of(&mut self, broker: BrokerId) {
        self.change_partitions_of(broker, |partition, context| {
            reconcile(partition, partition.clone(), &Change::isr(&partition.isr), context)
        });
    }

    /// Changes every partition that has a replica on `broker`, each topic once.
    pub(crate) fn change_partitions_of(
        &mut self,
        broker: BrokerId,
        change: impl Fn(&PartitionRecord, &PartitionContext<'_>) -> PartitionRecord,
    ) {
        let is_affected =
            |topic: &Topic| topic.partitions.iter().any(|record| record.replicas.contains(broker));
        let changed: Vec<(TopicId, Topic)> = self
            .topics
            .iter()
            .filter(|(_, topic)| is_affected(topic))
            .map(|(id, topic)| {
                let partitions = self.with_context(topic, |context| {
                    let apply = |before: &Arc<PartitionRecord>| match before.replicas.contains(broker) {
                        true => reuse_if_equal(before, change(before, context)),
                        false => Arc::clone(before),
                    };
                    topic.partitions.iter().map(apply).collect()
                });
                let name = topic.name.clone();
                let configs = topic.configs.clone();
                let defaults = Arc::clone(&topic.defaults);
                (*id, Topic { partitions, name, configs, defaults, link: topic.link.clone(), ..**topic })
            })
            .collect();
        for (id, topic) in changed {
            self.topics.insert(id, Arc::new(topic));
        }
    }

    /// Changes one partition. The caller has already checked the proposer's epochs. `prepare` sets the command's fields
    /// other than the ISR.
    pub(crate) fn update_partition(
        &mut self,
        id: TopicPartition,
        change: &Change,
        prepare: impl FnOnce(&mut PartitionRecord),
    ) -> Result<Outcome, Rejection> {
        let topic = self.topics.get(&id.topic).ok_or(Rejection::UnknownPartition { partition: id })?;
        let before = topic.partition(id.partition).ok_or(Rejection::UnknownPartition { partition: id })?;
        let mut changed = before.clone();
        prepare(&mut changed);
        let after = self.with_context(topic, |context| reconcile(before, changed, change, context));
        Ok(self.replace_partition(id, after, false))
    }

    /// Replaces one record. The caller has checked the proposer's epochs (I18); this asserts again that the partition
    /// epoch rises by one (I10).
    pub(crate) fn replace_partition(
        &mut self,
        id: TopicPartition,
        after: PartitionRecord,
        ineligible: bool,
    ) -> Outcome {
        let PartitionRecord { leader_epoch, partition_epoch, .. } = after;
        let slot = usize::try_from(id.partition.get()).unwrap_or(usize::MAX);
        let is_changed = self.partition(id).is_some_and(|record| *record != after);
        if let Some(topic) = self.topics.get_mut(&id.topic).filter(|_| is_changed)
            && let Some(record) = Arc::make_mut(topic).partitions.get_mut(slot)
        {
            assert!(
                partition_epoch == record.partition_epoch.next(),
                "I18: a record changes by one epoch: {record:?} to {after:?}"
            );
            *record = Arc::new(after);
        }
        Outcome::Partition { leader_epoch, partition_epoch, ineligible }
    }

    /// Returns the record if it is unchanged since the proposer read it (I18). Checking the partition epoch is enough,
    /// because it changes whenever the leader epoch does.
    pub(crate) fn partition_at_epoch(
        &self,
        id: TopicPartition,
        sent: PartitionEpoch,
    ) -> Result<&PartitionRecord, Rejection> {
        let record = self.partition(id).ok_or(Rejection::UnknownPartition { partition: id })?;
        if sent != record.partition_epoch {
            return Err(Rejection::StalePartitionEpoch {
                partition: id,
                sent,
                current: record.partition_epoch,
            });
        }
        Ok(record)
    }

    /// Rejects unregistered brokers.
    pub(crate) fn check_brokers(&self, brokers: &BrokerSet) -> Result<(), Rejection> {
        match brokers.iter().find(|broker| !self.brokers.contains_key(broker)) {
            Some(broker) => Err(Rejection::UnknownBroker { broker }),
            None => Ok(()),
        }
    }
}

/// Reuses the previous `Arc` if nothing changed, so that image comparisons can use pointer equality.
pub(crate) fn reuse_if_equal(before: &Arc<PartitionRecord>, after: PartitionRecord) -> Arc<PartitionRecord> {
    if **before == after { Arc::clone(before) } else { Arc::new(after) }
}
