//! One group's state in one partition: the delivery machine, the I/O that it has in flight, and its waiting sessions.
//!
//! Invariants:
//! * Each closing starts a new generation. The result of a job applies only to the generation that started it.
//! * While an open queue has nothing to deliver, it waits on its replica. New records wake one session, which wakes the
//!   next if it leaves any.

use super::{
    error::QueueError,
    observation::{Observation, QueueEvent},
    schedule::{AT_ONCE, Schedule},
    signal::Signal,
};
use crate::Queues;
use cairn_base::{
    clock::Monotonic,
    ids::{LeaderEpoch, MetadataIndex, Offset, TopicPartition},
    levels::Feature,
};
use cairn_coordinator::share::{
    ShareError, Token,
    delivery::{Delivery, Now, Settings, last_attempt_delay},
};
use cairn_metadata::ClusterState;
use cairn_replication::{FetchError, FetchWaker, Isolation, OffsetQuery, Read, ReadRequest};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::{Notify, watch};

/// A group's state in a partition.
pub(super) struct Queue {
    pub(super) id: u64,
    pub(super) group: Arc<str>,
    pub(super) partition: TopicPartition,
    pub(super) state: Mutex<State>,
    /// Wakes one of the sessions that wait for records.
    pub(super) records: Arc<Signal>,
    /// Wakes all who wait for an Open, a check or a slow read.
    pub(super) prepared: Notify,
    schedule: Arc<Schedule<Arc<Queue>>>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) phase: Phase,
    pub(super) generation: u64,
    /// Why the last generation ended, if the sessions must report that. Cleared by a successful Open.
    pub(super) failure: Option<QueueError>,
    /// How many sessions fetch from the queue.
    pub(super) sessions: usize,
    /// The queue's entry in the schedule.
    scheduled: Option<Monotonic>,
}

#[derive(Default)]
pub(super) enum Phase {
    #[default]
    Closed,
    /// A session wants the driver to open the queue.
    Wanted,
    Opening,
    Open(Box<Open>),
}

/// The state of an open queue.
pub(super) struct Open {
    pub(super) delivery: Delivery,
    pub(super) token: Token,
    /// Random. See [`Delivered::lock_set`](super::Delivered::lock_set).
    pub(super) lock_set: u64,
    /// The image that the machine's settings come from.
    pub(super) configured: MetadataIndex,
    /// The last durable sequence number. The write in flight holds a clone, so it can still succeed after a closing.
    pub(super) durable: watch::Sender<u64>,
    /// When the current series of failed writes began.
    pub(super) failing_since: Option<Monotonic>,
    pub(super) review_at: Monotonic,
    pub(super) slow_read: SlowRead,
    /// An estimate from the last read. Reads verify every batch, so they should return little more than is acquired.
    pub(super) bytes_per_record: usize,
    pub(super) is_sending_letters: bool,
    /// How many attempts to send dead letters have failed in a row.
    pub(super) letter_failures: u32,
}

/// A read that needs the disk or the remote store, or whose batches must be scanned for holes.
pub(super) enum SlowRead {
    None,
    Wanted(ReadRequest),
    Running,
    /// The result may hold memory of the remote cache, so it is dropped at `until` if no session takes it.
    Done {
        request: ReadRequest,
        outcome: Box<Result<Read, FetchError>>,
        until: Monotonic,
    },
}

impl State {
    pub(super) fn open(&mut self) -> Option<&mut Open> {
        match &mut self.phase {
            Phase::Open(open) => Some(open),
            _ => None,
        }
    }
}

impl Queue {
    pub(super) fn new(
        id: u64,
        group: Arc<str>,
        partition: TopicPartition,
        schedule: Arc<Schedule<Arc<Self>>>,
    ) -> Self {
        Self {
            id,
            group,
            partition,
            state: Mutex::default(),
            records: Arc::default(),
            prepared: Notify::new(),
            schedule,
        }
    }

    /// Has the driver look at the queue no later than `at`.
    pub(super) fn schedule_by(self: &Arc<Self>, state: &mut State, at: Monotonic) {
        if state.scheduled.is_none_or(|scheduled| at < scheduled) {
            self.reschedule(state, Some(at));
        }
    }

    pub(super) fn reschedule(self: &Arc<Self>, state: &mut State, at: Option<Monotonic>) {
        let old = std::mem::replace(&mut state.scheduled, at);
        self.schedule.replace(self.id, old, at.map(|at| (at, Arc::clone(self))));
    }

    /// Changes an open queue. The driver then starts the I/O that the change needs, and a session gets any record that it
    /// has made available. Returns `None` if the queue is not open.
    pub(super) fn change<T>(
        self: &Arc<Self>,
        state: &mut State,
        change: impl FnOnce(&mut Open) -> T,
    ) -> Option<T> {
        let open = state.open()?;
        let next_read = open.delivery.next_read();
        let result = change(open);
        if open.delivery.next_read() != next_read {
            self.records.notify_one();
        }
        self.schedule_by(state, AT_ONCE);
        Some(result)
    }

    /// Like [`Self::change`], for the result of a job.
    pub(super) fn complete<T>(
        self: &Arc<Self>,
        generation: u64,
        change: impl FnOnce(&mut Open) -> T,
    ) -> Option<T> {
        let mut state = self.state.lock();
        if state.generation == generation { self.change(&mut state, change) } else { None }
    }

    /// Drops the machine with its locks. Each session reports `failure` once, and its next fetch opens the queue again.
    pub(super) fn close(self: &Arc<Self>, queues: &Queues, state: &mut State, failure: Option<QueueError>) {
        queues.replicas.cancel_wait(self.partition, &self.waker(), 0);
        state.phase = Phase::Closed;
        state.failure = failure;
        state.generation += 1;
        self.records.notify_waiters();
        self.prepared.notify_waiters();
        self.schedule_by(state, AT_ONCE);
    }

    /// Closes the queue if its leader epoch has ended, and otherwise applies any new settings and the log start.
    pub(super) fn refresh(self: &Arc<Self>, queues: &Queues, state: &mut State) {
        let Some(open) = state.open() else { return };
        let log_start = match queues.leadership(self.partition, Some(open.delivery.leader_epoch())) {
            Ok((_, log_start)) => log_start,
            // This broker leads in a later epoch.
            Err(FetchError::FencedLeaderEpoch { .. }) => return self.close(queues, state, None),
            Err(error) => return self.close(queues, state, Some(error.into())),
        };
        if open.delivery.has_dead_jobs_below(log_start) {
            self.change(state, |open| open.delivery.on_log_start(log_start));
        }
        let Some(open) = state.open() else { return };
        if open.configured == queues.base.images.borrow().index {
            return;
        }
        let image = queues.base.image();
        open.configured = image.index;
        match self.settings(&image) {
            Ok(settings) if settings == *open.delivery.settings() => {}
            Ok(settings) => {
                self.change(state, |open| open.delivery.configure(settings));
                self.records.notify_one();
            }
            Err(error) => self.close(queues, state, Some(error)),
        }
    }

    /// The machine's settings according to an image.
    pub(super) fn settings(&self, image: &ClusterState) -> Result<Settings, QueueError> {
        let settings = image.share_settings(&self.group);
        if let Some(topic) = image.topic(self.partition.topic)
            && settings.dead_letter_topic.as_ref() == Some(&topic.name)
        {
            return Err(QueueError::Invalid(ShareError::reads_dead_letters(&topic.name).to_string()));
        }
        let leader = image.partition(self.partition).and_then(|record| record.leader);
        let leader_index = image.brokers.keys().position(|broker| Some(*broker) == leader).unwrap_or(0);
        Ok(Settings {
            lock_duration: settings.lock_duration,
            delivery_limit: settings.delivery_limit,
            unfinished_max: settings.locks_max,
            backoff: settings.redelivery_backoff,
            isolation: if settings.read_committed {
                Isolation::ReadCommitted
            } else {
                Isolation::ReadUncommitted
            },
            may_renew: settings.allows_renew,
            has_dead_letters: settings.dead_letter_topic.is_some(),
            lists_dead_jobs: image.feature_level.allows(Feature::DeadJobs),
            is_compacted: self.is_compacted(image),
            last_attempt_delay: last_attempt_delay(leader_index, settings.lock_duration),
        })
    }

    pub(super) fn is_compacted(&self, image: &ClusterState) -> bool {
        let config = image.topic(self.partition.topic).and_then(|topic| topic.config().ok());
        config.is_some_and(|config| config.cleanup.compact)
    }

    /// Waits on the replica for the next record, and for the end of its leadership. Returns `false`, and does not wait, if
    /// there is something to read.
    pub(super) fn park(&self, queues: &Queues, delivery: &Delivery) -> bool {
        let offset = delivery.next_read().unwrap_or(Offset(i64::MAX));
        let isolation = delivery.settings().isolation;
        queues.replicas.wait_readable(self.partition, offset, isolation, &self.waker(), 0)
    }

    fn waker(&self) -> Arc<dyn FetchWaker> {
        self.records.clone()
    }
}

impl Queues {
    pub(super) fn queue_time(&self) -> Now {
        Now { monotonic: self.base.clock.now(), wall_ms: self.base.clock.wall_ms() }
    }

    /// Creates the event only if there is an observer.
    pub(super) fn observe(&self, queue: &Queue, open: &Open, now: Now, event: impl FnOnce() -> QueueEvent) {
        if let Some(observer) = &self.options.observer {
            let Open { token, lock_set, .. } = *open;
            let _ = observer.send(Observation {
                partition: queue.partition,
                token,
                lock_set,
                now,
                event: event(),
            });
        }
    }

    /// The leader epoch and the log start of a partition that this broker believes it leads, in `epoch` if one is given.
    pub(super) fn leadership(
        &self,
        partition: TopicPartition,
        epoch: Option<LeaderEpoch>,
    ) -> Result<(LeaderEpoch, Offset), FetchError> {
        let found = self.replicas.list_offset(partition, OffsetQuery::Earliest, epoch);
        let found = found.map_err(|error| self.partitions.map_not_leader(partition, error))?;
        found
            .leader_epoch
            .zip(found.offset)
            .filter(|_| !self.replicas.is_cut_off(partition))
            .ok_or(FetchError::NotLeader)
    }
}
