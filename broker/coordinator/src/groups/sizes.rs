//! Estimates the memory of groups, and what a request would add.

use super::{Entry, Groups, offsets::Offsets};
use crate::{
    CommittedOffsets,
    memory::{group_bytes, member_growth},
};
use cairn_base::clock::Monotonic;
use std::collections::BTreeSet;

/// The first nodes of the maps that a group with members has.
const RUNNING_BYTES: usize = 4096;

impl Entry {
    pub(super) fn estimate_member_bytes(&self) -> usize {
        if self.has_no_member() {
            0
        } else {
            RUNNING_BYTES + self.group.memory_bytes() + self.native.memory_bytes()
        }
    }
}

impl Groups {
    /// The estimated memory of a group, or 0 if it does not exist.
    pub(crate) fn memory_bytes(&self, group: &str) -> usize {
        let of_entry =
            self.groups.get(group).map(|entry| group_bytes(group) + entry.member_bytes + entry.offset_bytes);
        of_entry.unwrap_or(0) + self.pending.memory_bytes(group)
    }

    /// The members' part of [`Self::memory_bytes`].
    pub(crate) fn member_bytes(&self, group: &str) -> usize {
        self.groups.get(group).map_or(0, |entry| entry.member_bytes)
    }

    /// The same, for all groups whose deadline has passed.
    pub(crate) fn due_bytes(&self, now: Monotonic) -> usize {
        let due = self.deadlines.iter().take_while(|(deadline, _)| *deadline <= now);
        due.map(|(_, group)| self.member_bytes(group)).sum()
    }

    /// Returns the groups whose size may have changed since the last call.
    pub(crate) fn take_resized(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.resized)
    }

    /// The memory that the budget must grant before a member joins.
    pub(crate) fn join_growth(&self, group: &str, member_id: &str) -> usize {
        match self.groups.get(group) {
            Some(entry) if entry.native.has_member(member_id) => 0,
            Some(entry) => member_growth(entry.member_bytes, !entry.offsets.is_empty()),
            None => group_bytes(group) + RUNNING_BYTES + member_growth(0, false),
        }
    }

    /// The memory that the budget must grant before a commit. Members need no grant: they have already processed the records.
    pub(crate) fn commit_growth(&self, group: &str, offsets: &CommittedOffsets) -> usize {
        let base = match self.groups.get(group) {
            Some(entry) if !entry.has_no_member() => return 0,
            None if !offsets.is_empty() => group_bytes(group),
            _ => 0,
        };
        let new = offsets.iter().filter(|(partition, _)| self.offset(group, partition).is_none());
        base + new.map(|(_, committed)| Offsets::bytes_of(committed)).sum::<usize>()
    }
}
