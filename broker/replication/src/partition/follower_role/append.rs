//! Verifies and appends the batches of one push.

use crate::{
    partition::{Effects, Partition, Role, State, tier::retention::free_space_for_append},
    protocol::{follower::FollowerState, messages::PushedRecords},
};
use cairn_base::ids::LeaderEpoch;
use cairn_record::{Batch, BatchError};
use cairn_storage::{AppendError, Log, Urgency};
use std::sync::Arc;

/// Why pushed records were not appended.
pub(super) enum AppendFailure {
    /// They are not contiguous with the log, or were corrupted in transit. The follower requests them again.
    Retry(String),
    /// The disk is full, which has already been logged once for all partitions. The follower requests them again.
    DiskFull,
    /// The disk failed or the partition was deleted. Nothing more is appended.
    Fatal,
}

/// Adds the push's batches to `batches`, up to the first corrupt one.
fn verify(pushed: &PushedRecords, batches: &mut Vec<Batch>) -> Result<(), BatchError> {
    let mut rest = pushed.batches.clone();
    std::iter::from_fn(|| Batch::split_first(&mut rest).transpose())
        .try_for_each(|batch| batch.and_then(|batch| batch.check_crc().map(|()| batches.push(batch))))
}

impl Partition {
    /// Like [`Self::apply_push`], for a push that only continues the log. Never waits for the disk. Returns `false` if the push
    /// needs that method.
    pub(crate) fn try_apply_records(self: &Arc<Self>, pushed: &PushedRecords, effects: &mut Effects) -> bool {
        let (Some(_appending), Some(log)) = (self.appending.try_lock(), &self.log) else { return false };
        let mut state = self.state.lock();
        let State { role: Role::Follower(followed), alignment, .. } = &mut *state else { return false };
        let follower = &mut followed.state;
        let start = log.start();
        let only_continues = follower.expects(&pushed.stream_id)
            && pushed.from == follower.next_offset
            && !pushed.is_backlog()
            && start < log.end()
            && pushed.log_start <= start
            && followed.log_start >= start
            && alignment.counts()
            && !follower.may_miss_tombstones(self.shared.broker, pushed);
        if !only_continues {
            return false;
        }
        // `apply_push` may repeat this and `set_cleaning`, which changes nothing.
        follower.growth.record_end(pushed.high_watermark);
        let earlier_epoch = follower.last_epoch;
        drop(state);
        log.set_cleaning(pushed.cleaning);
        let mut batches = Vec::new();
        if verify(pushed, &mut batches).is_err() {
            return false;
        }
        let appended = match log.try_append_copied(&batches, pushed.arrival) {
            Ok(false) => return false,
            Ok(true) => Ok(()),
            Err(_) => Err(AppendFailure::Fatal),
        };
        let last = batches.iter().rfind(|batch| batch.header().next_offset() <= log.end().get());
        if last.is_some() {
            self.traffic.count_replicated(pushed.batches.len(), batches.len());
        }
        let last_epoch = last.map(|batch| LeaderEpoch(batch.header().leader_epoch)).or(earlier_epoch);
        // A log start that has risen since the check above is reported after the next push.
        self.after_append(log, pushed, appended, last_epoch, effects);
        true
    }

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
        let mut batches = Vec::new();
        let checked = verify(pushed, &mut batches);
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
