//! The queue of a replica receiver: which partitions have a new position for one leader, and which must restart their
//! streams.

use super::handles::{PartitionHandle, StreamWaker};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerEpoch, BrokerId},
};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};

/// Delay before a rejected partition is retried.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// State shared between the replica receiver and the partitions.
pub(crate) struct ReceiverQueue<P> {
    pub(crate) leader: BrokerId,
    /// The leader's broker epoch, according to the image for which this broker opened the connection.
    pub(crate) epoch: BrokerEpoch,
    waker: Arc<dyn StreamWaker>,
    changes: Mutex<Changes<P>>,
}

struct Changes<P> {
    ended: bool,
    /// Partitions whose position changed.
    changed: Vec<P>,
    /// Partitions that restart their stream at the given time.
    retries: Vec<(Monotonic, P)>,
    bytes_consumed: u64,
    bytes_reported: u64,
    /// `bytes_consumed` at the last tick.
    bytes_at_tick: u64,
    /// Report `bytes_consumed` even if no position changed.
    is_overdue: bool,
    /// When the last keepalive report was requested.
    keepalive_at: Option<Monotonic>,
    /// The reporter needs a wake-up for the next change.
    asleep: bool,
}

impl<P> Changes<P> {
    fn new() -> Self {
        Self {
            ended: false,
            changed: Vec::new(),
            retries: Vec::new(),
            bytes_consumed: 0,
            bytes_reported: 0,
            bytes_at_tick: 0,
            is_overdue: false,
            keepalive_at: None,
            asleep: false,
        }
    }
}

impl<P: PartitionHandle> ReceiverQueue<P> {
    pub(crate) fn new(leader: BrokerId, epoch: BrokerEpoch, waker: Arc<dyn StreamWaker>) -> Self {
        Self { leader, epoch, waker, changes: Mutex::new(Changes::new()) }
    }

    /// Records that a partition's position changed. Returns whether the reporter must be woken.
    pub(crate) fn push_changed(&self, partition: &P) -> bool {
        let mut changes = self.changes.lock();
        if changes.ended {
            return false;
        }
        changes.changed.push(partition.clone());
        std::mem::take(&mut changes.asleep)
    }

    /// Counts record bytes that arrived from the leader.
    pub(crate) fn record_consumed(&self, bytes: usize) {
        self.changes.lock().bytes_consumed += bytes as u64;
    }

    /// Returns the total bytes consumed and the partitions whose position changed, or `None` if no report is due.
    pub(crate) fn take_changes(&self) -> Option<(u64, Vec<P>)> {
        let mut changes = self.changes.lock();
        // This call drains all changes, so any later change must wake the reporter again.
        changes.asleep = true;
        if !std::mem::take(&mut changes.is_overdue) && changes.changed.is_empty() {
            return None;
        }
        changes.bytes_reported = changes.bytes_consumed;
        Some((changes.bytes_consumed, std::mem::take(&mut changes.changed)))
    }

    pub(crate) fn wake(&self) {
        self.waker.wake();
    }

    /// Schedules a restart of the partition's stream after `RETRY_AFTER`.
    pub(crate) fn retry_later(&self, partition: &P, now: Monotonic) {
        self.changes.lock().retries.push((Monotonic(now.0 + RETRY_AFTER), partition.clone()));
    }

    /// Removes and returns the partitions whose retry is due.
    pub(crate) fn take_retries(&self, now: Monotonic) -> Vec<P> {
        let mut changes = self.changes.lock();
        changes.retries.extract_if(.., |(at, _)| *at <= now).map(|(_, partition)| partition).collect()
    }

    /// Forces a report on the second tick for consumed bytes that led to no sync, which nothing else would report.
    /// Also forces one per `keepalive` interval. Returns whether the reporter must be woken.
    pub(crate) fn on_tick(&self, now: Monotonic, keepalive: Duration) -> bool {
        let mut changes = self.changes.lock();
        changes.is_overdue |= changes.bytes_reported < changes.bytes_at_tick;
        if now.since(*changes.keepalive_at.get_or_insert(now)) >= keepalive && !changes.ended {
            changes.keepalive_at = Some(now);
            changes.is_overdue = true;
        }
        changes.bytes_at_tick = changes.bytes_consumed;
        changes.is_overdue && std::mem::take(&mut changes.asleep)
    }

    /// Ends the connection. Nothing more is reported.
    pub(crate) fn end(&self) {
        *self.changes.lock() = Changes { ended: true, ..Changes::new() };
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.changes.lock().ended
    }
}
