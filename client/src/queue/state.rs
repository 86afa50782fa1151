//! The decisions of a queue's member: which streams to open, how much credit to grant, and when to renew or return a record. Does
//! no I/O, and takes the time from its caller.
//!
//! A broker ties locks to the stream that delivered them, so each [`Link`] owns its records, and they end with it.
//!
//! Credit is per broker, so a slow application would take only the nearest broker's records. A broker whose records the
//! member has returned unseen therefore gets credit first.

mod link;
#[cfg(test)]
mod tests;

use crate::{
    ConsumeError, ConsumedRecord,
    retry::{CONNECT_BACKOFF, code_of, is_retryable},
};
use cairn_pacing::Backoff;
use cairn_proto::v1::{self, AcknowledgementResult, AcknowledgementType, ErrorCode};
use link::Link;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    task::{Poll, Waker},
    time::{Duration, Instant},
};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// The window is the number of records that the application takes in this time.
const WINDOW_PERIOD: Duration = Duration::from_millis(100);
/// The longest that a record or credit waits for a busy application. It is below the shortest lock.
const IDLE_MAX: Duration = Duration::from_millis(500);
/// The backoff starts again after this long without a failure.
const BACKOFF_RESET: Duration = Duration::from_secs(5);

/// A topic and a partition number.
pub(super) type Partition = (Arc<str>, u32);

/// Identifies a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LinkId {
    pub(super) broker: u32,
    serial: u64,
}

/// Identifies a message that the application holds.
#[derive(Clone, Copy, Debug)]
pub(super) struct LockId {
    link: LinkId,
    serial: u64,
}

/// A record for the application.
#[derive(Debug)]
pub(super) struct Delivery {
    pub(super) record: ConsumedRecord,
    pub(super) delivery_count: u32,
    pub(super) lock: LockId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    /// Since this time.
    Closing(Instant),
    Ended,
}

#[derive(Debug)]
pub(super) struct State {
    phase: Phase,
    /// The assigned partitions of each topic.
    pub(super) assigned: BTreeMap<Arc<str>, Vec<u32>>,
    /// The open stream to each broker.
    links: BTreeMap<u32, Link>,
    last_serial: u64,
    /// The next error for the application.
    error: Option<ConsumeError>,
    /// Set while the application waits for a message.
    waker: Option<Waker>,
    last_poll: Instant,
    window: Window,
    backoff: Backoff,
    /// When to open streams and add partitions again, after a failure.
    retry_at: Option<Instant>,
    last_failure: Instant,
}

/// Measures how many records each broker may deliver ahead of the application.
#[derive(Debug)]
struct Window {
    max: u32,
    /// The records taken in the previous period, and in the current one.
    previous: u32,
    taken: u32,
    since: Instant,
}

impl Window {
    fn size(&mut self, now: Instant) -> u32 {
        let periods = now.saturating_duration_since(self.since).as_millis() / WINDOW_PERIOD.as_millis();
        if periods > 0 {
            self.previous = self.taken / u32::try_from(periods).unwrap_or(u32::MAX);
            self.taken = 0;
            self.since = now;
        }
        self.previous.max(self.taken).clamp(1, self.max)
    }
}

impl State {
    pub(super) fn new(prefetch: u32, now: Instant) -> Self {
        Self {
            phase: Phase::Running,
            assigned: BTreeMap::new(),
            links: BTreeMap::new(),
            last_serial: 0,
            error: None,
            waker: None,
            last_poll: now,
            window: Window { max: prefetch, previous: 0, taken: 0, since: now },
            backoff: CONNECT_BACKOFF,
            retry_at: None,
            last_failure: now,
        }
    }

    /// Grants credit, and returns the record that has waited longest.
    pub(super) fn poll_next(
        &mut self,
        waker: &Waker,
        now: Instant,
    ) -> Poll<Option<Result<Delivery, ConsumeError>>> {
        self.waker = None;
        self.last_poll = now;
        if let Some(error) = self.error.take() {
            return Poll::Ready(Some(Err(error)));
        }
        if self.phase != Phase::Running {
            return Poll::Ready(None);
        }
        // Without this preference, a slow application would only ever take records from the nearest broker.
        let any_passed_over = self.links.values().any(|link| link.was_passed_over);
        let window = self.window.size(now);
        let favored = self.links.values_mut().filter(|link| link.was_passed_over || !any_passed_over);
        favored.for_each(|link| link.grant(window));
        self.last_serial += 1;
        let waiting = self.links.values_mut().filter(|link| link.oldest_arrival().is_some());
        let oldest = waiting.min_by_key(|link| link.oldest_arrival());
        match oldest.and_then(|link| link.take(self.last_serial)) {
            Some(delivery) => {
                self.window.taken = self.window.taken.saturating_add(1);
                Poll::Ready(Some(Ok(delivery)))
            }
            None => {
                self.waker = Some(waker.clone());
                Poll::Pending
            }
        }
    }

    /// Queues an acknowledgement. Returns `None` if the lock has ended with its stream.
    pub(super) fn acknowledge(
        &mut self,
        lock: LockId,
        kind: AcknowledgementType,
        delay_ms: Option<u32>,
        now: Instant,
    ) -> Option<oneshot::Receiver<AcknowledgementResult>> {
        self.link(lock.link)?.acknowledge(lock.serial, kind, delay_ms, now)
    }

    /// Subscribes each assigned partition at its leader. Returns the streams to open, each with the token that aborts it.
    pub(super) fn route(
        &mut self,
        leader_of: impl Fn(&str, u32) -> Option<u32>,
    ) -> Vec<(LinkId, CancellationToken)> {
        let mut opened = Vec::new();
        if self.phase != Phase::Running || self.retry_at.is_some() {
            return opened;
        }
        let mut wanted: BTreeMap<u32, BTreeSet<Partition>> =
            self.links.keys().map(|broker| (*broker, BTreeSet::new())).collect();
        for (topic, partitions) in &self.assigned {
            for partition in partitions {
                if let Some(leader) = leader_of(topic, *partition) {
                    wanted.entry(leader).or_default().insert((Arc::clone(topic), *partition));
                }
            }
        }
        for (broker, partitions) in wanted {
            let link = self.links.entry(broker).or_insert_with(|| {
                self.last_serial += 1;
                let id = LinkId { broker, serial: self.last_serial };
                let abort = CancellationToken::new();
                opened.push((id, abort.clone()));
                Link::new(id, abort)
            });
            link.subscribe(partitions);
        }
        self.wake();
        opened
    }

    /// Returns the next request of a stream, or `None` once the stream is no longer used.
    pub(super) fn poll_request(&mut self, id: LinkId, waker: &Waker) -> Poll<Option<v1::ReceiveRequest>> {
        self.link(id).map_or(Poll::Ready(None), |link| link.poll_request(waker).map(Some))
    }

    /// Applies a broker's response.
    pub(super) fn on_response(&mut self, id: LinkId, response: v1::ReceiveResponse, now: Instant) {
        let Some(link) = self.links.get_mut(&id.broker).filter(|link| link.id == id) else { return };
        link.on_results(response.results, response.credit_cleared);
        let has_records = !response.records.is_empty();
        for v1::QueueRecord { receipt, record, lock_ms } in response.records {
            let receipt = receipt.unwrap_or_default();
            let record = record.unwrap_or_default();
            let known = self.assigned.get_key_value(receipt.topic.as_str());
            let topic = known.map_or_else(|| receipt.topic.as_str().into(), |(topic, _)| Arc::clone(topic));
            let record = ConsumedRecord::from_stored(topic, receipt.partition, record);
            link.on_record(receipt, record, Duration::from_millis(lock_ms.into()), now);
        }
        if self.phase != Phase::Running {
            link.give_back(now);
        }
        let has_failed = !response.removed.is_empty();
        for removed in response.removed {
            link.on_removed(&(removed.topic.as_str().into(), removed.partition));
            self.error = self.error.take().or_else(|| permanent_error(removed));
        }
        if has_failed {
            self.back_off(now);
        }
        if has_records || self.error.is_some() {
            self.wake();
        }
    }

    /// Forgets a stream that has ended. The broker releases its records.
    pub(super) fn on_stream_ended(&mut self, id: LinkId, now: Instant) {
        self.links.retain(|_, link| link.id != id);
        self.back_off(now);
    }

    /// Pauses [`route`](Self::route) until [`tick`](Self::tick) ends the pause.
    pub(super) fn back_off(&mut self, now: Instant) {
        if now.saturating_duration_since(std::mem::replace(&mut self.last_failure, now)) > BACKOFF_RESET {
            self.backoff.reset();
        }
        self.retry_at.get_or_insert_with(|| now + self.backoff.next_jittered(rand::random()));
    }

    /// Renews locks, gives back what a busy application does not use, and aborts streams whose results are `timeout` late. Returns
    /// whether a backoff has ended.
    pub(super) fn tick(&mut self, timeout: Duration, now: Instant) -> bool {
        let is_old = |since: Instant| now.saturating_duration_since(since) >= IDLE_MAX;
        let is_waiting = self.waker.is_some();
        let is_away = !is_waiting && is_old(self.last_poll);
        let is_overdue =
            matches!(self.phase, Phase::Closing(since) if now.saturating_duration_since(since) >= timeout);
        self.links.retain(|_, link| !is_overdue && !link.is_late(timeout, now));
        let mut must_grant = false;
        for link in self.links.values_mut() {
            if is_away || link.oldest_arrival().is_some_and(is_old) {
                link.give_back(now);
            }
            must_grant |= is_waiting && std::mem::take(&mut link.was_passed_over);
            link.renew(now);
        }
        if must_grant {
            self.wake();
        }
        self.retry_at.take_if(|retry_at| *retry_at <= now).is_some()
    }

    /// Stops the deliveries, and returns the records that the application has not seen.
    pub(super) fn begin_closing(&mut self, now: Instant) {
        if self.phase == Phase::Running {
            self.phase = Phase::Closing(now);
            self.links.values_mut().for_each(|link| link.give_back(now));
        }
    }

    /// Whether closing has begun, and no record or result is in flight.
    pub(super) fn is_drained(&self) -> bool {
        self.phase != Phase::Running && self.links.values().all(Link::is_drained)
    }

    /// Aborts the streams, and ends the application's messages after `error`.
    pub(super) fn end(&mut self, error: Option<ConsumeError>) {
        self.phase = Phase::Ended;
        self.error = error.or(self.error.take());
        self.links.clear();
        self.wake();
    }

    fn link(&mut self, id: LinkId) -> Option<&mut Link> {
        self.links.get_mut(&id.broker).filter(|link| link.id == id)
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

/// Returns the error for the application, unless a retry is likely to succeed.
fn permanent_error(removed: v1::RemovedPartition) -> Option<ConsumeError> {
    let v1::RemovedPartition { topic, partition, error, message: reason, .. } = removed;
    let code = code_of(error);
    // The next assignment omits a deleted topic, and a failed disk's partitions get another leader.
    let is_transient = is_retryable(code)
        || matches!(
            code,
            ErrorCode::UnknownTopicOrPartition | ErrorCode::OutcomeUnknown | ErrorCode::StorageFailed
        );
    (!is_transient).then_some(ConsumeError::Rejected { topic, partition, code, reason })
}
