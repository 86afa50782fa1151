//! All groups of one coordinator shard, with their committed offsets. Takes requests, the time and replayed records;
//! returns responses and records to write. Uses no clock, lock or disk.
//!
//! Invariants:
//! * An offset is visible only after its record is durable, and only a tombstone removes it.
//! * Replaying all records with `Groups::replay` restores the groups as they were at the last write. Replay tolerates
//!   any order, duplicates, and records that compaction removed.

mod administration;
mod expiry;
mod kafka_members;
mod native_groups;
mod offsets;
mod pending;
mod rebalances;
mod replay;
mod sizes;
mod summary;
mod transactions;

pub use administration::DeleteGroupError;
pub use native_groups::NativeCommit;
pub use summary::GroupSummary;
pub(crate) use summary::IN_USE;

use crate::{
    batch::Record,
    group::{
        Description, Effect, Group, GroupError, GroupKind, GroupOptions, JoinRequest, LeavingMember,
        SyncRequest, Waiter,
    },
    native::{NativeEffect, NativeGroup},
    record::{CommittedOffset, Key, encode_group, encode_key, encode_offset},
};
use cairn_base::{
    clock::Monotonic,
    ids::{PartitionIndex, TopicPartition},
};
use offsets::Offsets;
use pending::PendingOffsets;
use rebalances::Trigger;
use std::collections::{BTreeMap, BTreeSet};

/// A topic name and a partition index.
pub type PartitionKey = (String, i32);

/// Committed offsets by topic and partition.
pub type CommittedOffsets = BTreeMap<PartitionKey, CommittedOffset>;

/// Identifies the sender of an offset commit or a heartbeat.
#[derive(Clone, Debug)]
pub struct MemberRef {
    /// The member id. Empty if the client is not a group member.
    pub member_id: String,
    /// The group instance id of a static member.
    pub instance_id: Option<String>,
    /// The member's generation. Negative if the client is not a group member.
    pub generation: i32,
}

/// Effects for the caller to perform, each with the name of its group.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Effects {
    /// Effects of classic groups.
    pub(crate) classic: Vec<(String, Effect)>,
    /// Effects of groups whose coordinator assigns the partitions.
    pub(crate) native: Vec<(String, NativeEffect)>,
}

/// All state for one group name. At most one of `group` and `native` has members.
struct Entry {
    group: Group,
    native: NativeGroup,
    /// The protocol of the current members, or of the last ones if the group is empty.
    kind: GroupKind,
    /// Whether `native` has replaced `group`, and the tombstone of the classic record is not durable yet.
    needs_classic_tombstone: bool,
    offsets: Offsets,
    /// The estimated memory of the members at the last [`Groups::reindex`].
    member_bytes: usize,
    /// The same for the offsets.
    offset_bytes: usize,
    /// The time under which this group is stored in `Groups::by_use`.
    used_ms: Option<i64>,
    /// The deadline under which this group is stored in `Groups::deadlines`.
    deadline: Option<Monotonic>,
    /// Wall-clock time at which the group became empty, in ms.
    empty_since_ms: Option<i64>,
    /// The value of `Entry::generations` when this broker loaded the group.
    generations_at_load: u64,
}

/// The groups of one shard, indexed by name, by next deadline and by last use.
pub(crate) struct Groups {
    options: GroupOptions,
    /// Boxed, because tree nodes are up to half empty.
    groups: BTreeMap<String, Box<Entry>>,
    deadlines: BTreeSet<(Monotonic, String)>,
    by_use: BTreeSet<(i64, String)>,
    /// See [`Groups::take_resized`].
    resized: BTreeSet<String>,
    pending: PendingOffsets,
}

impl Groups {
    /// Creates an empty set of groups.
    pub(crate) fn new(options: GroupOptions) -> Self {
        Self {
            options,
            groups: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            by_use: BTreeSet::new(),
            resized: BTreeSet::new(),
            pending: PendingOffsets::default(),
        }
    }

    /// Whether the group exists, or a transaction may create it.
    pub(crate) fn contains(&self, group: &str) -> bool {
        self.groups.contains_key(group) || self.pending.has_group(group)
    }

    /// Handles a join request for a group without native members. Creates the group if it does not exist.
    pub(crate) fn join(&mut self, group: &str, request: JoinRequest, now: Monotonic) -> Vec<Effect> {
        let options = &self.options;
        self.groups.entry(group.to_string()).or_insert_with(|| Entry::new(options));
        let joined = self.with_membership(group, Trigger::Member, |entry| {
            let effects = entry.group.join(request, now);
            if !entry.group.is_empty() {
                entry.kind = GroupKind::Classic;
            }
            effects
        });
        joined.unwrap_or_default()
    }

    /// Handles a sync request.
    pub(crate) fn sync(&mut self, group: &str, request: SyncRequest, now: Monotonic) -> Vec<Effect> {
        let waiter = request.waiter;
        let effects = self.with_group(group, |entry| entry.group.sync(request, now));
        effects.unwrap_or_else(|| vec![Effect::Synced(waiter, Err(GroupError::UnknownMember))])
    }

    /// Handles a heartbeat.
    ///
    /// # Errors
    /// See [`Group::heartbeat`].
    pub(crate) fn heartbeat(
        &mut self,
        group: &str,
        member: &MemberRef,
        now: Monotonic,
    ) -> Result<(), GroupError> {
        let instance = member.instance_id.as_deref();
        self.with_group(group, |entry| {
            entry.group.heartbeat(&member.member_id, instance, member.generation, now)
        })
        .unwrap_or(Err(GroupError::UnknownMember))
    }

    /// Removes members from a group. Returns one result per member, and the effects.
    pub(crate) fn leave(
        &mut self,
        group: &str,
        leaving_members: &[LeavingMember],
        now: Monotonic,
    ) -> (Vec<Result<(), GroupError>>, Vec<Effect>) {
        let unknown = || (vec![Err(GroupError::UnknownMember); leaving_members.len()], Vec::new());
        self.with_membership(group, Trigger::Leave, |entry| entry.group.leave(leaving_members, now))
            .unwrap_or_else(unknown)
    }

    /// Encodes the group's record, for [`Effect::Write`] and [`Effect::WriteReplaced`].
    pub(crate) fn group_record(&self, group: &str, now_ms: i64) -> Option<Record> {
        let (generation, absences) = self.groups.get(group)?.group.to_store()?;
        let key = encode_key(&Key::Group(group.to_string()));
        Some(Record { key, value: Some(encode_group(generation, absences, now_ms)) })
    }

    /// Reports the result of an [`Effect::Write`].
    pub(crate) fn on_written(
        &mut self,
        group: &str,
        generation: i32,
        is_durable: bool,
        now: Monotonic,
        now_ms: i64,
    ) -> Vec<Effect> {
        let effects = self.with_group(group, |entry| {
            entry.update_empty_since(now_ms);
            entry.group.on_written(generation, is_durable, now)
        });
        effects.unwrap_or_default()
    }

    /// Reports the result of an [`Effect::WriteReplaced`].
    pub(crate) fn on_replaced(&mut self, group: &str, waiter: Waiter, is_durable: bool) -> Option<Effect> {
        self.with_group(group, |entry| entry.group.on_replaced(waiter, is_durable)).flatten()
    }

    /// Validates an offset commit and returns the records to write. Once they are durable, the caller makes the offsets
    /// visible with [`Groups::on_committed`], which also creates a group that has never had members.
    ///
    /// # Errors
    /// See [`Group::check_commit`].
    pub(crate) fn commit(
        &mut self,
        group: &str,
        member: &MemberRef,
        offsets: &BTreeMap<PartitionKey, CommittedOffset>,
        now: Monotonic,
    ) -> Result<Vec<Record>, GroupError> {
        let instance = member.instance_id.as_deref();
        let checked = self.with_group(group, |entry| match entry.native.is_empty() {
            true => entry.group.check_commit(&member.member_id, instance, member.generation, now),
            false => entry.native.check_kafka_commit(member, partitions_of(offsets)),
        });
        match checked {
            Some(result) => result?,
            // The client has a generation but the group does not exist, so the group was deleted.
            None if member.generation >= 0 => return Err(GroupError::IllegalGeneration { current: -1 }),
            None => {}
        }
        Ok(offset_records(group, offsets))
    }

    /// Makes offsets visible after their records became durable.
    pub(crate) fn on_committed(
        &mut self,
        group: &str,
        offsets: BTreeMap<PartitionKey, CommittedOffset>,
        now_ms: i64,
    ) {
        offsets.keys().for_each(|partition| self.supersede_pending(group, partition));
        self.make_visible(group, offsets, now_ms);
    }

    fn make_visible(&mut self, group: &str, offsets: BTreeMap<PartitionKey, CommittedOffset>, now_ms: i64) {
        let options = &self.options;
        let entry = self.groups.entry(group.to_string()).or_insert_with(|| Entry::new(options));
        if entry.has_no_member() {
            entry.empty_since_ms.get_or_insert(now_ms);
        }
        for ((topic, index), committed) in offsets {
            entry.offsets.insert(&topic, index, committed);
        }
        self.reindex(group);
    }

    /// Returns the group's committed offset for one partition.
    pub(crate) fn offset(&self, group: &str, partition: &PartitionKey) -> Option<&CommittedOffset> {
        self.groups.get(group)?.offsets.get(&partition.0, partition.1)
    }

    /// Returns all committed offsets of the group.
    pub(crate) fn offsets(&self, group: &str) -> impl Iterator<Item = (PartitionKey, &CommittedOffset)> {
        let offsets = self.groups.get(group).into_iter().flat_map(|entry| entry.offsets.iter());
        offsets.map(|(topic, index, committed)| ((topic.to_string(), index), committed))
    }

    /// Applies a group deletion after its tombstones became durable. Removes the given offsets, and the group too
    /// unless a member has joined since. An offset whose commit was in flight during the deletion stays, as it does in
    /// the log.
    pub(crate) fn on_deleted(&mut self, group: &str, partitions: &[PartitionKey]) {
        self.on_offsets_deleted(group, partitions.iter());
        let options = self.options.clone();
        self.with_group(group, |entry| {
            if entry.has_no_member() && !entry.native.is_writing() {
                entry.group = Group::new(options.clone());
                entry.native = NativeGroup::new(options);
                entry.generations_at_load = 0;
            }
        });
    }

    fn remove(&mut self, group: &str) {
        let Some((name, mut entry)) = self.groups.remove_entry(group) else { return };
        move_in_index(&mut self.deadlines, group, &mut entry.deadline, None);
        move_in_index(&mut self.by_use, group, &mut entry.used_ms, None);
        self.resized.insert(name);
    }

    /// Returns tombstones for these offsets. Once they are durable, the caller calls [`Groups::on_offsets_deleted`].
    pub(crate) fn delete_offsets<'a>(
        &self,
        group: &str,
        partitions: impl Iterator<Item = &'a PartitionKey>,
    ) -> Vec<Record> {
        let known = |partition: &&PartitionKey| self.offset(group, partition).is_some();
        tombstones(group, partitions.filter(known))
    }

    /// Removes offsets after their tombstones became durable.
    pub(crate) fn on_offsets_deleted<'a>(
        &mut self,
        group: &str,
        partitions: impl Iterator<Item = &'a PartitionKey>,
    ) {
        for partition in partitions {
            self.supersede_pending(group, partition);
            if let Some(entry) = self.groups.get_mut(group) {
                entry.offsets.remove(&partition.0, partition.1);
            }
        }
        self.reindex(group);
    }

    /// Returns when [`Groups::tick`] must be called next, unless another event comes first.
    pub(crate) fn next_deadline(&self) -> Option<Monotonic> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Processes all deadlines that are due at `now`.
    pub(crate) fn tick(&mut self, now: Monotonic) -> Effects {
        let mut effects = Effects::default();
        while let Some((deadline, group)) = self.deadlines.first().cloned().filter(|(at, _)| *at <= now) {
            // Remove the deadline first. `with_group` inserts the group's next one, which may be this same instant.
            self.deadlines.remove(&(deadline, group.clone()));
            if let Some(entry) = self.groups.get_mut(&group) {
                entry.deadline = None;
            }
            let ticked = self.with_membership(&group, Trigger::Timeout, |entry| {
                (entry.group.tick(now), entry.native.tick(now))
            });
            let (classic, native) = ticked.unwrap_or_default();
            effects.classic.extend(classic.into_iter().map(|effect| (group.clone(), effect)));
            effects.native.extend(native.into_iter().map(|effect| (group.clone(), effect)));
        }
        effects
    }

    /// Runs `update` on a group and updates the indexes. Removes the group if it has no state left, so that a
    /// rejected request does not create one.
    fn with_group<T>(&mut self, group: &str, update: impl FnOnce(&mut Entry) -> T) -> Option<T> {
        let entry = self.groups.get_mut(group)?;
        let outcome = update(entry);
        if entry.is_blank() {
            self.remove(group);
        } else {
            self.reindex(group);
        }
        Some(outcome)
    }

    /// Updates the indexes and the size after a group has changed.
    fn reindex(&mut self, group: &str) {
        let Some(entry) = self.groups.get_mut(group) else { return };
        let member_bytes = entry.estimate_member_bytes();
        let offset_bytes = entry.offsets.memory_bytes();
        let is_new = entry.used_ms.is_none();
        if is_new || member_bytes != entry.member_bytes || offset_bytes != entry.offset_bytes {
            entry.member_bytes = member_bytes;
            entry.offset_bytes = offset_bytes;
            self.resized.insert(group.to_string());
        }
        if entry.has_no_member() {
            entry.group.release_memory();
            entry.native.release_memory();
        }
        let deadline = entry.next_deadline();
        move_in_index(&mut self.deadlines, group, &mut entry.deadline, deadline);
        let used_ms = entry.last_use_ms();
        move_in_index(&mut self.by_use, group, &mut entry.used_ms, Some(used_ms));
    }
}

/// Moves a group from its `current` key in an index to the `next` one.
fn move_in_index<K: Copy + Ord>(
    index: &mut BTreeSet<(K, String)>,
    group: &str,
    current: &mut Option<K>,
    next: Option<K>,
) {
    if *current != next {
        if let Some(earlier) = std::mem::replace(current, next) {
            index.remove(&(earlier, group.to_string()));
        }
        index.extend(next.map(|key| (key, group.to_string())));
    }
}

impl Entry {
    fn new(options: &GroupOptions) -> Box<Self> {
        let group = Group::new(options.clone());
        let native = NativeGroup::new(options.clone());
        let kind = GroupKind::Classic;
        Box::new(Self {
            group,
            native,
            kind,
            needs_classic_tombstone: false,
            offsets: Offsets::default(),
            member_bytes: 0,
            offset_bytes: 0,
            used_ms: None,
            deadline: None,
            empty_since_ms: None,
            generations_at_load: 0,
        })
    }

    fn has_no_member(&self) -> bool {
        self.group.is_empty() && self.native.is_empty()
    }

    /// Records when the group became empty, or clears that time if it has members.
    fn update_empty_since(&mut self, now_ms: i64) {
        let is_empty = self.has_no_member();
        self.empty_since_ms = is_empty.then(|| self.empty_since_ms.unwrap_or(now_ms));
    }

    fn describe(&self) -> Description {
        if self.kind == GroupKind::Native { self.native.describe() } else { self.group.describe() }
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        self.group.next_deadline().into_iter().chain(self.native.next_deadline()).min()
    }

    /// Whether the entry is indistinguishable from a group that never existed.
    fn is_blank(&self) -> bool {
        let is_new = self.group.generation() == 0 && self.native.epoch() == 0;
        self.offsets.is_empty() && self.has_no_member() && is_new
    }
}

/// Returns the partitions of a commit. A negative index becomes `u32::MAX`, which no member owns.
fn partitions_of(offsets: &BTreeMap<PartitionKey, CommittedOffset>) -> impl Iterator<Item = TopicPartition> {
    offsets.iter().map(|((_, index), committed)| TopicPartition {
        topic: committed.topic,
        partition: PartitionIndex(u32::try_from(*index).unwrap_or(u32::MAX)),
    })
}

fn offset_records(group: &str, offsets: &BTreeMap<PartitionKey, CommittedOffset>) -> Vec<Record> {
    let record = |((topic, partition), committed): (&PartitionKey, &CommittedOffset)| {
        let key = Key::Offset { group: group.into(), topic: topic.clone(), partition: *partition };
        Record { key: encode_key(&key), value: Some(encode_offset(committed)) }
    };
    offsets.iter().map(record).collect()
}

fn tombstones<'a>(group: &str, partitions: impl Iterator<Item = &'a PartitionKey>) -> Vec<Record> {
    let tombstone = |(topic, partition): &PartitionKey| {
        let key = Key::Offset { group: group.into(), topic: topic.clone(), partition: *partition };
        Record { key: encode_key(&key), value: None }
    };
    partitions.map(tombstone).collect()
}

#[cfg(test)]
mod tests;
