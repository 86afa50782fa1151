//! The follower's end of a link: which partitions have a new position for this leader, and what is done with what it pushes.
//! A position is told after each sync of the journal, those of all partitions together; and with them how much was taken, so that
//! a leader sends no faster than the disk takes it.

use super::{
    Replicas,
    link::{Following, LinkWaker, Push, Report},
    partition::{Effects, Partition},
};
use crate::{clock::Monotonic, ids::BrokerId};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};

/// A partition that was refused is tried again after this long.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// What a link's end and the partitions share.
pub(super) struct FollowingQueue {
    pub(super) leader: BrokerId,
    waker: Arc<dyn LinkWaker>,
    changes: Mutex<Changes>,
}

#[derive(Default)]
struct Changes {
    ended: bool,
    /// Partitions whose position changed.
    moved: Vec<Arc<Partition>>,
    /// Partitions that begin anew at the time.
    retries: Vec<(Monotonic, Arc<Partition>)>,
    bytes_taken: u64,
    bytes_told: u64,
    /// `bytes_taken` at the last tick.
    bytes_at_tick: u64,
    /// What was taken is told even if no position changed.
    is_late: bool,
    /// Whoever reports found nothing: to be woken.
    asleep: bool,
}

impl FollowingQueue {
    /// A partition's position changed. Whether somebody is to be woken.
    pub(super) fn push_moved(&self, partition: &Arc<Partition>) -> bool {
        let mut changes = self.changes.lock();
        if changes.ended {
            return false;
        }
        changes.moved.push(Arc::clone(partition));
        std::mem::take(&mut changes.asleep)
    }

    pub(super) fn wake(&self) {
        self.waker.wake();
    }

    /// The partition begins anew after a while.
    pub(super) fn retry_later(&self, partition: &Arc<Partition>, now: Monotonic) {
        self.changes.lock().retries.push((Monotonic(now.0 + RETRY_AFTER), Arc::clone(partition)));
    }

    /// Those whose time has come.
    pub(super) fn take_retries(&self, now: Monotonic) -> Vec<Arc<Partition>> {
        let mut changes = self.changes.lock();
        changes.retries.extract_if(.., |(at, _)| *at <= now).map(|(_, partition)| partition).collect()
    }

    /// What was taken and led to no sync is told with the second tick: nothing else would tell it. Whether somebody is to be
    /// woken.
    pub(super) fn on_tick(&self) -> bool {
        let mut changes = self.changes.lock();
        changes.is_late = changes.bytes_told < changes.bytes_at_tick;
        changes.bytes_at_tick = changes.bytes_taken;
        changes.is_late && std::mem::take(&mut changes.asleep)
    }

    /// Nothing is told any more.
    pub(super) fn end(&self) {
        *self.changes.lock() = Changes { ended: true, ..Changes::default() };
    }
}

impl Following {
    /// What changed since the last report; `None`: nothing, until the next [`LinkWaker::wake`]. Does not block.
    pub fn report(&self) -> Option<Report> {
        let mut changes = self.queue.changes.lock();
        // Everything is told now: whatever comes behind this wakes again.
        changes.asleep = true;
        if changes.moved.is_empty() && !std::mem::take(&mut changes.is_late) {
            return None;
        }
        let moved = std::mem::take(&mut changes.moved);
        changes.bytes_told = changes.bytes_taken;
        let bytes_taken = changes.bytes_taken;
        drop(changes);
        let positions = moved.iter().filter_map(|partition| partition.position(&self.queue)).collect();
        Some(Report { bytes_taken, positions })
    }

    /// Takes what the leader pushed, in its order: appends, truncates. Blocking. Calls may run side by side where they are
    /// about different partitions.
    pub fn receive(&self, pushes: Vec<Push>) {
        let table = &self.replicas.inner.table;
        let mut deletes = Vec::new();
        for push in pushes {
            if let Push::Records(pushed) = &push {
                // First: the report of their sync may leave before the append has returned, and the next one only with a tick.
                self.queue.changes.lock().bytes_taken += pushed.batches.len() as u64;
            }
            let mut effects = Effects::default();
            if let Some(partition) = table.get(push.stretch().partition) {
                if partition.take_push(push, &mut effects) {
                    deletes.push(Arc::clone(&partition));
                }
                table.note_records_of(&partition);
            }
            effects.run();
        }
        if let Some(wake) = table.on_pushes.get() {
            wake();
        }
        // Somebody waits for the deletion of records: it counts once it is durable.
        if !deletes.is_empty() && self.replicas.inner.store.sync().is_ok() {
            let mut effects = Effects::default();
            deletes.iter().for_each(|partition| partition.on_start_durable(&mut effects));
            effects.run();
        }
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        self.queue.end();
        self.replicas.inner.links.remove_following(&self.queue);
    }
}

impl Replicas {
    /// Registers the function that schedules [`Replicas::maintain`] after a leader's pushes. Without it, a broker that only
    /// follows would never compact, and would hold the cleaning floor back. Only the first call counts.
    pub fn wake_on_pushes(&self, wake: impl Fn() + Send + Sync + 'static) {
        self.inner.table.on_pushes.get_or_init(|| Box::new(wake));
    }

    /// Begins the follower's end of a link to a leader: each partition that this broker follows there begins anew with a
    /// position. An earlier one to the same leader is ended.
    pub fn follow(&self, leader: BrokerId, waker: Arc<dyn LinkWaker>) -> Following {
        let queue = Arc::new(FollowingQueue { leader, waker, changes: Mutex::new(Changes::default()) });
        if let Some(earlier) = self.inner.links.set_following(&queue) {
            earlier.end();
        }
        let mut effects = Effects::default();
        for partition in self.inner.table.all() {
            partition.begin_stretch(&queue, &mut effects);
        }
        effects.run();
        Following { queue, replicas: self.clone() }
    }
}
