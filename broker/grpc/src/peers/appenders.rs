//! The two threads on which a link appends received records, because appending may block on disk I/O. One handles
//! records that producers wait for, and the other the backlog of partitions that are catching up. Each thread's
//! [`AppendQueue`] decides the order of its partitions.
//!
//! Invariants: a partition's pushes are applied one at a time, in order. Each push runs on the thread of its kind, so a
//! partition that has caught up leaves the backlog thread however busy both are.

use cairn_base::ids::{BrokerId, TopicPartition};
use cairn_replication::stream::{AppendQueue, Push, ROOM_POLL_INTERVAL, Room, Scheduled as _};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    io,
    sync::Arc,
    thread,
};
use tokio::sync::Semaphore;

/// Maximum number of pushes received but not yet applied. The leader limits their bytes. Further pushes wait in the socket,
/// where none can overtake another.
const PUSHES_MAX: u32 = 16_384;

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
    /// The partitions that have pushes to apply.
    partitions: BTreeMap<TopicPartition, Pending>,
    /// Pushes that their thread has not taken yet.
    tail: Vec<Push>,
    backlog: Vec<Push>,
    ended: bool,
}

/// The pushes of one partition that are not yet applied.
struct Pending {
    /// The thread that has the first ones, and their number.
    kind: Kind,
    count: usize,
    /// The rest, starting with one for the other thread.
    held: VecDeque<Push>,
}

impl Appenders {
    /// Starts the threads. Each calls `apply` with rounds of its pushes, and `room_for` before each round.
    pub(super) fn start(
        leader: BrokerId,
        room_for: impl Fn(&Push) -> Room + Clone + Send + 'static,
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
            let room_for = room_for.clone();
            let apply = apply.clone();
            thread::Builder::new().name(format!("{name}-{leader}")).spawn(move || {
                let mut taken = AppendQueue::new(usize::MAX);
                while let Some(pushes) = shared.next(kind, &mut taken, &room_for) {
                    let partitions = pushes.iter().map(Push::partition).collect();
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
        pushes.into_iter().for_each(|push| queues.route(push));
        self.0.wake(queues);
    }

    /// Whether all queued pushes of the partition have been applied.
    pub(super) fn is_idle(&self, partition: TopicPartition) -> bool {
        !self.0.queues.lock().partitions.contains_key(&partition)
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

    /// Releases the lock, and wakes each thread that has pushes to take.
    fn wake(&self, mut queues: MutexGuard<'_, Queues>) {
        let waiting =
            [Kind::Tail, Kind::Backlog].map(|kind| (!queues.queue_for(kind).is_empty()).then_some(kind));
        drop(queues);
        for kind in waiting.into_iter().flatten() {
            self.work(kind).notify_one();
        }
    }

    /// Waits until pushes of this kind may be applied, and returns them. Returns `None` after shutdown.
    fn next(
        &self,
        kind: Kind,
        taken: &mut AppendQueue<Push>,
        room_for: impl Fn(&Push) -> Room,
    ) -> Option<Vec<Push>> {
        loop {
            let mut queues = self.queues.lock();
            let is_idle =
                |queues: &mut Queues| !queues.ended && taken.is_empty() && queues.queue_for(kind).is_empty();
            self.work(kind).wait_while(&mut queues, is_idle);
            if queues.ended {
                return None;
            }
            queues.queue_for(kind).drain(..).for_each(|push| taken.push(push));
            drop(queues);
            let mut round = Vec::new();
            taken.next_round(&mut round, &room_for);
            if !round.is_empty() {
                return Some(round);
            }
            thread::sleep(ROOM_POLL_INTERVAL);
        }
    }

    /// Records that one push of each of these partitions is applied.
    fn release(&self, partitions: Vec<TopicPartition>) {
        let mut queues = self.queues.lock();
        partitions.into_iter().for_each(|partition| queues.release(partition));
        self.wake(queues);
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
    /// Passes a push to the thread of its kind, or holds it until the other thread has applied the partition's earlier ones.
    fn route(&mut self, push: Push) {
        let kind = Kind::of(&push);
        let first = || Pending { kind, count: 0, held: VecDeque::new() };
        let pending = self.partitions.entry(push.partition()).or_insert_with(first);
        if pending.kind == kind && pending.held.is_empty() {
            pending.count += 1;
            self.queue_for(kind).push(push);
        } else {
            pending.held.push_back(push);
        }
    }

    fn release(&mut self, partition: TopicPartition) {
        let Entry::Occupied(mut pending) = self.partitions.entry(partition) else { return };
        pending.get_mut().count -= 1;
        if pending.get().count == 0 {
            let held = pending.remove().held;
            held.into_iter().for_each(|push| self.route(push));
        }
    }

    fn queue_for(&mut self, kind: Kind) -> &mut Vec<Push> {
        match kind {
            Kind::Tail => &mut self.tail,
            Kind::Backlog => &mut self.backlog,
        }
    }
}

#[cfg(test)]
mod tests;
