//! The replica receiver: the follower's end of a link. Tracks which partitions have a new position for one leader, and
//! applies that leader's pushes. After each journal sync, one report carries all changed positions and the number of
//! bytes consumed, so that the leader sends no faster than the follower's disk can write.

use super::{Push, ReplicaReceiver, Report, StreamWaker};
use crate::{
    Replicas,
    partition::{Effects, Partition},
};
use cairn_base::{clock::Monotonic, ids::BrokerId};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};

/// Delay before a rejected partition is retried.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// State shared between the replica receiver and the partitions.
pub(crate) struct ReceiverQueue {
    pub(crate) leader: BrokerId,
    waker: Arc<dyn StreamWaker>,
    changes: Mutex<Changes>,
}

#[derive(Default)]
struct Changes {
    ended: bool,
    /// Partitions whose position changed.
    changed: Vec<Arc<Partition>>,
    /// Partitions that restart their stream at the given time.
    retries: Vec<(Monotonic, Arc<Partition>)>,
    bytes_consumed: u64,
    bytes_reported: u64,
    /// `bytes_consumed` at the last tick.
    bytes_at_tick: u64,
    /// Report `bytes_consumed` even if no position changed.
    is_overdue: bool,
    /// The reporter needs a wake-up for the next change.
    asleep: bool,
}

impl ReceiverQueue {
    /// Records that a partition's position changed. Returns whether the reporter must be woken.
    pub(crate) fn push_changed(&self, partition: &Arc<Partition>) -> bool {
        let mut changes = self.changes.lock();
        if changes.ended {
            return false;
        }
        changes.changed.push(Arc::clone(partition));
        std::mem::take(&mut changes.asleep)
    }

    pub(crate) fn wake(&self) {
        self.waker.wake();
    }

    /// Schedules a restart of the partition's stream after `RETRY_AFTER`.
    pub(crate) fn retry_later(&self, partition: &Arc<Partition>, now: Monotonic) {
        self.changes.lock().retries.push((Monotonic(now.0 + RETRY_AFTER), Arc::clone(partition)));
    }

    /// Removes and returns the partitions whose retry is due.
    pub(crate) fn take_retries(&self, now: Monotonic) -> Vec<Arc<Partition>> {
        let mut changes = self.changes.lock();
        changes.retries.extract_if(.., |(at, _)| *at <= now).map(|(_, partition)| partition).collect()
    }

    /// Forces a report on the second tick for consumed bytes that led to no sync, which nothing else would report.
    /// Returns whether the reporter must be woken.
    pub(crate) fn on_tick(&self) -> bool {
        let mut changes = self.changes.lock();
        changes.is_overdue = changes.bytes_reported < changes.bytes_at_tick;
        changes.bytes_at_tick = changes.bytes_consumed;
        changes.is_overdue && std::mem::take(&mut changes.asleep)
    }

    /// Ends the link. Nothing more is reported.
    pub(crate) fn end(&self) {
        *self.changes.lock() = Changes { ended: true, ..Changes::default() };
    }
}

impl ReplicaReceiver {
    /// Returns the changes since the last report. After `None` there is nothing to report until the next
    /// [`StreamWaker::wake`]. Does not block.
    pub fn report(&self) -> Option<Report> {
        let mut changes = self.queue.changes.lock();
        // This call drains all changes, so any later change must wake the reporter again.
        changes.asleep = true;
        if changes.changed.is_empty() && !std::mem::take(&mut changes.is_overdue) {
            return None;
        }
        let changed = std::mem::take(&mut changes.changed);
        changes.bytes_reported = changes.bytes_consumed;
        let bytes_consumed = changes.bytes_consumed;
        drop(changes);
        let positions = changed.iter().filter_map(|partition| partition.position(&self.queue)).collect();
        Some(Report { bytes_consumed, positions })
    }

    /// Applies the leader's pushes in order, by appending or truncating. Blocking. Calls for different partitions may
    /// run concurrently.
    pub fn receive(&self, pushes: Vec<Push>) {
        let table = &self.replicas.inner.table;
        let mut deletes = Vec::new();
        for push in pushes {
            if let Push::Records(pushed) = &push {
                // Count the bytes first: the report of their sync may be sent before the append returns, and the next
                // report would have to wait for a tick.
                self.queue.changes.lock().bytes_consumed += pushed.batches.len() as u64;
            }
            let mut effects = Effects::default();
            if let Some(partition) = table.get(push.stream_id().partition) {
                if partition.apply_push(push, &mut effects) {
                    deletes.push(Arc::clone(&partition));
                }
                table.track_retention(&partition);
            }
            effects.run();
        }
        if let Some(wake) = table.on_pushes.get() {
            wake();
        }
        // A client is waiting for this deletion, and the follower may report it only once it is durable.
        if !deletes.is_empty() && self.replicas.inner.store.sync().is_ok() {
            let mut effects = Effects::default();
            deletes.iter().for_each(|partition| partition.on_start_durable(&mut effects));
            effects.run();
        }
    }
}

impl Drop for ReplicaReceiver {
    fn drop(&mut self) {
        self.queue.end();
        self.replicas.inner.shared.remove_receiver(&self.queue);
    }
}

impl Replicas {
    /// Registers the function that schedules [`Replicas::maintain`] after a leader's pushes. Without it, a broker that only
    /// follows would never compact, and would hold the cleaning floor back. Only the first call counts.
    pub fn wake_on_pushes(&self, wake: impl Fn() + Send + Sync + 'static) {
        self.inner.table.on_pushes.get_or_init(|| Box::new(wake));
    }

    /// Opens the follower's end of a link to a leader, and ends any earlier link to it. Each partition followed from
    /// that leader restarts its stream with a new position.
    pub fn open_receiver(&self, leader: BrokerId, waker: Arc<dyn StreamWaker>) -> ReplicaReceiver {
        let queue = Arc::new(ReceiverQueue { leader, waker, changes: Mutex::new(Changes::default()) });
        if let Some(earlier) = self.inner.shared.set_receiver(&queue) {
            earlier.end();
        }
        let mut effects = Effects::default();
        for partition in self.inner.table.all() {
            partition.attach_receiver(&queue, &mut effects);
        }
        effects.run();
        ReplicaReceiver { queue, replicas: self.clone() }
    }
}
