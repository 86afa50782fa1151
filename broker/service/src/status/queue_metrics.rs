//! Aggregates the state of a queue's partitions by topic, for a metrics scrape.

use super::group_lag::GroupStats;
use cairn_base::ids::TopicId;
use cairn_metadata::ClusterState;
use cairn_telemetry::metrics::QueueValues;
use std::collections::{BTreeMap, HashMap};

/// Returns the values of each topic in which the queue has a start offset.
pub(super) fn queue_by_topic(queue: &GroupStats, image: &ClusterState, now_ms: i64) -> Vec<QueueValues> {
    let lags: HashMap<_, _> = queue.partitions.iter().map(|lag| (lag.partition, lag)).collect();
    let mut topics = BTreeMap::<TopicId, QueueValues>::new();
    for (partition, progress) in &queue.progress {
        let values = topics.entry(partition.topic).or_default();
        values.unfinished += progress.unfinished;
        values.pending_dead_letters += progress.archiving;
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
