//! Offset commits that belong to a transaction. They are pending from the moment that they are submitted until their
//! marker is committed.

use super::{Groups, MemberRef, PartitionKey, offset_records, partitions_of, pending::PendingRecord};
use crate::{
    CommittedOffsets, CoordinatorBug, CoordinatorError,
    batch::Record,
    group::GroupError,
    record::{Key, RecordError, decode_key, decode_offset},
};
use bytes::Bytes;
use cairn_base::ids::Offset;
use cairn_replication::CommittedMarker;
use std::collections::BTreeSet;

impl Groups {
    /// Validates a transactional commit and returns the records to write. The caller reports the write's result to
    /// [`Groups::on_transactional_write`].
    ///
    /// # Errors
    /// A member is named, and it may not commit all of the partitions (KIP-447).
    pub(crate) fn commit_in_transaction(
        &mut self,
        group: &str,
        member: &MemberRef,
        offsets: &CommittedOffsets,
    ) -> Result<Vec<Record>, CoordinatorError> {
        if !member.member_id.is_empty() || member.instance_id.is_some() || member.generation >= 0 {
            self.check_transactional_member(group, member, offsets)?;
        }
        offsets.keys().for_each(|partition| self.pending.begin_write(group, partition));
        Ok(offset_records(group, offsets))
    }

    fn check_transactional_member(
        &mut self,
        group: &str,
        member: &MemberRef,
        offsets: &CommittedOffsets,
    ) -> Result<(), GroupError> {
        let entry = self.groups.get_mut(group).ok_or(GroupError::IllegalGeneration { current: -1 })?;
        let MemberRef { member_id, instance_id, generation } = member;
        if entry.native.is_empty() {
            return entry.group.validate_member(member_id, instance_id.as_deref(), *generation).map(drop);
        }
        entry.native.check_transactional_commit(member, partitions_of(offsets))
    }

    /// Reports the result of a transactional write. `position` is the batch's offset, if it is durable.
    pub(crate) fn on_transactional_write(
        &mut self,
        group: &str,
        producer_id: i64,
        offsets: CommittedOffsets,
        position: Option<Offset>,
    ) {
        self.resized.insert(group.to_string());
        for (partition, committed) in offsets {
            if let Some(position) = position {
                self.pending.add(group, &partition, PendingRecord { producer_id, position, committed });
            }
            self.pending.end_write(group, &partition);
        }
    }

    /// Applies a transactional record that this or an earlier coordinator wrote.
    ///
    /// # Errors
    /// The record cannot be decoded, or is not an offset.
    pub(crate) fn replay_pending(
        &mut self,
        key: &Bytes,
        value: Option<&Bytes>,
        producer_id: i64,
        position: Offset,
    ) -> Result<(), RecordError> {
        let (Key::Offset { group, topic, partition }, Some(value)) = (decode_key(key)?, value) else {
            return Err(RecordError("a transactional record is not an offset"));
        };
        let record = PendingRecord { producer_id, position, committed: decode_offset(value)? };
        self.pending.add(&group, &(topic, partition), record);
        self.resized.insert(group);
        Ok(())
    }

    /// Makes a transaction's offsets visible, or drops them.
    pub(crate) fn on_marker(&mut self, marker: CommittedMarker, now_ms: i64) {
        self.resized.extend(self.pending.groups_of(marker.producer_id).cloned());
        let visible = self.pending.end_transaction(marker.producer_id, marker.offset, marker.commits);
        for (group, partition, committed) in visible {
            // The commit's time, or else every load would postpone the expiry of a group without members.
            let used_ms = committed.committed_ms.min(now_ms);
            self.make_visible(&group, [(partition, committed)].into(), used_ms);
        }
    }

    /// Returns the partitions whose offsets an open transaction may still change.
    pub(crate) fn unstable(&self, group: &str) -> BTreeSet<PartitionKey> {
        let counts_writes = !self.options.planted.is(CoordinatorBug::StableIgnoresInFlight);
        let unstable = self.pending.partitions(group).filter(|(_, is_durable)| *is_durable || counts_writes);
        unstable.map(|(partition, _)| partition.clone()).collect()
    }

    /// Records that a plain record for this partition follows its pending ones.
    pub(super) fn supersede_pending(&mut self, group: &str, partition: &PartitionKey) {
        if !self.options.planted.is(CoordinatorBug::OffsetsInMarkerOrder) {
            self.pending.supersede(group, partition);
        }
    }
}
