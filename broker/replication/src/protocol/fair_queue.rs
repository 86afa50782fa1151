//! A queue that shares a disk or a connection between topics, with weighted fair queuing. Does no I/O.
//!
//! It is a plain FIFO queue until its owner finds a backlog and calls [`FairQueue::sort`]. Sorted topics take turns. A
//! topic's turn is due once every waiting topic could have had as many bytes, so a topic with little to send goes first
//! and none starves. Within a topic, partitions take turns in rotation, and each delivers its waiting items together.
//!
//! Invariant: a partition's items leave in the order in which they arrived.
//!
//! The topic is the only flow that every stage knows: a follower sees no clients, and each partition of a wide topic looks
//! like a light producer. Newly active flows get no priority, because heavy producers are idle between their bursts too.

use cairn_base::ids::{PartitionIndex, TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The turn of a partition or topic ends after this many bytes. Storage writes a run of this size only once, by syncing its
/// segment.
pub(crate) const QUANTUM_BYTES: usize = 256 << 10;
/// A topic is sparse if its whole backlog fits in one turn of this size.
const SPARSE_BYTES_MAX: usize = 64 << 10;
/// The least that an item counts, so that items without records also use up a turn.
const ITEM_BYTES_MIN: usize = 64;
/// The number of topics that [`FairQueue::skip_to`] examines.
const SEARCHED_TOPICS_MAX: usize = 16;

/// Work for one partition that waits in a fair queue. Neither value may change while it waits.
pub trait Scheduled {
    /// The partition whose order the item keeps.
    fn partition(&self) -> TopicPartition;
    /// The bytes of records that the item will write or send.
    fn bytes(&self) -> usize;
}

fn cost(item: &impl Scheduled) -> usize {
    item.bytes().max(ITEM_BYTES_MIN)
}

/// The waiting items of all topics.
pub(crate) struct FairQueue<T> {
    /// Items that arrived after the last sort. They leave after all sorted ones.
    arrivals: VecDeque<T>,
    /// The sorted items. Each topic has at least one.
    topics: BTreeMap<TopicId, Topic<T>>,
    /// The keys of `topics`, by deadline.
    order: BTreeSet<(u64, TopicId)>,
    /// The topic that has its turn although others are due before it.
    skipped_to: Option<TopicId>,
    /// The bytes of all completed turns. Deadlines are values of this counter.
    served_bytes: u64,
    len: usize,
    bytes: usize,
}

struct Topic<T> {
    /// Each partition has at least one item.
    partitions: BTreeMap<PartitionIndex, VecDeque<T>>,
    /// The keys of `partitions`. The first one has its turn.
    rotation: VecDeque<PartitionIndex>,
    waiting_bytes: usize,
    /// Bytes taken in the first partition's turn.
    run_bytes: usize,
    /// Bytes taken in the topic's turn.
    turn_bytes: usize,
    /// The expected size of the topic's turn, which `deadline` accounts for.
    planned_bytes: usize,
    deadline: u64,
}

impl<T: Scheduled> FairQueue<T> {
    pub(crate) fn new() -> Self {
        Self {
            arrivals: VecDeque::new(),
            topics: BTreeMap::new(),
            order: BTreeSet::new(),
            skipped_to: None,
            served_bytes: 0,
            len: 0,
            bytes: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether sorted items are waiting.
    pub(crate) fn has_backlog(&self) -> bool {
        !self.order.is_empty()
    }

    pub(crate) fn push(&mut self, item: T) {
        self.len += 1;
        self.bytes += cost(&item);
        self.arrivals.push_back(item);
    }

    /// Gives all waiting items their fair position.
    pub(crate) fn sort(&mut self) {
        self.skipped_to = None;
        while let Some(item) = self.arrivals.pop_front() {
            let id = item.partition().topic;
            let topic_count = self.topics.len() + usize::from(!self.topics.contains_key(&id));
            let topic = self.topics.entry(id).or_insert_with(|| Topic::new(self.served_bytes));
            if topic.planned_bytes < QUANTUM_BYTES {
                self.order.remove(&(topic.deadline, id));
                topic.plan(cost(&item), topic_count);
                self.order.insert((topic.deadline, id));
            }
            topic.push(item);
        }
    }

    /// Gives the turn to the earliest topic whose next item `is_ready`, until that turn ends or the queue is sorted again. The
    /// skipped topics keep their positions and the rest of their turns.
    pub(crate) fn skip_to(&mut self, is_ready: impl Fn(&T) -> bool) {
        let mut ids = self.order.iter().take(SEARCHED_TOPICS_MAX).map(|(_, id)| *id);
        self.skipped_to = ids.find(|id| self.topics.get(id).and_then(Topic::front).is_some_and(&is_ready));
    }

    fn first_id(&self) -> Option<TopicId> {
        self.skipped_to.or_else(|| self.order.first().map(|(_, id)| *id))
    }

    fn first_topic(&self) -> Option<&Topic<T>> {
        self.topics.get(&self.first_id()?)
    }

    /// Returns the item that [`Self::pop`] would return.
    pub(crate) fn front(&self) -> Option<&T> {
        let Some(topic) = self.first_topic() else { return self.arrivals.front() };
        topic.front()
    }

    /// Whether the first item belongs to a sparse topic. Call [`Self::sort`] first.
    pub(crate) fn is_front_sparse(&self) -> bool {
        self.first_topic().is_some_and(|topic| topic.turn_bytes + topic.waiting_bytes <= SPARSE_BYTES_MAX)
    }

    pub(crate) fn pop(&mut self) -> Option<T> {
        let item = if self.has_backlog() { self.pop_sorted()? } else { self.arrivals.pop_front()? };
        self.len -= 1;
        self.bytes -= cost(&item);
        Some(item)
    }

    /// Removes the matching items. If there are any, the others become unsorted.
    pub(crate) fn remove_if(&mut self, matches: impl Fn(&T) -> bool) -> Vec<T> {
        let sorted = self.topics.values().flat_map(|topic| topic.partitions.values().flatten());
        if !sorted.chain(&self.arrivals).any(&matches) {
            return Vec::new();
        }
        let (removed, kept): (Vec<T>, Vec<T>) = std::iter::from_fn(|| self.pop()).partition(matches);
        kept.into_iter().for_each(|item| self.push(item));
        removed
    }

    fn pop_sorted(&mut self) -> Option<T> {
        let id = self.first_id()?;
        let topic_count = self.topics.len();
        let topic = self.topics.get_mut(&id)?;
        let item = topic.pop()?;
        // A topic's turn does not end within a partition's.
        if topic.waiting_bytes > 0 && (topic.run_bytes > 0 || topic.turn_bytes < QUANTUM_BYTES) {
            return Some(item);
        }
        let turn_bytes = std::mem::take(&mut topic.turn_bytes);
        self.served_bytes += turn_bytes as u64;
        self.order.remove(&(topic.deadline, id));
        self.skipped_to = None;
        if topic.waiting_bytes == 0 {
            self.topics.remove(&id);
        } else {
            topic.deadline = self.served_bytes;
            topic.planned_bytes = 0;
            topic.plan(turn_bytes.min(topic.waiting_bytes), topic_count);
            self.order.insert((topic.deadline, id));
        }
        Some(item)
    }
}

impl<T: Scheduled> Topic<T> {
    fn new(deadline: u64) -> Self {
        Self {
            partitions: BTreeMap::new(),
            rotation: VecDeque::new(),
            waiting_bytes: 0,
            run_bytes: 0,
            turn_bytes: 0,
            planned_bytes: 0,
            deadline,
        }
    }

    /// Adds `bytes` to the next turn, and delays the turn by as many for each waiting topic.
    fn plan(&mut self, bytes: usize, topic_count: usize) {
        self.planned_bytes += bytes;
        self.deadline += bytes as u64 * topic_count as u64;
    }

    fn push(&mut self, item: T) {
        let index = item.partition().partition;
        let items = self.partitions.entry(index).or_default();
        if items.is_empty() {
            self.rotation.push_back(index);
        }
        self.waiting_bytes += cost(&item);
        items.push_back(item);
    }

    fn front(&self) -> Option<&T> {
        self.partitions.get(self.rotation.front()?)?.front()
    }

    fn pop(&mut self) -> Option<T> {
        let index = *self.rotation.front()?;
        let items = self.partitions.get_mut(&index)?;
        let item = items.pop_front()?;
        let bytes = cost(&item);
        self.waiting_bytes -= bytes;
        self.turn_bytes += bytes;
        self.run_bytes += bytes;
        if items.is_empty() {
            self.partitions.remove(&index);
            self.rotation.pop_front();
            self.run_bytes = 0;
        } else if self.run_bytes >= QUANTUM_BYTES {
            self.rotation.rotate_left(1);
            self.run_bytes = 0;
        }
        Some(item)
    }
}

#[cfg(test)]
pub(crate) mod tests;
