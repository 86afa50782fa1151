//! A mirror's state, and the changes of one transaction. Does no I/O.

use crate::{
    Loss, LossCause, Problem,
    checkpoint::{Checkpoint, StoredMap},
    entry::{Clusters, Entry, Extension, Identity, TopicState},
    offset_map::OffsetMap,
    translation::Translations,
};
use std::{collections::BTreeMap, sync::Arc};

/// A source topic's name and a partition number.
pub(crate) type PartitionKey = (Arc<str>, u32);
/// Committed checkpoints.
pub(crate) type Checkpoints = BTreeMap<PartitionKey, Arc<Checkpoint>>;

/// The state after the last committed transaction. A clone is a cheap snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) identity: Option<Identity>,
    pub(crate) topics: Arc<BTreeMap<String, TopicState>>,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) problems: Arc<Vec<Problem>>,
    /// How many loss events the state partition had when the mirror loaded it. Later ones do not affect the state in memory.
    pub(crate) loss_events: usize,
    /// The `target_truncated` losses that the state had when the mirror loaded it.
    pub(crate) target_truncations: Arc<Vec<Loss>>,
    /// The clusters that the mirror is connected to.
    pub(crate) clusters: Clusters,
    /// Whether the stored identity or topics lack a cluster's id, so that the next transaction must write them again.
    pub(crate) needs_rewrite: bool,
}

impl State {
    /// Builds the state from the last entry of each key.
    pub(crate) fn from_entries(entries: impl IntoIterator<Item = Entry>) -> Self {
        let mut state = Self::default();
        let mut positions = Vec::new();
        let mut maps = BTreeMap::new();
        for entry in entries {
            match entry {
                Entry::Mirror { identity, extension } => {
                    state.identity = Some(identity);
                    if let Some(Extension::Problems(problems)) = extension {
                        state.problems = Arc::new(problems);
                    }
                }
                Entry::Topic { topic, state: known } => {
                    Arc::make_mut(&mut state.topics).insert(topic, known);
                }
                Entry::Position { topic, partition, checkpoint, last_span } => {
                    positions.push(((topic, partition), checkpoint, last_span));
                }
                Entry::Offsets { topic, partition, spans } => drop(maps.insert((topic, partition), spans)),
                Entry::Loss { loss, .. } if loss.cause == LossCause::TargetTruncated => {
                    Arc::make_mut(&mut state.target_truncations).push(loss);
                }
                Entry::Loss { .. } => {}
            }
        }
        for (key, mut checkpoint, last_span) in positions {
            checkpoint.map = OffsetMap::from_spans(maps.remove(&key).unwrap_or_default());
            if let Some(span) = last_span {
                checkpoint.map.truncate(span.source);
                checkpoint.map.push(span);
            }
            state.checkpoints.insert((key.0.into(), key.1), Arc::new(checkpoint));
        }
        state
    }

    /// Sets the current clusters. Topics from an earlier release get the stored source, and `last_target`, where they were written.
    pub(crate) fn set_clusters(&mut self, clusters: Clusters, last_target: &str) {
        let last_source = self.identity.as_ref().map_or(&clusters.source, |stored| &stored.source_cluster);
        self.needs_rewrite = *last_source != clusters.source;
        for topic in Arc::make_mut(&mut self.topics).values_mut() {
            if topic.clusters == Clusters::default() {
                topic.clusters = Clusters { source: last_source.clone(), target: last_target.to_owned() };
                self.needs_rewrite = true;
            }
        }
        self.clusters = clusters;
    }

    /// Returns the next source offset to copy.
    pub(crate) fn position(&self, key: &PartitionKey) -> i64 {
        self.checkpoints.get(key).map_or(0, |checkpoint| checkpoint.position)
    }

    /// Applies the changes of a committed transaction.
    pub(crate) fn apply(&mut self, changes: Changes) {
        if !changes.topics.is_empty() {
            Arc::make_mut(&mut self.topics).extend(changes.topics);
        }
        if let Some(problems) = changes.problems {
            self.problems = Arc::new(problems);
        }
        let checkpoints = changes.checkpoints.into_iter();
        self.checkpoints.extend(checkpoints.map(|(key, checkpoint)| (key, Arc::new(checkpoint))));
    }
}

/// What one transaction changes.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) topics: BTreeMap<String, TopicState>,
    pub(crate) checkpoints: BTreeMap<PartitionKey, Checkpoint>,
    pub(crate) losses: Vec<Loss>,
    pub(crate) translations: Translations,
    /// The current problems, if they have changed.
    pub(crate) problems: Option<Vec<Problem>>,
    /// The records that the transaction copies.
    pub(crate) records: u64,
    /// Their size before compression.
    pub(crate) bytes: u64,
    /// The records that it omits, because they came from the target.
    pub(crate) returned_records: u64,
}

impl Changes {
    /// Returns a partition's checkpoint for changing it.
    pub(crate) fn checkpoint(&mut self, state: &State, key: &PartitionKey) -> &mut Checkpoint {
        let committed =
            || state.checkpoints.get(key).map(|known| Checkpoint::clone(known)).unwrap_or_default();
        self.checkpoints.entry(key.clone()).or_insert_with(committed)
    }

    /// Makes the transaction store every offset map that has changed since it was last stored.
    pub(crate) fn store_maps(&mut self, state: &State) {
        for (key, checkpoint) in &state.checkpoints {
            if checkpoint.stored_map != StoredMap::Current {
                self.checkpoint(state, key).stored_map = StoredMap::Invalid;
            }
        }
    }

    /// Returns the extensions that the transaction must write.
    pub(crate) fn extensions(&self) -> Vec<Extension> {
        let groups = self.translations.iter().map(|((group, topic), translations)| Extension::Group {
            group: group.clone(),
            topic: topic.clone(),
            translations: translations.clone(),
        });
        groups.chain(self.problems.clone().map(Extension::Problems)).collect()
    }

    /// Returns the other entries that the transaction must write.
    pub(crate) fn entries(&mut self, timestamp_ms: u64) -> Vec<Entry> {
        let topics = self.topics.clone().into_iter().map(|(topic, state)| Entry::Topic { topic, state });
        let losses = self.losses.iter().map(|loss| Entry::loss(timestamp_ms, loss.clone()));
        let mut entries: Vec<Entry> = topics.chain(losses).collect();
        for ((topic, partition), checkpoint) in &mut self.checkpoints {
            let topic = topic.to_string();
            let partition = *partition;
            let map = std::mem::take(&mut checkpoint.map);
            if checkpoint.stored_map == StoredMap::Invalid {
                entries.push(Entry::Offsets { topic: topic.clone(), partition, spans: map.to_store() });
                checkpoint.stored_map = StoredMap::Current;
            }
            entries.push(Entry::Position {
                topic,
                partition,
                checkpoint: checkpoint.clone(),
                last_span: map.last(),
            });
            checkpoint.map = map;
        }
        entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A state topic after compaction.
    #[derive(Default)]
    struct Stored(BTreeMap<String, String>);

    impl Stored {
        fn commit(&mut self, state: &mut State, change: impl FnOnce(&mut Checkpoint)) {
            let mut changes = Changes::default();
            change(changes.checkpoint(state, &("t".into(), 0)));
            let entries = changes.entries(0);
            self.0.extend(entries.iter().map(|entry| (entry.key(), serde_json::to_string(entry).unwrap())));
            state.apply(changes);
        }

        fn translate(&self, offset: i64) -> Option<i64> {
            let state = State::from_entries(self.0.values().map(|text| serde_json::from_str(text).unwrap()));
            state.checkpoints.values().next()?.translate(offset, None)
        }
    }

    #[test]
    fn reloaded_map_has_the_first_and_last_span_and_nothing_from_before_a_rewind() {
        let mut stored = Stored::default();
        let mut state = State::default();
        for number in 0..3 {
            stored.commit(&mut state, |at| at.add_copy(number * 10..number * 10 + 10, number * 11));
        }
        assert_eq!([5, 15, 25].map(|offset| stored.translate(offset)), [Some(5), Some(10), Some(27)]);
        stored.commit(&mut state, |at| at.rewind_to(0));
        assert_eq!(stored.translate(5), None);
    }

    #[test]
    fn stored_entries_of_format_1_are_read() {
        let stored = [
            r#"{"mirror":{"format":1,"source_cluster":"c","prefix":"a."}}"#,
            r#"{"topic":{"topic":"t","state":{"source_id":"s","target_id":"d","partitions":1,"settings":{"k":"v"}}}}"#,
            r#"{"offsets":{"topic":"t","partition":0,"spans":[[0,0,5]]}}"#,
            r#"{"position":{"topic":"t","partition":0,"checkpoint":{"position":9,"epochs":[[0,2]],"target_end":10},"last_span":[5,6,4]}}"#,
            r#"{"loss":{"timestamp_ms":1,"loss":{"topic":"t","partition":0,"cause":"deleted","from":0,"to":2}}}"#,
        ];
        let entries = stored.map(|text| serde_json::from_str::<Entry>(text).unwrap());
        assert_eq!(entries.each_ref().map(|entry| serde_json::to_string(entry).unwrap()), stored);
        let state = State::from_entries(entries);
        let checkpoint = state.checkpoints.values().next().unwrap();
        assert_eq!((checkpoint.position, checkpoint.last_epoch()), (9, Some(2)));
        assert_eq!([checkpoint.translate(3, None), checkpoint.translate(7, None)], [Some(3), Some(8)]);
    }
}
