//! Decides when a leader resigns: its own disk is stalled, or the ISR is below its minimum and live replicas do not
//! fetch from it. Another leader may do better. The controller decides whether there is one, and keeps a leader that
//! cannot be replaced. Does no I/O.

use super::leader::{LeaderState, Moment, Progress};
use cairn_base::{clock::Monotonic, ids::Offset};

/// A leader resigns after this many lag times with a stalled disk or without a fetch.
const LAG_TIMES: u32 = 2;

/// Tracks how long a leader has been unable to make progress.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stall {
    /// The leader's replicated offset at the last check, and since when it has been stuck below the log end.
    own: Offset,
    stands_since: Option<Monotonic>,
    /// Since when the ISR has been below its minimum while no eligible replica fetches.
    alone_since: Option<Monotonic>,
    /// The leader should resign and has not yet told the controller.
    is_due: bool,
}

impl LeaderState {
    /// Checks whether the leader should resign.
    pub(crate) fn observe_stall(&mut self, log_end: Offset, moment: Moment<'_>) {
        let own = self.own();
        let stands = own < log_end && own == self.stall.own;
        let is_alone = self.lacks_minimum() && self.is_ignored(moment);
        let limit = moment.lag_time * LAG_TIMES;
        let stall = &mut self.stall;
        stall.own = own;
        let mut is_over = false;
        // A replica that counts as not fetching has already been silent for one lag time (decision 022).
        let alone_limit = limit - moment.lag_time;
        for (since, holds, limit) in
            [(&mut stall.stands_since, stands, limit), (&mut stall.alone_since, is_alone, alone_limit)]
        {
            *since = if holds { since.or(Some(moment.now)) } else { None };
            is_over |= since.is_some_and(|since| moment.now.since(since) >= limit);
        }
        if is_over {
            // Restart the timers, so that it resigns again if it remains the leader.
            (stall.stands_since, stall.alone_since, stall.is_due) = (None, None, true);
        }
    }

    /// Whether there are live replicas outside the ISR, and none of them has fetched recently.
    fn is_ignored(&self, moment: Moment<'_>) -> bool {
        let could = |one: &&Progress| {
            !self.terms.isr.contains(one.broker)
                && !self.terms.unfit.contains(one.broker)
                && (moment.joinable)(one.broker).is_some()
        };
        let mut others = self.followers.iter().filter(could).peekable();
        others.peek().is_some() && others.all(|one| !one.was_heard(moment.now, moment.lag_time))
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
    use crate::protocol::leader::{Ends, FollowerFacts, Terms};
    use cairn_base::ids::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch};
    use cairn_metadata::Durability;
    use std::time::Duration;

    fn at(seconds: u64) -> Moment<'static> {
        let now = Monotonic(Duration::from_secs(seconds));
        let live = &|_: BrokerId| Some(BrokerEpoch(1));
        Moment { now, lag_time: Duration::from_secs(10), live, joinable: live }
    }

    fn leader(isr: u32) -> LeaderState {
        let terms = Terms {
            leader_epoch: LeaderEpoch(1),
            partition_epoch: PartitionEpoch(1),
            replicas: (1..=3).map(BrokerId).collect(),
            isr: (1..=isr).map(BrokerId).collect(),
            unfit: [].into_iter().collect(),
            min_isr: 2,
            durability: Durability::Fsync,
        };
        let ends = Ends { log: Offset(5), own: Offset(5) };
        LeaderState::become_leader(BrokerId(1), terms, ends, Offset(5), at(0).now)
    }

    /// Checks once per second for a minute, and returns the second at which the leader resigns.
    fn gives_up(state: &mut LeaderState, mut each: impl FnMut(&mut LeaderState, u64) -> i64) -> Option<u64> {
        (0..60).find(|second| {
            let log_end = each(state, *second);
            state.observe_stall(Offset(log_end), at(*second));
            state.take_resignation()
        })
    }

    #[test]
    fn leader_with_stalled_disk_resigns() {
        // The stall is first detected at the second check.
        assert_eq!(gives_up(&mut leader(3), |_, _| 6), Some(21));
        assert_eq!(gives_up(&mut leader(3), |_, _| 5), None, "there is nothing to sync");
        let slow = |state: &mut LeaderState, second: u64| {
            let own = 5 + i64::try_from(second / 15).expect("small");
            state.on_own_offset(Ends { log: Offset(100), own: Offset(own) });
            100
        };
        assert_eq!(gives_up(&mut leader(3), slow), None, "a slow disk is not stalled");
    }

    #[test]
    fn leader_below_min_isr_resigns_when_no_replica_fetches() {
        assert_eq!(gives_up(&mut leader(1), |_, _| 5), Some(21), "two lag times after the last fetch");
        assert_eq!(gives_up(&mut leader(2), |_, _| 5), None, "the minimum is in sync");
        let fetches = |state: &mut LeaderState, second: u64| {
            let (broker, broker_epoch) = (BrokerId(2), BrokerEpoch(1));
            let facts = FollowerFacts {
                broker,
                broker_epoch,
                counted: Offset(1),
                log_start: Offset(0),
                compacted_to: Offset(0),
            };
            state.on_follower(facts, Offset(5), at(second));
            5
        };
        assert_eq!(gives_up(&mut leader(1), fetches), None, "a follower is catching up");
    }
}
