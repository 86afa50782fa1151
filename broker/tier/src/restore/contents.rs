//! Summarizes what a restore finds of each topic, so that the report can name the state of Cairn's features.

use super::rebuild::{Pointers, kind_of, partitions_of};
use cairn_base::ids::TopicPartition;
use cairn_metadata::{
    Backup, ClusterState, RestoredTopic, group_config::queues_by_dead_letter_topic,
    topic_config::DEAD_LETTERS_ENABLE,
};

/// What the store has of one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicContents {
    /// The topic's name.
    pub name: String,
    /// Whether its settings allow dead letters.
    pub accepts_dead_letters: bool,
    /// The queues that send their dead letters to it.
    pub queues: Vec<String>,
    /// Whether the source tiered it or backed it up.
    pub was_uploaded: bool,
    /// The time of its newest record in the store. `None` if the store has none.
    pub newest_ms: Option<i64>,
    /// Whether this cluster has uploaded records since the restore, so that `newest_ms` is not the backup's.
    pub has_later_records: bool,
}

pub(super) fn of_topics(image: &ClusterState, backup: &Backup, planned: &Pointers) -> Vec<TopicContents> {
    let queues = queues_by_dead_letter_topic(backup.group_configs.iter());
    // The pointer of a partition that exists already, and the end that it was restored with.
    let restored = |id: TopicPartition| {
        let (start, end) = *image.tiering.restore.as_ref()?.ranges.get(&id)?;
        image.tiering.pointer(id).filter(|_| start < end).map(|pointer| (pointer, end))
    };
    let contents = |topic: &RestoredTopic| {
        let pointers = partitions_of(topic)
            .into_iter()
            .filter_map(|id| planned.get(&id).or_else(|| restored(id).map(|(pointer, _)| pointer)));
        let queues = queues.get(topic.name.as_str()).into_iter().flatten();
        TopicContents {
            name: topic.name.clone(),
            accepts_dead_letters: topic.configs.get(DEAD_LETTERS_ENABLE).is_some_and(|value| value == "true"),
            queues: queues.map(|queue| (*queue).to_owned()).collect(),
            was_uploaded: kind_of(image, backup, topic).is_some(),
            newest_ms: pointers.filter_map(|pointer| pointer.newest_timestamp_ms).max(),
            has_later_records: partitions_of(topic)
                .into_iter()
                .filter_map(restored)
                .any(|(pointer, end)| pointer.end > end),
        }
    };
    backup.topics.iter().map(contents).collect()
}
