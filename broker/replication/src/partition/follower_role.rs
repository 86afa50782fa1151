//! The follower role: reports its position, appends pushed records, and truncates the log where the epochs diverge.
//! Only the receiver's threads wait for the disk here. They hold the `appending` lock, as a leader does.

mod append;
mod truncation;

use super::{Effects, Partition, ReceiverQueue, Role, SharedState, State, blocked::LOCK_TIMEOUT, leave_role};
use crate::{
    protocol::{
        follower::FollowerState,
        log_growth::LogGrowth,
        messages::{Position, PositionRejection, Push, PushedRecords, StreamId},
    },
    setup::is_planted,
    stream::attention::Reason,
};
use append::AppendFailure;
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_metadata::{Durability, PartitionRecord};
use cairn_storage::{Cleaning, Log};
use std::sync::Arc;

/// A followed partition.
pub(super) struct FollowerRole {
    pub(super) state: FollowerState,
    /// The connection to the leader, if there is one.
    queue: Option<Arc<ReceiverQueue>>,
    /// The position is queued for the next report.
    is_queued: bool,
    /// The log start as far as it is known to be durable. It is brought up to date with the first push, and may be too
    /// low until then.
    log_start: Offset,
    /// The leader's local start. A follower of a tiered partition adopts it only once it has a proof.
    pub(super) leader_start: Offset,
    /// All pushes are dropped until the stream restarts.
    is_paused: bool,
    /// The leader's newest probe, which every position echoes.
    probe: u64,
}

impl FollowerRole {
    /// Queues the position for the next report.
    pub(super) fn queue_report(&mut self, partition: &Arc<Partition>, effects: &mut Effects) {
        let Some(queue) = &self.queue else { return };
        if !std::mem::replace(&mut self.is_queued, true) && queue.push_changed(partition) {
            effects.receivers.push(Arc::clone(queue));
        }
    }

    /// Schedules a retry and reports the pause. Otherwise the leader would keep sending its whole log.
    pub(super) fn pause(&mut self, partition: &Arc<Partition>, effects: &mut Effects) {
        self.retry_later(partition);
        self.queue_report(partition, effects);
    }

    fn retry_later(&mut self, partition: &Arc<Partition>) {
        // Drop all further pushes of the old stream.
        self.state.number = partition.shared.next_number();
        self.is_paused = true;
        if let Some(queue) = &self.queue {
            queue.retry_later(partition, partition.shared.clock.now());
        }
    }

    /// Whether this follower may serve reads: it is in the ISR and its broker is live.
    pub(super) fn is_in_sync(&self, shared: &SharedState) -> bool {
        self.state.isr.contains(shared.broker) && shared.live(shared.broker).is_some()
    }
}

impl Partition {
    /// Becomes a follower under the given record, or applies an update of it.
    pub(crate) fn follow(self: &Arc<Self>, record: &PartitionRecord) {
        let Some(log) = &self.log else { return };
        let mut appending = self.appending.lock();
        appending.revoke_all(self);
        let mut effects = Effects::default();
        let mut state = self.state.lock();
        log.track_written(record.durability == Durability::Async);
        match &mut state.role {
            Role::Offline(_) | Role::Deleted => return,
            Role::Follower(followed) if followed.state.leader_epoch >= record.leader_epoch => {
                followed.state.update_metadata(record);
                followed.queue_report(self, &mut effects);
                drop(state);
                return effects.run();
            }
            _ => {}
        }
        leave_role(&mut state, Role::Idle, &mut effects, "another broker is now the partition's leader");
        // After an unclean election, offsets below the old floor may get new records.
        log.set_cleaning(Cleaning::default());
        let known = state.last_high_watermark.max(log.start());
        if let Some(follower) = FollowerState::from_record(record, known.min(log.end())) {
            let queue = self.shared.receiver(follower.leader);
            state.role = Role::Follower(FollowerRole {
                state: follower,
                queue,
                is_queued: false,
                log_start: Offset::ZERO,
                leader_start: Offset::ZERO,
                is_paused: false,
                probe: 0,
            });
        }
        drop(state);
        if is_planted!(self.shared, TruncateToHighWatermark) {
            let result = log.truncate(known.min(log.end()));
            tracing::debug!(?result, "planted bug: truncated to the high watermark");
        }
        self.restart_stream(log, &mut effects);
        effects.run();
    }

    /// Whether this broker already follows in this leader epoch or a later one.
    pub(crate) fn follows_in(&self, epoch: LeaderEpoch) -> bool {
        matches!(&self.state.lock().role, Role::Follower(followed) if followed.state.leader_epoch >= epoch)
    }

    /// Restarts the stream on a newly opened connection to the leader.
    pub(crate) fn attach_receiver(self: &Arc<Self>, queue: &Arc<ReceiverQueue>, effects: &mut Effects) {
        let follows_leader = |state: &State| matches!(&state.role, Role::Follower(followed) if followed.state.leader == queue.leader);
        if !follows_leader(&self.state.lock()) {
            return;
        }
        self.restart_unless_blocked(effects, |followed| {
            // The partition may still be queued on a connection that has ended.
            followed.queue = self.shared.receiver(followed.state.leader);
            followed.is_queued = false;
        });
    }

    /// Restarts the stream after a rejection.
    pub(crate) fn retry(self: &Arc<Self>, effects: &mut Effects) {
        self.restart_unless_blocked(effects, |_| {});
    }

    /// Calls `prepare` and restarts the stream. A replica that is blocked on disk I/O schedules a retry instead, because the
    /// caller serves all partitions.
    fn restart_unless_blocked(
        self: &Arc<Self>,
        effects: &mut Effects,
        prepare: impl FnOnce(&mut FollowerRole),
    ) {
        let Some(log) = &self.log else { return };
        let appending = self.appending.try_lock_for(LOCK_TIMEOUT);
        let is_blocked = appending.is_none() || log.stays_blocked_for(LOCK_TIMEOUT);
        if let Role::Follower(followed) = &mut self.state.lock().role {
            prepare(followed);
            if is_blocked {
                followed.retry_later(self);
            }
        }
        if !is_blocked {
            self.restart_stream(log, effects);
        }
    }

    /// Restarts the stream with a new number and position. Pushes for the previous stream are dropped from now on. The
    /// caller holds `appending`.
    fn restart_stream(self: &Arc<Self>, log: &Log, effects: &mut Effects) {
        // A late retry may find that this replica leads. It must keep its new epoch, which may have no records yet.
        if !matches!(self.state.lock().role, Role::Follower(_)) {
            return;
        }
        // Outside the state lock, because the log may be blocked on disk I/O.
        let next_offset = log.end();
        let last_epoch = log.trim_epochs();
        let mut state = self.state.lock();
        if let Role::Follower(followed) = &mut state.role {
            followed.state.number = self.shared.next_number();
            followed.is_paused = false;
            followed.state.next_offset = next_offset;
            followed.state.last_epoch = last_epoch;
            followed.state.growth = LogGrowth::default();
            followed.queue_report(self, effects);
        }
    }

    /// Returns the position to report to the leader.
    pub(crate) fn position(&self, queue: &Arc<ReceiverQueue>) -> Option<Position> {
        let log = self.log.as_ref()?;
        let mut state = self.state.lock();
        let is_aligned = state.alignment.counts();
        let Role::Follower(followed) = &mut state.role else { return None };
        if !followed.queue.as_ref().is_some_and(|known| Arc::ptr_eq(known, queue)) {
            return None;
        }
        followed.is_queued = false;
        // The follower of an empty partition joins the ISR with its first report. A log that a crash can still remove would
        // then count as lost. The sync queues the report again.
        if !log.is_creation_synced() {
            return None;
        }
        let FollowerState { leader_epoch, number, next_offset, last_epoch, durability, .. } = followed.state;
        let replicated = replicated_offset(log, durability);
        // Unreadable records must not count as replicated.
        let replicated = log.first_damaged().map_or(replicated, |first| replicated.min(first));
        let replicated = if is_planted!(self.shared, AckBeforeDurable) { next_offset } else { replicated };
        let replicated = if is_aligned { replicated } else { Offset::ZERO };
        Some(Position {
            stream_id: StreamId { partition: self.id, leader_epoch, number },
            next_offset,
            last_epoch,
            replicated: replicated.min(next_offset),
            log_start: followed.log_start,
            is_paused: followed.is_paused,
            compacted_to: log.checkpointed_compacted_to(),
            probe: Some(followed.probe),
        })
    }

    /// Applies a push if it belongs to the current stream. Returns `true` if the log start advanced and must be
    /// reported once it is durable.
    pub(crate) fn apply_push(self: &Arc<Self>, push: Push, effects: &mut Effects) -> bool {
        let Some(log) = &self.log else { return false };
        let _appending = self.appending.lock();
        let start = log.start();
        let end = log.end();
        let follower = match &mut self.state.lock().role {
            Role::Follower(followed) if followed.state.expects(push.stream_id()) => {
                followed.state.was_empty |= start == end;
                if let Push::Records(pushed) = &push {
                    followed.state.growth.record_end(pushed.high_watermark);
                }
                followed.state.clone()
            }
            _ => return false,
        };
        match push {
            Push::Records(pushed) if !self.align(start, &pushed, effects) => {}
            Push::Records(pushed) => {
                if !follower.may_miss_tombstones(self.shared.broker, &pushed) {
                    log.set_cleaning(pushed.cleaning);
                    let mut last_epoch = follower.last_epoch;
                    let appended = self.append_pushed(log, &follower, &pushed, &mut last_epoch);
                    return self.after_append(log, &pushed, appended, last_epoch, effects);
                }
                tracing::info!(
                    topic_id = %self.id.topic,
                    partition = self.id.partition.get(),
                    log_start = start.get(),
                    log_end = end.get(),
                    dropped_below = pushed.cleaning.dropped_below.get(),
                    "the leader may have dropped tombstones that this log lacks, replicating it again"
                );
                self.after_truncation(log, start, log.truncate(start), effects);
            }
            Push::Diverging { epoch, end, .. } => {
                let truncation =
                    follower.find_truncation(epoch, end, log.start(), |epoch| log.end_offset_for(epoch));
                if let Some(end) = self.truncation_offset(log, &follower, truncation, effects) {
                    self.after_truncation(log, end, log.truncate(end), effects);
                }
            }
            Push::Rejected { reason, .. } => self.on_rejection(log, &follower, reason, effects),
        }
        false
    }

    /// Compares the log's `start` with the leader's, if that is required. Returns whether the follower may apply the push.
    fn align(self: &Arc<Self>, start: Offset, pushed: &PushedRecords, effects: &mut Effects) -> bool {
        let State { role: Role::Follower(followed), alignment, .. } = &mut *self.state.lock() else {
            return false;
        };
        let Some(is_complete) = alignment.compare(followed.state.leader_epoch, start, pushed.log_start)
        else {
            return true;
        };
        if is_complete {
            followed.queue_report(self, effects);
        } else {
            // The retry repeats this until the reconciler may recreate the log.
            self.shared.attention.push_log(self.log_id, Reason::Diverged);
            followed.pause(self, effects);
        }
        is_complete
    }

    /// Whether this follower has found that its log starts after the leader's.
    pub(crate) fn lacks_oldest_records(&self) -> bool {
        let state = self.state.lock();
        matches!(state.role, Role::Follower(_)) && state.alignment.is_incomplete()
    }

    /// Updates the follower's state from a push and the result of its append. Returns what [`Self::apply_push`] does.
    fn after_append(
        self: &Arc<Self>,
        log: &Log,
        pushed: &PushedRecords,
        appended: Result<(), AppendFailure>,
        last_epoch: Option<LeaderEpoch>,
        effects: &mut Effects,
    ) -> bool {
        let mut state = self.state.lock();
        let Role::Follower(followed) = &mut state.role else { return false };
        let replicated = replicated_offset(log, followed.state.durability);
        let needs_report = followed.state.on_appended(log.end(), replicated) || pushed.probe > followed.probe;
        followed.probe = followed.probe.max(pushed.probe);
        followed.state.last_epoch = last_epoch;
        followed.state.growth.record_push(pushed.from, pushed.next_offset);
        match appended {
            Ok(()) if needs_report => followed.queue_report(self, effects),
            Ok(()) => {}
            Err(AppendFailure::Fatal) => return false,
            // The log still matches the leader's, so go on to adopt the leader's log start. That may free space.
            Err(AppendFailure::DiskFull) => followed.pause(self, effects),
            Err(AppendFailure::Retry(reason)) => {
                tracing::warn!(
                    topic_id = %self.id.topic,
                    partition = self.id.partition.get(),
                    leader = followed.state.leader.get(),
                    error = %reason,
                    "requesting records from the leader again"
                );
                followed.pause(self, effects);
                return false;
            }
        }
        if followed.state.on_high_watermark(pushed.high_watermark, log.start(), log.end()) {
            self.shared.attention.push(self, Reason::HighWatermark);
        }
        let start = followed.state.start_to_adopt(pushed, log.start());
        followed.leader_start = start.unwrap_or(followed.leader_start);
        // As an earlier leader, this broker may have deleted records without the deletion being durable yet.
        let is_unreported = followed.log_start < log.start();
        let high_watermark = followed.state.high_watermark;
        state.fetches.take_readable(high_watermark, log.stable_offset(high_watermark), &mut effects.wakes);
        drop(state);
        // Adopt at once only what needs no proof. Local retention adopts the rest.
        let start = start.map(|start| self.tier().deleted_below(start));
        let start = start.filter(|start| *start > log.start());
        let (Some(start), Some(cause)) = (start, pushed.start_cause) else { return is_unreported };
        match log.advance_start(start, cause) {
            Ok(()) if is_planted!(self.shared, LogStartCopied) => {
                self.on_start_durable(start, effects);
                false
            }
            Ok(()) => true,
            Err(error) => {
                tracing::warn!(topic_id = %self.id.topic, partition = self.id.partition.get(), %error,
                    "cannot advance the log start yet");
                is_unreported
            }
        }
    }

    fn on_rejection(
        self: &Arc<Self>,
        log: &Log,
        follower: &FollowerState,
        reason: PositionRejection,
        effects: &mut Effects,
    ) {
        match reason {
            // The next image has the newer epoch.
            PositionRejection::FencedLeaderEpoch { .. } => {}
            // A leader that has not yet seen the newest replica set also responds this way. That change had no new
            // epoch, so no further image may arrive to trigger a retry.
            PositionRejection::NotReplica | PositionRejection::Unreadable => {
                if let Role::Follower(followed) = &mut self.state.lock().role {
                    followed.retry_later(self);
                }
            }
            // The reset also discards a log that reaches past the leader's start, if it diverges before there.
            PositionRejection::OutOfRange { log_start, .. }
                if log_start > log.start() && !self.tier().may_discard(self, log) =>
            {
                if let Role::Follower(followed) = &mut self.state.lock().role {
                    followed.retry_later(self);
                }
            }
            PositionRejection::OutOfRange { log_start, start_cause: Some(cause), producers } => {
                let start = self.truncation_offset(
                    log,
                    follower,
                    follower.check_truncation(log_start, log.start()),
                    effects,
                );
                let Some(start) = start else { return };
                let reset = log.reset(start, cause, producers);
                if let (Ok(()), Role::Follower(followed)) = (&reset, &mut self.state.lock().role) {
                    followed.log_start = start;
                }
                self.after_truncation(log, start, reset, effects);
            }
            // The leader's log now starts at 0.
            PositionRejection::OutOfRange { .. } => self.restart_stream(log, effects),
        }
    }

    /// Makes the adopted log start durable, and queues its report. Blocking.
    pub(crate) fn sync_and_report_start(self: &Arc<Self>, effects: &mut Effects) {
        let Some(log) = &self.log else { return };
        // Read it first: the sync does not cover a start that another thread raises meanwhile (I32).
        let start = log.start();
        if log.sync().is_ok() {
            self.on_start_durable(start, effects);
        }
    }

    fn on_start_durable(self: &Arc<Self>, start: Offset, effects: &mut Effects) {
        if let Role::Follower(followed) = &mut self.state.lock().role {
            // Another thread may already have synced a higher start.
            followed.log_start = followed.log_start.max(start);
            followed.queue_report(self, effects);
        }
    }
}

/// Returns the replicated offset: the exclusive end of what counts towards the high watermark.
fn replicated_offset(log: &Log, durability: Durability) -> Offset {
    match durability {
        Durability::Fsync => log.durable(),
        Durability::Async => log.written(),
    }
}
