//! Decides from offsets whether a function makes progress. Does no I/O.
//!
//! A session's own state cannot show that: its window is also empty after a rewind, while another worker has the blocked partition,
//! and while a partition delivers nothing.

use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// A function is failing once a request or an input partition has made no progress for this long.
pub(super) const BLOCKED_AFTER: Duration = Duration::from_secs(20);

/// What the cluster reports about each partition of a function's input.
#[derive(Debug)]
pub(super) struct Offsets {
    /// The committed offsets of the function's group.
    pub(super) committed: BTreeMap<u32, i64>,
    /// The last stable offsets.
    pub(super) ends: BTreeMap<u32, i64>,
}

/// The last offset in each partition that a failure has kept from being committed.
#[derive(Debug, Default)]
pub(super) struct Blocked(BTreeMap<u32, i64>);

impl Blocked {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, partition: u32, offset: i64) {
        let last = self.0.entry(partition).or_insert(offset);
        *last = offset.max(*last);
    }

    /// Records that this worker has committed a record.
    pub(super) fn on_commit(&mut self, partition: u32, offset: i64) {
        if self.0.get(&partition).is_some_and(|last| *last <= offset) {
            self.0.remove(&partition);
        }
    }

    /// Forgets the offsets that any worker has passed, or that the input no longer has.
    pub(super) fn on_offsets(&mut self, offsets: &Offsets) {
        self.0.retain(|partition, last| {
            let last = Some(*last);
            offsets.committed.get(partition).copied() <= last && offsets.ends.get(partition).copied() > last
        });
    }
}

/// Finds a partition whose records do not arrive, for example because the remote store is down.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    /// The position in each partition with unread records, and when the consumer reached it.
    waiting: BTreeMap<u32, (i64, Instant)>,
}

impl Stalls {
    /// Takes the consumer's position in each partition that it is ready to read. Returns a partition and its position if that has
    /// been before the partition's end for [`BLOCKED_AFTER`].
    pub(super) fn observe(
        &mut self,
        positions: &BTreeMap<u32, i64>,
        ends: &BTreeMap<u32, i64>,
        now: Instant,
    ) -> Option<(u32, i64)> {
        let earlier = std::mem::take(&mut self.waiting);
        let mut stalled = None;
        for (&partition, &position) in positions {
            if ends.get(&partition).is_none_or(|end| position >= *end) {
                continue;
            }
            let since = match earlier.get(&partition) {
                Some(&(offset, since)) if offset == position => since,
                _ => now,
            };
            self.waiting.insert(partition, (position, since));
            if now >= since + BLOCKED_AFTER {
                stalled = stalled.or(Some((partition, position)));
            }
        }
        stalled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_of_other_input_do_not_unblock_a_record() {
        let mut blocked = Blocked::default();
        blocked.add(0, 7);
        blocked.add(0, 5);
        blocked.on_commit(1, 9);
        blocked.on_commit(0, 6);
        assert!(!blocked.is_empty());
        blocked.on_commit(0, 7);
        assert!(blocked.is_empty());
    }

    #[test]
    fn record_is_blocked_until_the_group_passes_it_or_it_is_gone() {
        let cases = [
            (Some(7), Some(8), false),
            (None, Some(8), false),
            (Some(8), Some(9), true),
            (None, Some(7), true),
            (None, None, true),
        ];
        for (committed, end, is_passed) in cases {
            let of_partition = |offset: Option<i64>| BTreeMap::from_iter(offset.map(|offset| (0, offset)));
            let mut blocked = Blocked::default();
            blocked.add(0, 7);
            blocked.on_offsets(&Offsets { committed: of_partition(committed), ends: of_partition(end) });
            assert_eq!(blocked.is_empty(), is_passed, "committed {committed:?}, end {end:?}");
        }
    }

    #[test]
    fn partition_stalls_only_while_its_position_stays_before_its_end() {
        let start = Instant::now();
        let ends = BTreeMap::from([(0, 5), (1, 9)]);
        let mut stalls = Stalls::default();
        let mut observe = |positions: &[(u32, i64)], periods: u32| {
            stalls.observe(&positions.iter().copied().collect(), &ends, start + BLOCKED_AFTER * periods)
        };
        assert_eq!(observe(&[(0, 5), (1, 2)], 0), None);
        assert_eq!(observe(&[(0, 5), (1, 3)], 1), None);
        assert_eq!(observe(&[(0, 5), (1, 3)], 2), Some((1, 3)));
        assert_eq!(observe(&[], 3), None);
        assert_eq!(observe(&[(0, 5), (1, 3)], 4), None);
    }
}
