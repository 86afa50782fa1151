//! The registered schema ids of the topics that validate their records, and the batches that wait for newer ids.
//!
//! Invariants:
//! * An id is rejected as unregistered only by a lookup that began after its batch arrived.
//! * A producer's batches for one partition wait in arrival order, and block no other producer. Producers without an id
//!   cannot be told apart, so they share one queue.
//! * Waiting batches hold request memory, so no batch starts to wait between a failed lookup and the next successful one.
//! * Only a partition's append worker changes its queues, until the workers have stopped.

use crate::protocol::schema_check::RegisteredIds;
use cairn_base::ids::{LogId, TopicId};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio::sync::Notify;

/// A partition's log and a producer id.
pub(crate) type QueueKey = (LogId, i64);

/// A batch that waits for a lookup, or for an earlier batch that does.
pub(crate) struct Waiting<J> {
    pub(crate) job: J,
    /// The number of the first lookup that began after the batch arrived.
    pub(crate) lookup: u64,
}

pub(crate) struct SchemaCache<J> {
    state: Mutex<State<J>>,
    /// Whether any batch waits. Other batches skip the lock while none does.
    has_waiting: AtomicBool,
    /// Notified when a batch needs a lookup.
    pub(crate) wanted: Notify,
}

struct State<J> {
    ids: BTreeMap<TopicId, Arc<RegisteredIds>>,
    /// No queue is empty.
    queues: BTreeMap<QueueKey, VecDeque<Waiting<J>>>,
    lookups_begun: u64,
    /// Whether the last lookup failed.
    has_failed: bool,
}

impl<J> SchemaCache<J> {
    pub(crate) fn new() -> Self {
        let state =
            State { ids: BTreeMap::new(), queues: BTreeMap::new(), lookups_begun: 0, has_failed: false };
        Self { state: Mutex::new(state), has_waiting: AtomicBool::new(false), wanted: Notify::new() }
    }

    /// Returns a topic's ids, which are empty before its first lookup.
    pub(crate) fn ids(&self, topic: TopicId) -> Arc<RegisteredIds> {
        self.state.lock().ids.get(&topic).cloned().unwrap_or_default()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.state.lock().has_failed
    }

    pub(crate) fn has_waiting(&self) -> bool {
        self.has_waiting.load(Ordering::Acquire)
    }

    pub(crate) fn has_queue(&self, key: QueueKey) -> bool {
        self.state.lock().queues.contains_key(&key)
    }

    /// Adds a batch to the end of its queue.
    pub(crate) fn push(&self, key: QueueKey, job: J) {
        let mut state = self.state.lock();
        let lookup = state.lookups_begun + 1;
        state.queues.entry(key).or_default().push_back(Waiting { job, lookup });
        self.has_waiting.store(true, Ordering::Release);
        self.wanted.notify_one();
    }

    pub(crate) fn take_queue(&self, key: QueueKey) -> VecDeque<Waiting<J>> {
        let mut state = self.state.lock();
        let queue = state.queues.remove(&key).unwrap_or_default();
        self.has_waiting.store(!state.queues.is_empty(), Ordering::Release);
        queue
    }

    /// Puts back the rest of a queue, whose first batch needs another lookup.
    pub(crate) fn restore_queue(&self, key: QueueKey, queue: VecDeque<Waiting<J>>) {
        let mut state = self.state.lock();
        state.queues.insert(key, queue);
        self.has_waiting.store(true, Ordering::Release);
        self.wanted.notify_one();
    }

    /// Visits the first batch of each queue, under the lock.
    pub(crate) fn map_queues<T>(&self, visit: impl Fn(QueueKey, &J) -> T) -> Vec<T> {
        let state = self.state.lock();
        state.queues.iter().filter_map(|(key, queue)| Some(visit(*key, &queue.front()?.job))).collect()
    }

    /// Returns the number of a new lookup.
    pub(crate) fn begin_lookup(&self) -> u64 {
        let mut state = self.state.lock();
        state.lookups_begun += 1;
        state.lookups_begun
    }

    /// Stores a lookup's result. With `replaces_all`, drops the ids of other topics.
    pub(crate) fn store(&self, mut ids: BTreeMap<TopicId, Arc<RegisteredIds>>, replaces_all: bool) {
        let mut state = self.state.lock();
        state.has_failed = false;
        if replaces_all { std::mem::swap(&mut state.ids, &mut ids) } else { state.ids.extend(ids) }
    }

    /// Records a failed lookup. The known ids stay valid.
    pub(crate) fn fail(&self) {
        self.state.lock().has_failed = true;
    }
}
