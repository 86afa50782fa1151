//! The replica receiver: the follower's end of a connection. Applies one leader's pushes to the partitions. After each
//! journal sync, one report carries all changed positions and the number of bytes consumed, so that the leader sends no
//! faster than the follower's disk can write.
//!
//! A returning broker rejoins the ISR of quiet partitions while it still copies busy ones. Records below the leader's high
//! watermark are therefore appended and synced on a second thread, so that producers do not wait for that backlog.
//!
//! The journal may report a sync before the append that it covers has returned. A report sent at that moment omits those
//! records, and no later event would correct it. The follower therefore checks for a completed sync each time it records a
//! new log end.

use super::Replicas;
use crate::{
    partition::{Effects, ReceiverQueue},
    protocol::{
        append_queue::Room,
        messages::{Push, Report},
    },
    stream::handles::StreamWaker,
};
use cairn_base::ids::{BrokerEpoch, BrokerId};
use std::sync::Arc;

/// The follower's end of a connection. Dropping it ends the connection.
pub struct ReplicaReceiver {
    pub(crate) queue: Arc<ReceiverQueue>,
    pub(super) replicas: Replicas,
}

impl ReplicaReceiver {
    /// Whether another connection to the same leader has replaced this one, which then reports nothing more.
    /// [`StreamWaker::wake`] is called when that happens.
    pub fn has_ended(&self) -> bool {
        self.queue.has_ended()
    }

    /// Returns the changes since the last report. After `None` there is nothing to report until the next
    /// [`StreamWaker::wake`]. Does not block.
    pub fn report(&self) -> Option<Report> {
        let (bytes_consumed, changed) = self.queue.take_changes()?;
        let positions = changed.iter().filter_map(|partition| partition.position(&self.queue)).collect();
        Some(Report { bytes_consumed, positions })
    }

    /// Returns whether [`ReplicaReceiver::receive`] could append this push without waiting for the journal.
    pub fn room_for(&self, push: &Push) -> Room {
        let partition = self.replicas.inner.table.get(push.stream_id().partition);
        partition.map_or(Room::UNLIMITED, |partition| partition.journal_room())
    }

    /// Applies the leader's pushes in order, by appending or truncating. Blocking. Calls for different partitions may
    /// run concurrently.
    pub fn receive(&self, pushes: Vec<Push>) {
        match pushes.len() {
            0 | 1 => self.apply(pushes),
            _ => self.replicas.inner.stores.in_one_round(|| self.apply(pushes)),
        }
    }

    fn apply(&self, pushes: Vec<Push>) {
        let table = &self.replicas.inner.table;
        let mut deletes = Vec::new();
        for push in pushes {
            if let Push::Records(pushed) = &push {
                // Count the bytes first: the report of their sync may be sent before the append returns, and the next
                // report would have to wait for a tick.
                self.queue.record_consumed(pushed.batches.len());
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
        table.request_maintenance();
        // A client is waiting for this deletion, and the follower may report it only once it is durable.
        let mut effects = Effects::default();
        for partition in deletes {
            partition.sync_and_report_start(&mut effects);
        }
        effects.run();
    }
}

impl Drop for ReplicaReceiver {
    fn drop(&mut self) {
        self.queue.end();
        self.replicas.inner.shared.remove_receiver(&self.queue);
    }
}

impl Replicas {
    /// Registers the function that schedules [`Replicas::maintain`] after a leader's pushes and after each image. Without it, a broker
    /// that no client writes to would neither compact nor remove deleted logs. Only the first call counts.
    pub fn set_maintenance_waker(&self, wake: impl Fn() + Clone + Send + Sync + 'static) {
        self.inner.stores.all().for_each(|store| store.set_maintenance_waker(wake.clone()));
        self.inner.table.maintenance_waker.get_or_init(|| Box::new(wake));
    }

    /// Opens the follower's end of a connection to a leader with this broker epoch, and ends any earlier connection to it.
    /// Each partition followed from that leader restarts its stream with a new position.
    pub fn open_receiver(
        &self,
        leader: BrokerId,
        epoch: BrokerEpoch,
        waker: Arc<dyn StreamWaker>,
    ) -> ReplicaReceiver {
        let queue = Arc::new(ReceiverQueue::new(leader, epoch, waker));
        // Register before visiting the partitions, so that one which starts to follow meanwhile finds this connection.
        if let Some(earlier) = self.inner.shared.set_receiver(&queue) {
            earlier.end();
            earlier.wake();
        }
        let mut effects = Effects::default();
        for partition in self.inner.table.all() {
            partition.attach_receiver(&queue, &mut effects);
        }
        effects.run();
        ReplicaReceiver { queue, replicas: self.clone() }
    }
}
