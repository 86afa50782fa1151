//! Produce streams. A batch is admitted only once it fits the memory limits of both its stream and the broker. Stream
//! memory is released when the response is ready, and broker memory when the batch is in its log. A partition that
//! cannot commit therefore blocks only the streams that write to it.
//!
//! Invariants: every batch passed to a partition completes exactly once, even if its stream has closed. A client that
//! does not read its responses blocks only itself.

mod conditional;
pub(crate) mod once;
pub(super) mod producer_budget;
pub(crate) mod producer_ids;

use crate::{
    Access, AdmissionError, AppliedImages, Context, Maintenance, MemoryPermit, Partitions,
    admission::acquire_bytes, audit::WriteAudit, security::ClientProblem,
};
use bytes::Bytes;
use cairn_access::Operation;
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::{Offset, TopicId, TopicPartition},
};
use cairn_replication::{OnProduced, ProduceError, ProduceRequest, Produced, TransactionalWriter};
use cairn_telemetry::metrics::Metrics;
use parking_lot::Mutex;
use producer_budget::{PRODUCER_BYTES, ProducerCharges};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A slot for one in-flight request of a stream, held until the response is written.
#[derive(Debug)]
pub struct ReplySlot {
    _permit: OwnedSemaphorePermit,
}

/// One batch's share of the memory limits of its stream and of the broker.
#[derive(Debug)]
pub struct BatchPermits {
    stream_permit: OwnedSemaphorePermit,
    memory: MemoryPermit,
}

/// What a batch needs when it completes. The replicas hold each batch's callback, so that must not hold the replicas.
pub(super) struct Completions {
    pub(super) clock: SharedClock,
    pub(super) metrics: Metrics,
    pub(super) maintenance: Maintenance,
    pub(super) producers: Mutex<ProducerCharges>,
}

impl Completions {
    fn record(&self, admitted: Monotonic) {
        if let Some(histogram) = &self.metrics.produce_seconds {
            histogram.observe(self.clock.now().since(admitted).as_secs_f64());
        }
        self.maintenance.wake();
    }
}

/// One producer's stream.
#[derive(Debug)]
pub struct ProduceSession {
    partitions: Partitions,
    context: Context,
    bytes: Arc<Semaphore>,
    slots: Arc<Semaphore>,
    /// The stream's transactional id, if it has one.
    writer: Option<TransactionalWriter>,
}

impl Partitions {
    /// Opens a stream.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub fn produce(&self, context: &Context) -> Result<ProduceSession, AdmissionError> {
        self.base.admission.admit(context, Access::Authenticated)?;
        let limits = self.base.limits();
        Ok(ProduceSession {
            partitions: self.clone(),
            context: context.clone(),
            bytes: Arc::new(Semaphore::new(limits.produce_stream_bytes_max)),
            slots: Arc::new(Semaphore::new(limits.produce_stream_requests_max)),
            writer: None,
        })
    }

    /// Opens a stream that accepts the batches of this transactional id. See [`ProduceSession::authorize`].
    ///
    /// # Errors
    /// The broker is shutting down.
    pub fn produce_in_transactions(
        &self,
        context: &Context,
        id: &str,
    ) -> Result<ProduceSession, AdmissionError> {
        let writer = TransactionalWriter { transactional_id: id.into(), registers: true, is_internal: false };
        Ok(ProduceSession { writer: Some(writer), ..self.produce(context)? })
    }

    /// Records a failure for the doctor, if the batch itself is at fault. The listeners call this, so that a batch need not
    /// carry its caller through the append path.
    #[cold]
    pub fn record_invalid_batch(&self, context: &Context, topic: TopicId, error: &ProduceError) {
        let fault = match error {
            ProduceError::Corrupt(_) => "was corrupt",
            ProduceError::Invalid(_) => "had invalid records",
            ProduceError::Schema(_) => "failed schema validation",
            ProduceError::Link(_) => "was rejected, because the topic is linked",
            ProduceError::TooLarge { .. } => "exceeded max.message.bytes",
            ProduceError::InvalidTimestamp { .. } => "exceeded message.timestamp.after.max.ms",
            ProduceError::TimestampTooOld(..) => "exceeded message.timestamp.before.max.ms",
            _ => return,
        };
        if let Some(topic) = self.base.image().topic(topic) {
            let client = format!("{} with client id {:?}", context.principal.name(), context.client_id);
            let problem = ClientProblem::Rejected(format!("a batch for topic {} {fault}", topic.name));
            self.base.security().record_problem(&client, problem);
        }
    }

    /// Counts a batch that this broker forwards to its leader, which does not know the client, and begins to audit it.
    pub fn begin_forwarded(
        &self,
        context: &Context,
        partition: TopicPartition,
        batch: &Bytes,
    ) -> Option<Box<WriteAudit>> {
        context.tracker.count_produced(partition.topic, batch.len(), self.base.clock.now());
        WriteAudit::of_batch(&self.base, context, partition, batch)
    }

    /// Hands a client's batch to its partition, and records the produce metrics. `done` is called exactly once.
    fn append(
        &self,
        context: &Context,
        request: ProduceRequest,
        expected: Option<Offset>,
        writer: Option<TransactionalWriter>,
        admitted: Monotonic,
        done: impl FnOnce(Result<Produced, ProduceError>) + Send + 'static,
    ) {
        self.metrics.produce_requests.inc();
        self.metrics.produce_bytes.inc_by(u64::try_from(request.batch.len()).unwrap_or(u64::MAX));
        context.tracker.count_produced(request.partition.topic, request.batch.len(), admitted);
        let admit = || self.base.admission.budgets().producers.admit(&context.client(), PRODUCER_BYTES);
        let charge = match self.replicas.admit_producer(&request, admit) {
            Ok(charge) => charge,
            Err(error) => return done(Err(error)),
        };
        let audit = WriteAudit::of_batch(&self.base, context, request.partition, &request.batch);
        let completions = Arc::clone(&self.completions);
        let done = move |outcome: Result<Produced, ProduceError>| {
            if let Some(charge) = charge.filter(|_| outcome.is_ok()) {
                completions.producers.lock().keep(charge);
            }
            completions.record(admitted);
            WriteAudit::finish(audit, &outcome, ProduceError::nothing_appended);
            done(outcome);
        };
        let is_internal = |images: &AppliedImages| {
            images.borrow().topic(request.partition.topic).is_some_and(|topic| topic.internal)
        };
        if is_internal(&self.base.images) {
            return done(Err(ProduceError::InternalTopic));
        }
        let Some(tracer) = self.tracer.as_ref() else {
            let done: OnProduced = Box::new(done);
            let is_plain = expected.is_none() && writer.is_none();
            let tried = if is_plain { self.replicas.try_produce(&request, done) } else { Err(done) };
            if let Err(done) = tried {
                self.replicas.produce_at(request, expected, writer, None, done);
            }
            return;
        };
        let image = self.base.image();
        let trace =
            tracer.begin(image.topic(request.partition.topic).map_or("", |topic| &topic.name), &request);
        let observer = Arc::clone(&trace);
        let done = move |outcome| {
            trace.finish(&outcome);
            done(outcome);
        };
        self.replicas.produce_at(request, expected, writer, Some(observer), Box::new(done));
    }
}

impl ProduceSession {
    /// Waits for a slot for another request. Never returns `None` while the session exists.
    pub async fn reserve_slot(&self) -> Option<ReplySlot> {
        let permit = Arc::clone(&self.slots).acquire_owned().await.ok()?;
        Some(ReplySlot { _permit: permit })
    }

    /// Waits for memory, then passes the batch to its partition. `done` is called exactly once, possibly before this
    /// returns, on the thread that completes the batch. It must not block.
    ///
    /// # Errors
    /// Nothing was appended. `done` is returned without being called.
    pub async fn send<D>(&self, request: ProduceRequest, done: D) -> Result<(), (AdmissionError, D)>
    where
        D: FnOnce(Result<Produced, ProduceError>) + Send + 'static,
    {
        match self.permits(request.batch.len()).await {
            Ok(permits) => self.send_with(permits, request, done),
            Err(rejection) => return Err((rejection, done)),
        }
        Ok(())
    }

    /// Like [`Self::send`], for a caller that has already acquired the batch's [permits](Self::permits).
    pub fn send_with(
        &self,
        BatchPermits { stream_permit, memory }: BatchPermits,
        mut request: ProduceRequest,
        done: impl FnOnce(Result<Produced, ProduceError>) + Send + 'static,
    ) {
        request.batch = memory.attach(request.batch);
        let complete = move |outcome: Result<Produced, ProduceError>| {
            drop(stream_permit);
            done(outcome);
        };
        self.partitions.append(
            &self.context,
            request,
            None,
            self.writer.clone(),
            self.partitions.base.clock.now(),
            complete,
        );
    }

    /// Checks that the caller may use the stream's transactional id, if it has one. Call it for each batch.
    ///
    /// # Errors
    /// The caller may not write with this id, or the broker is shutting down.
    pub fn authorize(&self, context: &Context) -> Result<(), AdmissionError> {
        let Some(writer) = &self.writer else { return Ok(()) };
        let access = Access::transactional_id(Operation::Write, &writer.transactional_id);
        self.partitions.base.admission.admit(context, access).map(drop)
    }

    /// Waits until the stream's own limit admits a batch of `bytes`. The stream's only reader calls this before it receives the batch.
    pub async fn wait_for_room(&self, bytes: usize) {
        let max = self.partitions.base.limits().produce_stream_bytes_max;
        drop(acquire_bytes(&self.bytes, bytes.min(max), max).await);
    }

    /// Acquires stream memory before broker memory, so a stream at its own limit holds nothing that others need. A
    /// batch above the stream's limit takes all of the stream's memory, so it is in flight alone.
    pub async fn permits(&self, bytes: usize) -> Result<BatchPermits, AdmissionError> {
        let max = self.partitions.base.limits().produce_stream_bytes_max;
        let draining = self.partitions.base.admission.draining();
        let stream_permit = tokio::select! {
            biased;
            stream_permit = acquire_bytes(&self.bytes, bytes.min(max), max) => stream_permit?,
            () = draining.cancelled() => return Err(AdmissionError::ShuttingDown),
        };
        Ok(BatchPermits {
            stream_permit,
            memory: self.partitions.base.admission.request_memory(bytes).await?,
        })
    }
}
