//! When a leader gives up, pure: its own disk stands still, or too few are in sync and replicas that live do not fetch from it.
//! Another one may do better. The controller decides whether there is another one; it keeps a leader that nobody can replace.

use super::leader::{LeaderState, Moment, Progress};
use crate::{clock::Monotonic, ids::Offset};

/// A leader gives up after so many lag times in which its disk stood still, or nobody fetched.
const LAG_TIMES: u32 = 2;

/// Since when a leader cannot do its work.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stall {
    /// Its own counted offset at the last look, and since when it is that although the log goes on.
    own: Offset,
    stands_since: Option<Monotonic>,
    /// Since when too few are in sync, and nobody else fetches who could.
    alone_since: Option<Monotonic>,
    /// It is to give up, and the controller has not been told.
    is_due: bool,
}

impl LeaderState {
    /// Looks whether it should give up.
    pub(super) fn observe_stall(&mut self, log_end: Offset, moment: Moment<'_>) {
        let own = self.own();
        let stands = own < log_end && own == self.stall.own;
        let is_alone = self.lacks_minimum() && self.is_ignored(moment);
        let limit = moment.lag_time * LAG_TIMES;
        let stall = &mut self.stall;
        stall.own = own;
        let mut is_over = false;
        // Who counts as not fetching has been silent for one of them already (decision 022).
        let alone_limit = limit - moment.lag_time;
        for (since, holds, limit) in
            [(&mut stall.stands_since, stands, limit), (&mut stall.alone_since, is_alone, alone_limit)]
        {
            *since = if holds { since.or(Some(moment.now)) } else { None };
            is_over |= since.is_some_and(|since| moment.now.since(since) >= limit);
        }
        if is_over {
            // And again after as long, if it still leads.
            (stall.stands_since, stall.alone_since, stall.is_due) = (None, None, true);
        }
    }

    /// Whether replicas live that are not in sync, and none of them has fetched lately.
    fn is_ignored(&self, moment: Moment<'_>) -> bool {
        let could = |one: &&Progress| {
            !self.terms.isr.contains(one.broker)
                && !self.terms.unfit.contains(one.broker)
                && (moment.joinable)(one.broker).is_some()
        };
        let mut others = self.followers.iter().filter(could).peekable();
        others.peek().is_some() && others.all(|one| !one.was_heard(moment.now, moment.lag_time))
    }

    /// Whether the controller is to be told that it gives up.
    pub(super) fn is_resignation_due(&self) -> bool {
        self.stall.is_due
    }

    /// The same; it counts as told.
    pub(super) fn take_resignation(&mut self) -> bool {
        std::mem::take(&mut self.stall.is_due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ids::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch},
        metadata::Durability,
        replication::leader::{Ends, FollowerFacts, Terms},
    };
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

    /// The second at which it gives up, within a minute of looks.
    fn gives_up(state: &mut LeaderState, mut each: impl FnMut(&mut LeaderState, u64) -> i64) -> Option<u64> {
        (0..60).find(|second| {
            let log_end = each(state, *second);
            state.observe_stall(Offset(log_end), at(*second));
            state.take_resignation()
        })
    }

    #[test]
    fn a_leader_whose_disk_stands_still_gives_up() {
        // From the second look on it is known to stand.
        assert_eq!(gives_up(&mut leader(3), |_, _| 6), Some(21));
        assert_eq!(gives_up(&mut leader(3), |_, _| 5), None, "there is nothing to sync");
        let slow = |state: &mut LeaderState, second: u64| {
            let own = 5 + i64::try_from(second / 15).expect("small");
            state.on_own_offset(Ends { log: Offset(100), own: Offset(own) });
            100
        };
        assert_eq!(gives_up(&mut leader(3), slow), None, "slow is not still");
    }

    #[test]
    fn a_leader_from_which_nobody_fetches_gives_up_below_the_minimum() {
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
        assert_eq!(gives_up(&mut leader(1), fetches), None, "one is on its way");
    }
}
