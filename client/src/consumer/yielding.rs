//! Cooperative yielding for consumers. Buffered records are returned without waiting, so a task that only reads would
//! starve the other tasks on its worker, including heartbeats, commits and connections. To prevent that, a poll
//! occasionally returns `Pending` and wakes the task after the others have run.

use std::{
    pin::pin,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};
use tokio::task::{coop::poll_proceed, yield_now};

/// A group consumer yields at least this often. Processing one record can take long, and a member that misses its
/// heartbeats is removed from the group.
const INTERVAL: Duration = Duration::from_millis(100);

/// Calls `poll` unless the task has used up its Tokio coop budget.
pub(super) fn poll_cooperatively<T>(
    context: &mut Context<'_>,
    poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
) -> Poll<T> {
    let budget = ready!(poll_proceed(context));
    let polled = poll(context);
    if polled.is_ready() {
        budget.made_progress();
    }
    polled
}

/// Makes a group consumer yield at regular intervals.
#[derive(Debug, Default)]
pub(super) struct YieldTimer {
    /// When the task first polled after its last yield.
    busy_since: Option<Instant>,
}

impl YieldTimer {
    /// Returns `Pending` and schedules a wakeup if it is time to yield.
    pub(super) fn poll(&mut self, now: Instant, context: &mut Context<'_>) -> Poll<()> {
        let busy_since = *self.busy_since.get_or_insert(now);
        if now.saturating_duration_since(busy_since) < INTERVAL {
            return Poll::Ready(());
        }
        self.reset();
        pin!(yield_now()).poll(context)
    }

    /// Records that the task is yielding, for any reason.
    pub(super) fn reset(&mut self) {
        self.busy_since = None;
    }
}
