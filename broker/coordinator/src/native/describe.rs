//! Describes a group for admin requests, in the terms of the classic protocol or of KIP-848.

use super::{ConsumerHeartbeat, NativeGroup, NativeMember, Profile, ServerAssignor};
use crate::{
    group::{Assignor, DescribedMember, Description, GroupKind, Member, MemberIdentity},
    subscription::{CONSUMER_PROTOCOL, encode_assignment, encode_subscription},
};
use bytes::Bytes;
use cairn_base::ids::TopicPartition;
use std::collections::{BTreeMap, HashMap};

/// The name under which a group that has only native members reports the uniform assignor.
const NATIVE_ASSIGNOR: &str = "cairn-balanced";

/// A snapshot of a group, in the terms of KIP-848.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupDescription {
    /// `Empty`, `Reconciling` or `Stable`.
    pub state: &'static str,
    /// The group epoch. The target assignment always belongs to it.
    pub epoch: i32,
    /// The assignor in use.
    pub assignor: ServerAssignor,
    /// All members, ordered by member id.
    pub members: Vec<ConsumerDescription>,
}

/// One member in a [`ConsumerGroupDescription`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerDescription {
    /// The member id.
    pub id: String,
    /// The member epoch, or [`ConsumerHeartbeat::LEAVE_STATIC`] while a static member is away.
    pub epoch: i32,
    /// Whether the member uses the classic protocol.
    pub is_classic: bool,
    /// The member's identity, timeouts and the topics that it subscribes to by name.
    pub profile: Profile,
    /// The member's rack.
    pub rack: Option<String>,
    /// The regular expression in the member's subscription.
    pub pattern: Option<String>,
    /// The partitions that the member may be reading, each with its topic's name.
    pub owned: Vec<(String, TopicPartition)>,
    /// The partitions that it will own when the group is stable.
    pub target: Vec<(String, TopicPartition)>,
}

impl NativeGroup {
    /// Returns a snapshot of the group. Subscriptions and assignments use the Kafka consumer encoding, so that Kafka's
    /// tools can display them.
    pub(crate) fn describe(&self) -> Description {
        let is_native = self.members.values().all(NativeMember::is_native);
        let assignor = if is_native { NATIVE_ASSIGNOR } else { self.assignor().name() };
        let mut subscriptions = HashMap::new();
        let members = self.members.iter().map(|(id, member)| {
            let profile = member.profile.clone();
            let encode = || encode_subscription(&member.topics().cloned().collect());
            let metadata = subscriptions.entry(member.subscription()).or_insert_with(encode).clone();
            let member = Member::restored(
                MemberIdentity {
                    instance_id: profile.instance_id,
                    client_id: profile.client_id,
                    client_host: profile.client_host,
                },
                profile.session_timeout,
                profile.rebalance_timeout,
                vec![Assignor { name: assignor.to_owned(), metadata }],
                self.encode_partitions(member.owned()),
                member.expires,
            );
            DescribedMember { id: id.clone(), member }
        });
        Description {
            state: self.state(),
            kind: GroupKind::Native,
            generation: self.epoch,
            protocol_type: Some(CONSUMER_PROTOCOL.to_owned()),
            protocol: (!self.members.is_empty()).then(|| assignor.to_owned()),
            leader: None,
            members: members.collect(),
        }
    }

    /// Returns a snapshot of the group with each member's epoch and target assignment.
    pub(crate) fn describe_consumers(&self) -> ConsumerGroupDescription {
        let describe = |(id, member): (&String, &NativeMember)| ConsumerDescription {
            id: id.clone(),
            epoch: if member.is_away() { ConsumerHeartbeat::LEAVE_STATIC } else { member.epoch },
            is_classic: member.is_classic(),
            profile: member.profile.clone(),
            rack: member.consumer().and_then(|state| state.rack.clone()),
            pattern: member.consumer().and_then(|state| state.pattern.clone()),
            owned: self.named(member.owned()),
            target: self.named(member.target.iter().copied()),
        };
        let members = self.members.iter().map(describe).collect();
        ConsumerGroupDescription {
            state: self.state(),
            epoch: self.epoch,
            assignor: self.assignor(),
            members,
        }
    }

    fn state(&self) -> &'static str {
        let is_reconciled =
            |member: &NativeMember| member.is_confirmed && member.has_target && !member.is_away();
        match () {
            () if self.members.is_empty() => "Empty",
            () if self.members.values().all(is_reconciled) => "Stable",
            () => "Reconciling",
        }
    }

    /// Encodes partitions as an assignment of the classic protocol.
    pub(super) fn encode_partitions(&self, partitions: impl Iterator<Item = TopicPartition>) -> Bytes {
        let mut topics: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
        for partition in partitions {
            if let Some(name) = self.names.get(&partition.topic) {
                topics.entry(name).or_default().push(partition.partition.get());
            }
        }
        encode_assignment(&topics)
    }
}
