//! Keeps a group small, and estimates its size.

use super::{NativeGroup, NativeMember, Protocol, TopicNames};
use crate::memory::{MEMBER_BYTES, NAME_BYTES, release_if_empty};
use std::collections::HashSet;

/// A partition in its owner's assignment and target.
const PARTITION_BYTES: usize = 96;

impl NativeGroup {
    /// Makes equal subscriptions share their names.
    pub(super) fn share_subscriptions(&mut self) {
        let mut distinct = HashSet::<TopicNames>::new();
        let mut share = |names: &mut TopicNames| match distinct.get(&*names) {
            Some(shared) => names.clone_from(shared),
            None => distinct.extend([names.clone()]),
        };
        for member in self.members.values_mut() {
            share(&mut member.profile.topics);
            if let Protocol::Consumer(state) = &mut member.protocol {
                share(&mut state.matched);
            }
        }
    }

    /// Updates the result of [`Self::memory_bytes`].
    pub(super) fn estimate_memory(&mut self) {
        let of_member = |(id, member): (&String, &NativeMember)| {
            let partitions = member.target.len().max(member.assigned.len());
            MEMBER_BYTES + 2 * id.len() + member.profile.identity_bytes() + partitions * PARTITION_BYTES
        };
        // The catalog has a second copy of each name in `names`.
        let names = self.topics().chain(self.names.values()).chain(self.names.values());
        self.member_bytes =
            self.members.iter().map(of_member).chain(names.map(|name| NAME_BYTES + name.len())).sum();
    }

    /// The estimated memory of the members, as of the last target assignment.
    pub(crate) fn memory_bytes(&self) -> usize {
        if self.is_empty() { 0 } else { self.member_bytes + self.issued_ids.len() * MEMBER_BYTES }
    }

    /// The approximate size of the members' profiles in the group's record, which repeats shared names.
    pub(crate) fn profile_bytes(&self) -> usize {
        self.members.values().map(|member| member.profile.bytes() + member.protocol.bytes()).sum()
    }

    /// Frees what the members of an empty group have left allocated.
    pub(crate) fn release_memory(&mut self) {
        if self.is_empty() {
            self.members.clear();
            self.deadlines.clear();
            self.issued_ids.clear();
            self.deferred_topics.clear();
            self.held.shrink_to_fit();
            self.catalog.iter_mut().for_each(release_if_empty);
            release_if_empty(&mut self.names);
        }
    }
}
