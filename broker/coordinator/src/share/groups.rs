//! All share groups of one coordinator shard. Takes requests, the time and write results; returns responses and writes.
//!
//! Invariants:
//! * The caller submits each [`ShareWrite`] before it releases the shard's lock, responds only once that write is durable,
//!   and reports the result to [`ShareGroups::on_written`].
//! * A group exists while it has a record or a write in flight. It does not expire while it has state in a topic, because a
//!   new group of the same name would skip the waiting records.

mod members;
mod partitions;
mod sizes;
mod starts;
#[cfg(test)]
mod tests;

use super::{
    DurableState, ShareGroupDescription, ShareRecord,
    membership::{Member, Membership},
    state::Slot,
};
use crate::{
    CoordinatorError, GroupOptions,
    batch::Record,
    group::{self, DescribedMember, Description, GroupKind, MemberIdentity},
    groups::{DeleteGroupError, GroupSummary},
    native::Lookup,
};
use bytes::Bytes;
use cairn_base::{
    clock::Monotonic,
    ids::{TopicId, TopicPartition},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
    time::Duration,
};

/// Records of one group, to append as one batch.
#[derive(Debug)]
pub(crate) struct ShareWrite {
    group: String,
    records: Vec<ShareRecord>,
    /// Is appended in place of the first record, which is the state after this update.
    update: Option<ShareRecord>,
}

impl ShareWrite {
    pub(crate) fn group(&self) -> &str {
        &self.group
    }

    pub(crate) fn encode(&self) -> Vec<Record> {
        let others = self.records.iter().skip(usize::from(self.update.is_some()));
        self.update.iter().chain(others).map(|record| record.encode(&self.group)).collect()
    }
}

#[derive(Default)]
struct ShareGroup {
    membership: Membership,
    /// Boxed, because a tree node has room for eleven values, and many groups have one partition.
    partitions: BTreeMap<TopicPartition, Box<Slot<DurableState>>>,
    /// The partitions for which the log may have an update, which their deletion must remove too.
    updated: BTreeSet<TopicPartition>,
    /// The topics in which the group's start is decided.
    started: BTreeMap<TopicId, Slot<()>>,
    /// Whether the log has the group's own record.
    is_stored: bool,
    /// Whether that record's tombstone is in flight.
    is_deleting: bool,
    writes_in_flight: usize,
    epoch_at_load: i32,
    /// The estimated memory of the durable states' snapshots.
    snapshot_bytes: usize,
    /// Wall-clock time since which this coordinator has seen the group without members and topics, in ms.
    unused_since_ms: Option<i64>,
}

/// The share groups of one shard.
pub(crate) struct ShareGroups {
    options: GroupOptions,
    groups: BTreeMap<String, ShareGroup>,
    /// When each session expires, with its group and member.
    sessions: BTreeSet<(Monotonic, String, Arc<str>)>,
}

impl ShareGroups {
    pub(crate) fn new(options: GroupOptions) -> Self {
        Self { options, groups: BTreeMap::new(), sessions: BTreeSet::new() }
    }

    pub(crate) fn contains(&self, group: &str) -> bool {
        self.groups.contains_key(group)
    }

    /// Returns the names of the groups from `first` on, in order.
    pub(crate) fn names_from(&self, first: &str) -> impl Iterator<Item = &String> {
        self.groups.range::<str, _>((Bound::Included(first), Bound::Unbounded)).map(|(name, _)| name)
    }

    /// Applies a record that this or an earlier coordinator wrote.
    pub(crate) fn replay(&mut self, group: String, record: ShareRecord) {
        let group = self.groups.entry(group).or_default();
        match record {
            ShareRecord::Group(epoch) => {
                group.is_stored = epoch.is_some();
                group.membership.epoch = epoch.unwrap_or(0);
            }
            ShareRecord::Member(id, Some(profile)) => group.membership.insert(&id, profile, true),
            ShareRecord::Member(id, None) => drop(group.membership.remove(&id)),
            ShareRecord::State(partition, state) => group.end_state_write(partition, state, true),
            ShareRecord::Update(partition, Some(update)) => {
                group.updated.insert(partition);
                // Compaction leaves an update without its base once a later state record supersedes both.
                let earlier = group.partitions.get(&partition).and_then(|slot| slot.durable.as_ref());
                if let Some(state) = earlier.and_then(|earlier| earlier.updated(&update)) {
                    group.end_state_write(partition, Some(state), true);
                }
            }
            ShareRecord::Update(partition, None) => drop(group.updated.remove(&partition)),
            ShareRecord::Started(topic, started) => group.end_started_write(topic, started, true),
        }
    }

    /// Ends the replay: drops deleted groups, and starts the members' sessions.
    pub(crate) fn finish_replay(&mut self, now: Monotonic, session_timeout: impl Fn(&str) -> Duration) {
        // A deleted group can have a member's record left, if the write of that member's tombstone failed.
        self.groups.retain(|_, group| group.is_stored || group.has_topics());
        for (name, group) in &mut self.groups {
            let epoch = group.membership.epoch;
            let expires = Monotonic(now.0 + session_timeout(name));
            group.epoch_at_load = epoch;
            for (id, member) in &mut group.membership.members {
                member.epoch = epoch;
                member.expires = expires;
                self.sessions.insert((expires, name.clone(), Arc::clone(id)));
            }
        }
    }

    /// Registers a write, and creates its group if needed. Adds the group's own record if the log may lack it.
    fn begin_write(&mut self, name: &str, mut records: Vec<ShareRecord>) -> ShareWrite {
        let group = self.groups.entry(name.to_owned()).or_default();
        let has_group_record = records.iter().any(|record| matches!(record, ShareRecord::Group(_)));
        if !group.is_stored && !group.is_deleting && !has_group_record {
            records.push(ShareRecord::Group(Some(group.membership.epoch)));
        }
        for record in &records {
            match record {
                ShareRecord::State(partition, state) => {
                    group.partitions.entry(*partition).or_default().begin_write(state.clone())
                }
                ShareRecord::Started(topic, started) => {
                    group.started.entry(*topic).or_default().begin_write(*started)
                }
                ShareRecord::Group(_) | ShareRecord::Member(..) | ShareRecord::Update(..) => {}
            }
        }
        group.unused_since_ms = None;
        group.writes_in_flight += 1;
        ShareWrite { group: name.to_owned(), records, update: None }
    }

    /// Reports the result of a write.
    pub(crate) fn on_written(&mut self, write: ShareWrite, is_durable: bool) {
        let Some(group) = self.groups.get_mut(&write.group) else { return };
        for record in write.records {
            match record {
                ShareRecord::Group(epoch) => {
                    group.is_deleting &= epoch.is_some();
                    group.is_stored = if is_durable { epoch.is_some() } else { group.is_stored };
                }
                ShareRecord::Member(id, profile) => {
                    if let (Some(member), Some(profile)) = (group.membership.members.get_mut(&id), profile) {
                        member.is_stored |= is_durable && Arc::ptr_eq(&member.profile, &profile);
                    }
                }
                ShareRecord::State(partition, state) => group.end_state_write(partition, state, is_durable),
                ShareRecord::Update(partition, None) if is_durable => drop(group.updated.remove(&partition)),
                ShareRecord::Update(..) => {}
                ShareRecord::Started(topic, started) => group.end_started_write(topic, started, is_durable),
            }
        }
        group.writes_in_flight -= 1;
        let is_empty = !group.has_topics() && group.membership.members.is_empty();
        if is_empty && !group.is_stored && group.writes_in_flight == 0 {
            self.groups.remove(&write.group);
        }
    }

    /// Fails while the group is being deleted, so that no record follows its tombstones before their result is known.
    fn check_not_deleting(&self, group: &str) -> Result<(), CoordinatorError> {
        match self.groups.get(group) {
            Some(group) if group.is_deleting => {
                Err(CoordinatorError::NotAvailable("the group is being deleted".into()))
            }
            _ => Ok(()),
        }
    }

    /// Fails unless the group has no members. It need not exist.
    fn check_empty(&self, group: &str) -> Result<(), CoordinatorError> {
        match self.groups.get(group) {
            Some(group) if !group.membership.members.is_empty() => Err(DeleteGroupError::NotEmpty.into()),
            _ => self.check_not_deleting(group),
        }
    }

    pub(crate) fn describe(&self, group: &str, lookup: Lookup<'_>) -> Option<ShareGroupDescription> {
        Some(self.groups.get(group)?.membership.describe(lookup))
    }

    /// Describes all groups for a list. The members have no subscriptions or assignments.
    pub(crate) fn list(&self) -> impl Iterator<Item = (&str, Description)> {
        let describe = |(id, member): (&Arc<str>, &Member)| {
            let client_id = member.profile.client_id.clone();
            let client_host = member.profile.client_host.clone();
            let identity = MemberIdentity { instance_id: None, client_id, client_host };
            let unset = Duration::ZERO;
            let expires = member.expires;
            let member = group::Member::restored(identity, unset, unset, Vec::new(), Bytes::new(), expires);
            DescribedMember { id: id.to_string(), member }
        };
        self.groups.iter().map(move |(name, ShareGroup { membership, .. })| {
            let description = Description {
                kind: GroupKind::Share,
                state: membership.state(),
                generation: membership.epoch,
                protocol_type: Some("share".into()),
                protocol: None,
                leader: None,
                members: membership.members.iter().map(describe).collect(),
            };
            (name.as_str(), description)
        })
    }

    /// Summarizes all groups, in name order.
    pub(crate) fn summaries(&self) -> impl Iterator<Item = GroupSummary> {
        self.groups.keys().filter_map(|group| self.summary(group))
    }

    pub(crate) fn summary(&self, name: &str) -> Option<GroupSummary> {
        let group = self.groups.get(name)?;
        // Monitoring summarizes all groups at once, so the vectors have no spare capacity.
        let mut snapshots = Vec::with_capacity(group.partitions.len());
        snapshots.extend(group.states().map(|(partition, state)| (partition, Arc::clone(&state.snapshot))));
        Some(GroupSummary {
            group: name.to_owned(),
            members: group.membership.members.len(),
            rebalances: u64::try_from(group.membership.epoch - group.epoch_at_load).unwrap_or(0),
            generation: group.membership.epoch,
            last_commit_ms: None,
            offsets: snapshots.iter().map(|(partition, snapshot)| (*partition, snapshot.start())).collect(),
            queue: Some(snapshots),
        })
    }
}

impl ShareGroup {
    fn states(&self) -> impl Iterator<Item = (TopicPartition, &DurableState)> {
        self.partitions.iter().filter_map(|(partition, slot)| Some((*partition, slot.durable.as_ref()?)))
    }

    fn has_topics(&self) -> bool {
        !self.partitions.is_empty() || !self.started.is_empty()
    }

    fn end_started_write(&mut self, topic: TopicId, started: Option<()>, is_durable: bool) {
        let slot = self.started.entry(topic).or_default();
        slot.end_write(started, is_durable);
        if slot.is_blank() {
            self.started.remove(&topic);
        }
    }

    fn end_state_write(&mut self, partition: TopicPartition, state: Option<DurableState>, is_durable: bool) {
        let slot = self.partitions.entry(partition).or_default();
        let bytes = |slot: &Slot<DurableState>| {
            slot.durable.as_ref().map_or(0, |state| state.snapshot.memory_bytes())
        };
        self.snapshot_bytes -= bytes(slot);
        slot.end_write(state, is_durable);
        self.snapshot_bytes += bytes(slot);
        if slot.is_blank() {
            self.partitions.remove(&partition);
        }
    }
}
