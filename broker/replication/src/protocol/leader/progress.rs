//! The leader's view of one follower's progress and lag.

use cairn_base::{
    clock::Monotonic,
    ids::{BrokerEpoch, BrokerId, Offset},
};
use std::time::Duration;

/// A follower's reported state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FollowerFacts {
    pub(crate) broker: BrokerId,
    /// The broker epoch of the reporting process.
    pub(crate) broker_epoch: BrokerEpoch,
    /// The follower's replicated offset.
    pub(crate) counted: Offset,
    /// The follower's durable log start.
    pub(crate) log_start: Offset,
    /// How far its log is durably compacted.
    pub(crate) compacted_to: Offset,
}

/// One follower of a leader, in one leader epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    pub(crate) broker: BrokerId,
    /// The last report. `None` until the follower has reported in this leader epoch.
    pub(crate) facts: Option<FollowerFacts>,
    /// Whether the follower meets every condition for joining the ISR except its offset. The high watermark then waits
    /// for it, so that it can catch up.
    pub(crate) is_joining: bool,
    heard_at: Monotonic,
    lag: Lag,
}

/// Tracks when a follower was last caught up. `mark` was the log end at `marked_at`, so a follower that reaches it was
/// caught up as of that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lag {
    mark: Offset,
    marked_at: Monotonic,
    caught_up_at: Option<Monotonic>,
    /// The follower had the whole log at the last check, so its lag is measured from the next check.
    had_all: bool,
}

impl Progress {
    /// An ISR member starts as caught up, and any other replica as unknown.
    pub(super) fn new(broker: BrokerId, in_sync: bool, log_end: Offset, now: Monotonic) -> Self {
        let caught_up_at = in_sync.then_some(now);
        let lag = Lag { mark: log_end, marked_at: now, caught_up_at, had_all: false };
        Self { broker, facts: None, is_joining: false, heard_at: now, lag }
    }

    /// Records a report from the follower.
    pub(super) fn hear(&mut self, facts: FollowerFacts, now: Monotonic) {
        (self.facts, self.heard_at) = (Some(facts), now);
    }

    /// Whether the follower has reported within `lag_time`.
    pub(crate) fn was_heard(&self, now: Monotonic, lag_time: Duration) -> bool {
        now.since(self.heard_at) <= lag_time
    }

    /// The follower's replicated offset, or 0 until it has reported in this leader epoch.
    pub(crate) fn counted(&self) -> Offset {
        self.facts.map_or(Offset::ZERO, |facts| facts.counted)
    }

    /// Updates the lag. Even a follower that has not moved may have started to lag, or caught up.
    pub(crate) fn observe(&mut self, log_end: Offset, now: Monotonic) {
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

    /// Whether the follower had the whole log at the last check.
    pub(crate) fn had_all(&self) -> bool {
        self.lag.had_all
    }

    /// Whether the follower has caught up with a log end from within the last `lag_time`.
    pub(crate) fn is_caught_up(&self, now: Monotonic, lag_time: Duration) -> bool {
        self.lag.had_all || self.lag.caught_up_at.is_some_and(|at| now.since(at) <= lag_time)
    }
}
