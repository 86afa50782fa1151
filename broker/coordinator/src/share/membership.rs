//! The members of one share group. Partitions are not exclusive, so a member confirms nothing, and its assignment is a
//! function of the members and the topics. Kafka clients divide the partitions among themselves. Native clients lock only
//! what they can work on, so they get all partitions and take none away from the others.

mod division;
#[cfg(test)]
mod tests;

use super::ShareError;
use crate::{
    memory::MEMBER_BYTES,
    native::{Lookup, TOPICS_MAX},
};
use cairn_base::{
    clock::Monotonic,
    ids::{MetadataIndex, PartitionIndex, TopicId, TopicPartition},
};
use cairn_metadata::{TOPIC_NAME_LENGTH_MAX, group_config::ShareSettings};
use division::Division;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// The assignor's name, as Kafka's tools expect it.
pub const ASSIGNOR: &str = "simple";
/// A native member gets all partitions of its topics if they are at most this many.
const ALL_PARTITIONS_MAX: u64 = 64;
/// A Kafka member's partitions go to the others after this many heartbeat intervals and [`ABSENCE_GRACE`] without a
/// heartbeat. Otherwise those of a killed worker would wait for the session timeout.
const ABSENT_AFTER_INTERVALS: u32 = 3;
const ABSENCE_GRACE: Duration = Duration::from_secs(2);
/// Maximum length of a member id and of a rack.
const NAME_BYTES_MAX: usize = 1024;
/// Limit on the total size of the members' ids and profiles.
const GROUP_BYTES_MAX: usize = 8 << 20;

/// A member's heartbeat. Except when joining, a field that is `None` has not changed.
#[derive(Clone, Debug, Default)]
pub struct ShareHeartbeat {
    /// The member id, which the client chooses.
    pub member_id: String,
    /// The latest epoch that the member has received, or [`Self::JOIN`] or [`Self::LEAVE`].
    pub epoch: i32,
    /// The member's rack. The assignor ignores it.
    pub rack: Option<String>,
    /// The client id that the member reports.
    pub client_id: String,
    /// The address that the client connected from.
    pub client_host: String,
    /// Names of the subscribed topics.
    pub topics: Option<BTreeSet<String>>,
    /// Whether the heartbeat came through the Kafka protocol.
    pub is_kafka: bool,
    /// Whether the response must have the assignment even if that has not changed.
    pub needs_assignment: bool,
}

/// The response to a [`ShareHeartbeat`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareUpdate {
    /// The member's epoch, or [`ShareHeartbeat::LEAVE`].
    pub epoch: i32,
    /// When to send the next heartbeat.
    pub interval: Duration,
    /// The member's full assignment, if the heartbeat named topics or an earlier epoch, or needs it.
    pub assigned: Option<BTreeSet<TopicPartition>>,
}

/// What a member has reported about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareProfile {
    /// The member's rack.
    pub rack: Option<String>,
    /// The client id that the member reports.
    pub client_id: String,
    /// The address that the client connected from.
    pub client_host: String,
    /// Names of the subscribed topics.
    pub topics: BTreeSet<String>,
}

/// A snapshot of a share group's membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareGroupDescription {
    /// `Empty` or `Stable`.
    pub state: &'static str,
    /// The group epoch. It rises whenever an assignment may have changed.
    pub epoch: i32,
    /// All members, ordered by member id.
    pub members: Vec<ShareMemberDescription>,
}

/// One member in a [`ShareGroupDescription`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareMemberDescription {
    /// The member id.
    pub id: String,
    /// The group epoch at the member's latest heartbeat.
    pub epoch: i32,
    /// The member's identity and subscription.
    pub profile: ShareProfile,
    /// The member's partitions, each with its topic's name, in the order of those names.
    pub assigned: Vec<(String, TopicPartition)>,
}

/// What a share group needs from the cluster's metadata.
#[derive(Clone, Copy)]
pub(crate) struct Catalog<'a> {
    /// The metadata's version. A group looks up its topics again only when this changes.
    pub(crate) index: MetadataIndex,
    /// Finds the topics that the group may read.
    pub(crate) lookup: Lookup<'a>,
    pub(crate) settings: &'a ShareSettings,
}

pub(super) struct Member {
    pub(super) profile: Arc<ShareProfile>,
    /// Whether the member's record has `profile`.
    pub(super) is_stored: bool,
    pub(super) epoch: i32,
    pub(super) expires: Monotonic,
    /// `None` until this coordinator has received a heartbeat, because the member's record does not have it.
    is_kafka: Option<bool>,
}

/// A topic name that members subscribe to.
#[derive(Default)]
struct Subscription {
    /// Their ids, sorted.
    members: Vec<Arc<str>>,
    /// The topic's id and partition count in the current epoch.
    topic: Option<(TopicId, u32)>,
}

#[derive(Default)]
pub(super) struct Membership {
    pub(super) epoch: i32,
    pub(super) members: BTreeMap<Arc<str>, Member>,
    subscriptions: BTreeMap<String, Subscription>,
    division: Division,
    /// Whether this coordinator has received the heartbeat of a Kafka member.
    has_kafka_heartbeat: bool,
    /// The metadata version in which the topics were looked up. `None` if the subscriptions or the division have changed since.
    resolved_at: Option<MetadataIndex>,
    bytes: usize,
}

impl ShareHeartbeat {
    /// The epoch with which a member joins or rejoins.
    pub const JOIN: i32 = 0;
    /// The epoch with which a member leaves.
    pub const LEAVE: i32 = -1;

    /// Checks what does not depend on the group's state.
    pub(crate) fn validate(&self) -> Result<(), ShareError> {
        let topics = self.topics.as_ref().map_or(0, BTreeSet::len);
        let problem = if self.member_id.is_empty() || self.member_id.len() > NAME_BYTES_MAX {
            format!("a member id must be 1 to {NAME_BYTES_MAX} bytes long")
        } else if self.rack.as_ref().is_some_and(|rack| rack.is_empty() || rack.len() > NAME_BYTES_MAX) {
            format!("a rack must be 1 to {NAME_BYTES_MAX} bytes long")
        } else if self.epoch < Self::LEAVE {
            format!("invalid member epoch {}: use 0 to join and -1 to leave", self.epoch)
        } else if topics > TOPICS_MAX || (topics == 0 && self.epoch == Self::JOIN) {
            format!("a member must subscribe to 1 to {TOPICS_MAX} topics, got {topics}")
        } else if self.topics.iter().flatten().any(|topic| topic.len() > TOPIC_NAME_LENGTH_MAX) {
            format!("a topic name must be at most {TOPIC_NAME_LENGTH_MAX} bytes long")
        } else {
            return Ok(());
        };
        Err(ShareError::Invalid(problem))
    }
}

impl ShareProfile {
    fn bytes(&self, id: &str) -> usize {
        let texts = self.topics.iter().chain(&self.rack).chain([&self.client_id, &self.client_host]);
        id.len() + texts.map(|text| size_of::<String>() + text.len()).sum::<usize>()
    }
}

impl Membership {
    /// Checks a heartbeat that does not leave. Returns the member's new profile, or `None` if it has not changed.
    pub(super) fn check(
        &self,
        heartbeat: &ShareHeartbeat,
        catalog: &Catalog<'_>,
        members_max: usize,
    ) -> Result<Option<ShareProfile>, ShareError> {
        let ShareHeartbeat { member_id, epoch, rack, client_id, client_host, topics, .. } = heartbeat;
        let current = self.members.get(member_id.as_str()).map(|member| &*member.profile);
        match current {
            None if *epoch != ShareHeartbeat::JOIN => return Err(ShareError::UnknownMember),
            None if self.members.len() >= members_max => return Err(ShareError::Full { max: members_max }),
            Some(_) if *epoch > self.epoch => return Err(ShareError::FencedEpoch),
            Some(_) if topics.is_none() && rack.is_none() => return Ok(None),
            _ => {}
        }
        let profile = ShareProfile {
            rack: rack.clone().or_else(|| current?.rack.clone()),
            client_id: client_id.clone(),
            client_host: client_host.clone(),
            topics: topics.clone().or_else(|| Some(current?.topics.clone())).unwrap_or_default(),
        };
        if current == Some(&profile) {
            return Ok(None);
        }
        if let Some(topic) = &catalog.settings.dead_letter_topic
            && profile.topics.contains(topic)
        {
            return Err(ShareError::reads_dead_letters(topic));
        }
        let others = self.bytes - current.map_or(0, |current| current.bytes(member_id));
        if others + profile.bytes(member_id) > GROUP_BYTES_MAX {
            return Err(ShareError::Invalid(format!(
                "the group's subscriptions would exceed the limit of {GROUP_BYTES_MAX} bytes: subscribe to fewer topics"
            )));
        }
        Ok(Some(profile))
    }

    /// The estimated memory of the members. The lists of subscribers take about as much as the profiles.
    pub(super) fn memory_bytes(&self) -> usize {
        self.members.len() * MEMBER_BYTES + 2 * self.bytes
    }

    /// Whether a member subscribes to this topic name.
    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        self.subscriptions.contains_key(topic)
    }

    /// The subscribed topics that existed at the last [`Self::resolve_topics`].
    pub(super) fn topics(&self) -> impl Iterator<Item = TopicId> {
        self.subscriptions.values().filter_map(|subscription| Some(subscription.topic?.0))
    }

    /// Adds a member or replaces its profile. Unless the group is loading, [`Self::record_heartbeat`] must follow.
    pub(super) fn insert(&mut self, id: &Arc<str>, profile: Arc<ShareProfile>, is_stored: bool) {
        let earlier = self.take(id);
        for topic in &profile.topics {
            let members = &mut self.subscriptions.entry(topic.clone()).or_default().members;
            members.insert(members.partition_point(|other| other < id), Arc::clone(id));
        }
        self.subscriptions.retain(|_, subscription| !subscription.members.is_empty());
        let keeps_topics = earlier.as_ref().is_some_and(|earlier| earlier.profile.topics == profile.topics);
        self.resolved_at = self.resolved_at.filter(|_| keeps_topics);
        self.bytes += profile.bytes(id);
        let (epoch, expires) = earlier.map(|earlier| (earlier.epoch, earlier.expires)).unwrap_or_default();
        self.members.insert(Arc::clone(id), Member { profile, is_stored, epoch, expires, is_kafka: None });
    }

    /// Records that a member is present, and finds the Kafka members that are not. Assignments reach members only in
    /// responses to heartbeats, so this needs no timer. [`Self::resolve_topics`] must follow.
    pub(super) fn record_heartbeat(
        &mut self,
        id: &Arc<str>,
        is_kafka: bool,
        interval: Duration,
        now: Monotonic,
    ) {
        let Some(member) = self.members.get_mut(id) else { return };
        member.is_kafka = Some(is_kafka);
        let deadline = Monotonic(now.0 + interval * ABSENT_AFTER_INTERVALS + ABSENCE_GRACE);
        let has_moved = if is_kafka {
            self.division.insert(id, &member.profile.topics, deadline)
        } else {
            self.division.remove(id)
        };
        // After a failover, the first Kafka member would get all partitions. The others count as present for a while.
        if is_kafka && !std::mem::replace(&mut self.has_kafka_heartbeat, true) {
            for (id, member) in self.members.iter().filter(|(_, member)| member.is_kafka.is_none()) {
                self.division.insert(id, &member.profile.topics, deadline);
            }
        }
        let has_lost_members = self.division.remove_absent(now);
        if has_moved || has_lost_members {
            self.resolved_at = None;
        }
    }

    /// Removes a member. The caller begins a new epoch.
    pub(super) fn remove(&mut self, id: &str) -> Option<Member> {
        let member = self.take(id)?;
        self.subscriptions.retain(|_, subscription| !subscription.members.is_empty());
        if self.members.is_empty() {
            // A map that has become empty keeps its last node.
            self.members = BTreeMap::new();
            self.subscriptions = BTreeMap::new();
            self.division = Division::default();
        }
        Some(member)
    }

    fn take(&mut self, id: &str) -> Option<Member> {
        let member = self.members.remove(id)?;
        self.bytes -= member.profile.bytes(id);
        self.division.remove(id);
        for topic in &member.profile.topics {
            if let Some(Subscription { members, .. }) = self.subscriptions.get_mut(topic)
                && let Ok(index) = members.binary_search_by(|other| (**other).cmp(id))
            {
                members.remove(index);
            }
        }
        Some(member)
    }

    /// After an overflow, the members are fenced and rejoin.
    pub(super) fn begin_epoch(&mut self) {
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
    }

    /// Begins a new epoch if the subscriptions, their topics or the division have changed. Returns whether it did.
    pub(super) fn resolve_topics(&mut self, catalog: &Catalog<'_>) -> bool {
        let earlier = self.resolved_at.replace(catalog.index);
        if earlier == self.resolved_at {
            return false;
        }
        let mut has_changed = earlier.is_none();
        for (name, subscription) in &mut self.subscriptions {
            let topic = (catalog.lookup)(name);
            has_changed |= std::mem::replace(&mut subscription.topic, topic) != topic;
        }
        if has_changed {
            self.begin_epoch();
        }
        has_changed
    }

    /// Returns a member's partitions. If a native member's topics have more than 64, it gets a consecutive range of each
    /// topic, which wraps around. The ranges start at even distances, and each spans at least two such distances, so every
    /// partition has two members wherever its topic has two.
    pub(super) fn assignment<'a>(
        &'a self,
        id: &str,
        lookup: Lookup<'_>,
    ) -> Vec<(&'a String, TopicPartition)> {
        let Some(member) = self.members.get(id) else { return Vec::new() };
        let topics: Vec<_> =
            member.profile.topics.iter().filter_map(|name| Some((name, lookup(name)?))).collect();
        if member.is_kafka == Some(true) || self.division.contains(id) {
            return self.division.assignment(id, &topics);
        }
        let total: u64 = topics.iter().map(|(_, (_, count))| u64::from(*count)).sum();
        let mut assigned = Vec::new();
        for (name, (topic, count)) in topics {
            let Some(Subscription { members, .. }) = self.subscriptions.get(name) else { continue };
            let [rank, members] = [members.partition_point(|other| **other < *id), members.len()]
                .map(|number| u64::try_from(number).unwrap_or(u64::MAX));
            let count = u64::from(count);
            let width = (2 * count).div_ceil(members).max(ALL_PARTITIONS_MAX * count / total.max(1));
            let first = rank * count / members;
            let indexes: BTreeSet<u64> =
                (first..first + width.min(count)).map(|index| index % count).collect();
            let partitions = indexes.into_iter().filter_map(|index| u32::try_from(index).ok());
            assigned.extend(
                partitions.map(|index| (name, TopicPartition { topic, partition: PartitionIndex(index) })),
            );
        }
        assigned
    }

    pub(super) fn state(&self) -> &'static str {
        if self.members.is_empty() { "Empty" } else { "Stable" }
    }

    pub(super) fn describe(&self, lookup: Lookup<'_>) -> ShareGroupDescription {
        let describe = |(id, member): (&Arc<str>, &Member)| {
            let assigned = self.assignment(id, lookup).into_iter();
            ShareMemberDescription {
                id: id.to_string(),
                epoch: member.epoch,
                profile: ShareProfile::clone(&member.profile),
                assigned: assigned.map(|(name, partition)| (name.clone(), partition)).collect(),
            }
        };
        let members = self.members.iter().map(describe).collect();
        ShareGroupDescription { state: self.state(), epoch: self.epoch, members }
    }
}
