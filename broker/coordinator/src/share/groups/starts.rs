//! A group's start in a topic. It is decided once, and a record says that it is. From then on, a partition
//! without a state starts at its beginning.
//!
//! Invariant: a member's subscription is stored only while each of its topics is started or does not exist. A topic that
//! has a subscriber and no such record is therefore newer than the subscription, or was read below feature level 4.

use super::{ShareGroup, ShareGroups, ShareWrite};
use crate::{
    CoordinatorError,
    shard::TOMBSTONES_PER_BATCH,
    share::{Catalog, DurableState, ShareHeartbeat, ShareRecord, Start, membership::Membership, state::Slot},
};
use cairn_base::ids::{PartitionIndex, TopicId, TopicPartition};
use std::collections::BTreeMap;

impl ShareGroup {
    fn is_started(&self, topic: TopicId) -> bool {
        self.started.get(&topic).is_some_and(Slot::is_stored)
    }

    /// Whether the group reads the topic already, so that its settings must not choose a start there.
    fn is_reading(&self, topic: TopicId, name: &str) -> bool {
        let partition = |index| TopicPartition { topic, partition: PartitionIndex(index) };
        let is_opened =
            |slot: &Slot<DurableState>| slot.latest.as_ref().is_some_and(|state| state.token.is_some());
        self.is_started(topic)
            || self.membership.is_subscribed(name)
            || self.partitions.range(partition(0)..=partition(u32::MAX)).any(|(_, slot)| is_opened(slot))
    }
}

impl ShareGroups {
    /// Returns the topics that need a start before this heartbeat can be handled.
    ///
    /// # Errors
    /// The heartbeat would be rejected, so it must start nothing.
    pub(crate) fn topics_to_start(
        &self,
        name: &str,
        heartbeat: &ShareHeartbeat,
        catalog: &Catalog<'_>,
    ) -> Result<Vec<TopicId>, CoordinatorError> {
        let Some(topics) = heartbeat.topics.as_ref().filter(|_| heartbeat.epoch != ShareHeartbeat::LEAVE)
        else {
            return Ok(Vec::new());
        };
        heartbeat.validate()?;
        let group = self.groups.get(name);
        let empty = Membership::default();
        group.map_or(&empty, |group| &group.membership).check(
            heartbeat,
            catalog,
            self.options.members_max,
        )?;
        let unstarted = |topic: &String| {
            let (id, _) = (catalog.lookup)(topic)?;
            group.is_none_or(|group| !group.is_reading(id, topic)).then_some(id)
        };
        Ok(topics.iter().filter_map(unstarted).collect())
    }

    /// Whether the group's start in the topic is durable.
    pub(crate) fn is_started(&self, name: &str, topic: TopicId) -> bool {
        self.groups.get(name).is_some_and(|group| group.is_started(topic))
    }

    /// Returns those of a topic's partitions whose start the settings must choose.
    pub(crate) fn partitions_to_start(
        &self,
        name: &str,
        topic: TopicId,
        topic_name: &str,
        count: u32,
    ) -> Vec<PartitionIndex> {
        let all = (0..count).map(PartitionIndex);
        let Some(group) = self.groups.get(name) else { return all.collect() };
        if group.is_reading(topic, topic_name) {
            return Vec::new();
        }
        let has_state = |partition| {
            group.partitions.get(&TopicPartition { topic, partition }).is_some_and(|slot| slot.is_stored())
        };
        all.filter(|partition| !has_state(*partition)).collect()
    }

    /// Stores the starts of those partitions that still need one. With `is_complete`, also records that the topic is started.
    pub(crate) fn start(
        &mut self,
        name: &str,
        topic: TopicId,
        topic_name: &str,
        starts: &BTreeMap<PartitionIndex, Start>,
        is_complete: bool,
    ) -> Result<Option<ShareWrite>, CoordinatorError> {
        self.check_not_deleting(name)?;
        let group = self.groups.get(name);
        let mut records = Vec::new();
        if group.is_none_or(|group| !group.is_reading(topic, topic_name)) {
            for (&partition, start) in starts {
                let partition = TopicPartition { topic, partition };
                // A state in flight came first. It is written again, because its write may still fail.
                let state =
                    self.latest(name, partition).cloned().unwrap_or_else(|| DurableState::starting(*start));
                records.push(ShareRecord::State(partition, Some(state)));
            }
        }
        if is_complete && !self.is_started(name, topic) {
            records.push(ShareRecord::Started(topic, Some(())));
        }
        Ok((!records.is_empty()).then(|| self.begin_write(name, records)))
    }

    /// Records that the subscribed topics are started, so that this outlasts their subscribers.
    pub(crate) fn start_subscribed(&mut self, name: &str) -> Option<ShareWrite> {
        let group = self.groups.get(name)?;
        let topics = group.membership.topics().filter(|topic| !group.is_started(*topic));
        let records: Vec<_> =
            topics.take(TOMBSTONES_PER_BATCH).map(|topic| ShareRecord::Started(topic, Some(()))).collect();
        (!records.is_empty()).then(|| self.begin_write(name, records))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{GroupOptions, share::Token};
    use cairn_base::ids::{LeaderEpoch, Offset};

    #[test]
    fn partition_added_after_a_restore_needs_no_start_if_the_topic_was_opened() {
        let topic = TopicId(uuid::Uuid::from_u128(1));
        let partition = TopicPartition { topic, partition: PartitionIndex(0) };
        let unstarted = |state: DurableState| {
            let mut groups = ShareGroups::new(GroupOptions::default());
            groups.replay("workers".into(), ShareRecord::State(partition, Some(state.restored(Offset(9)))));
            groups.partitions_to_start("workers", topic, "jobs", 2)
        };
        let opened = DurableState::opened(None, LeaderEpoch(3), Offset(4), Token(1 << 32)).unwrap();
        assert!(unstarted(opened).is_empty());
        assert_eq!(unstarted(DurableState::reset(None, Offset(4))), [PartitionIndex(1)]);
    }
}
