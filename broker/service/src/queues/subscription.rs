//! One session's use of one queue: waiting until it has something, and acquiring from it.

use super::{
    Delivered, FetchLimits,
    error::QueueError,
    observation::QueueEvent,
    queue::{Phase, Queue, SlowRead, State},
    read::leader_read,
    schedule::AT_ONCE,
};
use crate::Queues;
use crate::security::clients::Reading;
use cairn_base::ids::Offset;
use cairn_coordinator::share::delivery::Owner;
use cairn_replication::{FetchError, FetchMeter, Read};
use std::sync::Arc;

/// Stands for an unknown log end, with which every delivery needs a proof of leadership.
pub(super) const UNKNOWN_END: Offset = Offset(i64::MAX);

/// Whether the session knows that the queue's token was current after the session began. Acquisition writes nothing, so
/// without this check a worker that starts after a reset would be served from the old state.
#[derive(Clone, Copy)]
enum Check {
    Needed,
    /// Passes with the write of this sequence number.
    Requested(u64),
    Passed,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    /// The queue waits for the coordinator, the disk or the remote store.
    Preparing,
    Empty,
    /// An acquisition may return records or an error.
    Ready,
}

/// The result of an attempt to acquire.
pub(super) enum Taken {
    Nothing,
    /// The next batch does not fit into the response, or the next record needs a response of its own.
    NoRoom,
    Records {
        delivered: Delivered,
        /// How much of the fetch's record limit is used up.
        records: usize,
        needs_proof: bool,
    },
}

/// Counts as one of the queue's sessions until it is dropped.
pub(super) struct Subscription {
    pub(super) queue: Arc<Queue>,
    /// The leader's log end at some time after the current fetch arrived.
    pub(super) log_end: Offset,
    /// The queue's generation when this subscription last saw it.
    generation: u64,
    check: Check,
    /// An error to report.
    failure: Option<QueueError>,
    /// The session's owner, if its latest delivery from this queue was alone.
    lone_holder: Option<Owner>,
    _reading: Option<Reading>,
}

impl Subscription {
    /// The table has already counted the session.
    pub(super) fn new(queue: Arc<Queue>, reading: Option<Reading>) -> Self {
        let state = queue.state.lock();
        let will_open = matches!(state.phase, Phase::Closed | Phase::Wanted);
        let generation = state.generation;
        let check = if will_open { Check::Passed } else { Check::Needed };
        drop(state);
        Self {
            queue,
            log_end: UNKNOWN_END,
            generation,
            check,
            failure: None,
            lone_holder: None,
            _reading: reading,
        }
    }

    /// Whether the session holds a record that may crash its worker. It must then get no other, from any partition.
    pub(super) fn holds_exclusive(&self) -> bool {
        let Some(owner) = self.lone_holder else { return false };
        self.queue.state.lock().open().is_some_and(|open| open.delivery.holds_exclusive(owner))
    }

    /// Also starts whatever the queue needs to become ready.
    pub(super) fn status(&mut self, queues: &Queues) -> Status {
        let queue = Arc::clone(&self.queue);
        self.status_in(queues, &mut queue.state.lock())
    }

    fn status_in(&mut self, queues: &Queues, state: &mut State) -> Status {
        let queue = &self.queue;
        // Parking comes first, so that a change of leadership is either seen by the refresh or wakes a session.
        let is_parked = state.open().is_some_and(|open| queue.park(queues, &open.delivery));
        queue.refresh(queues, state);
        if self.generation != state.generation {
            self.generation = state.generation;
            self.check = Check::Passed;
            self.failure.clone_from(&state.failure);
        }
        if self.failure.is_some() {
            return Status::Ready;
        }
        if matches!(state.phase, Phase::Closed) {
            state.phase = Phase::Wanted;
            queue.schedule_by(state, AT_ONCE);
        }
        if matches!(self.check, Check::Needed)
            && let Some(sequence) = queue.change(state, |open| open.delivery.request_check())
        {
            self.check = Check::Requested(sequence);
        }
        let Some(open) = state.open() else { return Status::Preparing };
        match (self.check, &open.slow_read) {
            (Check::Requested(sequence), _) if !open.delivery.is_durable(sequence) => Status::Preparing,
            (_, SlowRead::Wanted(_) | SlowRead::Running) => Status::Preparing,
            _ if is_parked => Status::Empty,
            _ => Status::Ready,
        }
    }

    /// Waits until the queue is ready, and returns `true`. With `ends_if_empty`, it returns `false` instead of waiting for
    /// records. Cancel-safe: a wake-up that this session has not used goes to the next.
    pub(super) async fn wait(&mut self, queues: &Queues, ends_if_empty: bool) -> bool {
        let queue = Arc::clone(&self.queue);
        loop {
            let prepared = queue.prepared.notified();
            let records = queue.records.notified();
            match self.status(queues) {
                Status::Ready => return true,
                Status::Empty if ends_if_empty => return false,
                Status::Empty => records.await,
                Status::Preparing => prepared.await,
            }
        }
    }

    /// Reads once, without waiting, and locks what is available. Only if `is_first` may the batches exceed the byte limit,
    /// or hold a record that must be alone.
    pub(super) fn acquire(
        &mut self,
        queues: &Queues,
        owner: Owner,
        limits: FetchLimits,
        is_first: bool,
    ) -> Result<Taken, QueueError> {
        let queue = Arc::clone(&self.queue);
        let mut state = queue.state.lock();
        if self.status_in(queues, &mut state) != Status::Ready {
            return Ok(Taken::Nothing);
        }
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        let taken = self.read_and_lock(queues, &mut state, owner, limits, is_first);
        let Some(open) = state.open() else { return taken };
        if !queue.park(queues, &open.delivery) {
            queue.records.notify_one();
        }
        // A plain acquisition gives the driver nothing to do before the lock expires.
        let has_work = open.delivery.has_write() || matches!(open.slow_read, SlowRead::Wanted(_));
        if let Some(deadline) = if has_work { Some(AT_ONCE) } else { open.delivery.next_deadline() } {
            queue.schedule_by(&mut state, deadline);
        }
        taken
    }

    fn read_and_lock(
        &mut self,
        queues: &Queues,
        state: &mut State,
        owner: Owner,
        limits: FetchLimits,
        is_first: bool,
    ) -> Result<Taken, QueueError> {
        let Some(open) = state.open() else { return Ok(Taken::Nothing) };
        let now = queues.queue_time();
        open.delivery.delay_last_attempts(now);
        let Some(from) = open.delivery.next_read() else { return Ok(Taken::Nothing) };
        let is_alone = open.delivery.is_next_alone();
        if is_alone && !is_first {
            return Ok(Taken::NoRoom);
        }
        let expected = if is_alone { 1 } else { limits.records_max };
        let leader_epoch = open.delivery.leader_epoch();
        let settings = *open.delivery.settings();
        let bytes_max = open.bytes_per_record.saturating_mul(expected).min(limits.bytes_max).max(1);
        let request = leader_read(self.queue.partition, leader_epoch, from, settings.isolation, bytes_max);
        let mut meter = FetchMeter::default();
        let quick = queues.read_quickly(&request, &mut meter);
        let outcome = match (quick, std::mem::replace(&mut open.slow_read, SlowRead::None)) {
            (Err(FetchError::WouldBlock), SlowRead::Done { request: done, outcome, .. })
                if (done.offset, done.isolation) == (from, settings.isolation)
                    && done.bytes_max <= limits.bytes_max =>
            {
                *outcome
            }
            (quick, _) => quick,
        };
        let read = match outcome {
            Ok(read) if !is_first && read.batches.len() > limits.bytes_max => return Ok(Taken::NoRoom),
            Ok(read) => read,
            Err(FetchError::WouldBlock) => {
                open.slow_read = SlowRead::Wanted(request);
                return Ok(Taken::Nothing);
            }
            Err(FetchError::OutOfRange { start, .. }) if from < start => {
                open.delivery.on_log_start(start);
                return Ok(Taken::Nothing);
            }
            // The next refresh closes the queue, which then opens in the new epoch.
            Err(FetchError::FencedLeaderEpoch { .. }) => return Ok(Taken::Nothing),
            Err(error) => return Err(queues.partitions.map_not_leader(self.queue.partition, error).into()),
        };
        if let Ok(offsets @ 1..) = usize::try_from(read.next_offset.get() - from.get()) {
            open.bytes_per_record = read.batches.len() / offsets + 1;
        }
        let acquired = open.delivery.acquire(owner, from, &read, limits.records_max, limits.is_strict, now);
        let records = acquired.records();
        let needs_proof = acquired.needs_proof(self.log_end);
        if records == 0 {
            if acquired.needs_scan {
                open.slow_read = SlowRead::Wanted(request);
            }
            return Ok(Taken::Nothing);
        }
        // Detached locks belong to many workers.
        self.lone_holder = (is_alone && owner != Owner::DETACHED).then_some(owner);
        queues.observe(&self.queue, open, now, || QueueEvent::Acquired(owner, acquired.ranges.clone()));
        let next_offset = from.advance(i64::try_from(records).unwrap_or(0));
        let sent = Read { batches: acquired.batches, next_offset, ..read };
        meter.count(from, &sent);
        let delivered = Delivered {
            batches: sent.batches,
            ranges: acquired.ranges,
            leader_epoch,
            lock_set: open.lock_set,
            lock_duration: settings.lock_duration,
        };
        let records = if is_alone { limits.records_max } else { records };
        Ok(Taken::Records { delivered, records, needs_proof })
    }

    /// Passes this session's wake-up on to another one, because it acquires nothing.
    pub(super) fn pass_on(&self) {
        self.queue.records.notify_one();
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = self.queue.state.lock();
        state.sessions -= 1;
        if matches!(state.phase, Phase::Closed) {
            // The driver removes the queue from the table.
            self.queue.schedule_by(&mut state, AT_ONCE);
        }
    }
}
