//! A share group's positions, with their lag.

use super::Status;
use crate::{Context, GroupCallError, PartitionLag};
use cairn_access::Operation;
use cairn_base::ids::{LeaderEpoch, Offset, TopicPartition};
use cairn_coordinator::share::{Progress, delivery::Snapshot};
use std::{collections::BTreeMap, sync::Arc};

/// A share group's position in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareOffset {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: TopicPartition,
    /// The epoch of the leader that last wrote the state, or 0.
    pub leader_epoch: LeaderEpoch,
    /// The durable state.
    pub snapshot: Arc<Snapshot>,
    /// Its figures.
    pub progress: Progress,
    /// `None` if the partition's leader did not respond.
    pub lag: Option<PartitionLag>,
}

impl Status {
    /// Returns a share group's positions in the topics that the caller may describe, by topic name and partition. Returns
    /// `None` if the group does not exist.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn share_offsets(
        &self,
        context: &Context,
        group: &str,
    ) -> Result<Option<Vec<ShareOffset>>, GroupCallError> {
        self.queues.prepare_share_group(context, group, Operation::Describe).await?;
        let Some(summary) = self.coordinator.share_summary(group)? else { return Ok(None) };
        let snapshots = summary.queue.clone().unwrap_or_default();
        let measured =
            self.measure_groups(vec![summary]).await.into_iter().flat_map(|stats| stats.partitions);
        let lags: BTreeMap<_, _> = measured.map(|lag| (lag.partition, lag)).collect();
        let view = self.base.view(context)?;
        let offsets = snapshots.into_iter().filter_map(|(partition, snapshot)| {
            let lag = lags.get(&partition).copied();
            Some(ShareOffset {
                topic: view.visible_topic_by_id(partition.topic)?.name.clone(),
                partition,
                leader_epoch: snapshot.leader_epoch.unwrap_or_default(),
                progress: Progress::of(&snapshot, lag.map_or(Offset::ZERO, |lag| lag.log_start)),
                snapshot,
                lag,
            })
        });
        let mut offsets: Vec<_> = offsets.collect();
        offsets.sort_by(|a, b| a.topic.cmp(&b.topic));
        Ok(Some(offsets))
    }
}
