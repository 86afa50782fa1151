//! Truncates a follower's log where it diverges from the leader's, without destroying acknowledged records.

use crate::{
    partition::{Effects, Partition, Role},
    protocol::follower::{FollowerState, Truncation},
    stream::attention::Reason,
};
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_storage::{Log, TruncateError, Urgency};
use std::sync::Arc;

impl Partition {
    /// Returns the offset to truncate a diverged log to. The high watermark and log start stay unchanged (I16), unless
    /// the log is reset. Returns `None` if the caller must not truncate: committed records would be lost (I15), the
    /// records are not all in quarantine yet, or the whole log is to be replaced.
    pub(super) fn truncation_offset(
        self: &Arc<Self>,
        log: &Log,
        follower: &FollowerState,
        truncation: Truncation,
        effects: &mut Effects,
    ) -> Option<Offset> {
        match truncation {
            Truncation::To(end) if !self.keep_records(log, follower, end, effects) => None,
            Truncation::Everything if !self.keep_records(log, follower, log.start(), effects) => None,
            Truncation::To(end) => {
                let end = end.max(log.start());
                tracing::info!(
                    event = "log_truncated",
                    topic_id = %self.id.topic,
                    partition = self.id.partition.get(),
                    before = log.end().get(),
                    after = end.get(),
                    "log does not match the leader's, truncating it"
                );
                Some(end)
            }
            Truncation::Everything => {
                tracing::warn!(
                    event = "log_recreated",
                    topic_id = %self.id.topic,
                    partition = self.id.partition.get(),
                    "no record of the log survives the recorded loss, recreating the log"
                );
                self.shared.attention.push_log(self.log_id, Reason::Diverged);
                if let Role::Follower(followed) = &mut self.state.lock().role {
                    followed.retry_later(self);
                }
                None
            }
            Truncation::Forbidden(end) => {
                tracing::error!(topic_id = %self.id.topic, partition = self.id.partition.get(),
                    "the leader, broker {}, lacks the committed offsets {end} to {}: requesting another election",
                    follower.leader, follower.high_watermark);
                self.state.lock().disputed_epoch = Some(follower.leader_epoch);
                self.shared.attention.push_log(self.log_id, Reason::Disputed);
                if let Role::Follower(followed) = &mut self.state.lock().role {
                    followed.retry_later(self);
                }
                None
            }
        }
    }

    /// Returns the epoch of the leader that this follower last found to lack committed records, once for each finding.
    pub(crate) fn take_dispute(&self) -> Option<LeaderEpoch> {
        self.state.lock().disputed_epoch.take()
    }

    /// Copies the records from `end` on to quarantine if they may have been acknowledged. Returns whether the caller may drop
    /// them. Each call copies one segment. If more remain, it truncates that one, and the next position diverges again.
    fn keep_records(
        self: &Arc<Self>,
        log: &Log,
        follower: &FollowerState,
        end: Offset,
        effects: &mut Effects,
    ) -> bool {
        let end = end.max(log.start());
        if end >= log.end() || !follower.may_drop_acknowledged() {
            return true;
        }
        let urgency = match follower.is_below_min_isr {
            true if self.settings().holds_decisions => Urgency::BlocksDecisions,
            true => Urgency::Awaited,
            false => Urgency::Backlog,
        };
        match log.quarantine_tail(end, follower.leader_epoch, urgency) {
            Ok((from, file)) => {
                tracing::warn!(event = "log_kept", topic_id = %self.id.topic, partition = self.id.partition.get(),
                    committed = from < follower.high_watermark,
                    "the leader lacks offsets {from} to {}, which may have been acknowledged: their batches are kept in {}",
                    log.end(), file.display());
                if from > end {
                    self.after_truncation(log, from, log.truncate(from), effects);
                }
                from <= end
            }
            Err(error) => {
                self.after_truncation(log, end, Err(error), effects);
                false
            }
        }
    }

    pub(super) fn after_truncation(
        self: &Arc<Self>,
        log: &Log,
        end: Offset,
        result: Result<(), TruncateError>,
        effects: &mut Effects,
    ) {
        let mut state = self.state.lock();
        let Role::Follower(followed) = &mut state.role else { return };
        // The log's start and end may have moved even if the disk then failed (I13).
        followed.state.high_watermark = followed.state.high_watermark.max(log.start()).min(log.end());
        if let Err(error) = result {
            tracing::warn!(topic_id = %self.id.topic, partition = self.id.partition.get(), %error,
                "cannot truncate the log yet");
            return followed.retry_later(self);
        }
        followed.state.on_truncated(end);
        drop(state);
        self.restart_stream(log, effects);
    }
}
