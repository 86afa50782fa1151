//! Aggregates the state of a queue's partitions by topic, for a metrics scrape.

use super::group_lag::GroupStats;
use cairn_base::ids::TopicId;
use cairn_metadata::ClusterState;
use cairn_telemetry::metrics::QueueValues;
use std::collections::{BTreeMap, HashMap};

/// Returns the values of each topic in which the queue has a start offset.
pub(super) fn queue_by_topic(queue: &GroupStats, image: &ClusterState, now_ms: i64) -> Vec<QueueValues> {
    let lags: HashMap<_, _> = queue.partitions.iter().map(|lag| (lag.partition, lag)).collect();
    let settings = image.share_settings(&queue.group);
    let mut topics = BTreeMap::<TopicId, QueueValues>::new();
    for (partition, progress) in &queue.progress {
        let values = topics.entry(partition.topic).or_default();
        values.unfinished += progress.unfinished;
        if settings.dead_letter_topic.is_some() {
            values.pending_dead_letters += progress.archiving;
        }
        values.dead_jobs += progress.dead_jobs;
        values.full_partitions += u64::from(progress.is_full_of_dead_jobs(settings.locks_max));
        values.dead += progress.dead;
        values.lost += progress.lost;
        let count = progress.most_failed.map_or(0, |(_, count)| count);
        values.highest_delivery_count = values.highest_delivery_count.max(count.into());
        match lags.get(partition) {
            Some(lag) => {
                values.waiting =
                    Some(values.waiting.unwrap_or(0) + lag.records().saturating_sub(progress.unfinished));
                values.age = values.age.max(lag.age(now_ms));
            }
            None => values.unknown_partitions += 1,
        }
    }
    let named = |(id, values)| {
        Some(QueueValues { group: queue.group.clone(), topic: image.topic(id)?.name.clone(), ..values })
    };
    topics.into_iter().filter_map(named).collect()
}
