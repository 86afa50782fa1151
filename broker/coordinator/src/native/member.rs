//! One member of a group: its subscription, the partitions that it may be reading, and its latest assignment.

use super::{ServerAssignor, TopicNames};
use crate::group::Waiter;
use cairn_base::{clock::Monotonic, ids::TopicPartition};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Owned partitions, each with the member epoch in which it was assigned. A commit from an earlier epoch is stale.
pub type OwnedPartitions = BTreeMap<TopicPartition, i32>;

/// A member's identity, timeouts and subscription. Every native heartbeat carries all of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    /// The instance id, if this is a static member.
    pub instance_id: Option<String>,
    /// The client id that the member reports.
    pub client_id: String,
    /// The address that the client connected from.
    pub client_host: String,
    /// The member is removed after this long without a heartbeat.
    pub session_timeout: Duration,
    /// How long the member may take to release revoked partitions.
    pub rebalance_timeout: Duration,
    /// Names of the subscribed topics.
    pub topics: TopicNames,
}

impl Profile {
    /// Approximate encoded size in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.topics.encoded_bytes() + self.identity_bytes()
    }

    pub(super) fn identity_bytes(&self) -> usize {
        self.client_id.len() + self.client_host.len() + self.instance_id.as_ref().map_or(0, String::len)
    }
}

/// The protocol that a member uses, with the state that only this protocol needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// Cairn's gRPC protocol.
    Native,
    /// KIP-848.
    Consumer(Box<ConsumerState>),
    /// Kafka's classic protocol. Responses must name an `assignor` that the client has, although it never runs.
    Classic { assignor: String },
}

/// The state of a KIP-848 member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ConsumerState {
    /// The epoch before the current one. The member sends it until it receives the current one.
    pub(crate) previous_epoch: i32,
    /// Whether this static member has left and will return. It reads no partitions.
    pub(crate) is_away: bool,
    pub(crate) rack: Option<String>,
    pub(crate) assignor: Option<ServerAssignor>,
    /// The regular expression of the subscription.
    pub(crate) pattern: Option<String>,
    /// The topics that match `pattern` and that the member may describe, as of its last heartbeat.
    pub(crate) matched: TopicNames,
}

impl Protocol {
    /// Approximate encoded size in bytes.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Native => 0,
            Self::Consumer(state) => {
                let texts = state.rack.iter().chain(&state.pattern);
                state.matched.encoded_bytes() + texts.map(|text| text.len() + 2).sum::<usize>()
            }
            Self::Classic { assignor } => assignor.len(),
        }
    }
}

/// A group's state for one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NativeMember {
    /// The member's identity, timeouts and subscription.
    pub(crate) profile: Profile,
    /// The member's protocol.
    pub(crate) protocol: Protocol,
    /// The member epoch. It is positive and increases with each new assignment.
    pub(crate) epoch: i32,
    /// Partitions assigned to the member.
    pub(crate) assigned: OwnedPartitions,
    /// Revoked partitions, which the member may still be reading.
    pub(crate) releasing: OwnedPartitions,
    /// Whether the member has confirmed its epoch, and so reads only `assigned`.
    pub(super) is_confirmed: bool,
    /// The member's part of the target assignment, in order. Not stored.
    pub(super) target: Vec<TopicPartition>,
    /// Whether `assigned` equals `target`.
    pub(super) has_target: bool,
    /// The partitions that an unconfirmed KIP-848 member last reported in its current epoch.
    pub(super) reported: Option<BTreeSet<TopicPartition>>,
    /// The group version of the member's latest change. The change is sent only once that version is durable.
    pub(super) version: u64,
    /// Sequence number of the latest commit. An earlier commit that arrives late is rejected.
    pub(super) commit_number: u64,
    /// When the session expires.
    pub(super) expires: Monotonic,
    /// The deadline for confirming the current epoch.
    pub(super) confirm_by: Monotonic,
    /// The deadline under which the group has indexed the member.
    pub(super) scheduled: Monotonic,
    /// A native member's pending heartbeat, if any.
    pub(super) waiting: Option<PendingHeartbeat>,
}

/// A heartbeat that is waiting for a new assignment (a long poll).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PendingHeartbeat {
    pub(super) waiter: Waiter,
    /// The latest epoch that the member has received.
    pub(super) known_epoch: i32,
    pub(super) until: Monotonic,
}

impl NativeMember {
    /// Creates a member that owns no partitions.
    pub(super) fn new(profile: Profile, protocol: Protocol, now: Monotonic) -> Self {
        Self {
            expires: after(now, profile.session_timeout),
            profile,
            protocol,
            epoch: 1,
            assigned: OwnedPartitions::new(),
            releasing: OwnedPartitions::new(),
            is_confirmed: true,
            target: Vec::new(),
            has_target: false,
            reported: None,
            version: 0,
            commit_number: 0,
            confirm_by: Monotonic::default(),
            scheduled: Monotonic::default(),
            waiting: None,
        }
    }

    pub(super) fn is_native(&self) -> bool {
        matches!(self.protocol, Protocol::Native)
    }

    pub(super) fn is_classic(&self) -> bool {
        matches!(self.protocol, Protocol::Classic { .. })
    }

    /// Returns the state of a KIP-848 member.
    pub(super) fn consumer(&self) -> Option<&ConsumerState> {
        match &self.protocol {
            Protocol::Consumer(state) => Some(state),
            _ => None,
        }
    }

    pub(super) fn is_away(&self) -> bool {
        self.consumer().is_some_and(|state| state.is_away)
    }

    /// Returns the topics that the member subscribes to by name or by pattern, possibly with duplicates.
    pub(super) fn topics(&self) -> impl Iterator<Item = &String> {
        self.profile.topics.iter().chain(self.consumer().into_iter().flat_map(|state| state.matched.iter()))
    }

    /// Returns the same topics as a key that is cheap to hash.
    pub(super) fn subscription(&self) -> (&TopicNames, Option<&TopicNames>) {
        (&self.profile.topics, self.consumer().map(|state| &state.matched))
    }

    /// Replaces the profile, except for the instance id. Returns whether the subscription has changed.
    pub(super) fn update_profile(&mut self, mut profile: Profile) -> bool {
        profile.instance_id = self.profile.instance_id.take();
        let earlier = std::mem::replace(&mut self.profile, profile);
        if earlier.topics != self.profile.topics {
            return true;
        }
        // Other members may share the earlier set.
        self.profile.topics = earlier.topics;
        false
    }

    pub(super) fn subscribes_to(&self, topic: &str) -> bool {
        self.profile.topics.contains(topic)
            || self.consumer().is_some_and(|state| state.matched.contains(topic))
    }

    /// Restarts the session timer.
    pub(super) fn refresh(&mut self, now: Monotonic) {
        self.expires = after(now, self.profile.session_timeout);
    }

    /// Records that the member reads only its assigned partitions.
    pub(super) fn confirm(&mut self) {
        self.is_confirmed = true;
        self.reported = None;
        self.releasing.clear();
    }

    /// Restarts the confirmation timer. A member of a Kafka protocol learns of its assignment only when it next sends a
    /// request, so it gets a session timeout more until [`NativeMember::on_notified`].
    pub(super) fn await_confirmation(&mut self, now: Monotonic) {
        let Profile { session_timeout, rebalance_timeout, .. } = self.profile;
        let notified_by = if self.is_native() { now } else { after(now, session_timeout) };
        self.confirm_by = after(notified_by, rebalance_timeout);
    }

    /// Records that a response tells the member of its assignment.
    pub(super) fn on_notified(&mut self, now: Monotonic) {
        self.confirm_by = self.confirm_by.min(after(now, self.profile.rebalance_timeout));
    }

    /// Starts the member's next epoch. A native member counts on its own; the others use the group's `last_epoch`.
    pub(super) fn advance_epoch(&mut self, last_epoch: &mut i32) {
        if let Protocol::Consumer(state) = &mut self.protocol {
            state.previous_epoch = self.epoch;
        }
        let counter = if self.is_native() { &mut self.epoch } else { last_epoch };
        *counter = counter.checked_add(1).unwrap_or(1);
        self.epoch = *counter;
    }

    /// Gives the member an assignment in a new epoch, and revokes its other partitions. A retained partition keeps the
    /// epoch in which it was assigned.
    pub(super) fn assign(
        &mut self,
        assignment: &BTreeSet<TopicPartition>,
        last_epoch: &mut i32,
        now: Monotonic,
    ) {
        self.advance_epoch(last_epoch);
        self.releasing.append(&mut self.assigned);
        for partition in assignment {
            let since = self.releasing.remove(partition).unwrap_or(self.epoch);
            self.assigned.insert(*partition, since);
        }
        self.is_confirmed = false;
        self.reported = None;
        self.await_confirmation(now);
    }

    /// Returns every partition that the member may be reading.
    pub(super) fn owned(&self) -> impl Iterator<Item = TopicPartition> + '_ {
        self.assigned.keys().chain(self.releasing.keys()).copied()
    }

    /// Returns the member epoch since which the member has owned this partition.
    pub(super) fn owned_since(&self, partition: TopicPartition) -> Option<i32> {
        self.assigned.get(&partition).or_else(|| self.releasing.get(&partition)).copied()
    }

    /// Returns the earliest of the member's session, heartbeat and confirmation deadlines.
    pub(super) fn deadline(&self) -> Monotonic {
        let waits_until = self.waiting.as_ref().map_or(self.expires, |waiting| waiting.until);
        let confirms_by = if self.is_confirmed { self.expires } else { self.confirm_by };
        self.expires.min(waits_until).min(confirms_by)
    }
}

/// What a request changed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Changes {
    /// The target assignment is outdated.
    pub(super) subscription_changed: bool,
    /// A member has released partitions, or can take its next assignment.
    pub(super) confirms: bool,
}

impl Changes {
    pub(super) const JOINED: Self = Self { subscription_changed: true, confirms: false };
}

pub(super) fn after(now: Monotonic, duration: Duration) -> Monotonic {
    Monotonic(now.0.saturating_add(duration))
}
