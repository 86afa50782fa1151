//! Decides when a leader resigns: its own disk is stalled, or the ISR is below its minimum and live replicas do not
//! fetch from it. Another leader may do better. The controller decides whether there is one, and keeps a leader that
//! cannot be replaced. Does no I/O.
//!
//! Demotion replaces a leader with a hung disk much sooner. This rule covers the cases that demotion cannot: a feature level
//! below 6, `slow-broker-timeout-ms=0`, and a successor that is only in the ELR or is itself a last resort.

use super::leader::{IsrContext, LeaderState, Progress};
use cairn_base::{clock::Monotonic, ids::Offset};

/// A leader resigns after this many lag times with a stalled disk or without a fetch.
const LAG_TIMES: u32 = 2;

/// Tracks how long a leader has been unable to make progress.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stall {
    /// The leader's replicated offset at the last check, and since when it has been stuck below the log end.
    own: Offset,
    stalled_since: Option<Monotonic>,
    /// Since when the ISR has been below its minimum while no eligible replica fetches.
    isolated_since: Option<Monotonic>,
    /// The leader should resign and has not yet notified the controller.
    is_due: bool,
}

impl LeaderState {
    /// Checks whether the leader should resign.
    pub(crate) fn observe_stall(&mut self, log_end: Offset, context: IsrContext<'_>) {
        let own = self.own();
        let is_stalled = own < log_end && own == self.stall.own;
        let is_isolated = self.is_below_min_isr() && self.has_no_fetchers(context);
        let limit = context.lag_time * LAG_TIMES;
        let stall = &mut self.stall;
        stall.own = own;
        let mut is_expired = false;
        // A replica that counts as not fetching has already been silent for one lag time.
        let isolated_limit = limit - context.lag_time;
        for (since, holds, limit) in [
            (&mut stall.stalled_since, is_stalled, limit),
            (&mut stall.isolated_since, is_isolated, isolated_limit),
        ] {
            *since = if holds { since.or(Some(context.now)) } else { None };
            is_expired |= since.is_some_and(|since| context.now.since(since) >= limit);
        }
        if is_expired {
            // Restart the timers, so that it resigns again if it remains the leader.
            stall.stalled_since = None;
            stall.isolated_since = None;
            stall.is_due = true;
        }
    }

    /// Whether there are live replicas outside the ISR, and none of them has fetched recently.
    fn has_no_fetchers(&self, context: IsrContext<'_>) -> bool {
        let is_eligible = |follower: &&Progress| {
            !self.metadata.isr.contains(follower.broker)
                && !self.metadata.unfit.contains(follower.broker)
                && (context.joinable)(follower.broker).is_some()
        };
        let mut others = self.followers.iter().filter(is_eligible).peekable();
        others.peek().is_some()
            && others.all(|follower| !follower.reported_recently(context.now, context.lag_time))
    }

    /// Whether a resignation is waiting to be sent to the controller.
    pub(crate) fn is_resignation_due(&self) -> bool {
        self.stall.is_due
    }

    /// Returns whether a resignation is due, and marks it as sent.
    pub(crate) fn take_resignation(&mut self) -> bool {
        std::mem::take(&mut self.stall.is_due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::leader::{FollowerReport, LeaderOffsets, PartitionMetadata};
    use cairn_base::ids::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch};
    use cairn_metadata::Durability;
    use std::time::Duration;

    fn at(seconds: u64) -> IsrContext<'static> {
        let now = Monotonic(Duration::from_secs(seconds));
        let live = &|_: BrokerId| Some(BrokerEpoch(1));
        IsrContext { now, lag_time: Duration::from_secs(10), live, joinable: live, down_for: &|_| None }
    }

    fn leader(isr: u32) -> LeaderState {
        let metadata = PartitionMetadata {
            leader_epoch: LeaderEpoch(1),
            partition_epoch: PartitionEpoch(1),
            replicas: (1..=3).map(BrokerId).collect(),
            isr: (1..=isr).map(BrokerId).collect(),
            unfit: [].into_iter().collect(),
            standby: [].into_iter().collect(),
            min_isr: 2,
            durability: Durability::Fsync,
        };
        let ends = LeaderOffsets { log: Offset(5), own: Offset(5) };
        LeaderState::become_leader(BrokerId(1), metadata, ends, Offset(5), at(0).now)
    }

    /// Checks once per second for a minute, and returns the second at which the leader resigns.
    fn resigns_at(
        state: &mut LeaderState,
        mut step: impl FnMut(&mut LeaderState, u64) -> i64,
    ) -> Option<u64> {
        (0..60).find(|second| {
            let log_end = step(state, *second);
            state.observe_stall(Offset(log_end), at(*second));
            state.take_resignation()
        })
    }

    #[test]
    fn leader_with_stalled_disk_resigns() {
        // The stall is first detected at the second check.
        assert_eq!(resigns_at(&mut leader(3), |_, _| 6), Some(21));
        assert_eq!(resigns_at(&mut leader(3), |_, _| 5), None, "there is nothing to sync");
        let slow = |state: &mut LeaderState, second: u64| {
            let own = 5 + i64::try_from(second / 15).expect("small");
            state.on_own_offset(LeaderOffsets { log: Offset(100), own: Offset(own) });
            100
        };
        assert_eq!(resigns_at(&mut leader(3), slow), None, "a slow disk is not stalled");
    }

    #[test]
    fn leader_below_min_isr_resigns_when_no_replica_fetches() {
        assert_eq!(resigns_at(&mut leader(1), |_, _| 5), Some(21), "two lag times after the last fetch");
        assert_eq!(resigns_at(&mut leader(2), |_, _| 5), None, "the minimum is in sync");
        let fetches = |state: &mut LeaderState, second: u64| {
            let broker = BrokerId(2);
            let broker_epoch = BrokerEpoch(1);
            let report = FollowerReport {
                broker,
                broker_epoch,
                replicated: Offset(1),
                log_end: Offset(1),
                log_start: Offset(0),
                compacted_to: Offset(0),
            };
            state.on_follower(report, Offset(5), at(second));
            5
        };
        assert_eq!(resigns_at(&mut leader(1), fetches), None, "a follower is catching up");
    }
}
