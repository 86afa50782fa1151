//! The leader's end of a link: which partitions have something for this follower. Whose turn it is, and how much may be under
//! way, is decided in `turns`. A partition stands in one queue at a time; what it sends is decided when its turn comes.

use super::{
    Replicas,
    link::{Feed, LinkWaker, Position, Push, Report},
    partition::{Effects, Partition, Turn},
    turns::{Standing, Turns},
};
use crate::{
    clock::Monotonic,
    ids::{BrokerEpoch, BrokerId, TopicPartition},
    storage::Residency,
};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

/// Bytes of one partition in a row; then it is another one's turn.
const TURN_BYTES: usize = 1 << 20;
/// The same of one that is far behind: half of what may be under way, so that the follower has the next turn while it syncs one.
const BEHIND_TURN_BYTES: usize = 512 << 10;
/// Catching up may make up for so much time in which it did less than it may.
const SAVED_MAX: Duration = Duration::from_millis(100);

/// Where a partition waits for its turn, in one stretch. If the follower has begun anew since, that has a place of its own, and
/// nothing is sent for this one.
pub(super) struct Place {
    pub(super) partition: Arc<Partition>,
    /// The stretch's.
    pub(super) number: u64,
}

/// What a link's end and the partitions share.
pub(super) struct FeedQueue {
    pub(super) follower: BrokerId,
    /// The registration under which the follower speaks.
    pub(super) epoch: BrokerEpoch,
    /// A later link's is higher.
    pub(super) number: u64,
    waker: Arc<dyn LinkWaker>,
    queues: Mutex<Queues>,
}

#[derive(Default)]
struct Queues {
    ended: bool,
    /// Answers that are no records.
    replies: VecDeque<Push>,
    /// Partitions with records or marks to send.
    turns: Turns<Place>,
    /// Partitions whose records have to be read from the disk.
    cold: VecDeque<Place>,
    /// The same, found by the last turns from memory: these may have sent what comes before.
    cold_next: Vec<Place>,
    /// What the last cold turn returned is of this one: it goes on when that is on its way.
    cold_sent: Option<(Place, Standing)>,
    /// Partitions whose logs waited for the disk when it was their turn.
    held_up: Vec<(Place, Standing)>,
    /// Positions in leader epochs that this broker does not lead in yet.
    early: BTreeMap<TopicPartition, Position>,
    /// Partitions that it leads by now, of whose positions some may be early ones; and those whose logs waited for the disk.
    recalled: Vec<Arc<Partition>>,
    /// Whoever sends found nothing: to be woken.
    asleep: bool,
    cold_asleep: bool,
    /// Records from the disk wait until then, where catching up has a limit.
    cold_due: Monotonic,
}

impl Queues {
    fn wake_if(&mut self, something: bool) -> bool {
        something && std::mem::take(&mut self.asleep)
    }
}

impl FeedQueue {
    /// A partition has something to send. Whether somebody is to be woken.
    pub(super) fn push(&self, place: Place, standing: Standing) -> bool {
        let mut queues = self.queues.lock();
        if queues.ended {
            return false;
        }
        queues.turns.push(place, standing);
        let has_next = queues.turns.has_next();
        queues.wake_if(has_next)
    }

    pub(super) fn push_reply(&self, reply: Push) -> bool {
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

    /// What the last turns from memory have sent is on its way: what comes behind it may be read from the disk.
    fn release_cold(&self) {
        let places = std::mem::take(&mut self.queues.lock().cold_next);
        places.into_iter().for_each(|place| self.push_cold(place));
    }

    pub(super) fn wake(&self) {
        self.waker.wake();
    }

    /// Keeps a position until this broker leads in its epoch.
    pub(super) fn keep_early(&self, position: &Position) {
        self.queues.lock().early.insert(position.stretch.partition, *position);
    }

    /// This broker leads the partition, or knows new replicas of it. Whether a position waits for that: the link is to be woken
    /// then. It takes all positions itself, so that none overtakes a newer one.
    pub(super) fn recall_early(&self, partition: &Arc<Partition>) -> bool {
        let mut queues = self.queues.lock();
        let waits = queues.early.contains_key(&partition.id);
        if waits {
            queues.recalled.push(Arc::clone(partition));
        }
        waits
    }

    /// The partition's log waits for the disk: [`Feed::next`] looks at the position again. Whether somebody is to be woken.
    pub(super) fn keep_held_up(&self, partition: &Arc<Partition>, position: &Position) -> bool {
        let mut queues = self.queues.lock();
        if queues.ended {
            return false;
        }
        queues.early.insert(partition.id, *position);
        queues.recalled.push(Arc::clone(partition));
        queues.wake_if(true)
    }

    /// Whoever sends is awake. Those that were held up have their turns again.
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

    /// A newer position has come.
    fn forget_early(&self, partition: TopicPartition) {
        self.queues.lock().early.remove(&partition);
    }

    /// Nothing is sent any more.
    pub(super) fn end(&self) {
        *self.queues.lock() = Queues { ended: true, ..Queues::default() };
    }

    /// The next partition whose turn it is; `None` puts the sender to sleep if it has nothing in hand either.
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

    /// The next records from the disk wait as long as these take at this rate; what was saved lately counts.
    fn pace(&self, bytes: usize, bytes_per_second: u64, now: Monotonic) {
        let takes = Duration::from_secs_f64(bytes as f64 / bytes_per_second.max(1) as f64);
        let mut queues = self.queues.lock();
        let from = queues.cold_due.0.max(now.0.saturating_sub(SAVED_MAX));
        queues.cold_due = Monotonic(from + takes);
    }

    /// Wakes who waits for the time of the next records from the disk.
    pub(super) fn on_tick(&self, now: Monotonic) {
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
    /// Whether this link is over, and nothing is sent on it any more: the follower has begun a newer one, or another process has
    /// registered as that broker. [`LinkWaker::wake`] tells of it.
    pub fn has_ended(&self) -> bool {
        self.queue.queues.lock().ended
    }

    /// Whether something waits for a log that waits for the disk. Nobody tells when that is over: [`Feed::next`] is to be called
    /// again soon.
    pub fn is_held_up(&self) -> bool {
        let queues = self.queue.queues.lock();
        !queues.held_up.is_empty() || !queues.recalled.is_empty()
    }

    /// Takes the follower's report: high watermarks may rise, producers may be answered.
    pub fn receive(&self, report: Report) {
        let (links, table) = (&self.replicas.inner.links, &self.replicas.inner.table);
        // Behind a later registration it speaks of a process that is gone, or has yet to learn that it was replaced.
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
            // Looked up again: it may have come to be led between the two.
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

    /// Takes the positions that came before this broker led.
    fn receive_early(&self) {
        let (now, mut effects) = (self.replicas.inner.links.clock.now(), Effects::default());
        for (partition, position) in self.queue.take_recalled() {
            partition.on_position(&self.queue, &position, now, &mut effects);
        }
        effects.run();
    }

    /// What is to be sent next, about `bytes_max` of records at most; fair between partitions. Nothing: not before the
    /// next [`LinkWaker::wake`], unless [`Feed::is_held_up`]. What the last call returned must be on its way when this is called
    /// again. Does not block, and is never called beside [`Feed::receive`].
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
            // Nothing goes before them, and this may not be called again for long.
            self.queue.release_cold();
        }
        pushes
    }

    /// The same for records that have to be read from the disk first: for a thread that may block. What the last call
    /// returned must be on its way when this is called again, and what [`Feed::next`] returns comes behind it.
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
    /// Begins the leader's end of a link to a follower, as that broker registered. An earlier one of the same follower ends.
    /// `None`: another process has registered as that broker since.
    pub fn feed(&self, follower: BrokerId, epoch: BrokerEpoch, waker: Arc<dyn LinkWaker>) -> Option<Feed> {
        let links = &self.inner.links;
        let number = links.next_number();
        // Whoever reads from the disk begins by waiting.
        let turns = Turns::new(links.window_bytes);
        let queues = Mutex::new(Queues { cold_asleep: true, turns, ..Queues::default() });
        let queue = Arc::new(FeedQueue { follower, epoch, number, waker, queues });
        links.set_feed(&queue).then(|| Feed { queue, replicas: self.clone() })
    }
}
