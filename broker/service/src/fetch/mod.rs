//! A consumer's fetch session: its subscriptions, credit and ready queue. The listener applies the client's requests to
//! it and sends what [`FetchSession::next`] returns.
//!
//! Invariants: a subscription is in exactly one of four states: waiting for its partition, in the ready queue, being
//! read from disk, or out of credit (it then stays in the queue). Its offset advances only past returned batches, so no
//! record is skipped or repeated. Credit counts batch bytes and is overdrawn by at most one batch.

pub(super) mod offsets;
pub(super) mod once;
pub(super) mod ready_queue;

use super::{AdmissionError, Broker, Context};
use crate::Access;
use cairn_base::ids::{Offset, TopicPartition};
use cairn_replication::{FetchError, FetchMeter, FetchWaker, Isolation, Read, ReadRequest, Residency};
use ready_queue::ReadyQueue;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::task::JoinSet;

/// How often a log that is blocked on disk I/O is polled.
pub(super) const BLOCKED_RETRY: Duration = Duration::from_millis(5);

/// A client's request to read one partition.
#[derive(Clone, Debug)]
pub struct Subscription {
    /// The id that the client chose for the subscription.
    pub id: u32,
    /// Maximum batch bytes per response; 0 selects the broker's default.
    pub bytes_requested: usize,
    /// The read position and epoch checks. The session advances `offset` and sets `bytes_max`.
    pub request: ReadRequest,
}

/// A response to send to the client.
#[derive(Debug)]
pub struct Push {
    /// The subscription's id.
    pub subscription: u32,
    /// The partition that was read.
    pub partition: TopicPartition,
    /// The result of the read. An error ends the subscription.
    pub outcome: Result<Read, FetchError>,
}

/// The state of one consumer's fetch stream.
pub struct FetchSession {
    broker: Broker,
    ready: Arc<ReadyQueue>,
    waker: Arc<dyn FetchWaker>,
    subscriptions: HashMap<u64, ActiveSubscription>,
    tokens: HashMap<u32, u64>,
    next_token: u64,
    credit_bytes: i64,
    cold: JoinSet<ColdRead>,
}

struct ActiveSubscription {
    subscription: Subscription,
    /// Whether a response was sent. The first is sent even if empty, because it reports the partition's offsets.
    has_responded: bool,
    meter: FetchMeter,
}

struct ColdRead {
    token: u64,
    reserved_bytes: i64,
    outcome: Result<Read, FetchError>,
}

impl FetchSession {
    pub(super) fn new(broker: Broker) -> Self {
        let ready = Arc::new(ReadyQueue::default());
        let waker: Arc<dyn FetchWaker> = ready.clone();
        Self {
            broker,
            ready,
            waker,
            subscriptions: HashMap::new(),
            tokens: HashMap::new(),
            next_token: 0,
            credit_bytes: 0,
            cold: JoinSet::new(),
        }
    }

    /// Adds a subscription, replacing any with the same id.
    ///
    /// # Errors
    /// The session has too many subscriptions.
    pub fn subscribe(&mut self, subscription: Subscription) -> Result<(), AdmissionError> {
        let max = self.broker.limits().subscriptions_per_stream_max;
        self.unsubscribe(subscription.id);
        if self.subscriptions.len() >= max {
            let (subject, limit) = ("subscriptions", "subscriptions-per-stream-max");
            return Err(AdmissionError::LimitExceeded {
                subject,
                actual: self.subscriptions.len() + 1,
                max,
                limit,
            });
        }
        let token = self.next_token;
        self.next_token += 1;
        self.tokens.insert(subscription.id, token);
        let meter = FetchMeter::default();
        self.subscriptions.insert(token, ActiveSubscription { subscription, has_responded: false, meter });
        self.ready.push(token);
        Ok(())
    }

    /// Ends a subscription. Ignores an unknown id.
    pub fn unsubscribe(&mut self, id: u32) {
        if let Some(token) = self.tokens.remove(&id) {
            self.remove(token);
        }
    }

    /// Allows the broker to push `bytes` more bytes of batches.
    pub fn add_credit(&mut self, bytes: u64) {
        self.credit_bytes = self.credit_bytes.saturating_add(i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    /// Whether credit remains or a disk read is in flight.
    pub fn has_credit(&self) -> bool {
        self.credit_bytes > 0 || !self.cold.is_empty()
    }

    /// Waits for the next response. Cancel-safe: a later call returns any read that was in flight.
    pub async fn next(&mut self) -> Push {
        loop {
            if let Some(push) = self.next_hot() {
                return push;
            }
            let push = tokio::select! {
                biased;
                Some(done) = self.cold.join_next(), if !self.cold.is_empty() => {
                    // A panic in a read aborts the process, and a read is cancelled only with its session.
                    done.ok().and_then(|cold| self.finish_cold(cold))
                }
                () = self.ready.pushed(), if self.credit_bytes > 0 => None,
                // With no credit and no read in flight, only `add_credit` can make progress. The caller drops this
                // future to call it.
                () = std::future::pending(), if self.cold.is_empty() && self.credit_bytes <= 0 => None,
            };
            if let Some(push) = push {
                return push;
            }
        }
    }

    /// Reads the next ready subscription whose data is in memory.
    fn next_hot(&mut self) -> Option<Push> {
        while self.credit_bytes > 0 {
            let token = self.ready.pop()?;
            if let Some(push) = self.read_hot(token) {
                return Some(push);
            }
        }
        None
    }

    fn read_hot(&mut self, token: u64) -> Option<Push> {
        let bytes_max = self.bytes_max(token)?;
        let active = self.subscriptions.get_mut(&token)?;
        active.subscription.request.bytes_max = bytes_max;
        match self.broker.replicas().read_metered(&active.subscription.request, &mut active.meter) {
            Err(error) if matches!(error, FetchError::WouldBlock) || moves_consumer_back(&error) => {
                let request = active.subscription.request;
                self.read_cold(token, request);
                None
            }
            outcome => self.complete_read(token, outcome),
        }
    }

    /// The size limit for one response: the client's limit, capped by the broker's limit and the remaining credit.
    fn bytes_max(&self, token: u64) -> Option<usize> {
        let limits = self.broker.limits();
        let requested = self.subscriptions.get(&token)?.subscription.bytes_requested;
        let requested = if requested == 0 { limits.fetch_response_bytes } else { requested };
        let credit = usize::try_from(self.credit_bytes).unwrap_or(0).max(1);
        Some(requested.min(limits.fetch_response_bytes_max).min(credit))
    }

    /// Starts a read that may wait for the disk or a proof.
    /// Reserves the credit that it may need, so that concurrent reads do not overdraw it.
    fn read_cold(&mut self, token: u64, request: ReadRequest) {
        let reserved_bytes = i64::try_from(request.bytes_max).unwrap_or(i64::MAX);
        self.credit_bytes = self.credit_bytes.saturating_sub(reserved_bytes);
        let broker = self.broker.clone();
        self.cold.spawn(async move {
            // Wait for a blocked log before taking a read permit, so that reads of other logs can proceed.
            while broker.replicas().is_blocked(request.partition) {
                tokio::time::sleep(BLOCKED_RETRY).await;
            }
            let outcome = broker.read_blocking(request).await;
            let outcome = broker.prove_read(&request, outcome).await;
            ColdRead { token, reserved_bytes, outcome }
        });
    }

    fn finish_cold(&mut self, cold: ColdRead) -> Option<Push> {
        self.credit_bytes = self.credit_bytes.saturating_add(cold.reserved_bytes);
        if !self.subscriptions.contains_key(&cold.token) {
            return None;
        }
        self.complete_read(cold.token, cold.outcome)
    }

    /// Advances the subscription past the batches read, then queues it or registers it as a waiter.
    fn complete_read(&mut self, token: u64, outcome: Result<Read, FetchError>) -> Option<Push> {
        let active = self.subscriptions.get_mut(&token)?;
        let (subscription, partition) = (active.subscription.id, active.subscription.request.partition);
        let read = match outcome {
            Ok(read) => read,
            Err(error) => {
                self.tokens.remove(&subscription);
                self.remove(token);
                return Some(Push { subscription, partition, outcome: Err(error) });
            }
        };
        let request = &mut active.subscription.request;
        active.meter.count(request.offset, &read);
        request.offset = read.next_offset;
        if !read.batches.is_empty() {
            // Later reads continue from this log's own data, so only the first needs the divergence check.
            request.last_epoch = None;
        }
        let position = (request.offset, request.isolation);
        let first = !std::mem::replace(&mut active.has_responded, true);
        self.credit_bytes =
            self.credit_bytes.saturating_sub(i64::try_from(read.batches.len()).unwrap_or(i64::MAX));
        self.wait_or_queue(partition, position, token);
        (first || !read.batches.is_empty()).then_some(Push { subscription, partition, outcome: Ok(read) })
    }

    fn wait_or_queue(&self, partition: TopicPartition, position: (Offset, Isolation), token: u64) {
        if !self.broker.replicas().wait_readable(partition, position, &self.waker, token) {
            self.ready.push(token);
        }
    }

    fn remove(&mut self, token: u64) {
        if let Some(active) = self.subscriptions.remove(&token) {
            self.broker.replicas().cancel_wait(active.subscription.request.partition, &self.waker, token);
        }
    }
}

/// Whether the error says that the records before the consumer's position do not exist.
fn moves_consumer_back(error: &FetchError) -> bool {
    match error {
        FetchError::OutOfRange { offset, start, .. } => offset >= start,
        FetchError::Truncated { .. } => true,
        _ => false,
    }
}

impl Drop for FetchSession {
    fn drop(&mut self) {
        let tokens: Vec<u64> = self.subscriptions.keys().copied().collect();
        tokens.into_iter().for_each(|token| self.remove(token));
    }
}

impl Broker {
    /// Opens a session without subscriptions and without credit.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub fn fetch(&self, context: &Context) -> Result<FetchSession, AdmissionError> {
        self.admission().admit(context, Access::Authenticated)?;
        Ok(FetchSession::new(self.clone()))
    }

    /// Returns the outcome of a read, after a leadership proof if it would move the consumer back. A follower or a deposed
    /// leader may merely lack the records that the consumer has read. The proof starts at once.
    fn prove_read(
        &self,
        request: &ReadRequest,
        outcome: Result<Read, FetchError>,
    ) -> impl Future<Output = Result<Read, FetchError>> + use<> {
        let needs_proof = outcome.as_ref().is_err_and(moves_consumer_back);
        let proof =
            needs_proof.then(|| self.replicas().prove_leadership(request.partition, request.leader_epoch));
        async move {
            if let Some(proof) = proof {
                proof.await?;
            }
            outcome
        }
    }

    /// Reads on a blocking thread. Read permits are scarce, so do not call this for a log that is blocked on disk I/O.
    pub(super) async fn read_blocking(&self, request: ReadRequest) -> Result<Read, FetchError> {
        let permit = self.admission().acquire_cold_read().await;
        self.metrics().cold_reads.inc();
        let replicas = self.replicas().clone();
        let read = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            replicas.read(&request, Residency::MayBlock)
        });
        read.await.unwrap_or_else(|_cancelled| Err(FetchError::Storage("the broker is shutting down".into())))
    }
}
