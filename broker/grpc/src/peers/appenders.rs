//! The two threads on which a link appends received records, because appending may block on disk I/O. One handles
//! records that producers wait for, and the other the backlog of partitions that are catching up.
//!
//! Invariants: a partition's pushes are applied one at a time, in order. Each push runs on the thread of its kind, so a
//! partition that has caught up leaves the backlog thread however busy both are.

use cairn_base::ids::{BrokerId, TopicPartition};
use cairn_replication::stream::Push;
use parking_lot::{Condvar, Mutex};
use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    io,
    sync::Arc,
    thread,
};
use tokio::sync::Semaphore;

/// Maximum number of pushes received but not yet applied. The leader limits their bytes.
const PUSHES_MAX: u32 = 4096;

/// The append threads of one link. Dropping this stops them once they finish their current work.
pub(super) struct Appenders(Arc<Shared>);

struct Shared {
    queues: Mutex<Queues>,
    tail_work: Condvar,
    backlog_work: Condvar,
    /// One permit for each further push that may be queued.
    capacity: Semaphore,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Tail,
    Backlog,
}

#[derive(Default)]
struct Queues {
    /// Pushes that no thread has taken yet. A partition with an entry here is in one of the two queues, or a thread is
    /// working on it.
    pushes: BTreeMap<TopicPartition, VecDeque<Push>>,
    /// Waiting partitions, by the kind of their first push.
    tail: Vec<TopicPartition>,
    backlog: Vec<TopicPartition>,
    ended: bool,
}

impl Appenders {
    /// Starts the threads. Each calls `apply` with the pushes that have accumulated for it.
    pub(super) fn start(
        leader: BrokerId,
        apply: impl Fn(Vec<Push>) + Clone + Send + 'static,
    ) -> io::Result<Self> {
        let appenders = Self(Arc::new(Shared {
            queues: Mutex::default(),
            tail_work: Condvar::new(),
            backlog_work: Condvar::new(),
            capacity: Semaphore::new(PUSHES_MAX as usize),
        }));
        for (kind, name) in [(Kind::Tail, "follow"), (Kind::Backlog, "catch-up")] {
            let shared = Arc::clone(&appenders.0);
            let apply = apply.clone();
            thread::Builder::new().name(format!("{name}-{leader}")).spawn(move || {
                while let Some((partitions, pushes)) = shared.next(kind) {
                    let count = pushes.len();
                    apply(pushes);
                    shared.release(partitions);
                    shared.capacity.add_permits(count);
                }
            })?;
        }
        Ok(appenders)
    }

    /// Queues at most [`PUSHES_MAX`] pushes, waiting for room if necessary. Wakes each thread once.
    pub(super) async fn enqueue(&self, pushes: Vec<Push>) {
        let count = u32::try_from(pushes.len()).unwrap_or(PUSHES_MAX);
        // The semaphore is never closed.
        let Ok(permits) = self.0.capacity.acquire_many(count).await else { return };
        permits.forget();
        let mut queues = self.0.queues.lock();
        for push in pushes {
            let partition = push.stream_id().partition;
            let kind = Kind::of(&push);
            match queues.pushes.entry(partition) {
                Entry::Occupied(mut waiting) => waiting.get_mut().push_back(push),
                Entry::Vacant(entry) => {
                    entry.insert([push].into());
                    queues.queue_for(kind).push(partition);
                }
            }
        }
        let waiting =
            [Kind::Tail, Kind::Backlog].map(|kind| (!queues.queue_for(kind).is_empty()).then_some(kind));
        drop(queues);
        for kind in waiting.into_iter().flatten() {
            self.0.work(kind).notify_one();
        }
    }

    /// Waits until all queued pushes have been applied.
    pub(super) async fn finish(self) {
        drop(self.0.capacity.acquire_many(PUSHES_MAX).await);
    }
}

impl Drop for Appenders {
    fn drop(&mut self) {
        self.0.queues.lock().ended = true;
        self.0.tail_work.notify_one();
        self.0.backlog_work.notify_one();
    }
}

impl Shared {
    fn work(&self, kind: Kind) -> &Condvar {
        match kind {
            Kind::Tail => &self.tail_work,
            Kind::Backlog => &self.backlog_work,
        }
    }

    /// Waits for partitions whose next pushes are of this kind, and takes those pushes. Returns `None` after shutdown.
    fn next(&self, kind: Kind) -> Option<(Vec<TopicPartition>, Vec<Push>)> {
        let mut queues = self.queues.lock();
        self.work(kind).wait_while(&mut queues, |queues| !queues.ended && queues.queue_for(kind).is_empty());
        let partitions = std::mem::take(queues.queue_for(kind));
        let mut pushes = Vec::new();
        for partition in &partitions {
            let Some(waiting) = queues.pushes.get_mut(partition) else { continue };
            pushes.extend(std::iter::from_fn(|| waiting.pop_front_if(|push| Kind::of(push) == kind)));
        }
        (!queues.ended).then_some((partitions, pushes))
    }

    /// Releases these partitions after their pushes are applied, and queues each for the thread of its next push.
    fn release(&self, partitions: Vec<TopicPartition>) {
        let mut queues = self.queues.lock();
        for partition in partitions {
            match queues.pushes.get(&partition).and_then(VecDeque::front).map(Kind::of) {
                Some(kind) => {
                    queues.queue_for(kind).push(partition);
                    self.work(kind).notify_one();
                }
                None => drop(queues.pushes.remove(&partition)),
            }
        }
    }
}

impl Kind {
    fn of(push: &Push) -> Self {
        if matches!(push, Push::Records(records) if records.is_backlog()) {
            Self::Backlog
        } else {
            Self::Tail
        }
    }
}

impl Queues {
    fn queue_for(&mut self, kind: Kind) -> &mut Vec<TopicPartition> {
        match kind {
            Kind::Tail => &mut self.tail,
            Kind::Backlog => &mut self.backlog,
        }
    }
}

#[cfg(test)]
mod tests;
