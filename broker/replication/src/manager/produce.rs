//! Processes requests on an append worker. A batch is validated before the partition's lock is taken and before
//! anything is appended.

use super::{
    schema_cache::{QueueKey, SchemaCache, Waiting},
    table::ReplicaTable,
    transactions::TransactionJob,
};
use crate::{
    Acks, DeleteRecordsError, ImportRequest, OnDeleted, OnImported, OnProduced, ProduceError,
    ProduceObserver, ProduceRequest, TransactionRejection, TransactionalWriter,
    partition::{Accepted, Partition, Settings, link::import::Import},
    protocol::{append_queue::Room, fair_queue::Scheduled, schema_check::SchemaCheck},
};
use bytes::Bytes;
use cairn_base::{
    clock::SharedClock,
    ids::{Offset, ProducerId, TopicPartition},
};
use cairn_record::{
    Batch, BatchError, BatchHeader, Compression, DecompressLimit, NO_PRODUCER_ID, NO_TIMESTAMP_MS,
    ProducedProblem, RawRecordVisitor,
};
use cairn_storage::Log;
use std::sync::{Arc, atomic::Ordering};

/// Maximum number of records listed in a rejection.
const RECORDS_LISTED_MAX: usize = 1000;

/// Work for an append worker. A job sends its own response.
pub(crate) enum Job {
    Produce(ProduceJob),
    Import(ImportJob),
    /// A lookup of schema ids has ended.
    RecheckSchemas {
        partition: Arc<Partition>,
        key: QueueKey,
    },
    Transaction {
        partition: Arc<Partition>,
        job: TransactionJob,
    },
    DeleteRecords {
        partition: Arc<Partition>,
        before: Option<Offset>,
        /// The link whose source has deleted the records.
        link: Option<String>,
        done: OnDeleted,
    },
}

/// An import that is not verified yet.
pub(crate) struct ImportJob {
    pub(crate) partition: Arc<Partition>,
    pub(crate) request: ImportRequest,
    pub(crate) done: OnImported,
}

/// A batch that is not validated yet.
pub(crate) struct ProduceJob {
    pub(crate) partition: Arc<Partition>,
    pub(crate) request: ProduceRequest,
    /// The offset that the first record must get.
    pub(crate) expected: Option<Offset>,
    pub(crate) writer: Option<TransactionalWriter>,
    pub(crate) observer: Option<Arc<dyn ProduceObserver>>,
    pub(crate) done: OnProduced,
}

impl ProduceJob {
    pub(crate) fn reject(self, error: ProduceError) {
        if let Ok(header) = BatchHeader::parse(&self.request.batch) {
            self.partition.record_rejection(&header, &error);
        }
        (self.done)(Err(error));
    }

    /// Rejects a batch that has not passed its validation. A conditional one may get a conflict instead.
    fn reject_unvalidated(self, error: ProduceError) {
        match self.expected {
            Some(expected) => self.partition.reject_at(self.request.leader_epoch, expected, error, self.done),
            None => self.reject(error),
        }
    }

    fn queue_key(&self) -> QueueKey {
        let header = BatchHeader::parse(&self.request.batch);
        (self.partition.log_id, header.map_or(NO_PRODUCER_ID, |header| header.producer_id))
    }
}

impl Scheduled for Job {
    fn partition(&self) -> TopicPartition {
        self.replica().id
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Produce(job) => job.request.batch.len(),
            Self::Import(job) => job.request.source.batches.len(),
            _ => 0,
        }
    }
}

impl Job {
    pub(super) fn replica(&self) -> &Arc<Partition> {
        match self {
            Self::Produce(ProduceJob { partition, .. })
            | Self::Import(ImportJob { partition, .. })
            | Self::RecheckSchemas { partition, .. }
            | Self::Transaction { partition, .. }
            | Self::DeleteRecords { partition, .. } => partition,
        }
    }

    /// Runs or rejects a job that was submitted to a worker. Until then, it keeps its partition's batches in the queue.
    pub(super) fn dequeue(self, finish: impl FnOnce(Self)) {
        let partition = Arc::clone(self.replica());
        finish(self);
        partition.queued_jobs.fetch_sub(1, Ordering::Release);
    }

    /// Returns whether the job can run now. Only producers' batches and imports wait for a follower.
    pub(crate) fn room(&self) -> Room {
        match self {
            Self::Produce(_) | Self::Import(_) if self.replica().is_follower_behind() => Room::FollowerBehind,
            _ => self.replica().journal_room(),
        }
    }

    /// Rejects the job without running it. `full` is the queue length if the queue is full, and `None` if it is closed.
    pub(crate) fn reject(self, full: Option<usize>) {
        match (self, full) {
            (Self::Produce(job), Some(waiting)) => job.reject(ProduceError::Overloaded { waiting }),
            (Self::Produce(job), None) => job.reject(ProduceError::ShuttingDown),
            (Self::Import(job), Some(waiting)) => (job.done)(Err(ProduceError::Overloaded { waiting })),
            (Self::Import(job), None) => (job.done)(Err(ProduceError::ShuttingDown)),
            // The shutdown rejects the waiting batches.
            (Self::RecheckSchemas { .. }, _) => {}
            (Self::DeleteRecords { done, .. }, Some(waiting)) => {
                done(Err(DeleteRecordsError::Overloaded { waiting }))
            }
            (Self::DeleteRecords { done, .. }, None) => done(Err(DeleteRecordsError::ShuttingDown)),
            (Self::Transaction { partition, job }, _) => job.reject(&partition),
        }
    }
}

/// The state that append workers share.
pub(crate) struct JobRunner {
    pub(crate) table: Arc<ReplicaTable>,
    pub(crate) clock: SharedClock,
    pub(crate) limit: DecompressLimit,
    pub(super) schemas: SchemaCache<ProduceJob>,
}

impl JobRunner {
    pub(crate) fn run(&self, job: Job) {
        match job {
            Job::Produce(job) => self.produce(job),
            Job::Import(ImportJob { partition, request, done }) => {
                match Import::prepare(&partition, &request, self.limit) {
                    Ok(import) => import.append(done),
                    Err(error) => done(Err(error)),
                }
                self.table.track_retention(&partition);
            }
            Job::RecheckSchemas { key, .. } => self.recheck_schemas(key),
            Job::Transaction { partition, job } => {
                job.run(&partition);
                self.table.track_retention(&partition);
            }
            Job::DeleteRecords { partition, before, link, done } => {
                match self.delete_records(&partition, before, link.as_deref()) {
                    Ok(start) => partition.await_deletion(start, done),
                    Err(error) => done(Err(error)),
                }
            }
        }
    }

    fn produce(&self, job: ProduceJob) {
        if let Some(observer) = &job.observer {
            observer.dequeued();
        }
        job.partition.foreign_transactions.retry_abort(&job.partition);
        if job.expected.is_some_and(|expected| job.partition.is_offset_taken(expected)) {
            // The writer gets this error only if a change of leader has truncated the log meanwhile.
            return job.reject_unvalidated(ProduceError::NotLeader);
        }
        let is_blocked = self.schemas.has_waiting() && self.schemas.has_queue(job.queue_key());
        let waiting = if is_blocked { Some(job) } else { self.try_produce(job, None) };
        if let Some(job) = waiting {
            self.schemas.push(job.queue_key(), job);
        }
    }

    /// Returns the batch if it is valid, and needs neither a codec, nor the schema registry, nor a transaction's state.
    pub(super) fn validate_plain(&self, partition: &Partition, request: &ProduceRequest) -> Option<Batch> {
        let header = BatchHeader::parse(&request.batch).ok()?;
        let settings = partition.settings();
        let is_plain = header.compression().ok()? == Compression::None
            && settings.compression.is_none_or(|codec| codec == Compression::None)
            && settings.schemas.is_none()
            && !self.schemas.has_waiting()
            && !ProducerId(header.producer_id).is_transactional();
        is_plain.then(|| self.validate(&settings, request.batch.clone(), None, None).ok())?
    }

    fn recheck_schemas(&self, key: QueueKey) {
        let mut queue = self.schemas.take_queue(key);
        while let Some(Waiting { job, lookup }) = queue.pop_front() {
            if let Some(job) = self.try_produce(job, Some(lookup)) {
                queue.push_front(Waiting { job, lookup });
                return self.schemas.restore_queue(key, queue);
            }
        }
    }

    /// Appends or rejects a batch, or returns it if it must wait for a lookup of schema ids. `awaited` is the lookup that
    /// it has waited for.
    fn try_produce(&self, job: ProduceJob, awaited: Option<u64>) -> Option<ProduceJob> {
        let settings = job.partition.settings();
        let Some(batch) = self.validate_with_schemas(&settings, &job, awaited).transpose() else {
            return Some(job);
        };
        match batch.and_then(|batch| self.recompress(&settings, batch)) {
            Ok(batch) => self.append(job, batch),
            Err(error) => job.reject_unvalidated(error),
        }
        None
    }

    fn append(&self, job: ProduceJob, batch: Batch) {
        let ProduceJob { partition, request, expected, writer, observer, done } = job;
        drop(request.batch);
        if let Some(observer) = &observer {
            observer.validated(&batch, self.limit);
        }
        let writer = writer.filter(|_| batch.header().is_transactional());
        let acks = if writer.is_some() { Acks::All } else { request.acks };
        let accepted =
            Accepted { batch, sent: request.leader_epoch, acks, is_decision: false, observer, done };
        match (writer, expected) {
            (Some(writer), _) => partition.lock_appends().append(&partition, accepted, writer),
            (None, Some(expected)) => partition.append_at(accepted, expected),
            (None, None) => partition.append(accepted),
        }
        self.table.track_retention(&partition);
    }

    /// Returns `None` if the batch has a schema id that may have been registered since the last lookup.
    fn validate_with_schemas(
        &self,
        settings: &Settings,
        job: &ProduceJob,
        awaited: Option<u64>,
    ) -> Result<Option<Batch>, ProduceError> {
        let bytes = job.request.batch.clone();
        let writer = job.writer.as_ref();
        let Some(rules) = &settings.schemas else {
            return self.validate(settings, bytes, writer, None).map(Some);
        };
        let ids = self.schemas.ids(job.partition.id.topic);
        let mut check = SchemaCheck::new(rules, &ids);
        let visit: &mut RawRecordVisitor<'_> = &mut |index, record| check.record(index, record);
        let batch = self.validate(settings, bytes, writer, Some(visit))?;
        let Some(violation) = check.violation else { return Ok(Some(batch)) };
        // A broker that cannot append, such as a former leader, reports that without waiting for the registry.
        job.partition.admit(job.request.leader_epoch, job.request.acks)?;
        if !check.has_unknown_id || awaited.is_some_and(|lookup| ids.lookup >= lookup) {
            return Err(ProduceError::Schema(Box::new(violation)));
        }
        if self.schemas.has_failed() { Err(ProduceError::SchemasUnavailable) } else { Ok(None) }
    }

    fn validate(
        &self,
        settings: &Settings,
        bytes: Bytes,
        writer: Option<&TransactionalWriter>,
        visit: Option<&mut RawRecordVisitor<'_>>,
    ) -> Result<Batch, ProduceError> {
        let bytes_max = settings.log.batch_bytes_max;
        if bytes.len() > bytes_max {
            return Err(ProduceError::TooLarge { bytes: bytes.len(), bytes_max });
        }
        let batch = Batch::parse(bytes).map_err(ProduceError::Corrupt)?;
        let producer_id = batch.header().producer_id;
        if ProducerId(producer_id).is_foreign() {
            batch.check_crc().map_err(ProduceError::Corrupt)?;
            return Err(ProduceError::Invalid(ProducedProblem::ForeignProducer { producer_id }.into()));
        }
        if batch.header().is_transactional() {
            match writer.filter(|_| ProducerId(producer_id).is_transactional()) {
                Some(writer) if writer.is_internal => return Ok(batch),
                Some(_) => {}
                None => {
                    batch.check_crc().map_err(ProduceError::Corrupt)?;
                    return Err(TransactionRejection::NoTransactionalId.into());
                }
            }
        }
        // Check this before decompressing anything.
        self.check_not_ahead(settings, &batch)?;
        // The wall time errs late while clocks disagree, and must not reject a producer that agrees with this machine.
        let now_ms =
            settings.timestamp_before_max_ms.map(|_| self.clock.wall_ms().min(self.clock.machine_ms()));
        let result = match visit {
            Some(visit) => batch.validate_produced_with_headers(self.limit, settings.rules(now_ms), visit),
            None => batch.validate_produced_under(self.limit, settings.rules(now_ms)),
        };
        match result {
            Ok(()) => Ok(batch),
            // Clients round timestamps: rskafka's header is sometimes a millisecond ahead. This is the last check of a
            // batch, so it is otherwise valid. Apache Kafka also corrects the header.
            Err(BatchError::Produced(ProducedProblem::MaxTimestamp { actual_ms, .. })) => {
                let batch = batch.with_max_timestamp(actual_ms);
                self.check_not_ahead(settings, &batch)?;
                Ok(batch)
            }
            Err(BatchError::Produced(problem @ ProducedProblem::TooOld { timestamp_min_ms, .. })) => {
                let is_allowed = |time_ms: i64| time_ms >= timestamp_min_ms || time_ms == NO_TIMESTAMP_MS;
                Err(ProduceError::TimestampTooOld(
                    problem.into(),
                    self.invalid_timestamps(&batch, is_allowed),
                ))
            }
            Err(error) => Err(ProduceError::of_batch(error)),
        }
    }

    /// Returns the indexes of the records whose timestamps are rejected, so that the producer can resend the others.
    fn invalid_timestamps(&self, batch: &Batch, is_allowed: impl Fn(i64) -> bool) -> Vec<i32> {
        let records = batch.records(self.limit).into_iter().flatten().map_while(Result::ok);
        let invalid = (0..).zip(records).filter(|(_, record)| !is_allowed(record.timestamp_ms));
        invalid.map(|(index, _)| index).take(RECORDS_LISTED_MAX).collect()
    }

    /// Recompresses the batch if the topic specifies a codec.
    fn recompress(&self, settings: &Settings, batch: Batch) -> Result<Batch, ProduceError> {
        let Some(compression) = settings.compression else { return Ok(batch) };
        let batch = batch.with_compression(compression, self.limit).map_err(ProduceError::of_batch)?;
        let bytes = batch.total_bytes();
        let bytes_max = settings.log.batch_bytes_max;
        if bytes > bytes_max { Err(ProduceError::TooLarge { bytes, bytes_max }) } else { Ok(batch) }
    }

    /// Rejects a batch whose header has a maximum timestamp too far in the future.
    fn check_not_ahead(&self, settings: &Settings, batch: &Batch) -> Result<(), ProduceError> {
        let Some(ahead_max_ms) = settings.timestamp_after_max_ms else { return Ok(()) };
        let timestamp_ms = batch.header().max_timestamp_ms;
        // After all machines were suspended, their clocks are right before the brokers have compared them again.
        let now_ms = self.clock.wall_ms().max(self.clock.machine_ms());
        let latest_ms = now_ms.saturating_add(ahead_max_ms);
        if timestamp_ms <= latest_ms {
            return Ok(());
        }
        // A corrupt header must not be reported as a wrong clock.
        batch.check_crc().map_err(ProduceError::Corrupt)?;
        let records = self.invalid_timestamps(batch, |time_ms| time_ms <= latest_ms);
        Err(ProduceError::InvalidTimestamp { timestamp_ms, now_ms, ahead_max_ms, records })
    }

    /// Blocks until the new log start is durable, so the worker's other partitions wait for one sync.
    fn delete_records(
        &self,
        partition: &Arc<Partition>,
        before: Option<Offset>,
        link: Option<&str>,
    ) -> Result<Offset, DeleteRecordsError> {
        let start = {
            let _appends = partition.lock_appends();
            partition.delete_before(before, link)?
        };
        let synced = partition.log.as_ref().map_or(Ok(()), Log::sync);
        synced.map_err(|failure| DeleteRecordsError::StorageFailed(failure.to_string()))?;
        Ok(start)
    }
}
