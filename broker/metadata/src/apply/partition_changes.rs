//! The only way to change partitions. Each record goes through the partition rules, and unchanged records stay shared
//! with the previous state, so a command's cost is proportional to what it changes.

use super::reconcile::{Change, Surroundings, settle};
use crate::{
    BrokerSet, ClusterState, Outcome, PartitionRecord, Rejection, Topic,
    model::{eligibility::Standing, topic_config},
};
use cairn_base::ids::{BrokerId, PartitionEpoch, TopicId, TopicPartition};
use std::sync::Arc;

impl ClusterState {
    pub(crate) fn is_live(&self, broker: BrokerId) -> bool {
        self.standing(broker) > Standing::Gone
    }

    pub(crate) fn standing(&self, broker: BrokerId) -> Standing {
        Standing::of(self.brokers.get(&broker))
    }

    /// Calls `work` with the rule inputs for a topic's partitions.
    pub(crate) fn around<T>(&self, topic: &Topic, work: impl FnOnce(&Surroundings<'_>) -> T) -> T {
        let standing = |broker: BrokerId| self.standing(broker);
        work(&Surroundings {
            standing: &standing,
            min_isr_wanted: topic_config::min_isr_wanted(&topic.configs),
            index: self.index,
            keeps_elr: self.keeps_elr(),
        })
    }

    /// Reapplies the rules to every partition of a broker whose eligibility changed.
    pub(crate) fn settle_partitions_of(&mut self, broker: BrokerId) {
        self.change_partitions_of(broker, |partition, around| {
            settle(partition, partition.clone(), &Change::isr(&partition.isr), around)
        });
    }

    /// Changes every partition that has a replica on `broker`, each topic once.
    pub(crate) fn change_partitions_of(
        &mut self,
        broker: BrokerId,
        change: impl Fn(&PartitionRecord, &Surroundings<'_>) -> PartitionRecord,
    ) {
        let concerns = |topic: &Topic| topic.partitions.iter().any(|one| one.replicas.contains(broker));
        let changed: Vec<(TopicId, Topic)> = self
            .topics
            .iter()
            .filter(|(_, topic)| concerns(topic))
            .map(|(id, topic)| {
                let partitions = self.around(topic, |around| {
                    let one = |before: &Arc<PartitionRecord>| match before.replicas.contains(broker) {
                        true => shared_if_equal(before, change(before, around)),
                        false => Arc::clone(before),
                    };
                    topic.partitions.iter().map(one).collect()
                });
                let (name, configs) = (topic.name.clone(), topic.configs.clone());
                (*id, Topic { partitions, name, configs, ..**topic })
            })
            .collect();
        for (id, topic) in changed {
            self.topics.insert(id, Arc::new(topic));
        }
    }

    /// Changes one partition. The caller has already checked the proposer's epochs. `prepare` sets the command's fields
    /// other than the ISR.
    pub(crate) fn change_one(
        &mut self,
        id: TopicPartition,
        change: &Change,
        prepare: impl FnOnce(&mut PartitionRecord),
    ) -> Result<Outcome, Rejection> {
        let topic = self.topics.get(&id.topic).ok_or(Rejection::UnknownPartition { partition: id })?;
        let before = topic.partition(id.partition).ok_or(Rejection::UnknownPartition { partition: id })?;
        let mut changed = before.clone();
        prepare(&mut changed);
        let after = self.around(topic, |around| settle(before, changed, change, around));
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
    pub(crate) fn seen(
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
pub(crate) fn shared_if_equal(before: &Arc<PartitionRecord>, after: PartitionRecord) -> Arc<PartitionRecord> {
    if **before == after { Arc::clone(before) } else { Arc::new(after) }
}
