//! Converts a group to and from its stored form. `native_record` encodes that form.

use super::{NativeGroup, NativeMember, OwnedPartitions, Profile, Protocol};
use crate::{CoordinatorBug, GroupOptions};
use cairn_base::{
    clock::Monotonic,
    ids::{TopicId, TopicPartition},
};
use std::collections::{BTreeMap, BTreeSet};

/// The stored form of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredGroup {
    /// The group's epoch.
    pub(crate) epoch: i32,
    /// The highest epoch of any member of a Kafka protocol, or 0 if there has been none.
    pub(crate) last_member_epoch: i32,
    /// Names of the topics in which a member owns a partition.
    pub(crate) names: BTreeMap<TopicId, String>,
    /// The group's members.
    pub(crate) members: Vec<StoredMember>,
}

/// The stored form of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredMember {
    /// The member id.
    pub(crate) id: String,
    /// The member's identity, timeouts and subscription.
    pub(crate) profile: Profile,
    /// The member's protocol.
    pub(crate) protocol: Protocol,
    /// The member epoch.
    pub(crate) epoch: i32,
    /// Whether the member has confirmed its epoch. Always `false` for a native member, whose next heartbeat confirms again.
    pub(crate) is_confirmed: bool,
    /// Partitions assigned to the member.
    pub(crate) assigned: OwnedPartitions,
    /// Partitions that the member must release.
    pub(crate) releasing: OwnedPartitions,
}

impl NativeGroup {
    /// Returns the group's stored form.
    pub(crate) fn to_stored(&self) -> StoredGroup {
        let stores_confirmations = !self.options.planted.is(CoordinatorBug::ConfirmationNotPersisted);
        let stored = |(id, member): (&String, &NativeMember)| StoredMember {
            id: id.clone(),
            profile: member.profile.clone(),
            protocol: member.protocol.clone(),
            epoch: member.epoch,
            is_confirmed: member.is_confirmed && !member.is_native() && stores_confirmations,
            assigned: member.assigned.clone(),
            releasing: member.releasing.clone(),
        };
        StoredGroup {
            epoch: self.epoch,
            last_member_epoch: self.last_member_epoch,
            names: self.names.clone(),
            members: self.members.iter().map(stored).collect(),
        }
    }

    /// Restores a group from its stored form. [`NativeGroup::begin_sessions`] starts the session timers.
    pub(crate) fn restore(options: GroupOptions, stored: StoredGroup) -> Self {
        let StoredGroup { epoch, last_member_epoch, names, members } = stored;
        let mut group = Self { epoch, last_member_epoch, names, ..Self::new(options) };
        for StoredMember { id, profile, protocol, epoch, is_confirmed, assigned, releasing } in members {
            let blank = NativeMember::new(profile, protocol, Monotonic::default());
            group.members.insert(id, NativeMember { epoch, is_confirmed, assigned, releasing, ..blank });
        }
        group.share_subscriptions();
        group.estimate_memory();
        group
    }

    /// Removes the members of a group that is being loaded.
    pub(crate) fn forget_members(&mut self) {
        self.members.clear();
    }
}

impl StoredGroup {
    /// Whether every member id is unique and no partition is owned twice.
    pub(crate) fn is_consistent(&self) -> bool {
        let mut held = BTreeSet::<TopicPartition>::new();
        let mut ids = BTreeSet::<&str>::new();
        self.members.iter().all(|member| {
            let mut partitions = member.assigned.keys().chain(member.releasing.keys());
            ids.insert(&member.id) && partitions.all(|partition| held.insert(*partition))
        })
    }
}
