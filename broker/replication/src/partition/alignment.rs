//! A follower's part in turning tiering off (R7). It may have freed segments that the leader still has, and that the store
//! no longer serves. Until it has seen that its log starts no later than the leader's, it reports nothing as replicated,
//! which keeps it out of the ISR. If its log starts later, the reconciler recreates it.

use super::{Effects, Partition, Role, State};
use crate::protocol::messages::PushedRecords;
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_metadata::ClusterState;
use std::sync::Arc;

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
}

impl Partition {
    /// Applies what `image` requires of this replica. Call it before the role changes.
    pub(crate) fn update_alignment(&self, image: &ClusterState) {
        let is_required =
            image.unaligned_replicas(self.id).is_some_and(|all| all.contains(self.shared.broker));
        let required_in = image.partition(self.id).filter(|_| is_required).map(|record| record.leader_epoch);
        let alignment = &mut self.state.lock().alignment;
        if alignment.required_in != required_in {
            *alignment = Alignment { required_in, is_complete: None };
        }
    }

    /// Compares the log's `start` with the leader's, if that is required. Returns whether the follower may apply the push.
    pub(super) fn align(
        self: &Arc<Self>,
        start: Offset,
        pushed: &PushedRecords,
        effects: &mut Effects,
    ) -> bool {
        let State { role: Role::Follower(followed), alignment, .. } = &mut *self.state.lock() else {
            return false;
        };
        // One match is enough: if tiering is on again, the follower may free segments afterwards.
        if alignment.counts() {
            return true;
        }
        // The image is applied, but this replica does not follow in its epoch yet.
        if alignment.required_in != Some(followed.state.leader_epoch) {
            return true;
        }
        if start <= pushed.log_start {
            alignment.is_complete = Some(true);
            followed.queue_report(self, effects);
            return true;
        }
        alignment.is_complete = Some(false);
        // The retry repeats this until the reconciler may recreate the log.
        self.shared.mark_diverged(self.log_id);
        followed.pause(self, effects);
        false
    }

    /// Whether this follower has found that its log starts after the leader's.
    pub(crate) fn lacks_oldest_records(&self) -> bool {
        let state = self.state.lock();
        matches!(state.role, Role::Follower(_)) && state.alignment.is_complete == Some(false)
    }
}
