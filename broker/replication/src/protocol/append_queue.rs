//! Decides what an appending thread appends next, on a leader or a follower. Does no I/O.
//!
//! Without a backlog, the thread takes its work in arrival order and in large rounds. With one, it takes small rounds in
//! fair order, and waits for room before it appends for a heavy topic. It would otherwise block inside that append, where
//! it could not serve a sparse topic. Other topics pass one that waits for a follower.

use super::fair_queue::{FairQueue, QUANTUM_BYTES, Scheduled};
use std::time::Duration;

/// How long a thread that found no room sleeps. A full journal holds several milliseconds of work on any disk. Appends
/// that wait inside the journal wake at once, so they get new room first.
pub const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// After this many polls of a full journal, the thread appends anyway. It may have lost each race for room, or the journal
/// may need the checkpoint that a blocked append writes.
const POLLS_MAX: u32 = 100;
/// The size of a round under a backlog. It is small, because room is checked only before a round.
const BACKLOG_ROUND_BYTES: usize = 16 << 10;
/// A thread refills a full journal in this many steps for each commit group, and sleeps between them. The thread that polls
/// first would otherwise take all the room.
const REFILL_STEPS: usize = 4;

/// Whether a partition can take an append now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    /// It can.
    Free {
        /// The size of its journal's commit groups. More waiting bytes than this are a backlog.
        group_bytes: usize,
    },
    /// The append would block until a commit group is written.
    JournalFull,
    /// An in-sync follower must first receive more of the records that are already appended.
    FollowerBehind,
}

impl Room {
    /// For work that has nothing to wait for.
    pub const UNLIMITED: Self = Self::Free { group_bytes: usize::MAX };
}

/// The waiting work of one appending thread.
pub struct AppendQueue<T> {
    items: FairQueue<T>,
    round_items_max: usize,
    /// Polls of a full journal since a heavy topic last found room.
    polls: u32,
    /// Bytes appended since the thread last slept. Set from a full journal until the backlog ends.
    refilled_bytes: Option<usize>,
}

impl<T: Scheduled> AppendQueue<T> {
    /// Creates a queue whose rounds have at most this many items.
    pub fn new(round_items_max: usize) -> Self {
        Self { items: FairQueue::new(), round_items_max, polls: 0, refilled_bytes: None }
    }

    /// The number of waiting items.
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Whether no item is waiting.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Queues an item after the others of its partition.
    pub fn push(&mut self, item: T) {
        self.items.push(item);
    }

    /// Removes the matching items. Each partition's items keep their order.
    pub(crate) fn remove_if(&mut self, matches: impl Fn(&T) -> bool) -> Vec<T> {
        self.items.remove_if(matches)
    }

    /// Fills the empty `round` with the items to append now. If it stays empty although items are waiting, the caller
    /// sleeps for [`ROOM_POLL_INTERVAL`] and calls again.
    pub fn next_round(&mut self, round: &mut Vec<T>, room_for: impl Fn(&T) -> Room) {
        if !self.may_append(room_for) {
            return;
        }
        // A sparse topic's round must not continue with a heavy one's items.
        let only = self.items.front().filter(|_| self.items.has_backlog()).map(T::partition);
        let bytes_max = only.map_or(QUANTUM_BYTES, |_| BACKLOG_ROUND_BYTES);
        let mut bytes = 0;
        while bytes < bytes_max
            && round.len() < self.round_items_max
            && only.is_none_or(|only| self.items.front().is_some_and(|next| next.partition() == only))
            && let Some(item) = self.items.pop()
        {
            bytes += item.bytes();
            round.push(item);
        }
        let refilled_bytes = self.refilled_bytes.filter(|_| self.items.has_backlog());
        self.refilled_bytes = refilled_bytes.map(|refilled| refilled + bytes);
    }

    /// Sorts the queue if it has a backlog, and decides whether its first item may be appended.
    fn may_append(&mut self, room_for: impl Fn(&T) -> Room) -> bool {
        let mut room = self.items.front().map(&room_for);
        if !matches!(room, Some(Room::Free { group_bytes }) if self.items.bytes() <= group_bytes) {
            self.items.sort();
            room = self.items.front().map(&room_for);
        }
        if room == Some(Room::FollowerBehind) {
            self.items.skip_to(|item| room_for(item) != Room::FollowerBehind);
            room = self.items.front().map(&room_for);
        }
        match room {
            None | Some(Room::FollowerBehind) => false,
            Some(Room::Free { group_bytes })
                if self.refilled_bytes.is_some_and(|bytes| bytes > group_bytes / REFILL_STEPS)
                    && !self.items.is_front_sparse() =>
            {
                self.refilled_bytes = Some(0);
                false
            }
            Some(Room::Free { .. }) => {
                // A sparse topic may be in another directory, and must not prolong the wait for a full one.
                if !self.items.is_front_sparse() {
                    self.polls = 0;
                }
                true
            }
            Some(Room::JournalFull) if self.items.is_front_sparse() || self.polls >= POLLS_MAX => true,
            Some(Room::JournalFull) => {
                self.polls += 1;
                self.refilled_bytes = Some(0);
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fair_queue::tests::{Item, KIB, item};

    const FREE: Room = Room::Free { group_bytes: 1024 * KIB };

    fn queue_of(items: impl IntoIterator<Item = Item>) -> AppendQueue<Item> {
        let mut queue = AppendQueue::new(64);
        items.into_iter().for_each(|item| queue.push(item));
        queue
    }

    fn round(queue: &mut AppendQueue<Item>, room: Room) -> Vec<Item> {
        let mut round = Vec::new();
        queue.next_round(&mut round, |_| room);
        round
    }

    #[test]
    fn small_records_are_not_sorted_while_the_journal_has_room() {
        let items: Vec<Item> = (0..1000).map(|number| item(number % 3, number % 7, 200)).collect();
        let mut queue = queue_of(items.clone());
        for expected in items.chunks(64) {
            assert_eq!(round(&mut queue, FREE), expected);
            assert!(!queue.items.has_backlog());
        }
    }

    #[test]
    fn removal_covers_sorted_and_unsorted_items_and_keeps_their_order() {
        let items = |topic| [1, 2, 3].map(|size| item(topic, 0, size * 100 * KIB));
        let mut queue = queue_of(items(1).into_iter().chain(items(2)));
        assert_eq!(round(&mut queue, Room::JournalFull), []);
        queue.push(item(1, 0, KIB));
        let removed = queue.remove_if(|item| item.topic == 1);
        assert_eq!(removed, [&items(1)[..], &[item(1, 0, KIB)]].concat());
        assert_eq!(queue.remove_if(|_| true), items(2));
        assert!(queue.is_empty());
    }

    #[test]
    fn more_than_a_commit_group_is_a_backlog() {
        let light = item(2, 0, KIB);
        let heavy = item(1, 0, 16 * KIB);
        assert_eq!(round(&mut queue_of([heavy; 60].into_iter().chain([light])), FREE), [heavy; 16]);
        assert_eq!(round(&mut queue_of([heavy; 70].into_iter().chain([light])), FREE), [light]);
    }

    #[test]
    fn only_a_sparse_topic_is_appended_to_a_full_journal() {
        let light = item(2, 0, KIB);
        let heavy = item(1, 0, 16 * KIB);
        let mut queue = queue_of([heavy; 20]);
        assert_eq!(round(&mut queue, Room::JournalFull), []);
        queue.push(light);
        assert_eq!(round(&mut queue, Room::JournalFull), [light]);
        assert_eq!(round(&mut queue, Room::JournalFull), []);
        assert_eq!(round(&mut queue, FREE), [heavy]);
    }

    #[test]
    fn thread_that_refills_the_journal_leaves_room_to_others() {
        let mut queue = queue_of([item(1, 0, 16 * KIB); 100]);
        assert_eq!(round(&mut queue, Room::JournalFull), []);
        for _ in 0..2 {
            let rounds = std::iter::repeat_with(|| round(&mut queue, FREE));
            assert_eq!(rounds.take_while(|round| !round.is_empty()).count(), 17, "a quarter of a group");
        }
    }

    #[test]
    fn polling_stops_while_the_journal_stays_full() {
        let heavy = item(1, 0, 16 * KIB);
        let mut queue = queue_of([heavy; 20]);
        assert!((0..POLLS_MAX).all(|_| round(&mut queue, Room::JournalFull).is_empty()));
        for room in [Room::JournalFull, Room::JournalFull, FREE] {
            assert_eq!(round(&mut queue, room), [heavy]);
        }
        assert_eq!(round(&mut queue, Room::JournalFull), []);
    }

    #[test]
    fn sparse_topic_of_another_directory_does_not_prolong_the_polling() {
        let light = item(2, 0, 100);
        let heavy = item(1, 0, 16 * KIB);
        let mut queue = queue_of([heavy; 20]);
        for _ in 0..POLLS_MAX {
            assert_eq!(round(&mut queue, Room::JournalFull), []);
            queue.push(light);
            let mut taken = Vec::new();
            queue.next_round(&mut taken, |item| if *item == light { FREE } else { Room::JournalFull });
            assert_eq!(taken, [light]);
        }
        assert_eq!(round(&mut queue, Room::JournalFull), [heavy]);
    }

    #[test]
    fn heavy_topic_passes_one_that_waits_for_its_follower() {
        let waiting = [item(1, 0, 16 * KIB), item(1, 0, 17 * KIB)];
        let other = item(2, 0, 16 * KIB);
        let mut queue = queue_of(waiting.into_iter().chain([other; 100]));
        for _ in 0..64 {
            let mut taken = Vec::new();
            queue.next_round(&mut taken, |item| if *item == other { FREE } else { Room::FollowerBehind });
            assert_eq!(taken, [other]);
        }
        // The skipped topic has kept its position and its order.
        for expected in waiting.into_iter().chain([other]) {
            assert_eq!(round(&mut queue, FREE), [expected]);
        }
    }

    #[test]
    fn partition_waits_for_its_follower_while_a_sparse_topic_passes() {
        let light = item(2, 0, KIB);
        let mut queue = queue_of([item(1, 0, 16 * KIB), light]);
        let mut taken = Vec::new();
        queue.next_round(&mut taken, |item| if *item == light { FREE } else { Room::FollowerBehind });
        assert_eq!(taken, [light]);
        assert!((0..2 * POLLS_MAX).all(|_| round(&mut queue, Room::FollowerBehind).is_empty()));
    }
}
