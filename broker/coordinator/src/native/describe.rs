//! Describes a native group in the classic protocol's terms for admin requests, and converts it to and from its stored
//! form.

use super::{GroupOptions, NativeGroup, NativeMember, OwnedPartitions, Profile};
use crate::{
    group::{Assignor, DescribedMember, Description, GroupKind, Member},
    subscription::{encode_assignment, encode_subscription},
};
use cairn_base::ids::{TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// The assignor name that descriptions report for `assign`.
const ASSIGNOR: &str = "cairn-balanced";

/// The stored form of a native group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredGroup {
    /// The group's epoch.
    pub(crate) epoch: i32,
    /// Names of the topics in which a member owns a partition.
    pub(crate) names: BTreeMap<TopicId, String>,
    /// The group's members.
    pub(crate) members: Vec<StoredMember>,
}

/// The stored form of a native member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredMember {
    /// The member id.
    pub(crate) id: String,
    /// The member's identity, timeouts and subscription.
    pub(crate) profile: Profile,
    /// The member epoch.
    pub(crate) epoch: i32,
    /// Partitions assigned to the member.
    pub(crate) assigned: OwnedPartitions,
    /// Partitions that the member must release.
    pub(crate) releasing: OwnedPartitions,
}

impl NativeGroup {
    /// Returns a snapshot of the group. Subscriptions and assignments use the Kafka consumer encoding, so that Kafka's
    /// tools can display them.
    pub(crate) fn describe(&self) -> Description {
        let state = match () {
            () if self.members.is_empty() => "Empty",
            () if self.is_reconciled() => "Stable",
            () => "Reconciling",
        };
        Description {
            state,
            kind: GroupKind::Native,
            generation: self.epoch,
            protocol_type: Some("consumer".to_owned()),
            protocol: Some(ASSIGNOR.to_owned()).filter(|_| !self.members.is_empty()),
            leader: None,
            members: self.members.iter().map(|(id, member)| self.describe_member(id, member)).collect(),
        }
    }

    /// Whether every member has confirmed its target assignment.
    fn is_reconciled(&self) -> bool {
        let is_assigned = |(partition, id): (&TopicPartition, &String)| {
            self.members.get(id).is_some_and(|member| member.assigned.contains_key(partition))
        };
        let assigned: usize = self.members.values().map(|member| member.assigned.len()).sum();
        let all_confirmed = self.members.values().all(|member| member.is_confirmed);
        all_confirmed && assigned == self.target.len() && self.target.iter().all(is_assigned)
    }

    fn describe_member(&self, id: &str, member: &NativeMember) -> DescribedMember {
        let mut topics: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
        for partition in member.owned() {
            if let Some(name) = self.names.get(&partition.topic) {
                topics.entry(name).or_default().push(partition.partition.get());
            }
        }
        let profile = member.profile.clone();
        let metadata = encode_subscription(&profile.topics);
        let assignors = vec![Assignor { name: ASSIGNOR.to_owned(), metadata }];
        let member = Member::restored(
            (profile.instance_id, profile.client_id, profile.client_host),
            (profile.session_timeout, profile.rebalance_timeout),
            (assignors, encode_assignment(&topics)),
            member.expires,
        );
        DescribedMember { id: id.to_owned(), member }
    }

    /// Returns the group's stored form.
    pub(crate) fn to_stored(&self) -> StoredGroup {
        let stored = |(id, member): (&String, &NativeMember)| StoredMember {
            id: id.clone(),
            profile: member.profile.clone(),
            epoch: member.epoch,
            assigned: member.assigned.clone(),
            releasing: member.releasing.clone(),
        };
        let members = self.members.iter().map(stored).collect();
        StoredGroup { epoch: self.epoch, names: self.names.clone(), members }
    }

    /// Restores a group from its stored form. [`NativeGroup::begin_sessions`] starts the session timers.
    pub(crate) fn restore(options: GroupOptions, stored: StoredGroup) -> Self {
        let mut group = Self::new(options);
        (group.epoch, group.names) = (stored.epoch, stored.names);
        for StoredMember { id, profile, epoch, assigned, releasing } in stored.members {
            group.members.insert(id, NativeMember::restored(profile, epoch, (assigned, releasing)));
        }
        group
    }
}

impl StoredGroup {
    /// Whether every member id is unique and no partition is owned twice.
    pub(crate) fn is_consistent(&self) -> bool {
        let (mut held, mut ids): (BTreeSet<TopicPartition>, BTreeSet<&str>) = Default::default();
        self.members.iter().all(|member| {
            let mut partitions = member.assigned.keys().chain(member.releasing.keys());
            ids.insert(&member.id) && partitions.all(|partition| held.insert(*partition))
        })
    }
}
