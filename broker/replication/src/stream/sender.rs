//! The replica sender: the leader's end of a link. Tracks which partitions have data for one follower. `scheduler` decides
//! their order and how much may be in flight. A partition is in one queue at a time, and what it sends is decided when
//! it gets a send slot.

use super::{Position, Push, ReplicaSender, Report, StreamWaker};
use crate::{
    Replicas,
    partition::{Effects, Partition, SendOutcome},
    protocol::scheduler::{Priority, SendScheduler},
};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerEpoch, BrokerId, TopicPartition},
};
use cairn_storage::Residency;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

/// Bytes that one partition may send before the next partition gets a slot.
const SLOT_BYTES: usize = 1 << 20;
/// The same limit for a partition that is catching up. It is half the in-flight limit, so that the follower receives
/// the next push while it syncs the previous one.
const CATCH_UP_SLOT_BYTES: usize = 512 << 10;
/// Burst allowance of the catch-up rate limiter: unused rate accumulates for at most this long.
const BURST_MAX: Duration = Duration::from_millis(100);

/// A partition's queue entry for one stream. If the follower has since restarted the stream, the new stream has its own
/// entry and nothing is sent for this one.
pub(crate) struct QueueEntry {
    pub(crate) partition: Arc<Partition>,
    /// The stream's number.
    pub(crate) number: u64,
}

/// State shared between the replica sender and the partitions.
pub(crate) struct SenderQueue {
    pub(crate) follower: BrokerId,
    /// The broker epoch of the follower process on this link.
    pub(crate) epoch: BrokerEpoch,
    /// Link number. A later link has a higher one.
    pub(crate) number: u64,
    waker: Arc<dyn StreamWaker>,
    queues: Mutex<Queues>,
}

#[derive(Default)]
struct Queues {
    ended: bool,
    /// Responses that carry no records.
    replies: VecDeque<Push>,
    /// Partitions with records, or a new high watermark, log start or cleaning floor, to send.
    scheduler: SendScheduler<QueueEntry>,
    /// Partitions whose records must be read from disk.
    cold: VecDeque<QueueEntry>,
    /// Partitions that the last in-memory pass found to need a disk read. They are held back because that pass may have
    /// returned their preceding records.
    cold_next: Vec<QueueEntry>,
    /// The partition that the last disk read was for. It is queued again once that push has been sent.
    cold_sent: Option<(QueueEntry, Priority)>,
    /// Partitions whose logs were blocked on disk I/O during their send slot.
    blocked: Vec<(QueueEntry, Priority)>,
    /// Positions for leader epochs in which this broker is not yet the leader.
    deferred: BTreeMap<TopicPartition, Position>,
    /// Partitions whose entry in `early` must be retried: this broker now leads them, or their logs were blocked on
    /// disk I/O.
    retries: Vec<Arc<Partition>>,
    /// The sender found nothing to send and needs a wake-up.
    asleep: bool,
    cold_asleep: bool,
    /// The earliest time for the next disk read, if catch-up is rate limited.
    cold_due: Monotonic,
}

impl Queues {
    fn wake_if(&mut self, has_work: bool) -> bool {
        has_work && std::mem::take(&mut self.asleep)
    }
}

impl SenderQueue {
    /// Queues a partition that has something to send. Returns whether the sender must be woken.
    pub(crate) fn push(&self, entry: QueueEntry, priority: Priority) -> bool {
        let mut queues = self.queues.lock();
        if queues.ended {
            return false;
        }
        queues.scheduler.push(entry, priority);
        let has_next = queues.scheduler.has_next();
        queues.wake_if(has_next)
    }

    pub(crate) fn push_reply(&self, reply: Push) -> bool {
        let mut queues = self.queues.lock();
        queues.replies.push_back(reply);
        queues.wake_if(true)
    }

    fn push_cold(&self, entry: QueueEntry) {
        let mut queues = self.queues.lock();
        queues.cold.push_back(entry);
        if std::mem::take(&mut queues.cold_asleep) {
            drop(queues);
            self.waker.wake_cold();
        }
    }

    /// Allows disk reads for the partitions in `cold_next`. Call it only after the pushes of the last in-memory pass
    /// have been sent.
    fn release_cold(&self) {
        let entries = std::mem::take(&mut self.queues.lock().cold_next);
        entries.into_iter().for_each(|entry| self.push_cold(entry));
    }

    pub(crate) fn wake(&self) {
        self.waker.wake();
    }

    /// Keeps a position until this broker is the leader in its epoch.
    pub(crate) fn defer_position(&self, position: &Position) {
        self.queues.lock().deferred.insert(position.stream_id.partition, *position);
    }

    /// Called when this broker becomes the partition's leader or learns of new replicas. Returns whether an early
    /// position is waiting, in which case the caller must wake the link. Only the link applies positions, so that an
    /// old one never overwrites a newer one.
    pub(crate) fn retry_deferred(&self, partition: &Arc<Partition>) -> bool {
        let mut queues = self.queues.lock();
        let is_pending = queues.deferred.contains_key(&partition.id);
        if is_pending {
            queues.retries.push(Arc::clone(partition));
        }
        is_pending
    }

    /// Defers a position because the partition's log is blocked on disk I/O. [`ReplicaSender::next`] retries it. Returns whether
    /// the sender must be woken.
    pub(crate) fn defer_blocked(&self, partition: &Arc<Partition>, position: &Position) -> bool {
        let mut queues = self.queues.lock();
        if queues.ended {
            return false;
        }
        queues.deferred.insert(partition.id, *position);
        queues.retries.push(Arc::clone(partition));
        queues.wake_if(true)
    }

    /// Marks the sender as awake and queues the blocked partitions again.
    fn resume(&self) {
        let mut queues = self.queues.lock();
        queues.asleep = false;
        for (entry, priority) in std::mem::take(&mut queues.blocked) {
            queues.scheduler.push(entry, priority);
        }
    }

    fn take_retries(&self) -> Vec<(Arc<Partition>, Position)> {
        let mut queues = self.queues.lock();
        let retries = std::mem::take(&mut queues.retries);
        let with_position = |partition: Arc<Partition>| {
            let position = queues.deferred.remove(&partition.id)?;
            Some((partition, position))
        };
        retries.into_iter().filter_map(with_position).collect()
    }

    /// Drops the early position because a newer one has arrived.
    fn discard_deferred(&self, partition: TopicPartition) {
        self.queues.lock().deferred.remove(&partition);
    }

    /// Ends the link. Nothing more is sent.
    pub(crate) fn end(&self) {
        *self.queues.lock() = Queues { ended: true, ..Queues::default() };
    }

    /// Returns the next partition to send. If there is none and `pushes` is empty, marks the sender as asleep.
    fn next_slot(&self, pushes: &mut Vec<Push>) -> Option<(QueueEntry, Priority)> {
        let mut queues = self.queues.lock();
        pushes.extend(queues.replies.drain(..));
        let next = queues.scheduler.next();
        queues.asleep = next.is_none() && pushes.is_empty();
        next
    }

    fn record_sent(&self, bytes: usize, priority: Priority) {
        self.queues.lock().scheduler.record_sent(bytes as u64, priority);
    }

    /// Delays the next disk read by the time that `bytes` take at this rate, minus the accumulated burst allowance.
    fn throttle(&self, bytes: usize, bytes_per_second: u64, now: Monotonic) {
        let duration = Duration::from_secs_f64(bytes as f64 / bytes_per_second.max(1) as f64);
        let mut queues = self.queues.lock();
        let from = queues.cold_due.0.max(now.0.saturating_sub(BURST_MAX));
        queues.cold_due = Monotonic(from + duration);
    }

    /// Wakes the disk reader if its next read is due.
    pub(crate) fn on_tick(&self, now: Monotonic) {
        let mut queues = self.queues.lock();
        let due = !queues.cold.is_empty() && queues.cold_due <= now && queues.scheduler.may_catch_up();
        if due && std::mem::take(&mut queues.cold_asleep) {
            drop(queues);
            self.waker.wake_cold();
        }
    }

    fn next_cold(&self, now: Monotonic) -> Option<QueueEntry> {
        let mut queues = self.queues.lock();
        let may_read = queues.scheduler.may_catch_up() && queues.cold_due <= now;
        let next = if may_read { queues.cold.pop_front() } else { None };
        queues.cold_asleep = next.is_none();
        next
    }
}

impl ReplicaSender {
    /// Whether this link has ended and sends nothing more: the follower opened a newer link, or another process
    /// registered with its broker id. [`StreamWaker::wake`] is called when that happens.
    pub fn has_ended(&self) -> bool {
        self.queue.queues.lock().ended
    }

    /// Whether work is waiting for a log that is blocked on disk I/O. No wake-up follows when the log unblocks, so the
    /// caller must call [`ReplicaSender::next`] again soon.
    pub fn is_blocked(&self) -> bool {
        let queues = self.queue.queues.lock();
        !queues.blocked.is_empty() || !queues.retries.is_empty()
    }

    /// Applies the follower's report, which may advance high watermarks and acknowledge producers.
    pub fn receive(&self, report: Report) {
        let (shared, table) = (&self.replicas.inner.shared, &self.replicas.inner.table);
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
        let mut queues = self.queue.queues.lock();
        queues.scheduler.record_consumed(report.bytes_consumed);
        let has_next = queues.scheduler.has_next();
        let wake = queues.wake_if(has_next);
        let cold = queues.scheduler.may_catch_up() && !queues.cold.is_empty();
        let wake_cold = cold && std::mem::take(&mut queues.cold_asleep);
        drop(queues);
        effects.run();
        if wake {
            self.queue.waker.wake();
        }
        if wake_cold {
            self.queue.waker.wake_cold();
        }
    }

    /// Applies the positions that arrived before this broker became the leader.
    fn apply_deferred(&self) {
        let (now, mut effects) = (self.replicas.inner.shared.clock.now(), Effects::default());
        for (partition, position) in self.queue.take_retries() {
            partition.on_position(&self.queue, &position, now, &mut effects);
        }
        effects.run();
    }

    /// Returns the next pushes, with up to about `bytes_max` of records, shared fairly between partitions. After an
    /// empty result there is nothing to send until the next [`StreamWaker::wake`], unless [`ReplicaSender::is_blocked`]. The
    /// caller must have sent the previous result before it calls again. Does not block. Must not run concurrently with
    /// [`ReplicaSender::receive`].
    pub fn next(&self, bytes_max: usize) -> Vec<Push> {
        self.queue.resume();
        self.apply_deferred();
        self.queue.release_cold();
        let (mut pushes, mut bytes) = (Vec::new(), 0);
        while bytes < bytes_max {
            let Some((entry, priority)) = self.queue.next_slot(&mut pushes) else { break };
            let slot_bytes = if priority == Priority::CatchUp { CATCH_UP_SLOT_BYTES } else { SLOT_BYTES };
            let slot_bytes = slot_bytes.min(bytes_max - bytes);
            match entry.partition.next_push((&self.queue, entry.number), slot_bytes, Residency::Required) {
                SendOutcome::Push { push, bytes: sent, more } => {
                    bytes += sent;
                    self.queue.record_sent(sent, priority);
                    pushes.push(push);
                    if let Some(priority) = more {
                        self.queue.push(entry, priority);
                    }
                }
                SendOutcome::Cold => self.queue.queues.lock().cold_next.push(entry),
                SendOutcome::Blocked => self.queue.queues.lock().blocked.push((entry, priority)),
                SendOutcome::Nothing => {}
            }
        }
        if pushes.is_empty() {
            // No earlier push is pending, and the next call may be a long time away.
            self.queue.release_cold();
        }
        pushes
    }

    /// Like [`ReplicaSender::next`], for records that must be read from disk. Call it on a thread that may block. The caller
    /// must have sent the previous result before it calls again, and later results of [`ReplicaSender::next`] are sent after it.
    pub fn next_cold(&self, bytes_max: usize) -> Vec<Push> {
        let sent = self.queue.queues.lock().cold_sent.take();
        if let Some((entry, priority)) = sent
            && self.queue.push(entry, priority)
        {
            self.queue.waker.wake();
        }
        let shared = &self.replicas.inner.shared;
        let bytes_max = bytes_max.min(CATCH_UP_SLOT_BYTES);
        while let Some(entry) = self.queue.next_cold(shared.clock.now()) {
            match entry.partition.next_push((&self.queue, entry.number), bytes_max, Residency::MayBlock) {
                SendOutcome::Push { push, bytes, more } => {
                    self.queue.record_sent(bytes, Priority::CatchUp);
                    if let Some(rate) = shared.catch_up_bytes_per_second {
                        self.queue.throttle(bytes, rate, shared.clock.now());
                    }
                    self.queue.queues.lock().cold_sent = more.map(|priority| (entry, priority));
                    return vec![push];
                }
                SendOutcome::Cold | SendOutcome::Blocked => self.queue.push_cold(entry),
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
    /// Opens the leader's end of a link to the follower with this broker epoch, and ends any earlier link to it.
    /// Returns `None` if another process has since registered with that broker id.
    pub fn open_sender(
        &self,
        follower: BrokerId,
        epoch: BrokerEpoch,
        waker: Arc<dyn StreamWaker>,
    ) -> Option<ReplicaSender> {
        let shared = &self.inner.shared;
        let number = shared.next_number();
        // The disk reader starts asleep.
        let scheduler = SendScheduler::new(shared.window_bytes);
        let queues = Mutex::new(Queues { cold_asleep: true, scheduler, ..Queues::default() });
        let queue = Arc::new(SenderQueue { follower, epoch, number, waker, queues });
        shared.set_sender(&queue).then(|| ReplicaSender { queue, replicas: self.clone() })
    }
}
