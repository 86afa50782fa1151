//! Schedules partitions on the connection to one follower. Partitions whose producers wait for this follower go first.
//! Catch-up traffic has little in flight at a time, so that new records do not queue behind it at the follower's socket
//! and disk. It still gets a share, however much the others send. Does no I/O.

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
#[derive(Debug)]
pub(crate) struct SendScheduler<P> {
    awaited: VecDeque<P>,
    catch_up: VecDeque<P>,
    /// Limit on bytes in flight: sent, but not yet reported as consumed.
    window_bytes: u64,
    bytes_sent: u64,
    bytes_consumed: u64,
    /// For each catch-up push in flight, `bytes_sent` after it and its size. `catch_up_bytes` is the sum of the sizes.
    catch_up_in_flight: VecDeque<(u64, u64)>,
    catch_up_bytes: u64,
    /// Catch-up traffic pauses while this many of its bytes are in flight.
    pub(crate) catch_up_bytes_max: u64,
    /// Bytes of awaited traffic sent while a partition waited in `catch_up`.
    awaited_bytes: u64,
}

impl<P> Default for SendScheduler<P> {
    fn default() -> Self {
        Self::new(0)
    }
}

impl<P> SendScheduler<P> {
    pub(crate) fn new(window_bytes: u64) -> Self {
        Self {
            awaited: VecDeque::new(),
            catch_up: VecDeque::new(),
            window_bytes,
            bytes_sent: 0,
            bytes_consumed: 0,
            catch_up_in_flight: VecDeque::new(),
            catch_up_bytes: 0,
            catch_up_bytes_max: CATCH_UP_BYTES_MAX,
            awaited_bytes: 0,
        }
    }

    pub(crate) fn push(&mut self, partition: P, priority: Priority) {
        match priority {
            Priority::Awaited => self.awaited.push_back(partition),
            Priority::CatchUp => self.catch_up.push_back(partition),
        }
    }

    /// The bytes that were sent but not yet reported as consumed.
    pub(crate) fn bytes_in_flight(&self) -> u64 {
        self.bytes_sent.saturating_sub(self.bytes_consumed)
    }

    fn has_room(&self) -> bool {
        self.bytes_in_flight() < self.window_bytes
    }

    /// Whether a catch-up partition may send.
    pub(crate) fn may_catch_up(&self) -> bool {
        self.has_room() && self.catch_up_bytes < self.catch_up_bytes_max
    }

    /// Whether any queued partition may send.
    pub(crate) fn has_next(&self) -> bool {
        self.has_room() && !self.awaited.is_empty() || self.may_catch_up() && !self.catch_up.is_empty()
    }

    /// Returns the next partition to send, and the queue that it came from.
    pub(crate) fn next(&mut self) -> Option<(P, Priority)> {
        let is_due = self.awaited.is_empty() || self.awaited_bytes >= AWAITED_BYTES_MAX;
        if is_due
            && self.may_catch_up()
            && let Some(partition) = self.catch_up.pop_front()
        {
            self.awaited_bytes = 0;
            return Some((partition, Priority::CatchUp));
        }
        let next = if self.has_room() { self.awaited.pop_front() } else { None };
        next.map(|partition| (partition, Priority::Awaited))
    }

    /// Records the bytes sent in one slot.
    pub(crate) fn record_sent(&mut self, bytes: u64, priority: Priority) {
        self.bytes_sent += bytes;
        match priority {
            Priority::CatchUp => {
                self.catch_up_in_flight.push_back((self.bytes_sent, bytes));
                self.catch_up_bytes += bytes;
            }
            Priority::Awaited if self.catch_up.is_empty() => self.awaited_bytes = 0,
            Priority::Awaited => self.awaited_bytes += bytes,
        }
    }

    /// Records the total bytes that the follower has consumed since the connection opened.
    pub(crate) fn record_consumed(&mut self, bytes_consumed: u64) {
        self.bytes_consumed = self.bytes_consumed.max(bytes_consumed);
        while let Some((_, bytes)) =
            self.catch_up_in_flight.pop_front_if(|(end, _)| *end <= self.bytes_consumed)
        {
            self.catch_up_bytes -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Priority::*, *};

    const MIB: u64 = 1 << 20;

    #[test]
    fn awaited_partitions_go_first_and_catch_up_gets_a_share() {
        let mut scheduler = SendScheduler::new(1 << 30);
        scheduler.push("bulk", CatchUp);
        let mut order = Vec::new();
        for _ in 0..12 {
            scheduler.push("tail", Awaited);
            let (partition, priority) = scheduler.next().expect("a partition may send");
            scheduler.record_sent(MIB, priority);
            scheduler.record_consumed(scheduler.bytes_sent);
            if priority == CatchUp {
                scheduler.push(partition, CatchUp);
            }
            order.push(partition);
        }
        let expected = ["tail", "tail", "tail", "tail", "bulk"];
        assert!(order.iter().eq(expected.iter().cycle().take(12)), "{order:?}");
    }

    #[test]
    fn catch_up_bytes_in_flight_are_limited() {
        let mut scheduler = SendScheduler::new(32 * MIB);
        (0..9).for_each(|number| scheduler.push(number, CatchUp));
        let half = CATCH_UP_BYTES_MAX / 2;
        let send = |scheduler: &mut SendScheduler<u32>| {
            let mut count = 0;
            while let Some((_, priority)) = scheduler.next() {
                scheduler.record_sent(half, priority);
                count += 1;
            }
            count
        };
        assert_eq!(send(&mut scheduler), 2);
        assert!(!scheduler.has_next());
        // An awaited partition does not wait for catch-up traffic.
        scheduler.push(100, Awaited);
        assert_eq!((scheduler.has_next(), scheduler.next()), (true, Some((100, Awaited))));
        scheduler.record_sent(10, Awaited);
        scheduler.record_consumed(half - 1);
        assert!(!scheduler.has_next(), "no catch-up push has been fully consumed");
        scheduler.record_consumed(half);
        assert_eq!(send(&mut scheduler), 1);
    }

    #[test]
    fn full_window_stops_all_partitions() {
        let mut scheduler = SendScheduler::new(2 * MIB);
        (0..3).for_each(|number| scheduler.push(number, Awaited));
        scheduler.push(3, CatchUp);
        for _ in 0..2 {
            let (_, priority) = scheduler.next().expect("room");
            scheduler.record_sent(MIB, priority);
        }
        assert_eq!((scheduler.has_next(), scheduler.next()), (false, None));
        scheduler.record_consumed(MIB);
        assert_eq!(scheduler.next(), Some((2, Awaited)));
    }
}
