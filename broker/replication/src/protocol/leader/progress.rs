//! The leader's view of one follower's progress and lag.

use crate::FollowerLag;
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerEpoch, BrokerId, Offset},
};
use cairn_storage::DelayProbe;
use std::time::Duration;

/// A follower's reported state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FollowerReport {
    pub(crate) broker: BrokerId,
    /// The broker epoch of the reporting process.
    pub(crate) broker_epoch: BrokerEpoch,
    /// The follower's replicated offset.
    pub(crate) replicated: Offset,
    /// The end of the follower's log, including records that are corrupt or not synced yet.
    pub(crate) log_end: Offset,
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
    pub(crate) report: Option<FollowerReport>,
    /// Whether the follower meets every condition for joining the ISR except its offset. The high watermark then waits
    /// for it, so that it can catch up.
    pub(crate) is_joining: bool,
    /// Whether the follower last reported that it cannot append, for example on a full disk.
    pub(crate) is_paused: bool,
    /// The follower's replicated offset when this leader last proposed to remove it from the ISR. It must pass that
    /// offset to rejoin. Otherwise followers with full disks would leave and rejoin at every tick.
    pub(crate) removed_at: Option<Offset>,
    /// Times appends until the follower reports them as replicated.
    pub(crate) delay: DelayProbe<Offset>,
    reported_at: Monotonic,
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
    was_at_end: bool,
}

impl Progress {
    /// An ISR member starts as caught up, and any other replica as unknown.
    pub(super) fn new(broker: BrokerId, in_sync: bool, log_end: Offset, now: Monotonic) -> Self {
        let caught_up_at = in_sync.then_some(now);
        let lag = Lag { mark: log_end, marked_at: now, caught_up_at, was_at_end: false };
        Self {
            broker,
            report: None,
            is_joining: false,
            is_paused: false,
            removed_at: None,
            delay: DelayProbe::default(),
            reported_at: now,
            lag,
        }
    }

    /// Records a report from the follower.
    pub(super) fn record_report(&mut self, report: FollowerReport, now: Monotonic) {
        self.report = Some(report);
        self.reported_at = now;
        self.delay.advance(report.replicated, now);
    }

    /// Whether the follower has reported within `lag_time`.
    pub(crate) fn reported_recently(&self, now: Monotonic, lag_time: Duration) -> bool {
        now.since(self.reported_at) <= lag_time
    }

    /// The follower's replicated offset, or 0 until it has reported in this leader epoch.
    pub(crate) fn replicated(&self) -> Offset {
        self.report.map_or(Offset::ZERO, |report| report.replicated)
    }

    /// Updates the lag. Even a follower that has not moved may have started to lag, or caught up.
    pub(crate) fn observe(&mut self, log_end: Offset, now: Monotonic) {
        let replicated = self.replicated();
        let lag = &mut self.lag;
        let is_at_end = self.report.is_some() && replicated >= log_end;
        if is_at_end || lag.was_at_end {
            lag.caught_up_at = Some(now);
        } else if self.report.is_some() && replicated >= lag.mark {
            lag.caught_up_at = lag.caught_up_at.max(Some(lag.marked_at));
        } else {
            return;
        }
        lag.mark = log_end;
        lag.marked_at = now;
        lag.was_at_end = is_at_end;
    }

    /// Returns how far the follower is behind `log_end`. A follower that has not reported in this leader epoch lacks at
    /// least the records after `epoch_start`.
    pub(crate) fn lag(&self, epoch_start: Offset, log_end: Offset, now: Monotonic) -> FollowerLag {
        let replicated = self.report.map_or(epoch_start, |report| report.replicated);
        let records = u64::try_from(log_end.get() - replicated.get()).unwrap_or(0);
        let is_current = records == 0 || self.lag.was_at_end;
        let caught_up_at = if is_current { now } else { self.lag.caught_up_at.unwrap_or(self.lag.marked_at) };
        FollowerLag { records, time: now.since(caught_up_at) }
    }

    /// Whether the follower had the whole log at the last check.
    pub(crate) fn was_at_end(&self) -> bool {
        self.lag.was_at_end
    }

    /// Whether the follower has caught up with a log end from within the last `lag_time`.
    pub(crate) fn is_caught_up(&self, now: Monotonic, lag_time: Duration) -> bool {
        self.lag.was_at_end || self.lag.caught_up_at.is_some_and(|at| now.since(at) <= lag_time)
    }
}
