//! Schedules partitions on the link to one follower. Partitions whose producers wait for this follower go first.
//! Catch-up traffic has little in flight at a time, so that new records do not queue behind it at the follower's socket
//! and disk. It still gets a share, however much the others send. Does no I/O.

use std::collections::VecDeque;

/// Catch-up traffic pauses while this many of its bytes are in flight, because everything else that the follower syncs
/// waits for them. With three brokers on one disk, 4 MiB tripled the latency of other records and shortened the
/// catch-up by a tenth.
const BEHIND_BYTES_MAX: u64 = 1 << 20;
/// A waiting catch-up partition gets a slot after this many bytes of other traffic.
const AHEAD_BYTES_MAX: u64 = 4 << 20;

/// The replication priority of a partition on one link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// The follower is in the ISR or about to join, so records are not committed until it has them.
    Awaited,
    /// The follower is out of sync, and lacks more than one send slot carries.
    Behind,
}

/// The send scheduler. Each partition is queued at most once.
#[derive(Debug)]
pub(crate) struct Turns<P> {
    awaited: VecDeque<P>,
    behind: VecDeque<P>,
    /// Limit on bytes in flight: sent, but not yet reported as consumed.
    window_bytes: u64,
    bytes_sent: u64,
    bytes_taken: u64,
    /// For each catch-up push in flight, `bytes_sent` after it and its size. `behind_bytes` is the sum of the sizes.
    behind_under_way: VecDeque<(u64, u64)>,
    behind_bytes: u64,
    /// Bytes of awaited traffic sent while a partition waited in `behind`.
    ahead_bytes: u64,
}

impl<P> Default for Turns<P> {
    fn default() -> Self {
        Self::new(0)
    }
}

impl<P> Turns<P> {
    pub(crate) fn new(window_bytes: u64) -> Self {
        Self {
            awaited: VecDeque::new(),
            behind: VecDeque::new(),
            window_bytes,
            bytes_sent: 0,
            bytes_taken: 0,
            behind_under_way: VecDeque::new(),
            behind_bytes: 0,
            ahead_bytes: 0,
        }
    }

    pub(crate) fn push(&mut self, partition: P, standing: Standing) {
        match standing {
            Standing::Awaited => self.awaited.push_back(partition),
            Standing::Behind => self.behind.push_back(partition),
        }
    }

    fn has_room(&self) -> bool {
        self.bytes_sent.saturating_sub(self.bytes_taken) < self.window_bytes
    }

    /// Whether a catch-up partition may send.
    pub(crate) fn may_catch_up(&self) -> bool {
        self.has_room() && self.behind_bytes < BEHIND_BYTES_MAX
    }

    /// Whether any queued partition may send.
    pub(crate) fn has_next(&self) -> bool {
        self.has_room() && !self.awaited.is_empty() || self.may_catch_up() && !self.behind.is_empty()
    }

    /// Returns the next partition to send, and the queue that it came from.
    pub(crate) fn next(&mut self) -> Option<(P, Standing)> {
        let is_due = self.awaited.is_empty() || self.ahead_bytes >= AHEAD_BYTES_MAX;
        if is_due
            && self.may_catch_up()
            && let Some(partition) = self.behind.pop_front()
        {
            self.ahead_bytes = 0;
            return Some((partition, Standing::Behind));
        }
        let next = if self.has_room() { self.awaited.pop_front() } else { None };
        next.map(|partition| (partition, Standing::Awaited))
    }

    /// Records the bytes sent in one slot.
    pub(crate) fn sent(&mut self, bytes: u64, standing: Standing) {
        self.bytes_sent += bytes;
        match standing {
            Standing::Behind => {
                self.behind_under_way.push_back((self.bytes_sent, bytes));
                self.behind_bytes += bytes;
            }
            Standing::Awaited if self.behind.is_empty() => self.ahead_bytes = 0,
            Standing::Awaited => self.ahead_bytes += bytes,
        }
    }

    /// Records the total bytes that the follower has consumed since the link opened.
    pub(crate) fn taken(&mut self, bytes_taken: u64) {
        self.bytes_taken = self.bytes_taken.max(bytes_taken);
        while let Some((_, bytes)) = self.behind_under_way.pop_front_if(|(end, _)| *end <= self.bytes_taken) {
            self.behind_bytes -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Standing::*, *};

    const MIB: u64 = 1 << 20;

    #[test]
    fn awaited_partitions_go_first_and_catch_up_gets_a_share() {
        let mut turns = Turns::new(1 << 30);
        turns.push("bulk", Behind);
        let mut order = Vec::new();
        for _ in 0..12 {
            turns.push("tail", Awaited);
            let (partition, standing) = turns.next().expect("a partition may send");
            turns.sent(MIB, standing);
            turns.taken(turns.bytes_sent);
            if standing == Behind {
                turns.push(partition, Behind);
            }
            order.push(partition);
        }
        let expected = ["tail", "tail", "tail", "tail", "bulk"];
        assert!(order.iter().eq(expected.iter().cycle().take(12)), "{order:?}");
    }

    #[test]
    fn catch_up_bytes_in_flight_are_limited() {
        let mut turns = Turns::new(32 * MIB);
        (0..9).for_each(|number| turns.push(number, Behind));
        let half = BEHIND_BYTES_MAX / 2;
        let send = |turns: &mut Turns<u32>| {
            let mut count = 0;
            while let Some((_, standing)) = turns.next() {
                turns.sent(half, standing);
                count += 1;
            }
            count
        };
        assert_eq!(send(&mut turns), 2);
        assert!(!turns.has_next());
        // An awaited partition does not wait for catch-up traffic.
        turns.push(100, Awaited);
        assert_eq!((turns.has_next(), turns.next()), (true, Some((100, Awaited))));
        turns.sent(10, Awaited);
        turns.taken(half - 1);
        assert!(!turns.has_next(), "no catch-up push has been fully consumed");
        turns.taken(half);
        assert_eq!(send(&mut turns), 1);
    }

    #[test]
    fn full_window_stops_all_partitions() {
        let mut turns = Turns::new(2 * MIB);
        (0..3).for_each(|number| turns.push(number, Awaited));
        turns.push(3, Behind);
        for _ in 0..2 {
            let (_, standing) = turns.next().expect("room");
            turns.sent(MIB, standing);
        }
        assert_eq!((turns.has_next(), turns.next()), (false, None));
        turns.taken(MIB);
        assert_eq!(turns.next(), Some((2, Awaited)));
    }
}
