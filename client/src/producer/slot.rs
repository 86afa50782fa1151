//! A producer's state for one partition: its unsent and in-flight batches, and the handling of responses. Does no I/O;
//! it takes responses and times, and returns results.

use super::{
    Appended, BatchOutcome,
    encode::{EncodeJob, InFlight, Prepared, Stamp},
    failures::Failures,
    window::{Entry, Identity, OutOfOrder, Window},
};
use crate::{
    ProduceError,
    batcher::{BatchLimits, Batcher, PendingBatch},
    config::IN_FLIGHT_BATCHES_MAX,
    retry::{ProduceOutcome, RETRY_BACKOFF, code_of, produce_outcome},
    routing::{PartitionRoute, TopicRoute},
};
use bytes::Bytes;
use cairn_pacing::Backoff;
use cairn_proto::v1::{ErrorCode, ProduceResponse};
use std::{sync::Arc, task::Waker, time::Duration, time::Instant};

/// After this much idle time, a broker may have expired the producer. It is half the minimum `producer-expiry-ms`.
const PRODUCER_EXPIRY_IDLE: Duration = Duration::from_secs(30);

/// A completed batch and its result.
#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) outcome: Arc<BatchOutcome>,
    pub(crate) records: u64,
    pub(crate) reserved_bytes: usize,
    pub(crate) result: Result<Appended, ProduceError>,
}

/// A batch that is being sent again.
#[derive(Debug)]
pub(crate) struct Retry {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: u32,
    pub(crate) attempt: u32,
    pub(crate) last_error: String,
}

/// A partition's next action on a connection.
#[derive(Debug)]
pub(crate) enum Step {
    Send(Bytes),
    /// Encoding work for the batch with this number.
    Work(u64, EncodeJob),
    Idle,
}

/// The batches, route and retry state of one partition.
#[derive(Debug)]
pub(crate) struct Slot {
    pub(crate) topic_id: Bytes,
    pub(crate) partition: u32,
    pub(crate) route: PartitionRoute,
    pub(crate) limits: BatchLimits,
    pub(crate) batcher: Batcher,
    pub(crate) window: Window<InFlight>,
    /// When the newest batch in the window was opened.
    last_opened_at: Option<Instant>,
    /// The connection that carries the in-flight batches. `sent_to` is the route when they were sent.
    pub(crate) session: u64,
    sent_to: PartitionRoute,
    /// The partition is in its leader's queue.
    pub(crate) queued: bool,
    /// The partition is backing off before a retry.
    pub(crate) backing_off: bool,
    pub(crate) backoff: Backoff,
    /// The last error, reported to the application if the batch eventually fails.
    last_error: String,
}

impl Slot {
    pub(crate) fn new(
        topic: &TopicRoute,
        partition: u32,
        limits: BatchLimits,
        identity: Option<Identity>,
    ) -> Self {
        let route = topic.partition(partition).unwrap_or(PartitionRoute::UNKNOWN);
        Self {
            topic_id: topic.topic_id.clone(),
            partition,
            route,
            limits,
            batcher: Batcher::new(Arc::clone(&topic.name), partition),
            window: Window::new(IN_FLIGHT_BATCHES_MAX, identity),
            last_opened_at: None,
            session: 0,
            sent_to: PartitionRoute::UNKNOWN,
            queued: false,
            backing_off: false,
            backoff: RETRY_BACKOFF,
            last_error: String::new(),
        }
    }

    /// Whether the partition has a batch to encode or send.
    pub(crate) fn is_ready(&mut self) -> bool {
        !self.backing_off
            && ((self.window.has_room() && self.batcher.is_due()) || self.window.next_to_send().is_some())
    }

    /// Returns the next action for this connection. After `Send`, the caller must call [`sent`](Self::sent).
    pub(crate) fn step(&mut self, session: u64) -> Step {
        // Batches in flight on another connection must complete first, because two connections have no common order.
        if self.backing_off || (self.session != session && self.window.is_sending()) {
            return Step::Idle;
        }
        if self.window.has_room()
            && let Some(batch) = self.batcher.take()
        {
            let records = batch.builder.record_count();
            let idle =
                self.last_opened_at.replace(batch.opened_at).map(|last| batch.opened_at.duration_since(last));
            self.window.admit(InFlight::new(batch), records);
            if idle.is_some_and(|idle| idle >= PRODUCER_EXPIRY_IDLE) {
                self.window.assume_expired();
            }
        }
        let identity = self.window.identity();
        let Some(entry) = self.window.next_to_send() else { return Step::Idle };
        let stamp = Stamp { identity, sequence: entry.sequence };
        match entry.batch.prepare(stamp) {
            Prepared::Bytes(bytes) => Step::Send(bytes),
            Prepared::Work(work) => Step::Work(entry.batch.number, work),
            Prepared::Busy => Step::Idle,
        }
    }

    /// Records that the batch from the last step was sent as `request`. Returns the retry if it was sent before.
    pub(crate) fn sent(&mut self, session: u64, request: u64) -> Option<Retry> {
        let batch = &mut self.window.next_to_send()?.batch;
        batch.attempts = batch.attempts.saturating_add(1);
        let retry = (batch.attempts > 1).then(|| Retry {
            topic: Arc::clone(&batch.outcome.topic),
            partition: self.partition,
            attempt: batch.attempts,
            last_error: self.last_error.clone(),
        });
        self.window.sent(request);
        self.session = session;
        self.sent_to = self.route;
        retry
    }

    /// Completes a batch as soon as it is sent, for producers without acknowledgements.
    pub(crate) fn assume_appended(&mut self, request: u64) -> Option<Finished> {
        let entry = self.window.acknowledged(request)?;
        Some(finished(entry, Ok(Appended { base_offset: -1, append_time_ms: None })))
    }

    /// Stores the encoding result of batch `number`. Returns the batch if it failed.
    pub(crate) fn on_encoded(
        &mut self,
        number: u64,
        result: Result<(Bytes, Stamp), cairn_proto::record::BatchError>,
    ) -> Option<Finished> {
        let encoded = result.map_err(|error| ProduceError::InvalidRecord { reason: error.to_string() });
        // Check the size here: a broker closes the connection on an oversized request, which would affect other
        // batches.
        let checked =
            encoded.and_then(|(bytes, stamp)| self.limits.check(bytes.len()).map(|()| (bytes, stamp)));
        match checked {
            Ok((bytes, stamp)) => {
                if let Some(batch) = self.window.find(|batch| batch.number == number) {
                    batch.set_encoded(bytes, stamp);
                }
                None
            }
            Err(error) => {
                let mut failed = self.window.abandon(|entry| entry.batch.number == number);
                let entry = failed.pop()?;
                let error = error_or_unknown(&entry, error);
                Some(finished(entry, Err(error)))
            }
        }
    }

    /// Handles a response. Returns the batch that it completed, if any, and whether the leader may have changed.
    pub(crate) fn on_response(&mut self, response: ProduceResponse) -> (Option<Finished>, bool) {
        let code = code_of(response.error);
        let request = response.request_id;
        let outcome = produce_outcome(code);
        let last_error = || format!("{code}: {}", response.message);
        if !matches!(outcome, ProduceOutcome::Appended | ProduceOutcome::OutOfOrder) {
            self.last_error = last_error();
        }
        match outcome {
            ProduceOutcome::Appended => {
                let entry = self.window.appended(request);
                if entry.is_some() {
                    self.backoff.reset();
                    self.last_error.clear();
                }
                let append_time_ms = (response.append_time_ms >= 0).then_some(response.append_time_ms);
                let appended = Appended { base_offset: response.base_offset, append_time_ms };
                (entry.map(|entry| finished(entry, Ok(appended))), false)
            }
            ProduceOutcome::Retryable { reroute } => {
                (None, self.window.mark_for_retry(request, false) && reroute)
            }
            ProduceOutcome::Unknown => {
                self.window.mark_for_retry(request, true);
                (None, false)
            }
            ProduceOutcome::OutOfOrder => {
                // The other cases are caused by an earlier batch, whose error is the one to report.
                if self.window.out_of_order(request) == OutOfOrder::UnknownProducer {
                    self.last_error = last_error();
                    tracing::debug!(partition = self.partition, "the broker has no state for this producer");
                }
                (None, false)
            }
            ProduceOutcome::Fenced => {
                self.window.fenced(request);
                (None, false)
            }
            ProduceOutcome::Rejected => {
                // The backoff was for this batch, which is now complete.
                self.backoff.reset();
                let entry = self.window.on_rejection(request);
                let finish = |entry: Entry<InFlight>| {
                    let error = if entry.ambiguous {
                        ProduceError::OutcomeUnknown { reason: self.last_error.clone() }
                    } else {
                        rejection(code, &response.message)
                    };
                    finished(entry, Err(error))
                };
                (entry.map(finish), false)
            }
        }
    }

    /// Handles a rejection of individual records: fails those records and resends the rest of the batch. Returns the
    /// wakers to wake, or `None` if the response is not a partial rejection.
    pub(crate) fn on_partial_rejection(
        &mut self,
        response: &ProduceResponse,
        failures: &Arc<Failures>,
    ) -> Option<Vec<Waker>> {
        let code = code_of(response.error);
        if produce_outcome(code) != ProduceOutcome::Rejected {
            return None;
        }
        let records = &response.refused_records;
        let batch = self.window.on_partial_rejection(response.request_id, records)?;
        self.backoff.reset();
        batch.omit_records(records.clone());
        let error = rejection(code, &response.message);
        let failure = failures.add(records.len() as u64, error.clone());
        let wakers = batch.outcome.reject(records.clone(), error, failure);
        self.last_error = format!("{code}: {}", response.message);
        Some(wakers)
    }

    /// Fails all batches, sent or not, that were opened at or before `limit`.
    pub(crate) fn expire(&mut self, limit: Instant, timeout: Duration) -> Vec<Finished> {
        let timed_out = ProduceError::TimedOut { timeout, reason: self.reason() };
        let sent = self.window.abandon(|entry| entry.batch.opened_at <= limit);
        let sent = sent.into_iter().map(|entry| {
            let error = error_or_unknown(&entry, timed_out.clone());
            finished(entry, Err(error))
        });
        let mut all: Vec<Finished> = sent.collect();
        let collected = self.batcher.take_expired(limit);
        all.extend(collected.into_iter().map(|batch| never_sent(batch, timed_out.clone())));
        all
    }

    /// Explains why the partition's batches have not succeeded.
    pub(crate) fn reason(&self) -> String {
        match (&self.last_error, self.route.leader) {
            (last_error, _) if !last_error.is_empty() => last_error.clone(),
            (_, None) => "the partition has no leader".to_owned(),
            _ => "the broker did not respond in time".to_owned(),
        }
    }

    /// Fails all batches. Those that were definitely not appended get `error`.
    pub(crate) fn abandon(&mut self, error: &ProduceError) -> Vec<Finished> {
        let sent = self.window.abandon(|_| true).into_iter().map(|entry| {
            let error = error_or_unknown(&entry, error.clone());
            finished(entry, Err(error))
        });
        let mut all: Vec<Finished> = sent.collect();
        all.extend(self.batcher.take_all().into_iter().map(|batch| never_sent(batch, error.clone())));
        all
    }

    /// Renumbers the remaining batches under a new identity, if needed. See [`Window::renew`].
    pub(crate) fn renew(&mut self, identity: Identity) -> Vec<Finished> {
        let ambiguous = self.window.renew(identity).unwrap_or_default();
        let reason = format!("an earlier batch failed ({})", self.reason());
        let finish = |entry| finished(entry, Err(ProduceError::OutcomeUnknown { reason: reason.clone() }));
        ambiguous.into_iter().map(finish).collect()
    }

    /// Starts sequences at 0 under the identity of a new transaction. Responses to earlier requests are then stale.
    pub(crate) fn restart_sequences(&mut self, identity: Identity) {
        assert!(self.window.is_empty(), "a transaction ended with batches pending");
        self.window = Window::new(IN_FLIGHT_BATCHES_MAX, Some(identity));
        self.backing_off = false;
        self.backoff.reset();
        self.last_error.clear();
    }

    /// Handles the loss of the connection.
    pub(crate) fn disconnected(&mut self, reason: &str) {
        self.window.disconnected();
        self.record_error(reason);
    }

    /// Records why the batches wait, for the error that they get if they time out.
    pub(crate) fn record_error(&mut self, reason: &str) {
        reason.clone_into(&mut self.last_error);
    }

    /// Whether the route changed since the last batch was sent. If so, a rejected batch is retried without backoff.
    pub(crate) fn is_rerouted(&self) -> bool {
        self.sent_to != self.route
    }

    /// Applies a route change and cancels any backoff. An idempotent producer immediately resends in-flight batches to
    /// the new leader, because the old one may never respond.
    pub(crate) fn update_route(&mut self, route: PartitionRoute) {
        if self.route == route {
            return;
        }
        if self.route.leader != route.leader {
            self.queued = false;
        }
        self.route = route;
        self.backing_off = false;
        self.backoff.reset();
        let has_new_leader = route.leader.is_some() && route.leader != self.sent_to.leader;
        if has_new_leader && self.window.is_sending() && self.window.identity().is_some() {
            self.disconnected("the partition's leader changed");
        }
    }

    /// Returns the outcomes of all pending batches.
    pub(crate) fn outcomes(&self) -> impl Iterator<Item = &Arc<BatchOutcome>> {
        self.window.entries().map(|entry| &entry.batch.outcome).chain(self.batcher.outcomes())
    }
}

fn finished(entry: Entry<InFlight>, result: Result<Appended, ProduceError>) -> Finished {
    let records = entry.records().unsigned_abs().into();
    let InFlight { outcome, reserved_bytes, .. } = entry.batch;
    Finished { outcome, records, reserved_bytes, result }
}

fn never_sent(batch: PendingBatch, error: ProduceError) -> Finished {
    let records = batch.builder.record_count().unsigned_abs().into();
    Finished { outcome: batch.outcome, records, reserved_bytes: batch.reserved_bytes, result: Err(error) }
}

/// Returns `error`, or `OutcomeUnknown` if the batch may have been appended.
fn error_or_unknown(entry: &Entry<InFlight>, error: ProduceError) -> ProduceError {
    if !entry.may_be_appended() {
        return error;
    }
    let reason = match error {
        ProduceError::Closed => "the producer was closed before the response arrived".to_owned(),
        ProduceError::TimedOut { timeout, reason } => format!("no response within {timeout:?} ({reason})"),
        error => error.to_string(),
    };
    ProduceError::OutcomeUnknown { reason }
}

fn rejection(code: ErrorCode, message: &str) -> ProduceError {
    match code {
        ErrorCode::InvalidRecord | ErrorCode::InvalidTimestamp => {
            ProduceError::InvalidRecord { reason: message.to_owned() }
        }
        code => ProduceError::Rejected { code, reason: message.to_owned(), retryable: false },
    }
}
