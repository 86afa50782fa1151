//! Wakes the sessions that wait for a queue's records.

use crate::partitions::fetch::ready_queue::ReadyQueue;
use cairn_base::ids::TopicPartition;
use cairn_replication::FetchWaker;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use tokio::sync::{Notify, futures::Notified};

type Woken = ReadyQueue<TopicPartition>;

/// Each notification reaches all sessions in which the queue is dormant: one that is not fetching could not pass it on.
#[derive(Default)]
pub(super) struct Signal {
    waiting: Notify,
    dormant: Mutex<Vec<(Weak<Woken>, TopicPartition)>>,
}

impl Signal {
    pub(super) fn notified(&self) -> Notified<'_> {
        self.waiting.notified()
    }

    pub(super) fn notify_one(&self) {
        self.waiting.notify_one();
        self.wake_dormant();
    }

    pub(super) fn notify_waiters(&self) {
        self.waiting.notify_waiters();
        self.wake_dormant();
    }

    /// Makes the next notification add `partition` to `woken`.
    pub(super) fn add_dormant(&self, woken: &Arc<Woken>, partition: TopicPartition) {
        let woken = Arc::downgrade(woken);
        let mut dormant = self.dormant.lock();
        dormant.retain(|(other, _)| other.strong_count() > 0 && !other.ptr_eq(&woken));
        dormant.push((woken, partition));
    }

    fn wake_dormant(&self) {
        for (woken, partition) in self.dormant.lock().drain(..) {
            if let Some(woken) = woken.upgrade() {
                woken.push(partition);
            }
        }
    }
}

impl FetchWaker for Signal {
    fn wake(&self, _token: u64) {
        self.notify_one();
    }
}
