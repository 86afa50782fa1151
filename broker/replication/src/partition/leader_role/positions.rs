//! Handles the positions that followers report: starts their streams, and records their progress.

use crate::{
    partition::{Effects, Partition, QueueEntry, Role, SenderQueue, State},
    protocol::{
        leader::FollowerReport,
        messages::{Position, PositionRejection, Push},
    },
    setup::is_planted,
    stream::attention::Reason,
};
use cairn_base::{
    clock::Monotonic,
    ids::{LeaderEpoch, Offset},
};
use cairn_storage::Log;
use std::sync::Arc;

impl Partition {
    /// Handles a follower's position.
    pub(crate) fn on_position(
        self: &Arc<Self>,
        sender: &Arc<SenderQueue>,
        position: &Position,
        now: Monotonic,
        effects: &mut Effects,
    ) {
        let Some(log) = &self.log else { return };
        let mut state = self.state.lock();
        let Role::Leader(leading) = &mut state.role else {
            // Under the lock, so that the thread that makes this broker the leader finds the position afterwards.
            return sender.defer_position(position);
        };
        let sent = position.stream_id.leader_epoch;
        let current = leading.state.epoch();
        if sent < current {
            drop(state);
            let rejection = Push::Rejected {
                stream_id: position.stream_id,
                reason: PositionRejection::FencedLeaderEpoch { current },
            };
            return reply(sender, effects, rejection);
        }
        // A new replica may learn of its assignment before the leader does.
        if sent > current || !leading.state.metadata.replicas.contains(sender.follower) {
            return sender.defer_position(position);
        }
        match leading.streams.is_current(sender, position) {
            Some(false) => {}
            Some(true) => {
                self.record_position(&mut state, sender, position, now, effects);
            }
            None => {
                drop(state);
                self.begin_stream(log, sender, position, now, effects);
            }
        }
    }

    /// Starts a follower's new stream, provided that its log is a prefix of this one. Nothing else in the position is
    /// used until that is known (I16).
    fn begin_stream(
        self: &Arc<Self>,
        log: &Log,
        sender: &Arc<SenderQueue>,
        position: &Position,
        now: Monotonic,
        effects: &mut Effects,
    ) {
        if log.is_blocked() {
            // This thread must not block on the log.
            if sender.defer_blocked(self, position) {
                effects.senders.push(Arc::clone(sender));
            }
            return;
        }
        let checked = self.check_start(log, position);
        let mut state = self.state.lock();
        let Role::Leader(leading) = &mut state.role else { return sender.defer_position(position) };
        let same_epoch = leading.state.epoch() == position.stream_id.leader_epoch;
        if !same_epoch || leading.streams.is_current(sender, position).is_some() {
            return;
        }
        let produced_bytes = self.traffic.read().produced_bytes;
        if is_planted!(self.shared, StateBeforeDivergence) {
            leading.streams.begin(sender, position, produced_bytes);
            self.record_position(&mut state, sender, position, now, effects);
        }
        if let Err(response) = checked {
            drop(state);
            return reply(sender, effects, response);
        }
        let Role::Leader(leading) = &mut state.role else { return };
        leading.streams.begin(sender, position, produced_bytes);
        // While the follower is paused, its stream is in no queue and nothing queues it.
        let is_sent = !position.is_paused;
        let priority = leading.priority(sender.follower);
        let entry =
            || QueueEntry { partition: Arc::clone(self), number: position.stream_id.number, bytes: 0 };
        if is_sent && sender.push(entry(), priority) {
            effects.senders.push(Arc::clone(sender));
        }
        self.record_position(&mut state, sender, position, now, effects);
    }

    /// Checks that the leader can send from a position: both its offset and its last epoch must match this log.
    #[expect(clippy::result_large_err, reason = "the error is the message to send, once per stream start")]
    fn check_start(&self, log: &Log, position: &Position) -> Result<(), Push> {
        let Position { stream_id, next_offset, last_epoch, .. } = *position;
        let reject = || Err(Push::Rejected { stream_id, reason: self.out_of_range(log) });
        if next_offset < log.start() {
            return reject();
        }
        let Some(last_epoch) = last_epoch else {
            // The follower has no records.
            let epoch = LeaderEpoch(-1);
            let end = log.end();
            return if next_offset <= end { Ok(()) } else { Err(Push::Diverging { stream_id, epoch, end }) };
        };
        match log.end_offset_for(last_epoch) {
            // For an epoch that ends at the log start, only its number is known. The follower may have different
            // records below that offset.
            Some((_, end)) if end <= log.start() && end > Offset::ZERO => reject(),
            Some((epoch, end)) if epoch == last_epoch && end >= next_offset => Ok(()),
            Some((epoch, end)) => Err(Push::Diverging { stream_id, epoch, end }),
            None => {
                let epoch = log.latest_epoch().unwrap_or(LeaderEpoch(-1));
                Err(Push::Diverging { stream_id, epoch, end: log.end() })
            }
        }
    }

    fn record_position(
        self: &Arc<Self>,
        state: &mut State,
        sender: &Arc<SenderQueue>,
        position: &Position,
        now: Monotonic,
        effects: &mut Effects,
    ) {
        let Role::Leader(leading) = &mut state.role else { return };
        let log_end = self.log.as_ref().map_or(Offset::ZERO, Log::end);
        leading.proofs.on_echo(&leading.state, sender.follower, position.probe);
        leading.state.set_paused(sender.follower, position.is_paused);
        let report = FollowerReport {
            broker: sender.follower,
            broker_epoch: sender.epoch,
            replicated: position.replicated.min(position.next_offset).min(log_end),
            log_end: position.next_offset,
            log_start: position.log_start,
            compacted_to: position.compacted_to.min(position.next_offset),
        };
        let advanced =
            self.shared.with_context(now, |context| leading.state.on_follower(report, log_end, context));
        if advanced.is_some() {
            self.shared.attention.push(self, Reason::HighWatermark);
        }
        self.after_change(state, effects);
    }
}

fn reply(sender: &Arc<SenderQueue>, effects: &mut Effects, push: Push) {
    if sender.push_reply(push) {
        effects.senders.push(Arc::clone(sender));
    }
}
