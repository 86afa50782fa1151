//! Rebuilds groups from the records of the offsets topic. Tolerates any order, duplicates, and records that compaction
//! removed.

use super::{Entry, Groups};
use crate::{
    group::{Group, GroupKind},
    native::NativeGroup,
    native_record::decode_native,
    record::{Key, RecordError, decode_group, decode_key, decode_offset},
};
use bytes::Bytes;
use cairn_base::clock::Monotonic;

impl Groups {
    /// Applies a record that this or an earlier coordinator wrote.
    ///
    /// # Errors
    /// The record cannot be decoded. No state has changed.
    pub(crate) fn replay(
        &mut self,
        key: &Bytes,
        value: Option<&Bytes>,
        written_ms: i64,
        now_ms: i64,
    ) -> Result<(), RecordError> {
        // Use the write time, not the replay time. Otherwise every restart would postpone the expiry of unused groups.
        let written_ms = if written_ms < 0 { now_ms } else { written_ms.min(now_ms) };
        let options = self.options.clone();
        match decode_key(key)? {
            Key::Unknown(_) => {}
            Key::Group(group) => {
                let stored = value.map(decode_group).transpose()?;
                let restored = match stored {
                    Some((generation, absences)) => Group::restore(options, generation, absences),
                    // The group's offsets have their own tombstones.
                    None => Group::new(options),
                };
                self.replace(&group, written_ms, |entry| {
                    // The write that emptied the native group may have failed.
                    if !restored.is_empty() {
                        entry.native.forget_members();
                    }
                    entry.group = restored;
                });
            }
            Key::Native(group) => {
                let stored = value.map(decode_native).transpose()?;
                let restored = match stored {
                    Some(stored) => NativeGroup::restore(options.clone(), stored),
                    None => NativeGroup::new(options.clone()),
                };
                self.replace(&group, written_ms, |entry| {
                    if !restored.is_empty() && !entry.group.is_empty() {
                        entry.group = Group::new(options);
                        entry.needs_classic_tombstone = true;
                    }
                    entry.native = restored;
                });
            }
            Key::Offset { group, topic, partition } => {
                let committed = value.map(decode_offset).transpose()?;
                self.supersede_pending(&group, &(topic.clone(), partition));
                let entry = self.groups.entry(group).or_insert_with(|| Entry::new(&options));
                match committed {
                    Some(committed) => {
                        if entry.has_no_member() {
                            entry.empty_since_ms.get_or_insert(written_ms);
                        }
                        entry.offsets.insert(&topic, partition, committed);
                    }
                    None => {
                        entry.offsets.remove(&topic, partition);
                    }
                }
            }
        }
        Ok(())
    }

    /// Ends the replay: drops groups that have no state and starts the members' session timers.
    pub(crate) fn finish_replay(&mut self, now: Monotonic) {
        let names: Vec<String> = self.groups.keys().cloned().collect();
        for group in names {
            self.with_group(&group, |entry| {
                entry.group.begin_sessions(now);
                entry.native.begin_sessions(now);
                entry.generations_at_load = entry.generations();
            });
        }
    }

    /// Replaces a group's membership with the replayed state that `update` installs.
    fn replace(&mut self, group: &str, written_ms: i64, update: impl FnOnce(&mut Entry)) {
        let options = &self.options;
        self.groups.entry(group.to_string()).or_insert_with(|| Entry::new(options));
        self.with_group(group, |entry| {
            update(entry);
            let classic = !entry.group.is_empty();
            let native = !entry.native.is_empty();
            entry.kind = match (classic, native) {
                (true, _) => GroupKind::Classic,
                (false, true) => GroupKind::Native,
                (false, false) if entry.group.generation() == 0 && entry.native.epoch() > 0 => {
                    GroupKind::Native
                }
                (false, false) => entry.kind,
            };
            entry.empty_since_ms = entry.has_no_member().then_some(written_ms);
        });
    }
}
