//! Operations on groups whose coordinator assigns the partitions: converting a classic group, writing the record, and the
//! requests of native (gRPC) members. Offsets belong to the group name, so they outlast any change of protocol.

use super::{Entry, Groups, PartitionKey, Record, offset_records, partitions_of, rebalances::Trigger};
use crate::{
    group::{Group, GroupKind},
    native::{Cluster, NativeEffect, NativeError, NativeGroup, NativeHeartbeat},
    native_record::encode_native,
    record::{CommittedOffset, Key, encode_key},
};
use cairn_base::clock::Monotonic;
use std::collections::{BTreeMap, BTreeSet};

/// An offset commit from a native member.
#[derive(Clone, Debug)]
pub struct NativeCommit {
    /// The sender's member id.
    pub member_id: String,
    /// The member epoch in which the commit was sent.
    pub epoch: i32,
    /// A sequence number that increases with each of the member's commits.
    pub number: u64,
    /// The offsets to commit.
    pub offsets: BTreeMap<PartitionKey, CommittedOffset>,
}

/// A validated commit, split into accepted and rejected partitions.
#[derive(Debug)]
pub(crate) struct CheckedCommit {
    /// The records to write.
    pub(crate) records: Vec<Record>,
    /// The accepted offsets, which `records` encode.
    pub(crate) offsets: BTreeMap<PartitionKey, CommittedOffset>,
    /// Partitions that the member does not own, or no longer owns.
    pub(crate) rejected: BTreeSet<PartitionKey>,
}

impl Groups {
    /// Handles a native member's heartbeat. Creates the group if it does not exist.
    pub(crate) fn native_heartbeat(
        &mut self,
        group: &str,
        heartbeat: NativeHeartbeat,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) -> Vec<NativeEffect> {
        let waiter = heartbeat.waiter;
        let id = heartbeat.member_id.clone();
        let is_joining = heartbeat.epoch == 0;
        self.with_native(group, &id, is_joining, cluster, now, |native| {
            native.heartbeat(heartbeat, cluster, now)
        })
        .unwrap_or_else(|error| vec![NativeEffect::Respond(waiter, Err(error))])
    }

    /// Runs the heartbeat of member `id`. If that member joins a classic group, converts the group, unless the heartbeat
    /// is rejected.
    pub(super) fn with_native(
        &mut self,
        group: &str,
        id: &str,
        is_joining: bool,
        cluster: &Cluster<'_>,
        now: Monotonic,
        heartbeat: impl FnOnce(&mut NativeGroup) -> Vec<NativeEffect>,
    ) -> Result<Vec<NativeEffect>, NativeError> {
        let options = self.options.clone();
        self.groups.entry(group.to_string()).or_insert_with(|| Entry::new(&options));
        let result = self.with_membership(group, Trigger::Member, |entry| {
            let is_classic =
                entry.native.is_empty() && (!entry.group.is_empty() || entry.group.generation() > 0);
            let effects = if is_classic && is_joining {
                let mut converted = entry.convert(cluster, now)?;
                let effects = heartbeat(&mut converted);
                if converted.has_member(id) {
                    entry.group = Group::new(options);
                    entry.native = converted;
                    entry.needs_classic_tombstone = true;
                }
                effects
            } else {
                heartbeat(&mut entry.native)
            };
            if !entry.native.is_empty() {
                entry.kind = GroupKind::Native;
                entry.empty_since_ms = None;
            }
            Ok(effects)
        });
        result.unwrap_or(Err(NativeError::UnknownMember))
    }

    /// Removes a member from a native group.
    ///
    /// # Errors
    /// The member is unknown.
    pub(crate) fn native_leave(
        &mut self,
        group: &str,
        member_id: &str,
        now: Monotonic,
    ) -> Result<Vec<NativeEffect>, NativeError> {
        self.with_membership(group, Trigger::Leave, |entry| entry.native.leave(member_id, now))
            .unwrap_or(Err(NativeError::UnknownMember))
    }

    /// Encodes the group's current state, for [`NativeEffect::Write`]. After a conversion, the same batch deletes the
    /// classic record, unless a new classic group has formed since.
    pub(crate) fn native_records(&self, group: &str, now_ms: i64) -> Vec<Record> {
        let Some(entry) = self.groups.get(group) else { return Vec::new() };
        let value = Some(encode_native(&entry.native.to_stored(), now_ms));
        let mut records = vec![Record { key: encode_key(&Key::Native(group.to_string())), value }];
        if entry.needs_classic_tombstone && entry.group.generation() == 0 {
            records.push(Record { key: encode_key(&Key::Group(group.to_string())), value: None });
        }
        records
    }

    /// See [`NativeGroup::profile_bytes`].
    pub(crate) fn native_profile_bytes(&self, group: &str) -> usize {
        self.groups.get(group).map_or(0, |entry| entry.native.profile_bytes())
    }

    /// Reports that a [`NativeEffect::Write`] has submitted these records.
    pub(crate) fn on_native_submitted(&mut self, group: &str, records: &[Record], now: Monotonic) {
        let bytes = records.iter().flat_map(|record| &record.value).map(|value| value.len()).sum();
        self.with_group(group, |entry| entry.native.pause_writes(bytes, now));
    }

    /// Reports the result of a [`NativeEffect::Write`].
    pub(crate) fn on_native_written(
        &mut self,
        group: &str,
        version: u64,
        outcome: Result<(), String>,
        now_ms: i64,
    ) -> Vec<NativeEffect> {
        let effects = self.with_group(group, |entry| {
            entry.update_empty_since(now_ms);
            let is_durable = outcome.is_ok();
            let effects = entry.native.on_written(version, outcome);
            // A write that began before the conversion has no tombstone, but another one follows it.
            entry.needs_classic_tombstone &= !is_durable || entry.native.is_writing();
            effects
        });
        effects.unwrap_or_default()
    }

    /// Validates a native member's commit and returns records for the partitions that it may commit. Once they are
    /// durable, the caller makes the offsets visible with [`Groups::on_committed`].
    ///
    /// # Errors
    /// The whole commit is rejected: the member is unknown, or its epoch or sequence number is invalid.
    pub(crate) fn native_commit(
        &mut self,
        group: &str,
        commit: NativeCommit,
    ) -> Result<CheckedCommit, NativeError> {
        let NativeCommit { member_id, epoch, number, mut offsets } = commit;
        let checked = self.with_group(group, |entry| {
            entry.native.check_commit(&member_id, epoch, number, partitions_of(&offsets))
        });
        let checks = checked.unwrap_or(Err(NativeError::UnknownMember))?;
        let results = offsets.keys().cloned().zip(checks);
        let rejected: BTreeSet<PartitionKey> =
            results.filter(|(_, check)| !check.is_allowed).map(|(key, _)| key).collect();
        offsets.retain(|key, _| !rejected.contains(key));
        Ok(CheckedCommit { records: offset_records(group, &offsets), offsets, rejected })
    }
}

impl Entry {
    /// Returns the native group that would replace the classic one.
    fn convert(&self, cluster: &Cluster<'_>, now: Monotonic) -> Result<NativeGroup, NativeError> {
        let classic = self.group.describe();
        NativeGroup::check_protocol_type(&classic)?;
        if !classic.members.is_empty() && !self.group.is_stable() {
            return Err(NativeError::Rebalancing);
        }
        self.native.converted_from(&classic, cluster, now)
    }
}
