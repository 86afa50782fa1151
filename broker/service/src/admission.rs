//! Admission control. Every call passes through it first: it checks the caller's permission, enforces the configured limits
//! and rejects new calls at shutdown. An admitted request holds a memory permit, and the permits never add up to more than the limit (I43).
//! Large requests have a separate limit, so that large and small requests do not block each other. A part of the
//! batches' memory is reserved for requests that are small, so that they do not wait for the backlog of heavy producers.

use super::security::{Access, Context, Denial, Security};
use crate::response_memory::ResponseMemory;
use bytes::Bytes;
use cairn_access::Operation;
use cairn_base::{budget::Budgets, clock::SharedClock};
use std::{fmt, sync::Arc, time::Duration};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError, watch};
use tokio_util::sync::CancellationToken;

/// The range of a socket's share of kernel memory. The kernel sizes a socket's buffer itself until its share is below the upper end.
const SOCKET_BUFFER_BYTES: std::ops::RangeInclusive<u32> = 64 << 10..=4 << 20;

/// The reserve is the batches' memory divided by this number.
const RESERVE_DIVISOR: usize = 8;
/// A request up to this size may wait for the reserve.
const SMALL_REQUEST_BYTES_MAX: usize = 8 << 10;
/// A larger request uses the reserve only while this many of its size would fit. Heavy producers therefore leave room for
/// any requests that are smaller than theirs.
const RESERVE_HEADROOM: usize = 16;
/// The permits for short reads, in addition to `cold-reads-max`.
const SHORT_READS_MAX: usize = 2;

/// Limits of the service layer. Each has a configuration key of the same name, which defines its default and range.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each field is documented in the configuration key table")]
pub struct Limits {
    pub state_memory_bytes_max: usize,
    pub connection_memory_bytes_max: usize,
    pub request_memory_bytes_max: usize,
    pub kafka_request_bytes_max: usize,
    pub produce_stream_bytes_max: usize,
    pub produce_stream_requests_max: usize,
    pub subscriptions_per_stream_max: usize,
    pub fetch_response_bytes: usize,
    pub fetch_response_bytes_max: usize,
    pub offset_queries_max: usize,
    pub watch_topics_max: usize,
    pub cold_reads_max: usize,
    pub default_partitions: u32,
    pub default_replication_factor: u32,
    pub replication_factor_min: u32,
    pub offsets_topic_partitions: u32,
    pub partitions_per_topic_max: u32,
    pub partitions_max: u32,
    pub request_timeout: Duration,
    pub transaction_timeout_max: Duration,
}

/// Why admission control rejected a call. The call had no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdmissionError {
    /// The broker is shutting down.
    #[error("the broker is shutting down; nothing was done: reconnect and retry")]
    ShuttingDown,
    /// The request exceeds a per-request limit.
    #[error("{actual} {subject}, at most {max} are allowed ({limit})")]
    LimitExceeded {
        /// The quantity that exceeds the limit.
        subject: &'static str,
        /// The amount in the request.
        actual: usize,
        /// The maximum allowed.
        max: usize,
        /// The configuration key.
        limit: &'static str,
    },
    /// The caller lacks a permission.
    #[error(transparent)]
    Denied(#[from] Box<Denial>),
}

impl AdmissionError {
    /// Whether the same request may succeed later.
    pub fn retryable(&self) -> bool {
        matches!(self, Self::ShuttingDown)
    }
}

/// A reservation of request memory, released on drop.
#[derive(Debug)]
pub struct MemoryPermit {
    global: OwnedSemaphorePermit,
}

impl MemoryPermit {
    /// Attaches the permit to `bytes`, so that it is released when the last slice of them is dropped. A batch that is
    /// already in a log and only awaits acknowledgement therefore holds no request memory.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(PermitBytes { bytes, _permit: self })
    }
}

struct PermitBytes {
    bytes: Bytes,
    _permit: MemoryPermit,
}

impl AsRef<[u8]> for PermitBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The memory pool that a request draws from. Each pool has the full limit, so waiting calls cannot block batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryPool {
    /// Batches to append.
    Batches,
    /// All other requests.
    Calls,
}

/// Admission control and its limits. Cheap to clone.
#[derive(Clone)]
pub struct Admission {
    limits: Arc<Limits>,
    budgets: Budgets,
    clock: SharedClock,
    security: Security,
    request_memory: Arc<Semaphore>,
    /// For batches that find `request_memory` full.
    reserve: Arc<Semaphore>,
    large_request_memory: Arc<Semaphore>,
    call_memory: Arc<Semaphore>,
    response_memory: Arc<ResponseMemory>,
    /// Each caller that waits for memory holds a weak reference.
    memory_waiters: Arc<()>,
    cold_reads: Arc<Semaphore>,
    short_reads: Arc<Semaphore>,
    draining: CancellationToken,
    /// Has one receiver per connection of a Kafka consumer.
    consumers: watch::Sender<()>,
}

impl fmt::Debug for Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admission").field("limits", &self.limits).finish_non_exhaustive()
    }
}

impl Admission {
    /// Creates an instance that admits calls until it is closed.
    pub fn new(limits: Limits, clock: SharedClock, security: Security) -> Self {
        let reserve_bytes = limits.request_memory_bytes_max / RESERVE_DIVISOR;
        Self {
            request_memory: Arc::new(Semaphore::new(limits.request_memory_bytes_max - reserve_bytes)),
            reserve: Arc::new(Semaphore::new(reserve_bytes)),
            large_request_memory: Arc::new(Semaphore::new(large_request_memory_max(&limits))),
            call_memory: Arc::new(Semaphore::new(limits.request_memory_bytes_max)),
            response_memory: ResponseMemory::new(limits.connection_memory_bytes_max / 8),
            memory_waiters: Arc::new(()),
            cold_reads: Arc::new(Semaphore::new(limits.cold_reads_max)),
            short_reads: Arc::new(Semaphore::new(SHORT_READS_MAX)),
            budgets: Budgets::new(limits.state_memory_bytes_max),
            limits: Arc::new(limits),
            clock,
            security,
            draining: CancellationToken::new(),
            consumers: watch::Sender::new(()),
        }
    }

    /// The budgets for the state that clients create.
    pub fn budgets(&self) -> &Budgets {
        &self.budgets
    }

    /// The configured limits.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// The broker's authentication, authorization and quotas.
    pub fn security(&self) -> &Security {
        &self.security
    }

    /// Admits a call that needs `access`, and returns its timeout.
    ///
    /// # Errors
    /// The broker is shutting down, or the caller lacks the permission.
    pub fn admit(&self, context: &Context, access: Access<'_>) -> Result<Duration, AdmissionError> {
        if self.draining.is_cancelled() {
            return Err(AdmissionError::ShuttingDown);
        }
        if access != Access::Authenticated {
            self.security.permissions(&context.principal).check(access)?;
        }
        Ok(context.deadline.map_or(self.limits.request_timeout, |deadline| deadline.since(self.clock.now())))
    }

    /// Fails unless the caller may perform `operation` on all of these topics.
    pub fn admit_topics<'a>(
        &self,
        context: &Context,
        operation: Operation,
        mut topics: impl Iterator<Item = &'a String>,
    ) -> Result<(), AdmissionError> {
        let permissions = self.security.permissions(&context.principal);
        Ok(topics.try_for_each(|topic| permissions.check(Access::topic(operation, topic)))?)
    }

    /// Checks the number of topics or partitions in one request.
    ///
    /// # Errors
    /// `count` exceeds `offset-queries-max`.
    pub fn check_item_count(&self, count: usize) -> Result<(), AdmissionError> {
        let max = self.limits.offset_queries_max;
        if count > max {
            let subject = "topics or partitions in one request";
            let limit = "offset-queries-max";
            return Err(AdmissionError::LimitExceeded { subject, actual: count, max, limit });
        }
        Ok(())
    }

    /// Checks the number of partitions in one consumer's request.
    ///
    /// # Errors
    /// `count` exceeds `subscriptions-per-stream-max`.
    pub fn check_subscription_count(&self, count: usize) -> Result<(), AdmissionError> {
        let max = self.limits.subscriptions_per_stream_max;
        if count > max {
            return Err(AdmissionError::LimitExceeded {
                subject: "partitions",
                actual: count,
                max,
                limit: "subscriptions-per-stream-max",
            });
        }
        Ok(())
    }

    /// Waits until `bytes` of batch memory are available, and reserves them.
    ///
    /// # Errors
    /// `bytes` exceeds the limit, or the broker is shutting down.
    pub async fn request_memory(&self, bytes: usize) -> Result<MemoryPermit, AdmissionError> {
        self.reserve_memory(MemoryPool::Batches, bytes).await
    }

    /// Waits until `bytes` are available in the pool for `pool`, and reserves them.
    ///
    /// # Errors
    /// `bytes` exceeds the limit, or the broker is shutting down.
    pub async fn reserve_memory(
        &self,
        pool: MemoryPool,
        bytes: usize,
    ) -> Result<MemoryPermit, AdmissionError> {
        let max = self.limits.request_memory_bytes_max;
        let global = match pool {
            MemoryPool::Batches if bytes > max / 2 => {
                let max = large_request_bytes_max(&self.limits);
                // A request that is allowed but larger than the pool takes all of it.
                let bytes =
                    if bytes > max { bytes } else { bytes.min(large_request_memory_max(&self.limits)) };
                acquire_bytes(&self.large_request_memory, bytes, max)
            }
            MemoryPool::Batches => acquire_bytes(&self.request_memory, bytes, max),
            MemoryPool::Calls => acquire_bytes(&self.call_memory, bytes, max),
        };
        let from_reserve = async {
            let bytes_max = SMALL_REQUEST_BYTES_MAX.max(self.reserve.available_permits() / RESERVE_HEADROOM);
            if pool != MemoryPool::Batches || bytes > bytes_max {
                return std::future::pending().await;
            }
            // Boxed to keep every connection's future small.
            Box::pin(acquire_bytes(&self.reserve, bytes, max)).await
        };
        let waiting = async {
            let _waiter = Arc::downgrade(&self.memory_waiters);
            self.draining.cancelled().await;
        };
        // Poll the permit first: when memory is available, the call does not register as a waiter.
        tokio::select! {
            biased;
            permit = global => Ok(MemoryPermit { global: permit? }),
            permit = from_reserve => Ok(MemoryPermit { global: permit? }),
            () = waiting => Err(AdmissionError::ShuttingDown),
        }
    }

    /// Whether callers wait for the pool that `permit` is from. A pool's first waiter takes all of its free bytes.
    pub fn is_contended(&self, permit: &MemoryPermit) -> bool {
        Arc::weak_count(&self.memory_waiters) > 0 && permit.global.semaphore().available_permits() == 0
    }

    /// The memory budget of responses.
    pub fn response_memory(&self) -> &Arc<ResponseMemory> {
        &self.response_memory
    }

    /// Returns a new size for a socket's receive buffer, if it needs one. `current` is the previous result. The kernel fills the
    /// buffers of connections that wait for memory, and a container's limit counts them.
    pub fn resize_socket_buffer(&self, current: Option<u32>) -> Option<u32> {
        let (min, max) = SOCKET_BUFFER_BYTES.into_inner();
        let share =
            self.limits.connection_memory_bytes_max / 2 / Arc::weak_count(&self.memory_waiters).max(1);
        let bytes = 1 << u32::try_from(share).unwrap_or(max).clamp(min, max).ilog2();
        (bytes != current.unwrap_or(max)).then_some(bytes)
    }

    /// Waits for a permit for a read that may block on disk. Never returns `None` while the broker runs.
    pub async fn acquire_cold_read(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.cold_reads).acquire_owned().await.ok()
    }

    /// Like [`Self::acquire_cold_read`], for a read that does not yield to commits. It need not wait for those that do.
    pub(crate) async fn acquire_short_read(&self) -> Option<OwnedSemaphorePermit> {
        tokio::select! {
            biased;
            permit = self.acquire_cold_read() => permit,
            permit = Arc::clone(&self.short_reads).acquire_owned() => permit.ok(),
        }
    }

    /// Bytes of batch memory currently reserved.
    pub fn request_memory_used(&self) -> usize {
        let max = self.limits.request_memory_bytes_max + large_request_memory_max(&self.limits);
        let pools = [&self.request_memory, &self.reserve, &self.large_request_memory];
        max.saturating_sub(pools.iter().map(|pool| pool.available_permits()).sum())
    }

    /// Starts draining: new calls are rejected, and streams end once their responses are sent.
    pub fn close(&self) {
        self.draining.cancel();
    }

    /// Counts a connection as a Kafka consumer's until the result is dropped.
    pub fn track_consumer(&self) -> watch::Receiver<()> {
        self.consumers.subscribe()
    }

    /// Returns when no tracked consumer connection is open.
    pub async fn consumers_disconnected(&self) {
        self.consumers.closed().await;
    }

    /// A token that is cancelled when draining starts.
    pub fn draining(&self) -> &CancellationToken {
        &self.draining
    }
}

/// The size of the pool for large requests.
fn large_request_memory_max(limits: &Limits) -> usize {
    large_request_bytes_max(limits).min(limits.connection_memory_bytes_max / 4)
}

/// The largest request that is admitted. By default it fits the largest request of either protocol.
fn large_request_bytes_max(limits: &Limits) -> usize {
    limits.kafka_request_bytes_max.max(limits.request_memory_bytes_max)
}

/// Acquires `bytes` permits from a semaphore with `max` permits in total. The fast path does not queue.
pub(super) async fn acquire_bytes(
    semaphore: &Arc<Semaphore>,
    bytes: usize,
    max: usize,
) -> Result<OwnedSemaphorePermit, AdmissionError> {
    let rejection = AdmissionError::LimitExceeded {
        subject: "batch bytes",
        actual: bytes,
        max,
        limit: "request-memory-bytes-max",
    };
    let permits = u32::try_from(bytes).ok().filter(|_| bytes <= max).ok_or(rejection)?;
    match Arc::clone(semaphore).try_acquire_many_owned(permits) {
        Ok(permit) => Ok(permit),
        Err(TryAcquireError::Closed) => Err(AdmissionError::ShuttingDown),
        Err(TryAcquireError::NoPermits) => match Arc::clone(semaphore).acquire_many_owned(permits).await {
            Ok(permit) => Ok(permit),
            Err(_closed) => Err(AdmissionError::ShuttingDown),
        },
    }
}
