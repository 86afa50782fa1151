//! Decides who belongs in the ISR, and interprets responses to proposed changes. Does no I/O. One change is pending at
//! a time. Once it may have reached the controller, the leader drops it only on proof: a newer partition record.
//! Guessing could let the high watermark pass a member that the controller considers complete. A response is no proof
//! either, because the same change can complete a reassignment and so raise the minimum ISR.

use super::leader::{IsrContext, LeaderState, Progress};
use crate::setup::is_planted;
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch},
};
use cairn_metadata::ProposeError;
use cairn_metadata::{BrokerSet, Committed, Outcome, Rejection};
use std::time::Duration;

/// A proposal that could not be sent, or whose outcome is unknown, is resent after this long.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// The high watermark waits for a joining replica that was caught up within the lag time divided by this number. With
/// the full lag time, producers would wait for seconds whenever a broker returns under load.
const JOINING_LAG_DIVISOR: u32 = 20;
/// A follower that cannot append may lag for the lag time divided by this number, which by default allows for one retry.
const PAUSED_LAG_DIVISOR: u32 = 10;
/// A leader that no in-sync follower reaches may be the faulty broker. It gives the controller this long to move the
/// leadership before it continues alone.
const HANDOVER_GRACE: Duration = Duration::from_secs(2);

/// A proposed ISR whose outcome is not yet known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PendingChange {
    /// Each member, with the broker epoch under which it caught up.
    pub(crate) isr: Vec<(BrokerId, BrokerEpoch)>,
    state: ProposalState,
    /// An earlier attempt may have reached the controller.
    may_have_arrived: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProposalState {
    /// To be sent or resent, no earlier than this time.
    Due(Monotonic),
    /// The proposer has the change, and will deliver a result. A repeat would only lengthen the quorum's queue.
    InFlight,
    /// The controller's partition record has changed. The next image has the new one.
    AwaitsImage,
}

/// The meaning of a response to a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    /// The partition record is newer than this leader's, because of the proposal or of another change.
    RecordChanged,
    /// The proposal never left this broker.
    NotAttempted,
    /// The outcome is unknown, to this broker or to the one that responded.
    Unknown,
}

impl Reply {
    pub(crate) fn of(result: &Result<Committed, ProposeError>) -> Self {
        match result {
            Ok(Committed { outcome: Outcome::Partition { .. }, .. }) => Self::RecordChanged,
            Ok(_) => Self::Unknown,
            Err(ProposeError::Rejected(Rejection::NotController { .. })) => Self::Unknown,
            Err(ProposeError::Rejected(_)) => Self::RecordChanged,
            Err(
                ProposeError::Busy { .. }
                | ProposeError::TooLarge { .. }
                | ProposeError::NoSpace(_)
                | ProposeError::Closed
                | ProposeError::Failed(_),
            ) => Self::NotAttempted,
            Err(_) => Self::Unknown,
        }
    }
}

impl PendingChange {
    pub(crate) fn contains(&self, broker: BrokerId) -> bool {
        self.isr.iter().any(|(member, _)| *member == broker)
    }
}

impl LeaderState {
    /// Updates lag and stall tracking for the current time, and considers an ISR change. The caller then advances the
    /// high watermark.
    pub(crate) fn observe(&mut self, log_end: Offset, context: IsrContext<'_>) {
        for progress in &mut self.followers {
            progress.observe(log_end, context.now);
        }
        self.observe_stall(log_end, context);
        self.consider_change(log_end, context, None);
    }

    /// Whether the passage of time alone may change this state: a member lags, a replica is joining, a proposal is
    /// pending, or the leader is stalled.
    pub(crate) fn needs_tick(&self, log_end: Offset) -> bool {
        if self.followers.is_empty() {
            // There is no follower to wait for or to hand leadership to.
            return false;
        }
        let is_lagging = |follower: &Progress| !follower.was_at_end() || follower.replicated() < log_end;
        let is_stalled = self.own() < log_end || self.is_below_min_isr();
        is_stalled
            || self.pending.is_some()
            || self.followers.iter().any(|follower| {
                follower.is_joining || (self.metadata.isr.contains(follower.broker) && is_lagging(follower))
            })
    }

    /// Prepares an ISR change if a follower has caught up or has lagged for too long, and no change is pending.
    /// `reporter` is the follower that has just reported. The other followers' reports may be stale, so they join only
    /// if they have the whole log.
    pub(crate) fn consider_change(
        &mut self,
        log_end: Offset,
        context: IsrContext<'_>,
        reporter: Option<BrokerId>,
    ) {
        let Self { metadata, followers, high_watermark, epoch_start, deleted_to, .. } = self;
        let mut joined = Vec::new();
        for follower in followers.iter_mut() {
            let registered = follower.report.filter(|report| {
                !metadata.isr.contains(follower.broker)
                    && !metadata.unfit.contains(follower.broker)
                    && !metadata.standby.contains(follower.broker)
                    && (context.joinable)(follower.broker) == Some(report.broker_epoch)
            });
            let is_complete = |replicated: Offset| {
                let is_current = reporter == Some(follower.broker) || replicated >= log_end;
                let has_advanced = follower.removed_at < Some(replicated);
                is_current && has_advanced && replicated >= *high_watermark && replicated >= *epoch_start
            };
            // A replica that still has permanently deleted records could bring them back.
            joined.extend(
                registered.filter(|report| is_complete(report.replicated) && report.log_start >= *deleted_to),
            );
            follower.is_joining = registered.is_some()
                && follower.is_caught_up(context.now, context.lag_time / JOINING_LAG_DIVISOR);
        }
        if self.pending.is_some() {
            return;
        }
        let lagging = |follower: &&Progress| {
            self.metadata.isr.contains(follower.broker)
                && follower.replicated() < log_end
                && (!follower.is_caught_up(context.now, self.allowed_lag(follower, context))
                    || self.is_cut_off(follower.broker, context))
        };
        let left: BrokerSet = self.followers.iter().filter(lagging).map(|follower| follower.broker).collect();
        if joined.is_empty() && left.is_empty() {
            return;
        }
        // A member that is no longer live is removed by the image that records this.
        let remaining = self.metadata.isr.iter().filter(|broker| !left.contains(*broker));
        let mut isr: Vec<(BrokerId, BrokerEpoch)> =
            remaining.filter_map(|broker| Some((broker, (context.live)(broker)?))).collect();
        if isr.len() + left.len() < self.metadata.isr.len()
            || !isr.iter().any(|(member, _)| *member == self.broker)
        {
            return;
        }
        for follower in self.followers.iter_mut().filter(|follower| left.contains(follower.broker)) {
            follower.removed_at = follower.report.map(|report| report.replicated);
        }
        isr.extend(joined.iter().map(|report| (report.broker, report.broker_epoch)));
        self.pending =
            Some(PendingChange { isr, state: ProposalState::Due(context.now), may_have_arrived: false });
    }

    /// Records whether a follower has reported that it cannot append.
    pub(crate) fn set_paused(&mut self, broker: BrokerId, is_paused: bool) {
        if let Some(follower) = self.followers.iter_mut().find(|follower| follower.broker == broker) {
            follower.is_paused = is_paused;
        }
    }

    /// The replicas that commits can rely on: the ISR, and the standby replicas, which replace a member that leaves it.
    fn candidates(&self) -> impl Iterator<Item = BrokerId> {
        self.metadata.isr.iter().chain(self.metadata.standby.iter())
    }

    /// How long a member may lag. A paused one gets less time if commits can continue without the paused members.
    fn allowed_lag(&self, follower: &Progress, context: IsrContext<'_>) -> Duration {
        let is_paused = |broker| self.followers.iter().any(|other| other.broker == broker && other.is_paused);
        let working = || self.candidates().filter(|broker| !is_paused(*broker)).count();
        if follower.is_paused && self.metadata.meets_min_isr(working()) {
            context.lag_time / PAUSED_LAG_DIVISOR
        } else {
            context.lag_time
        }
    }

    /// Whether the follower's link is down and commits can continue without it. If they cannot, the follower stays in the
    /// ISR, where the controller can make it the leader.
    fn is_cut_off(&self, follower: BrokerId, context: IsrContext<'_>) -> bool {
        let Some(down_for) = (context.down_for)(follower) else { return false };
        let connected = self.candidates().filter(|member| (context.down_for)(*member).is_none()).count();
        self.metadata.meets_min_isr(connected)
            && (connected > 1 || down_for >= HANDOVER_GRACE)
            && !is_planted!(self, DownLinkAwaited)
    }

    /// Whether a change is waiting to be sent and is not in flight.
    pub(crate) fn is_change_due(&self) -> bool {
        self.pending.as_ref().is_some_and(|pending| matches!(pending.state, ProposalState::Due(_)))
    }

    /// Returns the change that is due now, and marks it as in flight.
    pub(crate) fn take_change(&mut self, now: Monotonic) -> Option<&PendingChange> {
        let pending = self.pending.as_mut()?;
        if !matches!(pending.state, ProposalState::Due(at) if at <= now) {
            return None;
        }
        pending.state = ProposalState::InFlight;
        Some(pending)
    }

    /// Handles a response to the pending change, and ignores a response to any other as stale. `isr` and the epochs
    /// are those of the request.
    pub(crate) fn on_reply(
        &mut self,
        isr: &[(BrokerId, BrokerEpoch)],
        leader_epoch: LeaderEpoch,
        partition_epoch: PartitionEpoch,
        reply: Reply,
        now: Monotonic,
    ) {
        let current = (self.metadata.leader_epoch, self.metadata.partition_epoch);
        let is_current = (leader_epoch, partition_epoch) == current;
        let Some(pending) = self.pending.as_mut().filter(|pending| pending.isr == isr && is_current) else {
            return;
        };
        match reply {
            Reply::RecordChanged => pending.state = ProposalState::AwaitsImage,
            Reply::NotAttempted if !pending.may_have_arrived => self.pending = None,
            Reply::NotAttempted => pending.state = ProposalState::Due(Monotonic(now.0 + RETRY_AFTER)),
            Reply::Unknown if is_planted!(self, ChangeForgotten) => self.pending = None,
            Reply::Unknown => {
                pending.may_have_arrived = true;
                pending.state = ProposalState::Due(Monotonic(now.0 + RETRY_AFTER));
            }
        }
    }
}

#[cfg(test)]
mod tests;
