//! Changes to the partitions' states: the leaders' calls, resets and deletions.

use super::{ShareGroups, ShareWrite};
use crate::{
    CoordinatorBug, CoordinatorError,
    groups::DeleteGroupError,
    retention::Retention,
    shard::TOMBSTONES_PER_BATCH,
    share::{DurableState, Opened, ShareRecord, StateError, StateUpdate, Token, delivery::Snapshot},
};
use cairn_base::ids::{LeaderEpoch, Offset, TopicId, TopicPartition};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

impl ShareGroups {
    pub(super) fn latest(&self, group: &str, partition: TopicPartition) -> Option<&DurableState> {
        self.groups.get(group)?.partitions.get(&partition)?.latest.as_ref()
    }

    /// Gives a partition's state to its leader, with a new `token`.
    pub(crate) fn open(
        &mut self,
        group: &str,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
        start: Offset,
        token: Token,
    ) -> Result<(Opened, ShareWrite), StateError> {
        self.check_not_deleting(group)?;
        // An open that built on a reset in flight would store it, even if the reset itself is then rejected.
        let slot = self.groups.get(group).and_then(|group| group.partitions.get(&partition));
        let in_flight = slot.and_then(|slot| slot.latest.as_ref().filter(|_| slot.latest != slot.durable));
        if in_flight.is_some_and(|state| state.token.is_none()) {
            return Err(StateError::Unavailable("the queue's position is being set".into()));
        }
        let state = DurableState::opened(self.latest(group, partition), leader_epoch, start, token)?;
        let opened = Opened { token, snapshot: Snapshot::clone(&state.snapshot) };
        Ok((opened, self.begin_write(group, vec![ShareRecord::State(partition, Some(state))])))
    }

    /// Replaces a partition's state. Without a snapshot, only checks the token.
    pub(crate) fn write(
        &mut self,
        group: &str,
        partition: TopicPartition,
        token: Token,
        sequence: u64,
        snapshot: Option<Arc<Snapshot>>,
    ) -> Result<Option<ShareWrite>, StateError> {
        let (current, sequence) =
            self.check_writer(group, partition, token, snapshot.is_some().then_some(sequence))?;
        let Some(snapshot) = snapshot else { return Ok(None) };
        let state = DurableState { sequence, snapshot, ..*current };
        Ok(Some(self.begin_write(group, vec![ShareRecord::State(partition, Some(state))])))
    }

    /// Like [`Self::write`], but appends only the update.
    pub(crate) fn update(
        &mut self,
        group: &str,
        partition: TopicPartition,
        update: Arc<StateUpdate>,
    ) -> Result<ShareWrite, StateError> {
        let (current, _) = self.check_writer(group, partition, update.token, Some(update.sequence))?;
        // The leader follows a failed write with a complete one.
        let lacks_base =
            || StateError::Unavailable("the coordinator lacks the state that was updated".into());
        let state = current.updated(&update).ok_or_else(lacks_base)?;
        self.groups.entry(group.to_owned()).or_default().updated.insert(partition);
        let write = self.begin_write(group, vec![ShareRecord::State(partition, Some(state))]);
        Ok(ShareWrite { update: Some(ShareRecord::Update(partition, Some(update))), ..write })
    }

    /// Fails unless the token is current and `sequence`, if any, is new. Returns the state, and its next sequence number.
    fn check_writer(
        &self,
        group: &str,
        partition: TopicPartition,
        token: Token,
        sequence: Option<u64>,
    ) -> Result<(&DurableState, u64), StateError> {
        let current = self.latest(group, partition).ok_or(StateError::Fenced)?;
        let sequence = match current.token == Some(token) {
            true if sequence.is_none_or(|sequence| sequence > current.sequence) => sequence,
            false if self.options.planted.is(CoordinatorBug::StaleTokenAccepted) => None,
            _ => return Err(StateError::Fenced),
        };
        Ok((current, sequence.unwrap_or(current.sequence)))
    }

    /// Sets the start offsets of an empty group, and creates it if it does not exist. The same write records that
    /// `whole_topics` are started, so that a partition which is added before the next join starts at its beginning.
    pub(crate) fn reset(
        &mut self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
        whole_topics: &[TopicId],
    ) -> Result<ShareWrite, CoordinatorError> {
        self.check_empty(group)?;
        let record = |(partition, start): (&TopicPartition, &Offset)| {
            ShareRecord::State(*partition, Some(DurableState::reset(self.latest(group, *partition), *start)))
        };
        let started = whole_topics.iter().map(|topic| ShareRecord::Started(*topic, Some(())));
        let records = offsets.iter().map(record).chain(started).collect();
        Ok(self.begin_write(group, records))
    }

    /// Deletes an empty group's states in these topics. Returns the topics that had one.
    pub(crate) fn delete_topics(
        &mut self,
        name: &str,
        topics: &BTreeSet<TopicId>,
    ) -> Result<(BTreeSet<TopicId>, Vec<ShareWrite>), CoordinatorError> {
        self.check_empty(name)?;
        let group = self.groups.get(name).ok_or(DeleteGroupError::NotFound)?;
        let found =
            group.partitions.keys().map(|partition| partition.topic).chain(group.started.keys().copied());
        let found = found.filter(|topic| topics.contains(topic)).collect();
        Ok((found, self.delete_states(name, |topic| topics.contains(&topic))))
    }

    /// Deletes an empty group. Its own tombstone comes last, so a deletion that fails midway can be repeated.
    pub(crate) fn delete(&mut self, name: &str) -> Result<Vec<ShareWrite>, CoordinatorError> {
        self.check_empty(name)?;
        self.groups.get_mut(name).ok_or(DeleteGroupError::NotFound)?.is_deleting = true;
        let mut writes = self.delete_states(name, |_| true);
        writes.push(self.begin_write(name, vec![ShareRecord::Group(None)]));
        Ok(writes)
    }

    /// Deletes a group's states in topics that no longer exist.
    pub(crate) fn delete_orphans(&mut self, name: &str, exists: impl Fn(TopicId) -> bool) -> Vec<ShareWrite> {
        match self.check_not_deleting(name) {
            Ok(()) => self.delete_states(name, |topic| !exists(topic)),
            Err(_) => Vec::new(),
        }
    }

    /// Deletes a group that has long had no member and no state in any topic. A new group of that name would behave the same.
    pub(crate) fn delete_if_unused(&mut self, name: &str, retention: &Retention<'_>) -> Vec<ShareWrite> {
        let has_expired = self.groups.get_mut(name).is_some_and(|group| {
            let is_unused = !group.has_topics() && group.membership.members.is_empty();
            retention.observe(&mut group.unused_since_ms, is_unused)
        });
        if has_expired { self.delete(name).unwrap_or_default() } else { Vec::new() }
    }

    fn delete_states(&mut self, name: &str, is_selected: impl Fn(TopicId) -> bool) -> Vec<ShareWrite> {
        let Some(group) = self.groups.get(name) else { return Vec::new() };
        let topics = group.started.keys().filter(|topic| is_selected(**topic));
        let partitions = group.partitions.keys().filter(|partition| is_selected(partition.topic));
        // These come last, because a state without its update would be an earlier one.
        let updated = group.updated.iter().filter(|partition| is_selected(partition.topic));
        let tombstones: Vec<_> = (topics.map(|topic| ShareRecord::Started(*topic, None)))
            .chain(partitions.map(|partition| ShareRecord::State(*partition, None)))
            .chain(updated.map(|partition| ShareRecord::Update(*partition, None)))
            .collect();
        tombstones.chunks(TOMBSTONES_PER_BATCH).map(|batch| self.begin_write(name, batch.to_vec())).collect()
    }
}
