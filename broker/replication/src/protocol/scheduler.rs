//! Schedules partitions on the connection to one follower. Partitions whose producers wait for this follower go first,
//! and their topics share the window fairly. Catch-up traffic has little in flight at a time, so that new records queue only
//! briefly behind it at the follower's socket and disk. It still gets a share, however much the others send. Does no I/O.

use super::{
    fair_queue::{FairQueue, Scheduled},
    window::Window,
};
use cairn_base::clock::Monotonic;
use std::collections::VecDeque;

/// The initial limit on catch-up bytes in flight. Everything else that the follower syncs waits for them.
pub(crate) const CATCH_UP_BYTES_MAX: u64 = 1 << 20;
/// A waiting catch-up partition gets a slot after this many bytes of other traffic.
const AWAITED_BYTES_MAX: u64 = 4 << 20;

/// The replication priority of a partition on one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    /// The follower is in the ISR or about to join, so records are not committed until it has them.
    Awaited,
    /// The follower is out of sync, and lacks more than one send slot carries.
    CatchUp,
}

/// The send scheduler. Each partition is queued at most once.
pub(crate) struct SendScheduler<P> {
    awaited: FairQueue<P>,
    catch_up: VecDeque<P>,
    window: Window,
    /// For each catch-up push in flight, the bytes sent up to its end, and its size. `catch_up_bytes` is the sum of the sizes.
    catch_up_in_flight: VecDeque<(u64, u64)>,
    catch_up_bytes: u64,
    /// Catch-up traffic pauses while this many of its bytes are in flight.
    pub(crate) catch_up_bytes_max: u64,
    /// Bytes of awaited traffic sent while a partition waited in `catch_up`.
    awaited_bytes: u64,
}

impl<P: Scheduled> SendScheduler<P> {
    pub(crate) fn new(window_bytes: u64) -> Self {
        Self {
            awaited: FairQueue::new(),
            catch_up: VecDeque::new(),
            window: Window::new(window_bytes),
            catch_up_in_flight: VecDeque::new(),
            catch_up_bytes: 0,
            catch_up_bytes_max: CATCH_UP_BYTES_MAX,
            awaited_bytes: 0,
        }
    }

    pub(crate) fn push(&mut self, partition: P, priority: Priority) {
        match priority {
            Priority::Awaited => self.awaited.push(partition),
            Priority::CatchUp => self.catch_up.push_back(partition),
        }
    }

    pub(crate) fn window(&self) -> &Window {
        &self.window
    }

    /// Whether awaited partitions that found the window full are still queued.
    pub(crate) fn has_backlog(&self) -> bool {
        self.awaited.has_backlog()
    }

    /// The bytes in flight that count against the window instead of the limit on catch-up.
    fn windowed_bytes(&self) -> u64 {
        self.window.bytes_in_flight().saturating_sub(self.catch_up_bytes)
    }

    /// Whether the first awaited partition may send. Sorts the queue if it has a backlog.
    fn may_send_awaited(&mut self) -> bool {
        let in_flight = self.windowed_bytes();
        if in_flight >= self.window.bytes() || !self.window.is_below_max() || self.has_backlog() {
            self.awaited.sort();
        }
        // A heavy topic also looks sparse while it never waits, so sparse topics need a limit too.
        let windows = if self.awaited.is_front_sparse() { 2 } else { 1 };
        !self.awaited.is_empty() && self.window.is_below_max() && in_flight < windows * self.window.bytes()
    }

    /// Whether a catch-up partition may send.
    pub(crate) fn may_catch_up(&self) -> bool {
        self.window.is_below_max() && self.catch_up_bytes < self.catch_up_bytes_max
    }

    /// Whether any queued partition may send.
    pub(crate) fn has_next(&mut self) -> bool {
        self.may_send_awaited() || self.is_catch_up_due()
    }

    fn is_catch_up_due(&self) -> bool {
        let is_due = self.awaited.is_empty() || self.awaited_bytes >= AWAITED_BYTES_MAX;
        is_due && self.may_catch_up() && !self.catch_up.is_empty()
    }

    /// Returns the next partition to send, and the queue that it came from.
    pub(crate) fn next(&mut self) -> Option<(P, Priority)> {
        if self.is_catch_up_due() {
            self.awaited_bytes = 0;
            return self.catch_up.pop_front().map(|partition| (partition, Priority::CatchUp));
        }
        let next = if self.may_send_awaited() { self.awaited.pop() } else { None };
        next.map(|partition| (partition, Priority::Awaited))
    }

    /// Records the bytes sent in one slot.
    pub(crate) fn record_sent(&mut self, bytes: u64, priority: Priority, now: Monotonic) {
        self.window.record_sent(bytes, now);
        match priority {
            Priority::CatchUp => {
                self.catch_up_in_flight.push_back((self.window.bytes_sent(), bytes));
                self.catch_up_bytes += bytes;
            }
            Priority::Awaited if self.catch_up.is_empty() => self.awaited_bytes = 0,
            Priority::Awaited => self.awaited_bytes += bytes,
        }
    }

    /// Records a catch-up slot that only matched [its log's growth](super::log_growth). It uses a part of the window while that
    /// has room, because producers may write more than `catch_up_bytes_max` in one round trip.
    pub(crate) fn record_growth_sent(&mut self, bytes: u64, now: Monotonic) {
        if self.windowed_bytes() + bytes < self.window.growth_bytes_max() {
            self.window.record_sent(bytes, now);
        } else {
            self.record_sent(bytes, Priority::CatchUp, now);
        }
    }

    /// Records the total bytes that the follower has consumed since the connection opened.
    pub(crate) fn record_consumed(&mut self, bytes_consumed: u64, now: Monotonic) {
        self.window.record_consumed(bytes_consumed, now);
        let consumed = self.window.bytes_sent() - self.window.bytes_in_flight();
        while let Some((_, bytes)) = self.catch_up_in_flight.pop_front_if(|(end, _)| *end <= consumed) {
            self.catch_up_bytes -= bytes;
        }
    }
}

#[cfg(test)]
mod tests;
