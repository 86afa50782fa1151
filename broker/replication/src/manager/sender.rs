//! The replica sender: the leader's end of a connection. Applies one follower's reports to the partitions, and builds
//! pushes for the partitions in its queues.
//!
//! A position may arrive before the receiving broker knows that it leads, or that the sender is a replica. The stream keeps
//! the position until the metadata arrives, so a failover needs no retry.

use super::Replicas;
use crate::{
    partition::{Effects, QueueEntry, SendOutcome, SenderQueue},
    protocol::{
        fair_queue::QUANTUM_BYTES,
        messages::{Push, Report},
        scheduler::Priority,
    },
    stream::handles::StreamWaker,
};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerEpoch, BrokerId},
};
use cairn_storage::Residency;
use std::sync::{Arc, atomic::Ordering};

/// Bytes that one partition may send before the next partition gets a slot, while there is no backlog.
const SLOT_BYTES: usize = 1 << 20;

/// The leader's end of a connection. Dropping it ends the connection.
pub struct ReplicaSender {
    pub(crate) queue: Arc<SenderQueue>,
    replicas: Replicas,
}

impl ReplicaSender {
    /// Whether this connection has ended and sends nothing more: the follower opened a newer connection, or another
    /// process registered with its broker id. [`StreamWaker::wake`] is called when that happens.
    pub fn has_ended(&self) -> bool {
        self.queue.has_ended()
    }

    /// Whether work is waiting for a log that is blocked on disk I/O. No wake-up follows when the log unblocks, so the
    /// caller must call [`ReplicaSender::next`] again soon.
    pub fn is_blocked(&self) -> bool {
        self.queue.is_blocked()
    }

    /// Returns `true` if [`ReplicaSender::next`] has no work until the next [`StreamWaker::wake`].
    pub fn sleep_if_idle(&self) -> bool {
        self.queue.sleep_if_idle()
    }

    /// The bytes of records that the follower has yet to report.
    pub fn bytes_in_flight(&self) -> u64 {
        self.queue.bytes_in_flight()
    }

    /// Applies the follower's report, which may advance high watermarks and acknowledge producers.
    pub fn receive(&self, report: Report) {
        let shared = &self.replicas.inner.shared;
        let table = &self.replicas.inner.table;
        // After a newer registration, the report comes from a process that is dead or has yet to learn that it was
        // replaced.
        if shared.registered_epoch(self.queue.follower).is_some_and(|current| current > self.queue.epoch) {
            self.queue.end();
            return self.queue.wake();
        }
        let now = shared.clock.now();
        let mut effects = Effects::default();
        for position in &report.positions {
            let id = position.stream_id.partition;
            self.queue.discard_deferred(id);
            if table.get(id).is_none() {
                self.queue.defer_position(position);
            }
            // Look it up again: this broker may have become its leader between the two lookups.
            if let Some(partition) = table.get(id) {
                partition.on_position(&self.queue, position, now, &mut effects);
            }
        }
        let catch_up_bytes_max = shared.catch_up_window.load(Ordering::Relaxed);
        let wakeups = self.queue.record_consumed(report.bytes_consumed, catch_up_bytes_max, now);
        effects.run();
        if wakeups.sender {
            self.queue.wake();
        }
        if wakeups.disk_reader {
            self.queue.wake_cold();
        }
    }

    /// The size of a slot for a partition that is catching up. It is half the in-flight limit, so that the follower receives
    /// the next push while it syncs the previous one.
    fn catch_up_slot_bytes(&self) -> usize {
        let window = self.replicas.inner.shared.catch_up_window.load(Ordering::Relaxed);
        usize::try_from(window / 2).unwrap_or(usize::MAX).min(SLOT_BYTES)
    }

    fn record_sent(&self, bytes: usize, priority: Priority, is_growth: bool, now: Monotonic) {
        match priority {
            Priority::CatchUp if is_growth => self.queue.record_growth_sent(bytes, now),
            _ => self.queue.record_sent(bytes, priority, now),
        }
        if priority == Priority::CatchUp {
            self.replicas.inner.shared.catch_up_bytes_sent.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }

    /// Builds a partition's next push within its replication throttle. Returns `None` if the partition must wait.
    fn next_push(&self, entry: &QueueEntry, bytes_max: usize, residency: Residency) -> Option<SendOutcome> {
        let shared = &self.replicas.inner.shared;
        let partition = &entry.partition;
        let follower = self.queue.follower;
        let push = |bytes_max| partition.next_push(&self.queue, entry.number, bytes_max, residency);
        let allowance = shared
            .throttle()
            .and_then(|mut throttle| throttle.allowance(partition.id, follower, shared.clock.now()));
        // Producers wait for a joining follower before the metadata has it in the ISR.
        match allowance.filter(|_| !partition.waits_for(follower)) {
            None => Some(push(bytes_max)),
            Some(0) => None,
            Some(allowance) => {
                let outcome = push(bytes_max.min(allowance));
                if let (SendOutcome::Push { bytes, .. }, Some(mut throttle)) = (&outcome, shared.throttle()) {
                    throttle.charge(partition.id, follower, *bytes);
                }
                Some(outcome)
            }
        }
    }

    /// Applies the positions that arrived before this broker became the leader.
    fn apply_deferred(&self, now: Monotonic) {
        let mut effects = Effects::default();
        for (partition, position) in self.queue.take_retries() {
            partition.on_position(&self.queue, &position, now, &mut effects);
        }
        effects.run();
    }

    /// Returns the next pushes, with up to about `bytes_max` of records, shared fairly between partitions. After an
    /// empty result there is nothing to send until the next [`StreamWaker::wake`], unless
    /// [`ReplicaSender::is_blocked`]. The caller must have sent the previous result before it calls again. Does not
    /// block. Must not run concurrently with [`ReplicaSender::receive`].
    pub fn next(&self, bytes_max: usize) -> Vec<Push> {
        self.queue.resume();
        let now = self.replicas.inner.shared.clock.now();
        self.apply_deferred(now);
        self.queue.release_cold();
        let has_backlog = self.queue.has_backlog();
        let mut pushes = Vec::new();
        let mut bytes = 0;
        while bytes < bytes_max {
            let Some((entry, priority)) = self.queue.next_slot(&mut pushes) else { break };
            let slot_bytes = match priority {
                Priority::CatchUp => self.catch_up_slot_bytes().min(bytes_max - bytes),
                // The round's end does not shorten this slot, because the remainder would wait for all other partitions.
                Priority::Awaited if has_backlog => QUANTUM_BYTES,
                Priority::Awaited => SLOT_BYTES.min(bytes_max - bytes),
            };
            let Some(outcome) = self.next_push(&entry, slot_bytes, Residency::Required) else {
                self.queue.hold_throttled(entry);
                continue;
            };
            match outcome {
                SendOutcome::Push { push, bytes: sent, more, is_growth } => {
                    bytes += sent;
                    self.record_sent(sent, priority, is_growth, now);
                    pushes.push(push);
                    if let Some(priority) = more {
                        self.queue.push(QueueEntry { bytes: sent, ..entry }, priority);
                    }
                }
                SendOutcome::Cold => {
                    let is_awaited = entry.partition.waits_for(self.queue.follower);
                    self.queue.hold_cold(entry, is_awaited);
                }
                SendOutcome::Blocked => self.queue.hold_blocked(entry, priority),
                SendOutcome::Nothing => {}
            }
        }
        if pushes.is_empty() {
            // No earlier push is pending, and the next call may be a long time away.
            self.queue.release_cold();
        }
        pushes
    }

    /// Like [`ReplicaSender::next`], for records that must be read from disk. Call it on a thread that may block. The
    /// caller must have sent the previous result before it calls again, and later results of [`ReplicaSender::next`]
    /// are sent after it.
    pub fn next_cold(&self, bytes_max: usize) -> Vec<Push> {
        self.queue.requeue_cold_sent();
        let shared = &self.replicas.inner.shared;
        let bytes_max = bytes_max.min(self.catch_up_slot_bytes());
        while let Some(entry) = self.queue.next_cold(shared.clock.now()) {
            let Some(outcome) = self.next_push(&entry, bytes_max, Residency::MayBlock) else {
                self.queue.hold_throttled(entry);
                continue;
            };
            match outcome {
                SendOutcome::Push { push, bytes, more, is_growth } => {
                    self.record_sent(bytes, Priority::CatchUp, is_growth, shared.clock.now());
                    if let Some(rate) = shared.catch_up_bytes_per_second {
                        self.queue.throttle(bytes, rate, shared.clock.now());
                    }
                    self.queue.set_cold_sent(more.map(|priority| (entry, priority)));
                    return vec![push];
                }
                SendOutcome::Cold | SendOutcome::Blocked => self.queue.push_cold(entry, false),
                SendOutcome::Nothing => {}
            }
        }
        Vec::new()
    }
}

impl Drop for ReplicaSender {
    fn drop(&mut self) {
        self.queue.end();
        self.replicas.inner.shared.remove_sender(&self.queue);
    }
}

impl Replicas {
    /// Sets the limit on bytes in flight to each follower that is catching up, besides those that match its logs' growth. One batch is
    /// sent whatever its size.
    pub fn set_catch_up_window(&self, bytes: u64) {
        self.inner.shared.catch_up_window.store(bytes.max(2), Ordering::Relaxed);
    }

    /// Returns the bytes sent to followers that were catching up, since startup.
    pub fn catch_up_bytes_sent(&self) -> u64 {
        self.inner.shared.catch_up_bytes_sent.load(Ordering::Relaxed)
    }

    /// Opens the leader's end of a connection to the follower with this broker epoch, and ends any earlier connection
    /// to it. Returns `None` if another process has since registered with that broker id.
    pub fn open_sender(
        &self,
        follower: BrokerId,
        epoch: BrokerEpoch,
        waker: Arc<dyn StreamWaker>,
    ) -> Option<ReplicaSender> {
        let shared = &self.inner.shared;
        let number = shared.next_number();
        let queue = Arc::new(SenderQueue::new(follower, epoch, number, shared.window_bytes, waker));
        shared.set_sender(&queue).then(|| ReplicaSender { queue, replicas: self.clone() })
    }
}
