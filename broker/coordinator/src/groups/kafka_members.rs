//! Requests of KIP-848 members, and of classic members in groups whose coordinator assigns the partitions.

use super::{Groups, MemberRef, rebalances::Trigger};
use crate::{
    group::{GroupError, GroupKind, JoinRequest, LeavingMember, SyncRequest, Waiter},
    native::{Cluster, ConsumerGroupDescription, ConsumerHeartbeat, NativeEffect, NativeError},
};
use cairn_base::clock::Monotonic;

impl Groups {
    /// Handles a KIP-848 member's heartbeat. A member that joins creates the group if it does not exist.
    pub(crate) fn consumer_heartbeat(
        &mut self,
        group: &str,
        waiter: Waiter,
        heartbeat: &ConsumerHeartbeat,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) -> Vec<NativeEffect> {
        let is_joining = heartbeat.epoch == ConsumerHeartbeat::JOIN;
        let result = if !is_joining && !self.groups.contains_key(group) {
            Err(NativeError::GroupNotFound)
        } else {
            self.with_native(group, &heartbeat.member_id, is_joining, cluster, now, |native| {
                native.consumer_heartbeat(waiter, heartbeat, cluster, now)
            })
        };
        result.unwrap_or_else(|error| vec![NativeEffect::Consumer(waiter, Err(error))])
    }

    /// Returns the regular expression in a member's subscription, if it has one.
    pub(crate) fn pattern_of(&self, group: &str, member_id: &str) -> Option<String> {
        self.groups.get(group)?.native.pattern_of(member_id).cloned()
    }

    /// Describes a group. Returns `None` if it does not exist or is a classic group.
    pub(crate) fn describe_consumers(&self, group: &str) -> Option<ConsumerGroupDescription> {
        let entry = self.groups.get(group).filter(|entry| entry.kind == GroupKind::Native)?;
        Some(entry.native.describe_consumers())
    }

    /// Checks a member that fetches offsets. A classic group, and one that does not exist, accepts any.
    ///
    /// # Errors
    /// The member is unknown, or its epoch is stale.
    pub(crate) fn check_offset_fetch(&self, group: &str, member: &MemberRef) -> Result<(), GroupError> {
        let entry = self.groups.get(group).filter(|entry| entry.kind == GroupKind::Native);
        entry.map_or(Ok(()), |entry| entry.native.check_offset_fetch(member))
    }

    /// Whether the coordinator assigns the partitions of this group's classic members.
    fn is_mixed(&self, group: &str) -> bool {
        self.groups.get(group).is_some_and(|entry| !entry.native.is_empty())
    }

    /// Passes a join request to the state machine that has the group's members.
    pub(crate) fn route_join(
        &mut self,
        group: &str,
        request: JoinRequest,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) -> Vec<NativeEffect> {
        if !self.is_mixed(group) {
            return self.join(group, request, now).into_iter().map(NativeEffect::Classic).collect();
        }
        self.with_membership(group, Trigger::Member, |entry| {
            entry.native.classic_join(&request, cluster, now)
        })
        .unwrap_or_default()
    }

    /// Like [`Groups::route_join`], for a sync request.
    pub(crate) fn route_sync(
        &mut self,
        group: &str,
        request: SyncRequest,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) -> Vec<NativeEffect> {
        if !self.is_mixed(group) {
            return self.sync(group, request, now).into_iter().map(NativeEffect::Classic).collect();
        }
        self.with_membership(group, Trigger::Member, |entry| {
            entry.native.classic_sync(&request, cluster, now)
        })
        .unwrap_or_default()
    }

    /// Like [`Groups::route_join`], for a heartbeat.
    pub(crate) fn route_heartbeat(
        &mut self,
        group: &str,
        member: &MemberRef,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) -> (Result<(), GroupError>, Vec<NativeEffect>) {
        if !self.is_mixed(group) {
            return (self.heartbeat(group, member, now), Vec::new());
        }
        self.with_membership(group, Trigger::Member, |entry| {
            entry.native.classic_heartbeat(member, cluster, now)
        })
        .unwrap_or((Err(GroupError::UnknownMember), Vec::new()))
    }

    /// Like [`Groups::route_join`], for a leave request.
    pub(crate) fn route_leave(
        &mut self,
        group: &str,
        members: &[LeavingMember],
        now: Monotonic,
    ) -> (Vec<Result<(), GroupError>>, Vec<NativeEffect>) {
        if !self.is_mixed(group) {
            let (results, effects) = self.leave(group, members, now);
            return (results, effects.into_iter().map(NativeEffect::Classic).collect());
        }
        self.with_membership(group, Trigger::Leave, |entry| entry.native.classic_leave(members, now))
            .unwrap_or_default()
    }
}
