//! Connects partitions to broker connections: the per-broker send queues, the choice of the next job, and response
//! handling.

use super::{Effects, State};
use crate::{
    Acks, clock,
    producer::{
        encode::{EncodeJob, Stamp},
        slot::Step,
    },
};
use bytes::Bytes;
use cairn_proto::{
    record::BatchError,
    v1::{ProduceRequest, ProduceResponse},
};
use std::{
    collections::VecDeque,
    task::Waker,
    time::{Duration, Instant},
};

/// The bits of a request id above these hold the partition's slot index.
const REQUEST_BITS: u32 = 40;

/// A connection's next job.
#[derive(Debug)]
pub(crate) enum Job {
    Send(ProduceRequest),
    /// Encoding work, with the slot index and batch number. The result goes to [`State::on_encoded`].
    Work(usize, u64, EncodeJob),
}

/// The send queue of one broker.
#[derive(Debug, Default)]
pub(super) struct SendQueue {
    ready: VecDeque<usize>,
    pub(super) waker: Option<Waker>,
    /// The connection that may take from the queue, or 0 for none.
    session: u64,
    /// Whether the broker's task has been started.
    running: bool,
    /// The number of requests in flight.
    in_flight: usize,
    /// Since when requests have been in flight without any response.
    silent_since: Option<Instant>,
}

/// If a broker does not respond for this long, it may be down, and the producer refreshes its routing.
pub(super) const SILENCE_MAX: Duration = Duration::from_millis(500);

impl SendQueue {
    fn on_response(&mut self, now: Instant) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.silent_since = (self.in_flight > 0).then_some(now);
    }

    fn reset(&mut self) {
        self.in_flight = 0;
        self.silent_since = None;
    }
}

impl State {
    /// Adds a partition to its leader's queue if it has work and is not queued already.
    pub(super) fn enqueue(&mut self, index: usize, effects: &mut Effects) {
        let Some(slot) = self.slots.get_mut(index) else { return };
        if slot.queued || !slot.is_ready() {
            return;
        }
        let Some(leader) = slot.route.leader else { return };
        slot.queued = true;
        let queue = self.queues.entry(leader).or_default();
        queue.ready.push_back(index);
        effects.wake.extend(queue.waker.take());
        if !queue.running {
            queue.running = true;
            self.brokers_to_start.push(leader);
            effects.driver = true;
        }
    }

    /// Whether this broker has work or the producer has stopped. If neither, registers the waker.
    pub(crate) fn has_work(&mut self, broker: u32, waker: &Waker) -> bool {
        if self.closed {
            return true;
        }
        let queue = self.queues.entry(broker).or_default();
        // Drop partitions whose leader changed. They are also in the new leader's queue.
        while let Some(index) = queue.ready.front()
            && self.slots.get(*index).is_none_or(|slot| slot.route.leader != Some(broker))
        {
            queue.ready.pop_front();
        }
        if queue.ready.is_empty() {
            queue.waker = Some(waker.clone());
        }
        !queue.ready.is_empty()
    }

    /// Starts a new connection to this broker and returns its session id.
    pub(crate) fn begin_session(&mut self, broker: u32) -> u64 {
        let session = self.next_session;
        self.next_session += 1;
        let queue = self.queues.entry(broker).or_default();
        queue.session = session;
        queue.reset();
        session
    }

    /// Handles a stream that the receiver rejected without reading it, so that its batches certainly were not appended.
    pub(crate) fn reject_session(&mut self, broker: u32, session: u64, effects: &mut Effects) {
        if let Some(queue) = self.queues.get_mut(&broker) {
            queue.session = 0;
        }
        for index in 0..self.slots.len() {
            if let Some(slot) = self.slots.get_mut(index).filter(|slot| slot.session == session) {
                slot.window.mark_unsent();
                self.advance(index, effects);
            }
        }
    }

    /// Handles the loss of a connection and of its in-flight batches.
    pub(crate) fn end_session(&mut self, broker: u32, session: u64, reason: &str, effects: &mut Effects) {
        if let Some(queue) = self.queues.get_mut(&broker) {
            queue.session = 0;
            queue.reset();
            effects.wake.extend(queue.waker.take());
        }
        for index in 0..self.slots.len() {
            let Some(slot) = self.slots.get_mut(index) else { continue };
            if slot.session == session && slot.window.is_sending() {
                slot.disconnected(reason);
                self.advance(index, effects);
            } else if slot.queued && slot.route.leader == Some(broker) {
                slot.record_error(reason);
            }
        }
    }

    /// Returns the connection's next job. `Err(())` means that the connection no longer serves this broker. `Ok(None)`
    /// means that there is no job yet and the waker is registered.
    pub(crate) fn next_job(
        &mut self,
        broker: u32,
        session: u64,
        waker: &Waker,
        effects: &mut Effects,
    ) -> Result<Option<Job>, ()> {
        loop {
            let queue = self.queues.get_mut(&broker).ok_or(())?;
            if self.closed || queue.session != session {
                return Err(());
            }
            let Some(index) = queue.ready.pop_front() else {
                queue.waker = Some(waker.clone());
                return Ok(None);
            };
            let Some(slot) = self.slots.get_mut(index) else { continue };
            if slot.route.leader != Some(broker) {
                // The leader changed, and the partition is in another queue.
                continue;
            }
            slot.queued = false;
            match slot.step(session) {
                Step::Idle => {}
                Step::Work(number, work) => return Ok(Some(Job::Work(index, number, work))),
                Step::Send(bytes) => return Ok(Some(Job::Send(self.send(index, session, bytes, effects)))),
            }
        }
    }

    fn send(&mut self, index: usize, session: u64, batch: Bytes, effects: &mut Effects) -> ProduceRequest {
        self.next_request = (self.next_request + 1) & ((1 << REQUEST_BITS) - 1);
        let request_id = (u64::try_from(index).unwrap_or(u64::MAX) << REQUEST_BITS) | self.next_request;
        let acks = match self.options.acks {
            Acks::All => cairn_proto::v1::Acks::All,
            Acks::Leader => cairn_proto::v1::Acks::Leader,
            Acks::None => cairn_proto::v1::Acks::None,
        };
        let mut request =
            ProduceRequest { request_id, acks: acks.into(), batch, ..ProduceRequest::default() };
        if let Some(slot) = self.slots.get_mut(index) {
            if let Some(retry) = slot.sent(session, request_id) {
                self.statistics.retries += 1;
                effects.retry = Some(retry);
            }
            request.topic_id = slot.topic_id.clone();
            request.partition = slot.partition;
            request.leader_epoch = slot.route.leader_epoch;
            let done = (self.options.acks == Acks::None).then(|| slot.assume_appended(request_id)).flatten();
            self.finish(done, effects);
        }
        self.expect_response(session, effects);
        self.advance(index, effects);
        request
    }

    /// Records that one more response is expected on this connection.
    fn expect_response(&mut self, session: u64, effects: &mut Effects) {
        if self.options.acks == Acks::None {
            return;
        }
        let Some(queue) = self.queues.values_mut().find(|queue| queue.session == session) else { return };
        queue.in_flight += 1;
        if queue.silent_since.is_none() {
            let now = clock::now();
            queue.silent_since = Some(now);
            self.arm(now + SILENCE_MAX, effects);
        }
    }

    /// Whether a broker with requests in flight has been silent for `SILENCE_MAX`. Reports each broker once per period.
    pub(super) fn check_silence(&mut self, now: Instant) -> bool {
        let mut is_silent = false;
        for queue in self.queues.values_mut() {
            if queue.silent_since.is_some_and(|since| since + SILENCE_MAX <= now) {
                queue.silent_since = Some(now);
                is_silent = true;
            }
        }
        is_silent
    }

    /// Returns the time of the next silence check.
    pub(super) fn next_silence_check(&self) -> Option<Instant> {
        self.queues.values().filter_map(|queue| queue.silent_since).min().map(|since| since + SILENCE_MAX)
    }

    /// Stores the result of a [`Job::Work`].
    pub(crate) fn on_encoded(
        &mut self,
        index: usize,
        number: u64,
        result: Result<(Bytes, Stamp), BatchError>,
        effects: &mut Effects,
    ) {
        let Some(slot) = self.slots.get_mut(index) else { return };
        let failed = slot.on_encoded(number, result);
        self.finish(failed, effects);
        self.advance(index, effects);
    }

    /// Handles a produce response.
    pub(crate) fn on_response(
        &mut self,
        broker: u32,
        mut response: ProduceResponse,
        now: Instant,
        effects: &mut Effects,
    ) {
        if let Some(queue) = self.queues.get_mut(&broker) {
            queue.on_response(now);
        }
        let Ok(index) = usize::try_from(response.request_id >> REQUEST_BITS) else { return };
        let Some(slot) = self.slots.get_mut(index) else { return };
        // A transaction cannot commit without the rejected records, so the rest of its batch is not resent.
        if !slot.limits.transactional
            && let Some(wakers) = slot.on_partial_rejection(&response, &self.failures)
        {
            // The batch keeps its buffer space until the rest completes.
            self.statistics.on_finished(response.refused_records.len() as u64, 0, false);
            effects.wake.extend(wakers);
            return self.advance(index, effects);
        }
        let appended = response.error == 0;
        let hint = response.current_leader.take();
        let has_hint = hint.is_some();
        // Another partition may have reused the slot of a stale request, so ignore its leader hint and refresh instead.
        let leader = hint.filter(|_| slot.window.is_in_flight(response.request_id));
        let (finished, reroute) = slot.on_response(response);
        effects.reroute |= leader.is_none() && (reroute || (has_hint && !slot.is_rerouted()));
        effects.leaders.extend(leader.map(|leader| (slot.topic_id.clone(), slot.partition, leader)));
        if !appended && finished.is_none() && !slot.backing_off && !slot.is_rerouted() {
            slot.backing_off = true;
            let retry_at = now + slot.backoff.next_jittered(rand::random());
            self.retries.insert((retry_at, index));
            self.arm(retry_at, effects);
        }
        self.finish(finished, effects);
        self.advance(index, effects);
    }
}
