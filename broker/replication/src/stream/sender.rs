//! The queues of a replica sender: which partitions have data for one follower. [`SendScheduler`] decides their order
//! and how much may be in flight. A partition is in one queue at a time, and what it sends is decided when it gets a
//! send slot.

use super::handles::{PartitionHandle, StreamWaker};
use crate::protocol::{
    cold_queue::ColdQueue,
    fair_queue::Scheduled,
    messages::{Position, Push},
    scheduler::{Priority, SendScheduler},
};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerEpoch, BrokerId, TopicPartition},
};
use cairn_pacing::TokenBucket;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// Burst allowance of the catch-up rate limiter: unused rate accumulates for at most this long.
const BURST_SECONDS: f64 = 0.1;

/// A partition's queue entry for one stream. If the follower has since restarted the stream, the new stream has its own
/// entry and nothing is sent for this one.
pub(crate) struct QueueEntry<P> {
    pub(crate) partition: P,
    /// The stream's number.
    pub(crate) number: u64,
    /// An estimate of the push's size. The push includes the records that are appended until it gets its slot.
    pub(crate) bytes: usize,
}

impl<P: PartitionHandle> Scheduled for QueueEntry<P> {
    fn partition(&self) -> TopicPartition {
        self.partition.id()
    }

    fn bytes(&self) -> usize {
        self.bytes
    }
}

/// The tasks that the caller must wake.
#[must_use]
pub(crate) struct Wakeups {
    pub(crate) sender: bool,
    pub(crate) disk_reader: bool,
}

/// State shared between the replica sender and the partitions.
pub(crate) struct SenderQueue<P> {
    pub(crate) follower: BrokerId,
    /// The broker epoch of the follower process on this connection.
    pub(crate) epoch: BrokerEpoch,
    /// Connection number. A later connection has a higher one.
    pub(crate) number: u64,
    waker: Arc<dyn StreamWaker>,
    queues: Mutex<Queues<P>>,
    /// The unsent bytes of all partitions that wait for this follower. Each partition's stream adds its own.
    unsent_bytes: AtomicU64,
    /// The limit on `unsent_bytes` as of the last report or tick.
    unsent_bytes_max: AtomicU64,
}

struct Queues<P> {
    ended: bool,
    /// Responses that carry no records.
    replies: VecDeque<Push>,
    /// Partitions with records, or a new high watermark, log start or cleaning floor, to send.
    scheduler: SendScheduler<QueueEntry<P>>,
    /// Partitions whose records must be read from disk.
    cold: ColdQueue<QueueEntry<P>>,
    /// Partitions that the last in-memory pass found to need a disk read. They are held back because that pass may have
    /// returned their preceding records. The flag is set if the partition's commits wait for this follower.
    cold_next: Vec<(QueueEntry<P>, bool)>,
    /// The partition that the last disk read was for. It is queued again once that push has been sent.
    cold_sent: Option<(QueueEntry<P>, Priority)>,
    /// Partitions whose logs were blocked on disk I/O during their send slot.
    blocked: Vec<(QueueEntry<P>, Priority)>,
    /// Partitions that a replication throttle holds back until the next tick.
    throttled: Vec<QueueEntry<P>>,
    /// Positions for leader epochs in which this broker is not yet the leader.
    deferred: BTreeMap<TopicPartition, Position>,
    /// Partitions whose entry in `deferred` must be retried: this broker now leads them, or their logs were blocked on
    /// disk I/O.
    retries: Vec<P>,
    /// The sender found nothing to send and needs a wake-up.
    asleep: bool,
    cold_asleep: bool,
    /// Whether a report has arrived since the last check of the link.
    has_reported: bool,
    /// Limits the rate of disk reads. `None` until the first rate-limited read.
    cold_bytes: Option<TokenBucket>,
}

impl<P: PartitionHandle> Queues<P> {
    fn new(scheduler: SendScheduler<QueueEntry<P>>) -> Self {
        Self {
            ended: false,
            replies: VecDeque::new(),
            scheduler,
            cold: ColdQueue::new(),
            cold_next: Vec::new(),
            cold_sent: None,
            blocked: Vec::new(),
            throttled: Vec::new(),
            deferred: BTreeMap::new(),
            retries: Vec::new(),
            asleep: false,
            cold_asleep: false,
            has_reported: false,
            cold_bytes: None,
        }
    }

    /// Returns whether the scheduler and the catch-up rate allow a disk read.
    fn may_read_disk(&self, now: Monotonic) -> bool {
        self.scheduler.may_catch_up() && self.cold_bytes.is_none_or(|bucket| bucket.ready_at() <= now.0)
    }

    fn wake_if(&mut self, has_work: bool) -> bool {
        has_work && std::mem::take(&mut self.asleep)
    }
}

impl<P: PartitionHandle> SenderQueue<P> {
    pub(crate) fn new(
        follower: BrokerId,
        epoch: BrokerEpoch,
        number: u64,
        window_bytes: u64,
        waker: Arc<dyn StreamWaker>,
    ) -> Self {
        // The disk reader starts asleep.
        let queues = Queues { cold_asleep: true, ..Queues::new(SendScheduler::new(window_bytes)) };
        Self {
            follower,
            epoch,
            number,
            waker,
            queues: Mutex::new(queues),
            unsent_bytes: AtomicU64::new(0),
            unsent_bytes_max: AtomicU64::new(u64::MAX),
        }
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.queues.lock().ended
    }

    pub(crate) fn bytes_in_flight(&self) -> u64 {
        self.queues.lock().scheduler.window().bytes_in_flight()
    }

    /// Whether partitions are queued because the window was full.
    pub(crate) fn has_backlog(&self) -> bool {
        self.queues.lock().scheduler.has_backlog()
    }

    /// Replaces one stream's part of the unsent bytes.
    pub(crate) fn replace_unsent(&self, old_bytes: u64, new_bytes: u64) {
        if new_bytes != old_bytes {
            self.unsent_bytes.fetch_add(new_bytes.wrapping_sub(old_bytes), Ordering::Relaxed);
        }
    }

    /// Whether the follower makes progress, but so slowly that producers must wait for it.
    pub(crate) fn is_behind(&self) -> bool {
        self.unsent_bytes.load(Ordering::Relaxed) > self.unsent_bytes_max.load(Ordering::Relaxed)
    }

    fn publish_unsent_limit(&self, queues: &Queues<P>, now: Monotonic) {
        let bytes = if queues.ended { u64::MAX } else { queues.scheduler.window().unsent_bytes_max(now) };
        self.unsent_bytes_max.store(bytes, Ordering::Relaxed);
    }

    /// Whether a send slot or a position is waiting for a log that is blocked on disk I/O.
    pub(crate) fn is_blocked(&self) -> bool {
        let queues = self.queues.lock();
        !queues.blocked.is_empty() || !queues.retries.is_empty()
    }

    /// Queues a partition that has something to send. Returns whether the sender must be woken.
    pub(crate) fn push(&self, entry: QueueEntry<P>, priority: Priority) -> bool {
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

    pub(crate) fn push_cold(&self, entry: QueueEntry<P>, is_awaited: bool) {
        let mut queues = self.queues.lock();
        queues.cold.push(entry, is_awaited);
        if std::mem::take(&mut queues.cold_asleep) {
            drop(queues);
            self.waker.wake_cold();
        }
    }

    /// Holds back a partition that needs a disk read until [`Self::release_cold`].
    pub(crate) fn hold_cold(&self, entry: QueueEntry<P>, is_awaited: bool) {
        self.queues.lock().cold_next.push((entry, is_awaited));
    }

    /// Holds back a partition whose log is blocked on disk I/O until [`Self::resume`].
    pub(crate) fn hold_blocked(&self, entry: QueueEntry<P>, priority: Priority) {
        self.queues.lock().blocked.push((entry, priority));
    }

    /// Holds back a throttled partition until [`Self::on_tick`].
    pub(crate) fn hold_throttled(&self, entry: QueueEntry<P>) {
        self.queues.lock().throttled.push(entry);
    }

    /// Holds back the partition of the last disk read, if it has more to send, until [`Self::requeue_cold_sent`].
    pub(crate) fn set_cold_sent(&self, sent: Option<(QueueEntry<P>, Priority)>) {
        self.queues.lock().cold_sent = sent;
    }

    /// Queues the partition of the last disk read again. Call it only after that read's push has been sent.
    pub(crate) fn requeue_cold_sent(&self) {
        let sent = self.queues.lock().cold_sent.take();
        if let Some((entry, priority)) = sent
            && self.push(entry, priority)
        {
            self.wake();
        }
    }

    /// Allows disk reads for the partitions in `cold_next`. Call it only after the pushes of the last in-memory pass
    /// have been sent.
    pub(crate) fn release_cold(&self) {
        let entries = std::mem::take(&mut self.queues.lock().cold_next);
        entries.into_iter().for_each(|(entry, is_awaited)| self.push_cold(entry, is_awaited));
    }

    pub(crate) fn wake(&self) {
        self.waker.wake();
    }

    pub(crate) fn wake_cold(&self) {
        self.waker.wake_cold();
    }

    /// Keeps a position until this broker is the leader in its epoch.
    pub(crate) fn defer_position(&self, position: &Position) {
        self.queues.lock().deferred.insert(position.stream_id.partition, *position);
    }

    /// Called when this broker becomes the partition's leader or learns of new replicas. Returns whether a deferred
    /// position is waiting, in which case the caller must wake the sender. Only the sender applies positions, so that
    /// an old one never overwrites a newer one.
    pub(crate) fn retry_deferred(&self, partition: &P) -> bool {
        let mut queues = self.queues.lock();
        let is_pending = queues.deferred.contains_key(&partition.id());
        if is_pending {
            queues.retries.push(partition.clone());
        }
        is_pending
    }

    /// Defers a position because the partition's log is blocked on disk I/O. The sender's next pass retries it. Returns
    /// whether the sender must be woken.
    pub(crate) fn defer_blocked(&self, partition: &P, position: &Position) -> bool {
        let mut queues = self.queues.lock();
        if queues.ended {
            return false;
        }
        queues.deferred.insert(partition.id(), *position);
        queues.retries.push(partition.clone());
        queues.wake_if(true)
    }

    /// Marks the sender as awake and queues the blocked partitions again.
    pub(crate) fn resume(&self) {
        let mut queues = self.queues.lock();
        queues.asleep = false;
        for (entry, priority) in std::mem::take(&mut queues.blocked) {
            queues.scheduler.push(entry, priority);
        }
    }

    pub(crate) fn take_retries(&self) -> Vec<(P, Position)> {
        let mut queues = self.queues.lock();
        let retries = std::mem::take(&mut queues.retries);
        let with_position = |partition: P| {
            let position = queues.deferred.remove(&partition.id())?;
            Some((partition, position))
        };
        retries.into_iter().filter_map(with_position).collect()
    }

    /// Drops the deferred position because a newer one has arrived.
    pub(crate) fn discard_deferred(&self, partition: TopicPartition) {
        self.queues.lock().deferred.remove(&partition);
    }

    /// Ends the connection. Nothing more is sent.
    pub(crate) fn end(&self) {
        *self.queues.lock() = Queues { ended: true, ..Queues::new(SendScheduler::new(0)) };
        self.unsent_bytes_max.store(u64::MAX, Ordering::Relaxed);
    }

    /// Returns the next partition to send. If there is none and `pushes` is empty, marks the sender as asleep.
    pub(crate) fn next_slot(&self, pushes: &mut Vec<Push>) -> Option<(QueueEntry<P>, Priority)> {
        let mut queues = self.queues.lock();
        pushes.extend(queues.replies.drain(..));
        let next = queues.scheduler.next();
        queues.asleep = next.is_none() && pushes.is_empty();
        next
    }

    /// Marks the sender as asleep if another pass would find nothing to do. Returns whether it did.
    pub(crate) fn sleep_if_idle(&self) -> bool {
        let mut queues = self.queues.lock();
        queues.asleep = !queues.ended
            && !queues.scheduler.has_next()
            && queues.replies.is_empty()
            && queues.cold_next.is_empty()
            && queues.blocked.is_empty()
            && queues.retries.is_empty();
        queues.asleep
    }

    pub(crate) fn record_sent(&self, bytes: usize, priority: Priority, now: Monotonic) {
        self.queues.lock().scheduler.record_sent(bytes as u64, priority, now);
    }

    pub(crate) fn record_growth_sent(&self, bytes: usize, now: Monotonic) {
        self.queues.lock().scheduler.record_growth_sent(bytes as u64, now);
    }

    /// Records the follower's count of consumed bytes, which makes room in the in-flight window, and applies the current
    /// limit on catch-up bytes in flight.
    pub(crate) fn record_consumed(
        &self,
        bytes_consumed: u64,
        catch_up_bytes_max: u64,
        now: Monotonic,
    ) -> Wakeups {
        let mut queues = self.queues.lock();
        queues.scheduler.catch_up_bytes_max = catch_up_bytes_max;
        queues.scheduler.record_consumed(bytes_consumed, now);
        self.publish_unsent_limit(&queues, now);
        queues.has_reported = true;
        let has_next = queues.scheduler.has_next();
        let may_read = queues.scheduler.may_catch_up() && !queues.cold.is_empty();
        Wakeups {
            sender: queues.wake_if(has_next),
            disk_reader: may_read && std::mem::take(&mut queues.cold_asleep),
        }
    }

    /// Returns whether a report has arrived since the last call.
    pub(crate) fn take_activity(&self) -> bool {
        std::mem::take(&mut self.queues.lock().has_reported)
    }

    /// Delays the next disk read by the time that `bytes` take at this rate, minus the accumulated burst allowance.
    pub(crate) fn throttle(&self, bytes: usize, bytes_per_second: u64, now: Monotonic) {
        let rate = bytes_per_second.max(1) as f64;
        let empty = TokenBucket::empty(rate, rate * BURST_SECONDS, Duration::ZERO);
        self.queues.lock().cold_bytes.get_or_insert(empty).refill(now.0).take(bytes as f64);
    }

    /// Queues the throttled partitions again, releases the producers of a stalled follower, and wakes the disk reader if its
    /// next read is due.
    pub(crate) fn on_tick(&self, now: Monotonic) {
        let throttled = std::mem::take(&mut self.queues.lock().throttled);
        let mut must_wake = false;
        for entry in throttled {
            must_wake |= self.push(entry, Priority::CatchUp);
        }
        if must_wake {
            self.wake();
        }
        let mut queues = self.queues.lock();
        self.publish_unsent_limit(&queues, now);
        let due = !queues.cold.is_empty() && queues.may_read_disk(now);
        if due && std::mem::take(&mut queues.cold_asleep) {
            drop(queues);
            self.waker.wake_cold();
        }
    }

    pub(crate) fn next_cold(&self, now: Monotonic) -> Option<QueueEntry<P>> {
        let mut queues = self.queues.lock();
        let may_read = queues.may_read_disk(now);
        let next = if may_read { queues.cold.pop() } else { None };
        queues.cold_asleep = next.is_none();
        next
    }
}
