//! Adds, replaces and removes members of any protocol, within the group's size limits.

use super::{NativeEffect, NativeError, NativeGroup, NativeMember, Profile, Protocol};
use cairn_base::{clock::Monotonic, ids::TopicPartition};
use std::collections::BTreeSet;

/// Limit on the total size of the native members' profiles. The group is stored in one record.
const NATIVE_BYTES_MAX: usize = 512 << 10;
/// The same limit for the other members. It equals that of a classic group, whose members they may replace.
const KAFKA_BYTES_MAX: usize = 8 << 20;

impl NativeGroup {
    /// Checks that the group's record has room for this state of member `id`.
    pub(super) fn check_size(
        &self,
        id: &str,
        profile: &Profile,
        protocol: &Protocol,
    ) -> Result<(), NativeError> {
        let is_native = *protocol == Protocol::Native;
        let others =
            self.members.iter().filter(|(other, member)| *other != id && member.is_native() == is_native);
        let bytes: usize = others.map(|(_, member)| member.profile.bytes() + member.protocol.bytes()).sum();
        let max = if is_native { NATIVE_BYTES_MAX } else { KAFKA_BYTES_MAX };
        if bytes + profile.bytes() + protocol.bytes() > max {
            return Err(NativeError::TooManyTopics { max });
        }
        Ok(())
    }

    /// Whether a member has this id.
    pub(crate) fn has_member(&self, id: &str) -> bool {
        self.members.contains_key(id)
    }

    pub(super) fn member_of_instance(&self, instance: &str) -> Option<(&String, &NativeMember)> {
        self.members.iter().find(|(_, member)| member.profile.instance_id.as_deref() == Some(instance))
    }

    /// Returns a member after validating its instance id. A replaced static member gets `FencedInstance`.
    pub(super) fn identify(&self, id: &str, instance: Option<&str>) -> Result<&NativeMember, NativeError> {
        let is_instance =
            |member: &&NativeMember| instance.is_none() || member.profile.instance_id.as_deref() == instance;
        self.members.get(id).filter(is_instance).ok_or_else(|| {
            match instance.and_then(|instance| self.member_of_instance(instance)) {
                Some(_) => NativeError::FencedInstance,
                None => NativeError::UnknownMember,
            }
        })
    }

    /// Adds a member. A static member replaces the one with the same instance id, whose pending heartbeat fails.
    pub(super) fn admit(
        &mut self,
        id: &str,
        mut member: NativeMember,
        now: Monotonic,
    ) -> Result<Option<NativeEffect>, NativeError> {
        let instance = member.profile.instance_id.as_deref();
        let replaced =
            instance.and_then(|instance| self.member_of_instance(instance)).map(|(id, _)| id.clone());
        let max = self.options.members_max;
        if replaced.is_none() && self.members.len() >= max {
            return Err(NativeError::Full { max });
        }
        let earlier = replaced.and_then(|id| self.take(&id));
        member.epoch = earlier.as_ref().map_or(member.epoch, |earlier| earlier.epoch);
        if !member.is_native() {
            member.advance_epoch(&mut self.last_member_epoch);
        }
        // The previous process has exited or is fenced from now on, so the new one inherits its assignment.
        let inherited = self.subscribed(&member, earlier.iter().flat_map(|earlier| earlier.assigned.keys()));
        if !inherited.is_empty() {
            member.assign(&inherited, &mut self.last_member_epoch, now);
        }
        self.members.insert(id.to_string(), member);
        self.mark_changed(id);
        let waiting = earlier.and_then(|earlier| earlier.waiting);
        Ok(waiting.map(|waiting| NativeEffect::Respond(waiting.waiter, Err(NativeError::FencedInstance))))
    }

    /// Returns those of the partitions whose topics the member subscribes to.
    pub(super) fn subscribed<'a>(
        &self,
        member: &NativeMember,
        partitions: impl Iterator<Item = &'a TopicPartition>,
    ) -> BTreeSet<TopicPartition> {
        let is_subscribed = |partition: &TopicPartition| {
            self.names.get(&partition.topic).is_some_and(|name| member.subscribes_to(name))
        };
        partitions.copied().filter(is_subscribed).collect()
    }

    /// Removes a member and fails its pending heartbeat. The caller then calls [`NativeGroup::after_removal`].
    pub(super) fn remove(&mut self, id: &str) -> Option<NativeEffect> {
        let waiting = self.take(id)?.waiting?;
        Some(NativeEffect::Respond(waiting.waiter, Err(NativeError::UnknownMember)))
    }

    fn take(&mut self, id: &str) -> Option<NativeMember> {
        let (id, member) = self.members.remove_entry(id)?;
        self.deadlines.remove(&(member.scheduled, id));
        Some(member)
    }

    /// Reassigns the partitions of removed members.
    pub(super) fn after_removal(
        &mut self,
        mut effects: Vec<NativeEffect>,
        now: Monotonic,
    ) -> Vec<NativeEffect> {
        self.update_target();
        self.reconcile(now);
        effects.extend(self.deliver());
        effects
    }
}
