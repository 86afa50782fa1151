//! Verifies and appends the batches of one push.

use crate::{
    partition::{Partition, tier::retention::free_space_for_append},
    protocol::{follower::FollowerState, messages::PushedRecords},
};
use cairn_base::ids::LeaderEpoch;
use cairn_record::Batch;
use cairn_storage::{AppendError, Log, Urgency};

/// Why pushed records were not appended.
pub(super) enum AppendFailure {
    /// They are not contiguous with the log, or were corrupted in transit. The follower requests them again.
    Retry(String),
    /// The disk is full, which has already been logged once for all partitions. The follower requests them again.
    DiskFull,
    /// The disk failed or the partition was deleted. Nothing more is appended.
    Fatal,
}

impl Partition {
    /// Appends the pushed batches. Sets `last_epoch` to the epoch of the last appended batch, even if later ones failed.
    pub(super) fn append_pushed(
        &self,
        log: &Log,
        follower: &FollowerState,
        pushed: &PushedRecords,
        last_epoch: &mut Option<LeaderEpoch>,
    ) -> Result<(), AppendFailure> {
        if pushed.from != follower.next_offset {
            let from = pushed.from;
            let expected = follower.next_offset;
            return Err(AppendFailure::Retry(format!(
                "received records from offset {from}, expected {expected}"
            )));
        }
        let mut rest = pushed.batches.clone();
        let mut batches = Vec::new();
        let checked = std::iter::from_fn(|| Batch::split_first(&mut rest).transpose())
            .try_for_each(|batch| batch.and_then(|batch| batch.check_crc().map(|()| batches.push(batch))));
        let end_before = log.end();
        let urgency = self.urgency(follower, pushed);
        let mut appended = log.append_copied(&batches, urgency, pushed.arrival);
        if matches!(appended, Err(AppendError::NoSpace(_)))
            && free_space_for_append(&self.shared, self.log_id)
        {
            batches.retain(|batch| batch.header().next_offset() > log.end().get());
            appended = log.append_copied(&batches, urgency, pushed.arrival);
        }
        if log.end() > end_before {
            *last_epoch = log.latest_epoch();
            // A push that fails midway counts in full, which is close enough for statistics.
            self.traffic.count_replicated(pushed.batches.len(), batches.len());
        }
        match appended {
            Ok(()) => checked.map_err(|error| AppendFailure::Retry(error.to_string())),
            Err(AppendError::Failed(_) | AppendError::Closed(_)) => Err(AppendFailure::Fatal),
            Err(AppendError::NoSpace(_)) => Err(AppendFailure::DiskFull),
            Err(error) => Err(AppendFailure::Retry(error.to_string())),
        }
    }

    fn urgency(&self, follower: &FollowerState, pushed: &PushedRecords) -> Urgency {
        if pushed.is_backlog() && !follower.growth.covers_next_push() {
            Urgency::Backlog
        } else if follower.blocks_commits(pushed) && self.settings().holds_decisions {
            Urgency::BlocksDecisions
        } else {
            Urgency::Awaited
        }
    }
}
