//! The replica sender: the leader's end of a link. Tracks which partitions have data for one follower. `turns` decides
//! their order and how much may be in flight. A partition is in one queue at a time, and what it sends is decided when
//! it gets a send slot.

use super::{Feed, LinkWaker, Position, Push, Report};
use crate::{
    Replicas,
    partition::{Effects, Partition, Turn},
    protocol::scheduler::{Standing, Turns},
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
const TURN_BYTES: usize = 1 << 20;
/// The same limit for a partition that is catching up. It is half the in-flight limit, so that the follower receives
/// the next push while it syncs the previous one.
const BEHIND_TURN_BYTES: usize = 512 << 10;
/// Burst allowance of the catch-up rate limiter: unused rate accumulates for at most this long.
const SAVED_MAX: Duration = Duration::from_millis(100);

/// A partition's queue entry for one stream. If the follower has since restarted the stream, the new stream has its own
/// entry and nothing is sent for this one.
pub(crate) struct Place {
    pub(crate) partition: Arc<Partition>,
    /// The stream's number.
    pub(crate) number: u64,
}

/// State shared between the replica sender and the partitions.
pub(crate) struct FeedQueue {
    pub(crate) follower: BrokerId,
    /// The broker epoch of the follower process on this link.
    pub(crate) epoch: BrokerEpoch,
    /// Link number. A later link has a higher one.
    pub(crate) number: u64,
    waker: Arc<dyn LinkWaker>,
    queues: Mutex<Queues>,
}

#[derive(Default)]
struct Queues {
    ended: bool,
    /// Responses that carry no records.
    replies: VecDeque<Push>,
    /// Partitions with records, or a new high watermark, log start or cleaning floor, to send.
    turns: Turns<Place>,
    /// Partitions whose records must be read from disk.
    cold: VecDeque<Place>,
    /// Partitions that the last in-memory pass found to need a disk read. They are held back because that pass may have
    /// returned their preceding records.
    cold_next: Vec<Place>,
    /// The partition that the last disk read was for. It is queued again once that push has been sent.
    cold_sent: Option<(Place, Standing)>,
    /// Partitions whose logs were blocked on disk I/O during their send slot.
    held_up: Vec<(Place, Standing)>,
    /// Positions for leader epochs in which this broker is not yet the leader.
    early: BTreeMap<TopicPartition, Position>,
    /// Partitions whose entry in `early` must be retried: this broker now leads them, or their logs were blocked on
    /// disk I/O.
    recalled: Vec<Arc<Partition>>,
    /// The sender found nothing to send and needs a wake-up.
    asleep: bool,
    cold_asleep: bool,
    /// The earliest time for the next disk read, if catch-up is rate limited.
    cold_due: Monotonic,
}

impl Queues {
    fn wake_if(&mut self, something: bool) -> bool {
        something && std::mem::take(&mut self.asleep)
    }
}

impl FeedQueue {
    /// Queues a partition that has something to send. Returns whether the sender must be woken.
    pub(crate) fn push(&self, place: Place, standing: Standing) -> bool {
        let mut queues = self.queues.lock();
        if queues.ended {
            return false;
        }
        queues.turns.push(place, standing);
        let has_next = queues.turns.has_next();
        queues.wake_if(has_next)
    }

    pub(crate) fn push_reply(&self, reply: Push) -> bool {
        let mut queues = self.queues.lock();
        queues.replies.push_back(reply);
        queues.wake_if(true)
    }

    fn push_cold(&self, place: Place) {
        let mut queues = self.queues.lock();
        queues.cold.push_back(place);
        if std::mem::take(&mut queues.cold_asleep) {
            drop(queues);
            self.waker.wake_cold();
        }
    }

    /// Allows disk reads for the partitions in `cold_next`. Call it only after the pushes of the last in-memory pass
    /// have been sent.
    fn release_cold(&self) {
        let places = std::mem::take(&mut self.queues.lock().cold_next);
        places.into_iter().for_each(|place| self.push_cold(place));
    }

    pub(crate) fn wake(&self) {
        self.waker.wake();
    }

    /// Keeps a position until this broker is the leader in its epoch.
    pub(crate) fn keep_early(&self, position: &Position) {
        self.queues.lock().early.insert(position.stretch.partition, *position);
    }

    /// Called when this broker becomes the partition's leader or learns of new replicas. Returns whether an early
    /// position is waiting, in which case the caller must wake the link. Only the link applies positions, so that an
    /// old one never overwrites a newer one.
    pub(crate) fn recall_early(&self, partition: &Arc<Partition>) -> bool {
        let mut queues = self.queues.lock();
        let waits = queues.early.contains_key(&partition.id);
        if waits {
            queues.recalled.push(Arc::clone(partition));
        }
        waits
    }

    /// Defers a position because the partition's log is blocked on disk I/O. [`Feed::next`] retries it. Returns whether
    /// the sender must be woken.
    pub(crate) fn keep_held_up(&self, partition: &Arc<Partition>, position: &Position) -> bool {
        let mut queues = self.queues.lock();
        if queues.ended {
            return false;
        }
        queues.early.insert(partition.id, *position);
        queues.recalled.push(Arc::clone(partition));
        queues.wake_if(true)
    }

    /// Marks the sender as awake and queues the blocked partitions again.
    fn resume(&self) {
        let mut queues = self.queues.lock();
        queues.asleep = false;
        for (place, standing) in std::mem::take(&mut queues.held_up) {
            queues.turns.push(place, standing);
        }
    }

    fn take_recalled(&self) -> Vec<(Arc<Partition>, Position)> {
        let mut queues = self.queues.lock();
        let recalled = std::mem::take(&mut queues.recalled);
        let early = |partition: Arc<Partition>| {
            let position = queues.early.remove(&partition.id)?;
            Some((partition, position))
        };
        recalled.into_iter().filter_map(early).collect()
    }

    /// Drops the early position because a newer one has arrived.
    fn forget_early(&self, partition: TopicPartition) {
        self.queues.lock().early.remove(&partition);
    }

    /// Ends the link. Nothing more is sent.
    pub(crate) fn end(&self) {
        *self.queues.lock() = Queues { ended: true, ..Queues::default() };
    }

    /// Returns the next partition to send. If there is none and `pushes` is empty, marks the sender as asleep.
    fn next_turn(&self, pushes: &mut Vec<Push>) -> Option<(Place, Standing)> {
        let mut queues = self.queues.lock();
        pushes.extend(queues.replies.drain(..));
        let next = queues.turns.next();
        queues.asleep = next.is_none() && pushes.is_empty();
        next
    }

    fn count_sent(&self, bytes: usize, standing: Standing) {
        self.queues.lock().turns.sent(bytes as u64, standing);
    }

    /// Delays the next disk read by the time that `bytes` take at this rate, minus the accumulated burst allowance.
    fn pace(&self, bytes: usize, bytes_per_second: u64, now: Monotonic) {
        let takes = Duration::from_secs_f64(bytes as f64 / bytes_per_second.max(1) as f64);
        let mut queues = self.queues.lock();
        let from = queues.cold_due.0.max(now.0.saturating_sub(SAVED_MAX));
        queues.cold_due = Monotonic(from + takes);
    }

    /// Wakes the disk reader if its next read is due.
    pub(crate) fn on_tick(&self, now: Monotonic) {
        let mut queues = self.queues.lock();
        let due = !queues.cold.is_empty() && queues.cold_due <= now && queues.turns.may_catch_up();
        if due && std::mem::take(&mut queues.cold_asleep) {
            drop(queues);
            self.waker.wake_cold();
        }
    }

    fn next_cold(&self, now: Monotonic) -> Option<Place> {
        let mut queues = self.queues.lock();
        let may = queues.turns.may_catch_up() && queues.cold_due <= now;
        let next = if may { queues.cold.pop_front() } else { None };
        queues.cold_asleep = next.is_none();
        next
    }
}

impl Feed {
    /// Whether this link has ended and sends nothing more: the follower opened a newer link, or another process
    /// registered with its broker id. [`LinkWaker::wake`] is called when that happens.
    pub fn has_ended(&self) -> bool {
        self.queue.queues.lock().ended
    }

    /// Whether work is waiting for a log that is blocked on disk I/O. No wake-up follows when the log unblocks, so the
    /// caller must call [`Feed::next`] again soon.
    pub fn is_held_up(&self) -> bool {
        let queues = self.queue.queues.lock();
        !queues.held_up.is_empty() || !queues.recalled.is_empty()
    }

    /// Applies the follower's report, which may advance high watermarks and acknowledge producers.
    pub fn receive(&self, report: Report) {
        let (links, table) = (&self.replicas.inner.links, &self.replicas.inner.table);
        // After a newer registration, the report comes from a process that is dead or has yet to learn that it was
        // replaced.
        if links.registered(self.queue.follower).is_some_and(|current| current > self.queue.epoch) {
            self.queue.end();
            return self.queue.wake();
        }
        let now = links.clock.now();
        let mut effects = Effects::default();
        for position in &report.positions {
            let id = position.stretch.partition;
            self.queue.forget_early(id);
            if table.get(id).is_none() {
                self.queue.keep_early(position);
            }
            // Look it up again: this broker may have become its leader between the two lookups.
            if let Some(partition) = table.get(id) {
                partition.on_position(&self.queue, position, now, &mut effects);
            }
        }
        let mut queues = self.queue.queues.lock();
        queues.turns.taken(report.bytes_taken);
        let has_next = queues.turns.has_next();
        let wake = queues.wake_if(has_next);
        let cold = queues.turns.may_catch_up() && !queues.cold.is_empty();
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
    fn receive_early(&self) {
        let (now, mut effects) = (self.replicas.inner.links.clock.now(), Effects::default());
        for (partition, position) in self.queue.take_recalled() {
            partition.on_position(&self.queue, &position, now, &mut effects);
        }
        effects.run();
    }

    /// Returns the next pushes, with up to about `bytes_max` of records, shared fairly between partitions. After an
    /// empty result there is nothing to send until the next [`LinkWaker::wake`], unless [`Feed::is_held_up`]. The
    /// caller must have sent the previous result before it calls again. Does not block. Must not run concurrently with
    /// [`Feed::receive`].
    pub fn next(&self, bytes_max: usize) -> Vec<Push> {
        self.queue.resume();
        self.receive_early();
        self.queue.release_cold();
        let (mut pushes, mut bytes) = (Vec::new(), 0);
        while bytes < bytes_max {
            let Some((place, standing)) = self.queue.next_turn(&mut pushes) else { break };
            let turn_bytes = if standing == Standing::Behind { BEHIND_TURN_BYTES } else { TURN_BYTES };
            let turn_bytes = turn_bytes.min(bytes_max - bytes);
            match place.partition.turn((&self.queue, place.number), turn_bytes, Residency::Required) {
                Turn::Push { push, bytes: sent, more } => {
                    bytes += sent;
                    self.queue.count_sent(sent, standing);
                    pushes.push(push);
                    if let Some(standing) = more {
                        self.queue.push(place, standing);
                    }
                }
                Turn::Cold => self.queue.queues.lock().cold_next.push(place),
                Turn::HeldUp => self.queue.queues.lock().held_up.push((place, standing)),
                Turn::Nothing => {}
            }
        }
        if pushes.is_empty() {
            // No earlier push is pending, and the next call may be a long time away.
            self.queue.release_cold();
        }
        pushes
    }

    /// Like [`Feed::next`], for records that must be read from disk. Call it on a thread that may block. The caller
    /// must have sent the previous result before it calls again, and later results of [`Feed::next`] are sent after it.
    pub fn next_cold(&self, bytes_max: usize) -> Vec<Push> {
        let sent = self.queue.queues.lock().cold_sent.take();
        if let Some((place, standing)) = sent
            && self.queue.push(place, standing)
        {
            self.queue.waker.wake();
        }
        let links = &self.replicas.inner.links;
        let bytes_max = bytes_max.min(BEHIND_TURN_BYTES);
        while let Some(place) = self.queue.next_cold(links.clock.now()) {
            match place.partition.turn((&self.queue, place.number), bytes_max, Residency::MayBlock) {
                Turn::Push { push, bytes, more } => {
                    self.queue.count_sent(bytes, Standing::Behind);
                    if let Some(rate) = links.catch_up_bytes_per_second {
                        self.queue.pace(bytes, rate, links.clock.now());
                    }
                    self.queue.queues.lock().cold_sent = more.map(|standing| (place, standing));
                    return vec![push];
                }
                Turn::Cold | Turn::HeldUp => self.queue.push_cold(place),
                Turn::Nothing => {}
            }
        }
        Vec::new()
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.queue.end();
        self.replicas.inner.links.remove_feed(&self.queue);
    }
}

impl Replicas {
    /// Opens the leader's end of a link to the follower with this broker epoch, and ends any earlier link to it.
    /// Returns `None` if another process has since registered with that broker id.
    pub fn feed(&self, follower: BrokerId, epoch: BrokerEpoch, waker: Arc<dyn LinkWaker>) -> Option<Feed> {
        let links = &self.inner.links;
        let number = links.next_number();
        // The disk reader starts asleep.
        let turns = Turns::new(links.window_bytes);
        let queues = Mutex::new(Queues { cold_asleep: true, turns, ..Queues::default() });
        let queue = Arc::new(FeedQueue { follower, epoch, number, waker, queues });
        links.set_feed(&queue).then(|| Feed { queue, replicas: self.clone() })
    }
}
