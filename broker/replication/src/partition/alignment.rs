//! A follower's part in turning tiering off (R7). It may have freed segments that the leader still has, and that the store
//! no longer serves. Until it has seen that its log starts no later than the leader's, it reports nothing as replicated,
//! which keeps it out of the ISR. If its log starts later, the reconciler recreates it.

use cairn_base::ids::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use cairn_metadata::ClusterState;

/// Whether a replica's log has the oldest records of its leader's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Alignment {
    /// The leader epoch in which the metadata requires the comparison.
    required_in: Option<LeaderEpoch>,
    /// The result of the comparison in that epoch.
    is_complete: Option<bool>,
}

impl Alignment {
    /// Whether the replica's records count as replicated.
    pub(super) fn counts(self) -> bool {
        self.required_in.is_none() || self.is_complete == Some(true)
    }

    /// Whether the comparison has found that the log starts after the leader's.
    pub(super) fn is_incomplete(self) -> bool {
        self.is_complete == Some(false)
    }

    /// Applies what `image` requires of this broker's replica. A new requirement discards the earlier result.
    pub(super) fn apply_image(&mut self, image: &ClusterState, partition: TopicPartition, broker: BrokerId) {
        let is_required = image.unaligned_replicas(partition).is_some_and(|all| all.contains(broker));
        let required_in =
            image.partition(partition).filter(|_| is_required).map(|record| record.leader_epoch);
        if self.required_in != required_in {
            *self = Self { required_in, is_complete: None };
        }
    }

    /// Records and returns whether the log's `start` is no later than that of the leader in `epoch`. Returns `None` if no
    /// comparison is required.
    pub(super) fn compare(
        &mut self,
        epoch: LeaderEpoch,
        start: Offset,
        leader_start: Offset,
    ) -> Option<bool> {
        // One match is enough: if tiering is on again, the follower may free segments afterwards.
        if self.counts() {
            return None;
        }
        // The image is applied, but this replica does not follow in its epoch yet.
        if self.required_in != Some(epoch) {
            return None;
        }
        self.is_complete = Some(start <= leader_start);
        self.is_complete
    }
}
