//! The offsets that the mirror has committed for groups, and the decision to replace one. Does no I/O.

use crate::entry::{Entry, Extension};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A group's name and a source topic's name.
pub(crate) type GroupTopic = (String, String);
/// One group's translations in one topic, by partition.
pub(crate) type TopicTranslations = BTreeMap<u32, Translation>;
pub(crate) type Translations = BTreeMap<GroupTopic, TopicTranslations>;

/// A group's offset on the source, and its translation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Translation {
    pub(crate) source: i64,
    pub(crate) target: i64,
}

/// The offsets that the mirror last committed. They are stored, so that it decides the same way after a restart.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    stored: Translations,
    /// The changes for the next transaction.
    pub(crate) unstored: Translations,
}

impl Ledger {
    pub(crate) fn load(&mut self, entries: &[Entry]) {
        for entry in entries {
            if let Entry::Mirror {
                extension: Some(Extension::Group { group, topic, translations }), ..
            } = entry
            {
                self.stored.insert((group.clone(), topic.clone()), translations.clone());
            }
        }
    }

    pub(crate) fn get(&self, key: &GroupTopic) -> TopicTranslations {
        self.unstored.get(key).or_else(|| self.stored.get(key)).cloned().unwrap_or_default()
    }

    /// Returns the groups whose translation in one partition is above `end`, each with that offset.
    pub(crate) fn above(&self, topic: &str, partition: u32, end: i64) -> BTreeMap<String, i64> {
        let keys = self.stored.keys().chain(self.unstored.keys()).filter(|key| key.1 == topic);
        let offsets = keys.filter_map(|key| Some((key.0.clone(), self.get(key).get(&partition)?.target)));
        offsets.filter(|(_, offset)| *offset > end).collect()
    }

    /// Lowers the translations in one partition to its restored end, as the restore does with the groups' offsets. Otherwise a capped
    /// offset would look like one that the group has committed on the target.
    pub(crate) fn cap(&mut self, topic: &str, partition: u32, end: i64) {
        for group in self.above(topic, partition, end).into_keys() {
            let key = (group, topic.to_owned());
            let mut translations = self.get(&key);
            translations.entry(partition).and_modify(|translation| translation.target = end);
            self.unstored.insert(key, translations);
        }
    }

    pub(crate) fn on_commit(&mut self, committed: Translations) {
        self.unstored.retain(|key, translations| committed.get(key) != Some(&*translations));
        self.stored.extend(committed);
    }
}

/// An offset that the mirror could commit on the target.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Proposal {
    pub(crate) translation: Translation,
    /// When the group committed on the source.
    pub(crate) committed_ms: i64,
    /// Whether the target partition has other producers, which limits the translation.
    pub(crate) is_shared: bool,
    /// The highest translation of any offset.
    pub(crate) target_max: i64,
}

impl Proposal {
    /// Decides whether to replace the target's offset, given with its commit time. `written` is what the mirror last
    /// committed there.
    pub(crate) fn should_replace(&self, current: Option<(i64, i64)>, written: Option<Translation>) -> bool {
        let Some((current, current_ms)) = current else { return true };
        let Translation { source, target } = self.translation;
        let is_newer = self.committed_ms > current_ms;
        match written {
            // The target was truncated below the mirror's own offset, which would now skip records.
            Some(written) if written.target == current && current > self.target_max => true,
            _ if target == current || (target < current && self.is_shared) => false,
            // The target's offset is the mirror's own, so it follows the source, also when an operator rewinds the group.
            Some(written) if written.target == current => target > current || source < written.source,
            // The group has run on the target since. Its progress there stays unless it has moved on the source later.
            Some(written) => source != written.source && is_newer,
            None => is_newer,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The group committed `source` at time 10, and that translates to `target`.
    fn proposal(source: i64, target: i64) -> Proposal {
        Proposal {
            translation: Translation { source, target },
            committed_ms: 10,
            is_shared: false,
            target_max: 100,
        }
    }

    const WRITTEN: Option<Translation> = Some(Translation { source: 50, target: 55 });

    #[test]
    fn cap_lowers_only_the_translations_above_the_restored_end() {
        let key = |group: &str, topic: &str| (group.to_owned(), topic.to_owned());
        let at = |target| TopicTranslations::from([(0, Translation { source: 1, target })]);
        let mut ledger = Ledger::default();
        ledger.on_commit([(key("a", "t"), at(57)), (key("b", "t"), at(20)), (key("a", "u"), at(57))].into());
        assert_eq!(ledger.above("t", 0, 20), [("a".to_owned(), 57)].into());
        ledger.cap("t", 0, 20);
        assert_eq!(ledger.unstored, [(key("a", "t"), at(20))].into());
    }

    #[test]
    fn own_offset_follows_the_source_in_both_directions() {
        assert!(proposal(50, 55).should_replace(None, WRITTEN), "the offset has expired on the target");
        assert!(proposal(60, 66).should_replace(Some((55, 20)), WRITTEN));
        assert!(proposal(40, 44).should_replace(Some((55, 20)), WRITTEN));
        assert!(!proposal(50, 52).should_replace(Some((55, 20)), WRITTEN), "only the map got coarser");
    }

    #[test]
    fn offset_that_the_group_committed_on_the_target_stays() {
        for current in [30, 90] {
            assert!(!proposal(50, 55).should_replace(Some((current, 20)), WRITTEN));
            assert!(!proposal(50, 55).should_replace(Some((current, 20)), None));
        }
        assert!(proposal(50, 55).should_replace(Some((90, 5)), None), "the source's commit is newer");
    }

    #[test]
    fn own_offset_moves_back_after_a_truncation_of_the_target() {
        let truncated = Proposal { is_shared: true, target_max: 0, ..proposal(50, 0) };
        assert!(truncated.should_replace(Some((55, 20)), WRITTEN));
    }

    #[test]
    fn offset_in_a_shared_partition_never_moves_back() {
        assert!(!Proposal { is_shared: true, ..proposal(50, 0) }.should_replace(Some((90, 5)), None));
    }
}
