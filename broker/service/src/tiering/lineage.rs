//! Reports which clusters this one was restored from, and where the restored part of each log ends.

use crate::{ClusterView, TopicAccessError};
use cairn_access::Operation;
use cairn_base::ids::{ClusterId, TopicPartition};
use cairn_metadata::{ClusterState, TierKind, Topic};
use cairn_proto::v1::LineageResponse;
use std::collections::BTreeSet;

impl ClusterView<'_> {
    /// Describes the restore of this cluster, and of `topic` unless that is empty. Every client already learns the
    /// cluster's id, so the ids of its ancestors need no permission either.
    pub fn lineage(&self, topic: &str) -> Result<LineageResponse, TopicAccessError> {
        let topic = if topic.is_empty() { None } else { Some(&**self.topic(Operation::Describe, topic)?) };
        Ok(describe(&self.image, topic))
    }
}

fn describe(image: &ClusterState, topic: Option<&Topic>) -> LineageResponse {
    let Some(restore) = &image.tiering.restore else { return LineageResponse::default() };
    let mut ancestors: BTreeSet<ClusterId> = &image.tiering.borrowed | &image.tiering.adopted;
    ancestors.insert(restore.source);
    let mut response = LineageResponse {
        source: restore.source.to_string(),
        ancestors: ancestors.iter().map(ToString::to_string).collect(),
        is_finished: restore.is_finished(),
        is_adopted: !image.tiering.borrowed.contains(&restore.source),
        ..LineageResponse::default()
    };
    let Some(topic) = topic else { return response };
    for (partition, _) in topic.numbered() {
        if let Some((_, end)) = restore.ranges.get(&TopicPartition { topic: topic.id, partition }) {
            response.restored_ends.insert(partition.get(), end.get());
        }
    }
    // A leader gives its own epoch to the batches that it downloads.
    response.keeps_epochs = image.tier_kind(topic) == Some(TierKind::Tier);
    response
}
