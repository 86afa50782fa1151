//! All queues of a broker. A queue is in the table while it is open or has a session.

use super::{
    queue::{Phase, Queue},
    schedule::Schedule,
};
use cairn_base::{
    budget::{Budget, Charge},
    ids::TopicPartition,
};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};
use tokio::sync::Semaphore;

/// The estimated memory of an open queue with a few locks. The charge is never rejected: the coordinator admits a queue, and its
/// workers must be able to follow it to a new leader.
const QUEUE_BYTES: usize = 2048;

/// A partition and a group id.
type Key = (TopicPartition, Arc<str>);

/// The table and the schedule of a broker's queues.
pub(super) struct Table {
    queues: Mutex<BTreeMap<Key, (Arc<Queue>, Charge)>>,
    budget: Budget,
    pub(super) schedule: Arc<Schedule<Arc<Queue>>>,
    /// Limits the downloads of all queues to one consumer's share of the remote cache.
    pub(super) downloads: OnceLock<Semaphore>,
    last_id: AtomicU64,
}

impl Table {
    pub(super) fn new(budget: Budget) -> Self {
        Self {
            queues: Mutex::default(),
            budget,
            schedule: Arc::default(),
            downloads: OnceLock::new(),
            last_id: AtomicU64::new(0),
        }
    }

    /// A number above 0 that this broker has not used yet.
    pub(super) fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(super) fn get(&self, group: &Arc<str>, partition: TopicPartition) -> Option<Arc<Queue>> {
        self.queues.lock().get(&(partition, Arc::clone(group))).map(|(queue, _)| Arc::clone(queue))
    }

    /// Finds or creates a queue, and counts one more session for it.
    pub(super) fn attach(&self, group: &Arc<str>, partition: TopicPartition) -> Arc<Queue> {
        let create =
            || Arc::new(Queue::new(self.next_id(), Arc::clone(group), partition, Arc::clone(&self.schedule)));
        let mut queues = self.queues.lock();
        let (queue, _) = queues
            .entry((partition, Arc::clone(group)))
            .or_insert_with(|| (create(), self.budget.charge(QUEUE_BYTES)));
        queue.state.lock().sessions += 1;
        Arc::clone(queue)
    }

    /// Removes the queue if it is closed and has no session.
    pub(super) fn remove_unused(&self, queue: &Arc<Queue>) {
        let mut queues = self.queues.lock();
        let key = (queue.partition, Arc::clone(&queue.group));
        let state = queue.state.lock();
        let is_unused = state.sessions == 0 && matches!(state.phase, Phase::Closed);
        if is_unused && queues.get(&key).is_some_and(|(listed, _)| Arc::ptr_eq(listed, queue)) {
            queues.remove(&key);
        }
    }
}

impl Drop for Table {
    /// A scheduled queue and the schedule hold each other.
    fn drop(&mut self) {
        self.schedule.clear();
    }
}
