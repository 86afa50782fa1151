//! One member of a native group: its subscription, the partitions that it may be reading, and its latest assignment.

use super::NativeHeartbeat;
use crate::group::Waiter;
use cairn_base::{clock::Monotonic, ids::TopicPartition};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Owned partitions, each with the member epoch in which it was assigned. A commit from an earlier epoch is stale.
pub type OwnedPartitions = BTreeMap<TopicPartition, i32>;

/// A member's identity, timeouts and subscription. Every heartbeat carries all of it.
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
    pub topics: BTreeSet<String>,
}

impl Profile {
    /// Approximate encoded size in bytes.
    pub(super) fn bytes(&self) -> usize {
        let names: usize = self.topics.iter().map(|name| name.len() + 2).sum();
        names
            + self.client_id.len()
            + self.client_host.len()
            + self.instance_id.as_ref().map_or(0, String::len)
    }
}

/// A native group's state for one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NativeMember {
    /// The member's identity, timeouts and subscription.
    pub(crate) profile: Profile,
    /// The member epoch. Starts at 1 and increases with each new assignment.
    pub(crate) epoch: i32,
    /// Partitions assigned to the member.
    pub(crate) assigned: OwnedPartitions,
    /// Revoked partitions, which the member may still be reading.
    pub(crate) releasing: OwnedPartitions,
    /// Whether the member has confirmed its epoch, and so reads only `assigned`.
    pub(super) is_confirmed: bool,
    /// The group version that created the member's epoch. The epoch is sent only once that version is durable.
    pub(super) version: u64,
    /// Sequence number of the latest commit. An earlier commit that arrives late is rejected.
    pub(super) commit_number: u64,
    /// When the session expires.
    pub(super) expires: Monotonic,
    /// The deadline for confirming the current epoch.
    pub(super) confirm_by: Monotonic,
    /// The pending heartbeat, if any.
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
    /// Creates a member that has just joined.
    pub(super) fn new(profile: Profile, version: u64, now: Monotonic) -> Self {
        let mut member = Self::restored(profile, 1, (OwnedPartitions::new(), OwnedPartitions::new()));
        (member.is_confirmed, member.version) = (true, version);
        member.refresh(now);
        member
    }

    /// Restores a stored member. It starts unconfirmed, because the record does not show whether it applied its
    /// assignment.
    pub(super) fn restored(
        profile: Profile,
        epoch: i32,
        (assigned, releasing): (OwnedPartitions, OwnedPartitions),
    ) -> Self {
        Self {
            profile,
            epoch,
            assigned,
            releasing,
            is_confirmed: false,
            version: 0,
            commit_number: 0,
            expires: Monotonic::default(),
            confirm_by: Monotonic::default(),
            waiting: None,
        }
    }

    /// Restarts the session timer.
    pub(super) fn refresh(&mut self, now: Monotonic) {
        self.expires = after(now, self.profile.session_timeout);
    }

    /// Applies a heartbeat. Returns whether the subscription changed and whether the heartbeat confirmed the epoch.
    pub(super) fn on_heartbeat(&mut self, heartbeat: &NativeHeartbeat, now: Monotonic) -> HeartbeatChanges {
        let subscription_changed = self.profile.topics != heartbeat.profile.topics;
        let instance_id = self.profile.instance_id.take();
        self.profile = Profile { instance_id, ..heartbeat.profile.clone() };
        self.refresh(now);
        let confirms = heartbeat.epoch == self.epoch && !self.is_confirmed;
        if confirms {
            self.is_confirmed = true;
            self.releasing.clear();
        }
        HeartbeatChanges { subscription_changed, confirms }
    }

    /// Gives the member a new assignment in a new epoch. Returns `false` if the assignment is unchanged. A retained
    /// partition keeps the epoch in which it was assigned.
    pub(super) fn set_assignment(&mut self, assignment: &BTreeSet<TopicPartition>, now: Monotonic) -> bool {
        if self.assigned.keys().eq(assignment) {
            return false;
        }
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        let earlier = std::mem::take(&mut self.assigned);
        let since = |partition: &TopicPartition| earlier.get(partition).copied().unwrap_or(self.epoch);
        self.assigned = assignment.iter().map(|partition| (*partition, since(partition))).collect();
        self.releasing =
            earlier.into_iter().filter(|(partition, _)| !assignment.contains(partition)).collect();
        self.is_confirmed = false;
        self.confirm_by = after(now, self.profile.rebalance_timeout);
        true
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

/// What a heartbeat changed.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeartbeatChanges {
    pub(super) subscription_changed: bool,
    pub(super) confirms: bool,
}

pub(super) fn after(now: Monotonic, duration: Duration) -> Monotonic {
    Monotonic(now.0.saturating_add(duration))
}
