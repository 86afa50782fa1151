//! How far one follower is, as its leader knows it, and since when it lags.

use crate::{
    clock::Monotonic,
    ids::{BrokerEpoch, BrokerId, Offset},
};
use std::time::Duration;

/// What a follower says of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::replication) struct FollowerFacts {
    pub(in crate::replication) broker: BrokerId,
    /// The registration under which it speaks.
    pub(in crate::replication) broker_epoch: BrokerEpoch,
    /// What counts of it.
    pub(in crate::replication) counted: Offset,
    /// Its durable log start.
    pub(in crate::replication) log_start: Offset,
    /// How far its log is durably compacted.
    pub(in crate::replication) compacted_to: Offset,
}

/// One follower of a leader, in one leader epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::replication) struct Progress {
    pub(in crate::replication) broker: BrokerId,
    /// What it said last; `None` until it has fetched in this leader epoch.
    pub(in crate::replication) facts: Option<FollowerFacts>,
    /// Whether all but its offset speaks for its joining the ISR: the high watermark waits for it then, so that it can.
    pub(in crate::replication) is_joining: bool,
    heard_at: Monotonic,
    lag: Lag,
}

/// Since when a follower is behind. A mark is an end that the log once had: who reaches it had caught up with that moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lag {
    mark: Offset,
    marked_at: Monotonic,
    caught_up_at: Option<Monotonic>,
    /// At the last look it had everything: since when it lags is counted from the next look.
    had_all: bool,
}

impl Progress {
    /// A member of the ISR starts as caught up, everybody else as unknown.
    pub(super) fn new(broker: BrokerId, in_sync: bool, log_end: Offset, now: Monotonic) -> Self {
        let caught_up_at = in_sync.then_some(now);
        let lag = Lag { mark: log_end, marked_at: now, caught_up_at, had_all: false };
        Self { broker, facts: None, is_joining: false, heard_at: now, lag }
    }

    /// It has said how far it is.
    pub(super) fn hear(&mut self, facts: FollowerFacts, now: Monotonic) {
        (self.facts, self.heard_at) = (Some(facts), now);
    }

    /// Whether it has said anything lately.
    pub(in crate::replication) fn was_heard(&self, now: Monotonic, lag_time: Duration) -> bool {
        now.since(self.heard_at) <= lag_time
    }

    /// off(r); nothing counts before it has fetched in this leader epoch.
    pub(in crate::replication) fn counted(&self) -> Offset {
        self.facts.map_or(Offset::ZERO, |facts| facts.counted)
    }

    /// Looks at it again: a follower that has not moved may have begun to lag, or caught up.
    pub(in crate::replication) fn observe(&mut self, log_end: Offset, now: Monotonic) {
        let (counted, lag) = (self.counted(), &mut self.lag);
        let has_all = self.facts.is_some() && counted >= log_end;
        if has_all || lag.had_all {
            lag.caught_up_at = Some(now);
        } else if self.facts.is_some() && counted >= lag.mark {
            lag.caught_up_at = lag.caught_up_at.max(Some(lag.marked_at));
        } else {
            return;
        }
        (lag.mark, lag.marked_at, lag.had_all) = (log_end, now, has_all);
    }

    /// Whether it had everything at the last look.
    pub(in crate::replication) fn had_all(&self) -> bool {
        self.lag.had_all
    }

    /// Whether it had everything that there was at some moment within the last `lag_time`.
    pub(in crate::replication) fn is_caught_up(&self, now: Monotonic, lag_time: Duration) -> bool {
        self.lag.had_all || self.lag.caught_up_at.is_some_and(|at| now.since(at) <= lag_time)
    }
}
