//! Describes a classic group, for admin requests and for storage, and restores it from a stored description.

use super::{Absences, Group, GroupOptions, Member, Phase, Stored};
use crate::subscription::{
    CONSUMER_PROTOCOL, assigned_partitions, encode_assignment, encode_subscription, owned_partitions,
    topics_of,
};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Who assigns a group's partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupKind {
    /// Clients of Kafka's classic protocol. The group leader assigns partitions.
    Classic,
    /// The coordinator assigns partitions, to gRPC clients, KIP-848 clients and classic clients that have joined them.
    Native,
    /// A share group. The coordinator assigns partitions, and members share them.
    Share,
}

/// A snapshot of a group, used in admin responses and in the group's record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    /// The protocol of the current members, or of the last ones if the group is empty.
    pub kind: GroupKind,
    /// `Empty` or `Stable`. A classic group can also be `PreparingRebalance` or `CompletingRebalance`, and a native
    /// group `Reconciling`.
    pub state: &'static str,
    /// The generation of a classic group, or the epoch of a native group.
    pub generation: i32,
    /// For example `consumer` or `connect`. An empty group keeps its last value.
    pub protocol_type: Option<String>,
    /// The chosen assignor.
    pub protocol: Option<String>,
    /// Member id of the group leader, which computes the assignment.
    pub leader: Option<String>,
    /// All members, ordered by member id.
    pub members: Vec<DescribedMember>,
}

/// One member in a [`Description`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    /// The member id.
    pub id: String,
    /// The member's settings, metadata and assignment.
    pub member: Member,
}

impl Description {
    /// The estimated memory of the members.
    pub fn member_bytes(&self) -> usize {
        self.members.iter().map(|described| described.member.memory_bytes()).sum()
    }

    /// Removes the topics that are not visible from the members' subscriptions and assignments. If there is such a topic, all
    /// members also lose their assignors' user data, which may repeat its name.
    pub fn retain_topics(&mut self, is_visible: impl Fn(&str) -> bool) {
        let has_hidden_topic = |DescribedMember { member, .. }: &DescribedMember| {
            let subscriptions = || member.assignors.iter().map(|assignor| &assignor.metadata);
            let assigned = assigned_partitions(&member.assignment).unwrap_or_default();
            let owned = subscriptions().flat_map(owned_partitions).chain(assigned).map(|(topic, _)| topic);
            subscriptions().filter_map(topics_of).flatten().chain(owned).any(|topic| !is_visible(&topic))
        };
        if self.protocol_type.as_deref() != Some(CONSUMER_PROTOCOL)
            || !self.members.iter().any(has_hidden_topic)
        {
            return;
        }
        for DescribedMember { member, .. } in &mut self.members {
            for assignor in &mut member.assignors {
                let topics = topics_of(&assignor.metadata).into_iter().flatten();
                assignor.metadata = encode_subscription(&topics.filter(|topic| is_visible(topic)).collect());
            }
            let assigned = assigned_partitions(&member.assignment).unwrap_or_default();
            let visible =
                assigned.iter().filter(|(topic, _)| is_visible(topic)).map(|(topic, partitions)| {
                    (topic.as_str(), partitions.iter().copied().map(i32::cast_unsigned).collect())
                });
            member.assignment = encode_assignment(&visible.collect());
        }
    }
}

impl Group {
    /// Returns a snapshot of the group.
    pub(crate) fn describe(&self) -> Description {
        let state = match self.phase {
            Phase::Empty => "Empty",
            Phase::Preparing { .. } => "PreparingRebalance",
            Phase::Completing { .. } => "CompletingRebalance",
            Phase::Stable => "Stable",
        };
        let described = |(id, member): (&String, &Member)| {
            let member = Member { joining: None, syncing: None, ..member.clone() };
            DescribedMember { id: id.clone(), member }
        };
        Description {
            kind: GroupKind::Classic,
            state,
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            members: self.members.iter().map(described).collect(),
        }
    }

    /// Returns each member's metadata for the chosen assignor, or else for the member's preferred assignor.
    pub(crate) fn subscriptions(&self) -> impl Iterator<Item = Bytes> + '_ {
        self.members.values().map(|member| match &self.protocol {
            Some(protocol) if member.supports(protocol) => member.metadata(protocol),
            _ => member.assignors.first().map(|assignor| assignor.metadata.clone()).unwrap_or_default(),
        })
    }

    /// Returns the topics that members subscribe to or are assigned. Returns `None` unless the group has members, and they are
    /// consumers with valid subscriptions.
    pub(crate) fn topics_being_read(&self) -> Option<BTreeSet<String>> {
        if self.members.is_empty() || self.protocol_type.as_deref() != Some(CONSUMER_PROTOCOL) {
            return None;
        }
        let assigned = self.members.values().filter_map(|member| assigned_partitions(&member.assignment));
        let mut topics: BTreeSet<String> = assigned.flatten().map(|(topic, _)| topic).collect();
        for metadata in self.subscriptions() {
            topics.extend(topics_of(&metadata)?);
        }
        Some(topics)
    }

    /// Restores a group from its record. The caller then calls [`Group::begin_sessions`].
    pub(crate) fn restore(options: GroupOptions, description: Description, absences: Absences) -> Self {
        let stored = Stored::new(description.clone(), absences);
        let mut members = BTreeMap::new();
        for DescribedMember { id, mut member } in description.members {
            member.joining = None;
            member.syncing = None;
            member.is_new = false;
            member.has_synced = true;
            members.insert(id, member);
        }
        let phase = if members.is_empty() { Phase::Empty } else { Phase::Stable };
        let Description { generation, protocol_type, protocol, leader, .. } = description;
        let pending = BTreeMap::new();
        let replaced = BTreeMap::new();
        Self {
            options,
            phase,
            generation,
            protocol_type,
            protocol,
            leader,
            members,
            pending,
            replaced,
            stored,
        }
    }
}
