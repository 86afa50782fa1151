//! Whose turn it is on a link to a follower, pure. Partitions whose producers wait for this follower go first; of those that it
//! lacks much of, only a little is under way at a time, so that what comes next does not stand in a long queue at its socket and
//! at its disk. They get a share all the same, however much the others send.

use std::collections::VecDeque;

/// Partitions that are far behind get no further turn while so much of them is under way: whatever else the follower syncs stands
/// behind it. Where three brokers shared a disk, 4 MiB made other records wait three times as long, and saved a tenth of the time.
const BEHIND_BYTES_MAX: u64 = 1 << 20;
/// So much of the others goes first while one of them waits.
const AHEAD_BYTES_MAX: u64 = 4 << 20;

/// Whether anybody waits for a follower of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// It is in the ISR or about to join: what it has not got is not committed.
    Awaited,
    /// It is out of sync, and lacks more than goes in one turn.
    Behind,
}

/// Partitions in the order of their turns; each stands here once.
#[derive(Debug)]
pub(super) struct Turns<P> {
    awaited: VecDeque<P>,
    behind: VecDeque<P>,
    /// What may be under way: sent, and not known to be taken.
    window_bytes: u64,
    bytes_sent: u64,
    bytes_taken: u64,
    /// Of those that are behind: `bytes_sent` after a turn that is under way, and what it sent; and all of that together.
    behind_under_way: VecDeque<(u64, u64)>,
    behind_bytes: u64,
    /// Sent while others waited in `behind`.
    ahead_bytes: u64,
}

impl<P> Default for Turns<P> {
    fn default() -> Self {
        Self::new(0)
    }
}

impl<P> Turns<P> {
    pub(super) fn new(window_bytes: u64) -> Self {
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

    pub(super) fn push(&mut self, partition: P, standing: Standing) {
        match standing {
            Standing::Awaited => self.awaited.push_back(partition),
            Standing::Behind => self.behind.push_back(partition),
        }
    }

    fn has_room(&self) -> bool {
        self.bytes_sent.saturating_sub(self.bytes_taken) < self.window_bytes
    }

    /// Whether a partition that is far behind may send.
    pub(super) fn may_catch_up(&self) -> bool {
        self.has_room() && self.behind_bytes < BEHIND_BYTES_MAX
    }

    /// Whether it is anybody's turn.
    pub(super) fn has_next(&self) -> bool {
        self.has_room() && !self.awaited.is_empty() || self.may_catch_up() && !self.behind.is_empty()
    }

    /// Whose turn it is, and out of which queue.
    pub(super) fn next(&mut self) -> Option<(P, Standing)> {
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

    /// A turn has sent so much.
    pub(super) fn sent(&mut self, bytes: u64, standing: Standing) {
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

    /// The follower has taken so much since the link began.
    pub(super) fn taken(&mut self, bytes_taken: u64) {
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
    fn who_is_waited_for_goes_first_and_the_others_get_a_share() {
        let mut turns = Turns::new(1 << 30);
        turns.push("bulk", Behind);
        let mut order = Vec::new();
        for _ in 0..12 {
            turns.push("tail", Awaited);
            let (partition, standing) = turns.next().expect("somebody's turn");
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
    fn little_is_under_way_of_those_that_are_behind() {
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
        // Another one's records do not wait for them.
        turns.push(100, Awaited);
        assert_eq!((turns.has_next(), turns.next()), (true, Some((100, Awaited))));
        turns.sent(10, Awaited);
        turns.taken(half - 1);
        assert!(!turns.has_next(), "none of them has arrived as a whole");
        turns.taken(half);
        assert_eq!(send(&mut turns), 1);
    }

    #[test]
    fn nobody_sends_beyond_the_window() {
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
