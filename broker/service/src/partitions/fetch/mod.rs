//! A consumer's fetch session: its subscriptions, credit and ready queue. The listener applies the client's requests to
//! it and sends what [`FetchSession::next`] returns.
//!
//! Invariants: a subscription is in exactly one state: waiting for its partition, in the ready queue (also while out of
//! credit), being read from disk or downloaded, or waiting to start either. Its offset advances only past returned
//! records, so none is skipped or repeated. Credit counts batch bytes and is overdrawn by at most one batch.

mod cold;
pub(crate) mod idle;
pub(crate) mod offsets;
pub(crate) mod once;
pub(crate) mod ready_queue;
mod remote;

use crate::{
    Access, AdmissionError, Context, Partitions,
    security::clients::{ClientTracker, Reading},
};
use cairn_base::ids::{Offset, TopicPartition};
use cairn_replication::{FetchError, FetchMeter, FetchWaker, Isolation, Read, ReadRequest};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use ready_queue::ReadyQueue;
use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};
use tokio::sync::oneshot;

/// How often a log that is blocked on disk I/O is polled.
pub(crate) const BLOCKED_RETRY: Duration = Duration::from_millis(5);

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
    /// Whether the batches hold memory of the remote cache until they are sent.
    pub is_remote: bool,
}

/// The state of one consumer's fetch stream.
pub struct FetchSession {
    partitions: Partitions,
    client: ClientTracker,
    ready: Arc<ReadyQueue>,
    waker: Arc<dyn FetchWaker>,
    subscriptions: HashMap<u64, ActiveSubscription>,
    tokens: HashMap<u32, u64>,
    next_token: u64,
    credit_bytes: i64,
    /// Each is a task of its own, so that a client that stops reading keeps no read permit.
    cold: FuturesUnordered<oneshot::Receiver<ColdRead>>,
    /// The tokens that need a long read from disk, while the reads in flight have their share of the credit.
    queued_reads: VecDeque<u64>,
    /// The tokens that a download will put into the ready queue, including those of ended subscriptions.
    loading: BTreeSet<u64>,
    /// The tokens that need a download while the session has its share of them.
    deferred: VecDeque<u64>,
}

struct ActiveSubscription {
    subscription: Subscription,
    /// Whether a response was sent. The first is sent even if empty, because it reports the partition's offsets.
    has_responded: bool,
    meter: FetchMeter,
    _reading: Reading,
}

struct ColdRead {
    token: u64,
    reserved_bytes: i64,
    outcome: Result<Read, FetchError>,
}

impl FetchSession {
    pub(super) fn new(partitions: Partitions, context: &Context) -> Self {
        let ready = Arc::new(ReadyQueue::default());
        let waker: Arc<dyn FetchWaker> = ready.clone();
        Self {
            partitions,
            client: context.tracker.clone(),
            ready,
            waker,
            subscriptions: HashMap::new(),
            tokens: HashMap::new(),
            next_token: 0,
            credit_bytes: 0,
            cold: FuturesUnordered::new(),
            queued_reads: VecDeque::new(),
            loading: BTreeSet::new(),
            deferred: VecDeque::new(),
        }
    }

    /// Adds a subscription, replacing any with the same id.
    ///
    /// # Errors
    /// The session has too many subscriptions.
    pub fn subscribe(&mut self, subscription: Subscription) -> Result<(), AdmissionError> {
        let max = self.partitions.base.limits().subscriptions_per_stream_max;
        self.unsubscribe(subscription.id);
        if self.subscriptions.len() >= max {
            let subject = "subscriptions";
            let limit = "subscriptions-per-stream-max";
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
        let _reading = self.client.start_reading(subscription.request.partition.topic);
        self.subscriptions
            .insert(token, ActiveSubscription { subscription, has_responded: false, meter, _reading });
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
                Some(done) = self.cold.next(), if !self.cold.is_empty() => {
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
            if self.start_queued_read() {
                continue;
            }
            let is_due = !self.deferred.is_empty() && self.may_load();
            let token = if is_due { self.deferred.pop_front() } else { self.ready.pop() }?;
            self.loading.remove(&token);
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
        match self.partitions.replicas.read_metered(&active.subscription.request, &mut active.meter) {
            Err(error) if matches!(error, FetchError::WouldBlock) || moves_consumer_back(&error) => {
                let request = active.subscription.request;
                self.start_or_queue_read(token, request);
                None
            }
            Err(FetchError::Tiered) => self.read_remote(token),
            outcome => self.complete_read(token, outcome),
        }
    }

    fn may_load(&self) -> bool {
        self.loading.len() < self.partitions.remote_loads_max()
    }

    /// Reads from the remote cache. A miss reserves no credit, so a slow store does not delay the other subscriptions.
    fn read_remote(&mut self, token: u64) -> Option<Push> {
        let may_load = self.may_load();
        let request = &mut self.subscriptions.get_mut(&token)?.subscription.request;
        match self.partitions.read_remote(request, may_load.then_some((&self.waker, token))) {
            Err(FetchError::Tiered) if may_load => {
                self.loading.insert(token);
            }
            Err(FetchError::Tiered) => {
                if self.deferred.len() > 2 * self.subscriptions.len() {
                    self.deferred.retain(|token| self.subscriptions.contains_key(token));
                }
                self.deferred.push_back(token);
            }
            Ok(gap) if gap.batches.is_empty() => {
                request.offset = gap.next_offset;
                request.last_epoch = None;
                self.ready.push(token);
            }
            outcome => {
                return self.complete_read(token, outcome).map(|push| Push { is_remote: true, ..push });
            }
        }
        None
    }

    /// The size limit for one response: the client's limit, capped by the broker's limit and the remaining credit.
    fn bytes_max(&self, token: u64) -> Option<usize> {
        let limits = self.partitions.base.limits();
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
        let partitions = self.partitions.clone();
        let client = self.client.clone();
        self.cold.push(self.partitions.base.host.run_task(async move {
            // Wait for a blocked log before taking a read permit, so that reads of other logs can proceed.
            let outcome = loop {
                if !partitions.replicas.is_blocked(request.partition) {
                    break partitions.read_blocking_for(&client, request).await;
                }
                if let Err(error) = partitions.check_still_served(request) {
                    break Err(error);
                }
                partitions.base.sleep(BLOCKED_RETRY).await;
            };
            let outcome = partitions.prove_read(&request, outcome).await;
            ColdRead { token, reserved_bytes, outcome }
        }));
    }

    fn finish_cold(&mut self, cold: ColdRead) -> Option<Push> {
        self.credit_bytes = self.credit_bytes.saturating_add(cold.reserved_bytes);
        if !self.subscriptions.contains_key(&cold.token) {
            return None;
        }
        if matches!(cold.outcome, Err(FetchError::Tiered)) {
            self.ready.push(cold.token);
            return None;
        }
        self.complete_read(cold.token, cold.outcome)
    }

    /// Advances the subscription past the batches read, then queues it or registers it as a waiter.
    fn complete_read(&mut self, token: u64, outcome: Result<Read, FetchError>) -> Option<Push> {
        let active = self.subscriptions.get_mut(&token)?;
        let subscription = active.subscription.id;
        let partition = active.subscription.request.partition;
        let read = match outcome {
            Ok(read) => read,
            Err(error) => {
                self.tokens.remove(&subscription);
                self.remove(token);
                return Some(Push { subscription, partition, outcome: Err(error), is_remote: false });
            }
        };
        let request = &mut active.subscription.request;
        active.meter.count(request.offset, &read);
        self.client.count_consumed(partition.topic, read.batches.len());
        request.offset = read.next_offset;
        if !read.batches.is_empty() {
            // Later reads continue from this log's own data, so only the first needs the divergence check.
            request.last_epoch = None;
        }
        let offset = request.offset;
        let isolation = request.isolation;
        let first = !std::mem::replace(&mut active.has_responded, true);
        self.credit_bytes =
            self.credit_bytes.saturating_sub(i64::try_from(read.batches.len()).unwrap_or(i64::MAX));
        self.wait_or_queue(partition, offset, isolation, token);
        (first || !read.batches.is_empty()).then_some(Push {
            subscription,
            partition,
            outcome: Ok(read),
            is_remote: false,
        })
    }

    fn wait_or_queue(&self, partition: TopicPartition, offset: Offset, isolation: Isolation, token: u64) {
        if !self.partitions.replicas.wait_readable(partition, offset, isolation, &self.waker, token) {
            self.ready.push(token);
        }
    }

    fn remove(&mut self, token: u64) {
        if let Some(active) = self.subscriptions.remove(&token) {
            self.partitions.replicas.cancel_wait(active.subscription.request.partition, &self.waker, token);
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

impl Partitions {
    /// Opens a session without subscriptions and without credit.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub fn fetch(&self, context: &Context) -> Result<FetchSession, AdmissionError> {
        self.base.admission.admit(context, Access::Authenticated)?;
        Ok(FetchSession::new(self.clone(), context))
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
            needs_proof.then(|| self.replicas.prove_leadership(request.partition, request.leader_epoch));
        let partitions = self.clone();
        let ReadRequest { partition, last_epoch, .. } = *request;
        async move {
            if let Some(proof) = proof {
                proof.await?;
            }
            if let (&Err(FetchError::Truncated { epoch, end }), Some(last_epoch)) = (&outcome, last_epoch) {
                let (epoch, end) = partitions.remote_epoch_end(partition, last_epoch, (epoch, end)).await?;
                return Err(FetchError::Truncated { epoch, end });
            }
            outcome
        }
    }
}
