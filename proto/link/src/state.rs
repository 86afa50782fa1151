//! Folds the records of a state topic, and looks up entries.

use crate::{
    Binding, Change, Cutover, Definition, Entry, Epoch, GroupSeen, Heartbeat, LINK_SCOPE, Loss, LossCause,
    Phase, Progress, Returned, Stop, Verified, entry::FORMAT,
};
use cairn_access::Acl;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The scope of the entries that [`State::shared_acls`] returns.
pub const SHARED_SCOPE: &str = "shared";

/// A record that this version cannot use.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    /// A newer version wrote it.
    #[error("it has format {0}, which needs a newer version of cairn")]
    Format(u32),
    /// No link wrote it.
    #[error("it is not a link's entry")]
    Invalid,
}

#[derive(Deserialize)]
struct Version {
    format: u32,
}

#[derive(Deserialize)]
struct Stored {
    entry: Entry,
}

/// The last entry of each key. A parameter `id` is the topic id of a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    entries: BTreeMap<String, Entry>,
}

/// Returns the contents of the entry with this key.
macro_rules! one {
    ($state:expr, $variant:ident, $($key:tt)+) => {
        match $state.entries.get(&format!($($key)+)) {
            Some(Entry::$variant(found)) => Some(found),
            _ => None,
        }
    };
}

/// Iterates over the contents of the entries whose keys have this prefix.
macro_rules! all {
    ($state:expr, $variant:ident, $($prefix:tt)+) => {
        $state.with_prefix(format!($($prefix)+)).filter_map(|(_, entry)| match entry {
            Entry::$variant(found) => Some(found),
            _ => None,
        })
    };
}

impl State {
    /// Applies the topic's next record.
    ///
    /// # Errors
    /// The record is unreadable. The state is then unchanged.
    pub fn apply_record(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Unreadable> {
        let key = std::str::from_utf8(key).or(Err(Unreadable::Invalid))?.to_owned();
        self.apply(Change { key, entry: value.map(decode).transpose()? });
        Ok(())
    }

    /// Applies a change.
    pub fn apply(&mut self, change: Change) {
        match change.entry {
            Some(entry) => drop(self.entries.insert(change.key, entry)),
            None => drop(self.entries.remove(&change.key)),
        }
    }

    /// Whether applying `change` would have no effect.
    #[must_use]
    pub fn has(&self, change: &Change) -> bool {
        self.entries.get(&change.key) == change.entry.as_ref()
    }

    fn with_prefix(&self, prefix: String) -> impl Iterator<Item = (&String, &Entry)> {
        self.entries.range(prefix.clone()..).take_while(move |(key, _)| key.starts_with(&prefix))
    }

    /// Returns the changes that remove those entries of a copy for which `is_removed` is true.
    pub fn removals(&self, id: &str, is_removed: impl Fn(&Entry) -> bool) -> Vec<Change> {
        let entries = self.with_prefix(format!("{id}/")).filter(|(_, entry)| is_removed(entry));
        entries.map(|(key, _)| Change { key: key.clone(), entry: None }).collect()
    }

    /// The link's source. `None` until the link has started once.
    #[must_use]
    pub fn definition(&self) -> Option<&Definition> {
        one!(self, Link, "{LINK_SCOPE}/link")
    }

    /// The last status of the running link.
    #[must_use]
    pub fn heartbeat(&self) -> Option<&Heartbeat> {
        one!(self, Heartbeat, "{LINK_SCOPE}/heartbeat")
    }

    /// The link's topics, by name.
    pub fn bindings(&self) -> impl Iterator<Item = &Binding> {
        all!(self, Topic, "{LINK_SCOPE}/topic/")
    }

    /// One of the link's topics.
    #[must_use]
    pub fn binding(&self, topic: &str) -> Option<&Binding> {
        one!(self, Topic, "{LINK_SCOPE}/topic/{topic}").filter(|binding| binding.topic == topic)
    }

    /// The ACLs that the link has added.
    pub fn acls(&self) -> impl Iterator<Item = &Acl> {
        // The link could never remove an entry that has another key than its own.
        all!(self, Acl, "{LINK_SCOPE}/acl/")
            .filter(|acl| self.has(&Change::set(LINK_SCOPE, Entry::Acl((*acl).clone()))))
    }

    /// The source's allowances that the target has, or has had.
    pub fn shared_acls(&self) -> impl Iterator<Item = &Acl> {
        all!(self, Acl, "{SHARED_SCOPE}/acl/")
    }

    /// The number of the last request for an import of schemas, or 0.
    #[must_use]
    pub fn schemas_requested(&self) -> u64 {
        one!(self, SchemasRequested, "{LINK_SCOPE}/schemas/requested").copied().unwrap_or(0)
    }

    /// The number of the last request that the link has answered. `None` if the link imports no schemas.
    #[must_use]
    pub fn schemas_imported(&self) -> Option<u64> {
        one!(self, SchemasImported, "{LINK_SCOPE}/schemas/imported").copied()
    }

    /// A copy's last stored offsets.
    #[must_use]
    pub fn progress(&self, id: &str) -> Option<&Progress> {
        one!(self, Progress, "{id}/progress")
    }

    /// The source's leader epochs in one partition, in ascending order.
    #[must_use]
    pub fn epochs(&self, id: &str, partition: u32) -> Vec<Epoch> {
        let mut epochs: Vec<Epoch> = all!(self, Epoch, "{id}/epoch/{partition}/").copied().collect();
        epochs.sort_by_key(|epoch| epoch.epoch);
        epochs
    }

    /// A copy's losses, oldest first.
    #[must_use]
    pub fn losses(&self, id: &str) -> Vec<Loss> {
        let mut losses: Vec<Loss> = all!(self, Loss, "{id}/loss/").cloned().collect();
        losses.sort_by_key(|loss| loss.time_ms);
        losses
    }

    /// The time of a partition's latest `tombstones_expired` loss, or 0.
    #[must_use]
    pub fn tombstones_expired_ms(&self, id: &str, partition: u32) -> u64 {
        let cause = LossCause::TombstonesExpired;
        all!(self, Loss, "{id}/loss/{partition}/{cause}/").map(|loss| loss.time_ms).max().unwrap_or(0)
    }

    /// Why a copy has stopped.
    #[must_use]
    pub fn stop(&self, id: &str) -> Option<&Stop> {
        one!(self, Stop, "{id}/stop")
    }

    /// The groups that have offsets in a copy's source.
    pub fn groups(&self, id: &str) -> impl Iterator<Item = &GroupSeen> {
        all!(self, Group, "{id}/group/")
    }

    /// One of those groups.
    #[must_use]
    pub fn group(&self, id: &str, group: &str) -> Option<&GroupSeen> {
        one!(self, Group, "{id}/group/{group}")
    }

    /// How far a partition is verified. That is offset 0 if tombstones may have expired since the comparison began.
    #[must_use]
    pub fn verified(&self, id: &str, partition: u32) -> Verified {
        let tombstones_ms = self.tombstones_expired_ms(id, partition);
        let stored = one!(self, Verified, "{id}/verified/{partition}");
        let current = stored.filter(|stored| stored.tombstones_ms == tombstones_ms).cloned();
        current.unwrap_or(Verified { partition, offset: 0, tombstones_ms, mismatch: None })
    }

    /// The differences that the last comparisons of a copy found.
    pub fn mismatches(&self, id: &str) -> impl Iterator<Item = &String> {
        all!(self, Verified, "{id}/verified/").filter_map(|verified| verified.mismatch.as_ref())
    }

    /// Whether a copy has stopped, or differs from its source.
    #[must_use]
    pub fn is_damaged(&self, id: &str) -> bool {
        self.stop(id).is_some() || self.mismatches(id).next().is_some()
    }

    /// A copy's promotion or revert.
    #[must_use]
    pub fn cutover(&self, id: &str) -> Option<&Cutover> {
        one!(self, Cutover, "{id}/cutover")
    }

    /// The time of the last heartbeat of a command that promotes or reverts a copy.
    #[must_use]
    pub fn command_heartbeat_ms(&self, id: &str) -> Option<u64> {
        one!(self, CommandHeartbeat, "{id}/heartbeat").copied()
    }

    /// Whether a copy follows its source, or would without a [`Stop`].
    #[must_use]
    pub fn follows_source(&self, id: &str) -> bool {
        self.cutover(id).is_none_or(|cutover| matches!(cutover.phase, Phase::Promoting | Phase::Resumed))
    }

    /// How far a revert has written a partition to Kafka.
    #[must_use]
    pub fn returned(&self, id: &str, partition: u32) -> Option<&Returned> {
        one!(self, Returned, "{id}/returned/{partition}")
    }
}

fn decode(value: &[u8]) -> Result<Entry, Unreadable> {
    match serde_json::from_slice::<Version>(value).or(Err(Unreadable::Invalid))?.format {
        FORMAT => Ok(serde_json::from_slice::<Stored>(value).or(Err(Unreadable::Invalid))?.entry),
        format => Err(Unreadable::Format(format)),
    }
}
