//! The producer. It sends records in order, without duplicates and with bounded memory.
//!
//! ```text
//! send ─► buffer permit ─► batcher (open, closed) ─► window (sequence, ≤ 5 in flight) ─► queue of the leader
//!                          one per partition, under one lock                               │ taken by the transport
//! delivery ◄─ outcome of the batch ◄─ window ◄─ responses ◄─ one task per broker ◄─────────┘
//! ```
//!
//! Invariant: every batch resolves exactly once and then releases its buffer space. That happens at the latest one tick
//! after the delivery timeout, or when the producer is dropped or closed.

mod builder;
mod delivery;
mod driver;
mod encode;
mod failures;
mod flushing;
mod identity;
mod options;
mod session;
mod slot;
mod state;
mod statistics;
mod window;

pub use builder::ProducerBuilder;
pub(crate) use builder::start;
pub(crate) use delivery::{Appended, BatchOutcome};
pub use delivery::{Delivered, Delivery};
pub(crate) use options::{ProducerOptions, check};
pub use statistics::ProducerStatistics;
pub(crate) use window::Identity;

use crate::{
    Acks, ProduceError, Record,
    client_core::{Core, Handle},
    clock,
    config::RECORD_OVERHEAD_BYTES,
    routing::RouteError,
};
use failures::Failures;
use parking_lot::Mutex;
use slot::Retry;
use state::{Effects, State};
use std::{
    sync::{Arc, atomic::AtomicU64},
    task::Waker,
};
use tokio::sync::{Notify, Semaphore, SemaphorePermit, TryAcquireError};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Sends records to topics. Cloning is cheap; clones share one buffer and one send order.
///
/// Dropping the last clone never blocks. Pending records then fail with
/// [`OutcomeUnknown`](ProduceError::OutcomeUnknown) if they may have been sent, and with
/// [`Closed`](ProduceError::Closed) otherwise, and the producer logs a warning. Call [`close`](Self::close) to wait for
/// them instead.
#[derive(Debug)]
pub struct Producer {
    guard: Arc<Guard>,
    /// How far this handle has followed the reports of unseen failures.
    report_cursor: AtomicU64,
}

impl Clone for Producer {
    fn clone(&self) -> Self {
        Self { guard: Arc::clone(&self.guard), report_cursor: self.guard.shared.failures.cursor() }
    }
}

/// Stops the producer when its last handle is dropped. No task holds it.
#[derive(Debug)]
struct Guard {
    shared: Arc<Shared>,
    _client: Arc<Handle>,
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.shared.abort_with_warning();
    }
}

/// State shared by the producer's handles and tasks.
#[derive(Debug)]
pub(crate) struct Shared {
    core: Arc<Core>,
    options: ProducerOptions,
    /// One permit for each byte of the buffer.
    buffer: Semaphore,
    state: Mutex<State>,
    failures: Arc<Failures>,
    driver: Notify,
    /// The tasks that send batches to brokers.
    sessions: TaskTracker,
    stop: CancellationToken,
}

impl Shared {
    fn new(core: Arc<Core>, options: ProducerOptions, identity: Option<Identity>) -> Self {
        let state = State::new(options.clone(), identity);
        Self {
            buffer: Semaphore::new(options.buffer_bytes),
            failures: Arc::clone(&state.failures),
            state: Mutex::new(state),
            driver: Notify::new(),
            sessions: TaskTracker::new(),
            stop: core.stop.child_token(),
            core,
            options,
        }
    }

    /// Changes the state under its lock, then runs the resulting effects outside the lock.
    fn change<T>(&self, change: impl FnOnce(&mut State, &mut Effects) -> T) -> T {
        let mut effects = Effects::default();
        let result = change(&mut self.state.lock(), &mut effects);
        self.run(effects);
        result
    }

    fn run(&self, effects: Effects) {
        let freed: usize = effects.finished.iter().map(|finished| finished.reserved_bytes).sum();
        if freed > 0 {
            self.buffer.add_permits(freed);
        }
        for finished in effects.finished {
            finished.outcome.resolve(finished.result);
        }
        effects.wake.into_iter().for_each(Waker::wake);
        if effects.driver {
            self.driver.notify_one();
        }
        for (topic_id, partition, leader) in effects.leaders {
            self.core.routing.apply_leader_hint(&topic_id, partition, &leader);
        }
        if effects.reroute {
            self.core.routing.refresh(None);
        }
        if let Some(Retry { topic, partition, attempt, last_error }) = effects.retry {
            tracing::debug!(%topic, partition, attempt, last_error, "sending a batch again");
        }
    }

    /// Stops the producer immediately and fails all pending records. Returns their number.
    fn abort(&self) -> u64 {
        self.buffer.close();
        let pending = self.change(|state, effects| {
            let pending = state.statistics.buffered_records;
            state.abandon(effects);
            pending
        });
        self.stop.cancel();
        pending
    }

    /// Stops the producer where no caller receives an error.
    fn abort_with_warning(&self) {
        failures::warn_of_abandoned(self.abort());
    }
}

impl Producer {
    fn new(shared: Arc<Shared>, client: Arc<Handle>) -> Self {
        let report_cursor = shared.failures.cursor();
        Self { guard: Arc::new(Guard { shared, _client: client }), report_cursor }
    }

    /// Queues a record for sending.
    ///
    /// Waits only for buffer space and, on a topic's first record, for the topic's metadata. The returned [`Delivery`]
    /// resolves when the record is acknowledged. Dropping it does not cancel the send.
    ///
    /// # Errors
    /// Fails if the record cannot be queued; see [`ProduceError`]. The record was not appended.
    ///
    /// # Examples
    /// ```no_run
    /// use cairn_client::Record;
    ///
    /// # async fn example(producer: cairn_client::Producer) -> Result<(), cairn_client::Error> {
    /// // Queue all records before awaiting a delivery, so that they can share batches.
    /// let mut deliveries = Vec::new();
    /// for order in ["two boxes", "one crate"] {
    ///     deliveries.push(producer.send(Record::to("orders").value(order)).await?);
    /// }
    /// for delivery in deliveries {
    ///     println!("stored at offset {}", delivery.await?.offset);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn send(&self, record: Record) -> Result<Delivery, ProduceError> {
        #[cfg(feature = "opentelemetry")]
        let record = record.with_current_context();
        let shared = &*self.guard.shared;
        let bytes = shared.buffer_bytes(&record)?;
        let permit = match shared.buffer.try_acquire_many(bytes) {
            Ok(permit) => permit,
            Err(TryAcquireError::Closed) => return Err(ProduceError::Closed),
            Err(TryAcquireError::NoPermits) => {
                // Stop lingering: no more records can join a batch while the buffer is full.
                shared.change(State::end_linger);
                shared.buffer.acquire_many(bytes).await.or(Err(ProduceError::Closed))?
            }
        };
        let mut wanted = None;
        loop {
            match shared.append(&record, &permit) {
                Ok(Some(delivery)) => {
                    permit.forget();
                    return Ok(delivery);
                }
                Ok(None) => {}
                // The partition may have been added recently, so refresh the route once.
                Err(ProduceError::UnknownPartition { partition, .. }) if wanted.is_none() => {
                    wanted = Some(partition);
                }
                Err(error) => return Err(error),
            }
            shared.core.route_to(&record.topic, wanted).await.map_err(|error| match error {
                RouteError::Missing => ProduceError::UnknownTopic { topic: record.topic.to_string() },
                RouteError::Denied(reason) => denied(reason),
                RouteError::Unreachable(reason) => ProduceError::Unreachable(reason),
                RouteError::Closed => ProduceError::Closed,
            })?;
            shared.load_route(&record.topic);
        }
    }

    /// Sends a record and waits for its acknowledgement.
    ///
    /// Each call takes a round trip. For throughput, call [`send`](Self::send) for many records before awaiting their
    /// deliveries. Dropping the future does not withdraw a record that is already queued.
    ///
    /// # Errors
    /// See [`ProduceError`]. With [`Acks::None`] there is no acknowledgement, so the call fails with
    /// [`InvalidOptions`](ProduceError::InvalidOptions) and sends nothing.
    pub async fn send_and_wait(&self, record: Record) -> Result<Delivered, ProduceError> {
        if self.guard.shared.options.acks == Acks::None {
            let reason =
                "`send_and_wait` needs acknowledgements: use `Acks::All` or `Acks::Leader`, or call `send`";
            return Err(ProduceError::InvalidOptions(reason.into()));
        }
        self.send(record).await?.await
    }

    /// Like [`send`](Self::send), but fails instead of waiting.
    ///
    /// # Errors
    /// The same as for `send`, plus [`BufferFull`](ProduceError::BufferFull) and
    /// [`RoutingUnknown`](ProduceError::RoutingUnknown) where `send` would wait.
    pub fn try_send(&self, record: Record) -> Result<Delivery, ProduceError> {
        #[cfg(feature = "opentelemetry")]
        let record = record.with_current_context();
        let shared = &*self.guard.shared;
        let bytes = shared.buffer_bytes(&record)?;
        let permit = match shared.buffer.try_acquire_many(bytes) {
            Ok(permit) => permit,
            Err(TryAcquireError::Closed) => return Err(ProduceError::Closed),
            Err(TryAcquireError::NoPermits) => {
                shared.change(State::end_linger);
                return Err(ProduceError::BufferFull { buffer_bytes: shared.options.buffer_bytes });
            }
        };
        let mut delivery = shared.append(&record, &permit);
        if matches!(delivery, Ok(None) | Err(ProduceError::UnknownPartition { .. })) {
            if !shared.load_route(&record.topic) {
                let routing = &shared.core.routing;
                let topic = record.topic.to_string();
                let table = routing.table();
                // Refresh even if the topic is known to be missing, because it may have been created since.
                routing.refresh(Some(&topic));
                return Err(match table.denial(&topic) {
                    Some(reason) => denied(reason.to_owned()),
                    None if table.is_missing(&topic) => ProduceError::UnknownTopic { topic },
                    None => ProduceError::RoutingUnknown { topic },
                });
            }
            delivery = shared.append(&record, &permit);
        }
        let delivery = delivery?.ok_or(ProduceError::Closed)?;
        permit.forget();
        Ok(delivery)
    }

    /// Returns the use of the buffer, and the totals of records and retries.
    #[must_use]
    pub fn statistics(&self) -> ProducerStatistics {
        self.guard.shared.state.lock().statistics
    }
}

/// The operations that a transactional producer adds.
impl Producer {
    /// Returns the first error of a batch in the current transaction.
    pub(crate) fn transaction_failure(&self) -> Option<ProduceError> {
        self.guard.shared.state.lock().transaction_failure.clone()
    }

    /// Fails the pending records of a transaction that is being aborted.
    pub(crate) fn discard_transaction(&self) {
        self.guard.shared.change(State::discard_transaction);
    }

    /// Switches to the identity of the next transaction.
    pub(crate) fn restart_sequences(&self, identity: Identity) {
        self.guard.shared.change(|state, effects| state.restart_sequences(identity, effects));
    }
}

impl Shared {
    /// Applies a topic's current route without waiting for the driver. Returns false if there is no route.
    fn load_route(&self, topic: &str) -> bool {
        // Read the table under the lock, so that an older table is never applied after a newer one.
        self.change(|state, effects| state.load_route(topic, &self.core.routing.table(), effects))
    }

    /// Returns the buffer space that a record needs.
    fn buffer_bytes(&self, record: &Record) -> Result<u32, ProduceError> {
        let bytes = record.payload_bytes().saturating_add(RECORD_OVERHEAD_BYTES);
        match u32::try_from(bytes) {
            Ok(permits) if bytes <= self.options.buffer_bytes => Ok(permits),
            _ => Err(ProduceError::RecordTooLarge {
                batch_bytes: bytes,
                limit: "buffer_bytes",
                limit_bytes: self.options.buffer_bytes,
            }),
        }
    }

    fn append(
        &self,
        record: &Record,
        permit: &SemaphorePermit<'_>,
    ) -> Result<Option<Delivery>, ProduceError> {
        let timestamp_ms = record.timestamp_ms.unwrap_or_else(clock::wall_ms);
        let mut partition = record.partition;
        if partition.is_none() && self.options.partitioner.is_custom() {
            // The application's function runs without the lock, because it may block or use the producer.
            let Some(partitions) = self.state.lock().partition_count(&record.topic) else { return Ok(None) };
            partition = self.options.partitioner.call_custom(record, partitions)?;
        }
        self.change(|state, effects| {
            state.append(record, partition, timestamp_ms, permit.num_permits(), effects)
        })
    }
}

fn denied(reason: String) -> ProduceError {
    ProduceError::Rejected { code: cairn_proto::v1::ErrorCode::NotAuthorized, reason, retryable: false }
}
