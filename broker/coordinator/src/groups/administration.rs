//! Admin operations: list and describe groups, reset the offsets of empty groups, and delete empty groups.

use super::{Groups, PartitionKey, Record, offset_records, tombstones};
use crate::{
    group::Description,
    record::{CommittedOffset, Key, encode_key},
    subscription::topics_of,
};
use std::collections::{BTreeMap, BTreeSet};
use thiserror::Error;

/// Why a group or its offsets cannot be deleted or reset.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum DeleteGroupError {
    /// The group does not exist.
    #[error("the group does not exist")]
    NotFound,
    /// The group has members, or offsets in an open transaction.
    #[error("the group has members or an open transaction: stop them first")]
    NotEmpty,
}

impl Groups {
    /// Returns a group's committed offsets for the `wanted` partitions, or all of them if `wanted` is `None`.
    pub(crate) fn copy_offsets(
        &self,
        group: &str,
        wanted: Option<&[PartitionKey]>,
    ) -> BTreeMap<PartitionKey, CommittedOffset> {
        match wanted {
            None => self.offsets(group).map(|(key, committed)| (key, committed.clone())).collect(),
            Some(keys) => {
                keys.iter().filter_map(|key| Some((key.clone(), self.offset(group, key)?.clone()))).collect()
            }
        }
    }

    /// Describes one group. Returns `None` if it does not exist.
    pub(crate) fn describe(&self, group: &str) -> Option<Description> {
        self.groups.get(group).map(|entry| entry.describe())
    }

    /// Describes all groups, in name order.
    pub(crate) fn list(&self) -> impl Iterator<Item = (&str, Description)> {
        self.groups.iter().map(|(group, entry)| (group.as_str(), entry.describe()))
    }

    /// Returns the records for an offset reset by an administrator. Once they are durable, the caller calls
    /// [`Groups::on_committed`].
    ///
    /// # Errors
    /// The group has members. They would not notice the reset and would overwrite it with their next commit.
    pub(crate) fn set_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<PartitionKey, CommittedOffset>,
    ) -> Result<Vec<Record>, DeleteGroupError> {
        match self.groups.get(group) {
            Some(entry) if !entry.has_no_member() => Err(DeleteGroupError::NotEmpty),
            _ => Ok(offset_records(group, offsets)),
        }
    }

    /// Returns the tombstones that delete an empty group, and the partitions whose offsets they remove. Once they are
    /// durable, the caller calls [`Groups::on_deleted`].
    ///
    /// # Errors
    /// The group does not exist or has members.
    pub(crate) fn delete(
        &mut self,
        group: &str,
    ) -> Result<(Vec<Record>, Vec<PartitionKey>), DeleteGroupError> {
        if self.pending.has_group(group) {
            return Err(DeleteGroupError::NotEmpty);
        }
        let entry = self.groups.get_mut(group).ok_or(DeleteGroupError::NotFound)?;
        if !entry.has_no_member() {
            return Err(DeleteGroupError::NotEmpty);
        }
        entry.native.drop_changes();
        let keys: Vec<_> = entry.offsets.iter().map(|(topic, index, _)| (topic.to_string(), index)).collect();
        let mut records = tombstones(group, keys.iter());
        records.push(Record { key: encode_key(&Key::Group(group.to_string())), value: None });
        if entry.native.epoch() > 0 {
            records.push(Record { key: encode_key(&Key::Native(group.to_string())), value: None });
        }
        Ok((records, keys))
    }

    /// Returns the topics that the group's members subscribe to. Their offsets must not be deleted.
    ///
    /// # Errors
    /// The group does not exist, or a member's subscription cannot be parsed.
    pub(crate) fn topics_in_use(&self, group: &str) -> Result<BTreeSet<String>, DeleteGroupError> {
        let entry = self.groups.get(group).ok_or(DeleteGroupError::NotFound)?;
        let subscriptions = entry.group.subscriptions().map(|metadata| topics_of(&metadata));
        let topics: Option<Vec<_>> = subscriptions.collect();
        let topics = topics.ok_or(DeleteGroupError::NotEmpty)?.into_iter().flatten();
        Ok(topics.chain(entry.native.topics().cloned()).collect())
    }
}
