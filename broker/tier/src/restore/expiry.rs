//! Finds the topics of a backup whose records are already older than `retention.ms`, and can lift that limit.

use super::rebuild::{Pointers, partitions_of, policy_of};
use cairn_base::ids::TopicId;
use cairn_metadata::{Backup, ClusterState, RestoredTopic, TierKind, TierPolicy};

/// A topic with records that are older than its `retention.ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiredTopic {
    /// The topic.
    pub topic: TopicId,
    /// Its limit in the backup.
    pub retention_ms: i64,
    /// Whether all its records are that old.
    pub all_records: bool,
    /// Whether the restore lifts the limit. Otherwise retention deletes those records at once.
    pub kept: bool,
}

/// Returns the expired topics. With `keep`, lifts the limits in `backup` of those that are not created yet.
pub(super) fn plan(
    image: &ClusterState,
    backup: &mut Backup,
    pointers: &Pointers,
    now_ms: i64,
    keep: bool,
) -> Vec<ExpiredTopic> {
    let policies: Vec<_> = backup.topics.iter().map(|topic| policy_of(image, backup, topic)).collect();
    let mut expired = Vec::new();
    for (topic, policy) in backup.topics.iter_mut().zip(policies) {
        let Some(policy @ TierPolicy { retention_ms: Some(retention_ms), .. }) = policy else { continue };
        let is_old = |time_ms: Option<i64>| {
            time_ms.is_some_and(|time_ms| now_ms.saturating_sub(time_ms) > retention_ms)
        };
        let stored: Vec<_> = (partitions_of(topic).iter().zip(&topic.partitions))
            .filter_map(|(partition, saved)| pointers.get(partition).copied().or(saved.pointer))
            .filter(|pointer| !pointer.is_empty())
            .collect();
        if !stored.iter().any(|pointer| is_old(pointer.oldest_timestamp_ms)) {
            continue;
        }
        let all_records = stored.iter().all(|pointer| is_old(pointer.newest_timestamp_ms));
        let kept = keep && image.topic(topic.id).is_none();
        if kept {
            lift_limit(topic, &policy);
        }
        expired.push(ExpiredTopic { topic: topic.id, retention_ms, all_records, kept });
    }
    expired
}

fn lift_limit(topic: &mut RestoredTopic, policy: &TierPolicy) {
    topic.configs.insert("retention.ms".into(), "-1".into());
    if policy.kind == TierKind::Tier {
        // By default the local limit follows the total one, and the disks would fill. Without uploads it must follow.
        let local_ms = policy.local_retention_ms.filter(|_| policy.uploads).unwrap_or(-2);
        topic.configs.insert("local.retention.ms".into(), local_ms.to_string());
    }
}
