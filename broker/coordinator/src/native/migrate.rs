//! Converts a stable classic group without a rebalance: each member keeps its partitions, and the generation becomes its
//! epoch.
//!
//! A group is stable between the two rounds of a cooperative rebalance. A partition that a member owned at its join, and
//! that is in no assignment, therefore counts as still being released. Classic members work in a converted group, so it
//! stays converted until it is empty.

use super::{Cluster, NativeError, NativeGroup, NativeMember, OwnedPartitions, Profile, Protocol};
use crate::{
    CoordinatorBug,
    group::{DescribedMember, Description},
    subscription::{CONSUMER_PROTOCOL, assignment_without_user_data, owned_partitions, topics_of},
};
use cairn_base::{
    clock::Monotonic,
    ids::{PartitionIndex, TopicPartition},
};
use std::collections::BTreeSet;

impl NativeGroup {
    /// Returns a copy of this empty group that has the members of `classic`, which is stable or has none.
    ///
    /// # Errors
    /// The coordinator cannot take over the assignment of that group.
    pub(crate) fn converted_from(
        &self,
        classic: &Description,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) -> Result<Self, NativeError> {
        let mut group = self.clone();
        group.epoch = group.epoch.saturating_add(classic.generation);
        group.last_member_epoch = group.last_member_epoch.max(classic.generation);
        let assignor = classic.protocol.clone().unwrap_or_default();
        let mut held = BTreeSet::new();
        for DescribedMember { id, member } in &classic.members {
            let topics = topics_of(&member.metadata(&assignor));
            let profile = Profile {
                instance_id: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                session_timeout: member.session_timeout,
                rebalance_timeout: member.rebalance_timeout.max(member.session_timeout),
                topics: topics
                    .ok_or(NativeError::NotConvertible("a subscription is malformed"))?
                    .into_iter()
                    .collect(),
            };
            let mut converted =
                NativeMember::new(profile, Protocol::Classic { assignor: assignor.clone() }, now);
            converted.epoch = classic.generation;
            let assignment = assignment_without_user_data(&member.assignment)
                .ok_or(NativeError::NotConvertible("an assignment is malformed or carries user data"))?;
            for (topic, indexes) in assignment {
                // Either this broker has not learned of the topic yet, or the group will rebalance without it.
                let partitions = group.resolve(topic, indexes, cluster).ok_or(NativeError::Rebalancing)?;
                converted
                    .assigned
                    .extend(partitions.into_iter().map(|partition| (partition, classic.generation)));
            }
            if !converted.assigned.keys().all(|partition| held.insert(*partition)) {
                return Err(NativeError::NotConvertible("a partition is assigned to two members"));
            }
            if group.options.planted.is(CoordinatorBug::MigrationForgetsHoldings) {
                converted.assigned.clear();
            }
            group.members.insert(id.clone(), converted);
        }
        // Between the two rounds of a cooperative rebalance, a revoked partition is in no assignment, but its owner may
        // still be reading it.
        for DescribedMember { id, member } in &classic.members {
            let owned = owned_partitions(&member.metadata(&assignor)).into_iter();
            let revoked = owned
                .filter_map(|(topic, indexes)| group.resolve(topic, indexes, cluster))
                .flatten()
                .filter(|partition| held.insert(*partition));
            let releasing: OwnedPartitions =
                revoked.map(|partition| (partition, classic.generation)).collect();
            if let Some(converted) = group.members.get_mut(id) {
                converted.is_confirmed = releasing.is_empty();
                converted.releasing = releasing;
                converted.version = group.version + 1;
            }
        }
        group.version += 1;
        group.begin_sessions(now);
        Ok(group)
    }

    /// Checks that a classic group with members consists of consumers.
    ///
    /// # Errors
    /// It has another protocol type, such as that of Kafka Connect's workers.
    pub(crate) fn check_protocol_type(classic: &Description) -> Result<(), NativeError> {
        match classic.members.is_empty() || classic.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL) {
            true => Ok(()),
            false => Err(NativeError::NotConvertible("its protocol type is not \"consumer\"")),
        }
    }

    /// Looks up partitions that a classic member names, and records their topic's name.
    fn resolve(
        &mut self,
        name: String,
        indexes: Vec<i32>,
        cluster: &Cluster<'_>,
    ) -> Option<Vec<TopicPartition>> {
        let (topic, _) = (cluster.lookup)(&name)?;
        self.names.insert(topic, name);
        let indexes = indexes.into_iter().filter_map(|index| u32::try_from(index).ok());
        Some(indexes.map(|index| TopicPartition { topic, partition: PartitionIndex(index) }).collect())
    }
}
