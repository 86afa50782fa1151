//! Processes requests on an append worker. A batch is validated before the partition's lock is taken and before
//! anything is appended.

use super::{table::ReplicaTable, transactions::TransactionJob};
use crate::{
    Acks, DeleteRecordsError, OnDeleted, OnProduced, ProduceError, ProduceObserver, ProduceRequest,
    TransactionRejection, TransactionalWriter,
    partition::{Accepted, Partition, Settings},
};
use bytes::Bytes;
use cairn_base::{
    clock::SharedClock,
    ids::{Offset, ProducerId},
};
use cairn_record::{Batch, BatchError, BatchHeader, DecompressLimit, NO_TIMESTAMP_MS, ProducedProblem};
use cairn_storage::Log;
use std::sync::Arc;

/// Maximum number of records listed in a rejection.
const RECORDS_LISTED_MAX: usize = 1000;

/// Work for an append worker. A job sends its own response.
pub(crate) enum Job {
    Produce {
        partition: Arc<Partition>,
        request: ProduceRequest,
        writer: Option<TransactionalWriter>,
        observer: Option<Arc<dyn ProduceObserver>>,
        done: OnProduced,
    },
    Transaction {
        partition: Arc<Partition>,
        job: TransactionJob,
    },
    DeleteRecords {
        partition: Arc<Partition>,
        before: Option<Offset>,
        done: OnDeleted,
    },
}

impl Job {
    /// Rejects the job without running it. `full` is the queue length if the queue is full, and `None` if it is closed.
    pub(crate) fn reject(self, full: Option<usize>) {
        if let Self::Produce { partition, request, .. } = &self
            && let Ok(header) = BatchHeader::parse(&request.batch)
        {
            partition.record_rejection(&header);
        }
        match (self, full) {
            (Self::Produce { done, .. }, Some(waiting)) => done(Err(ProduceError::Overloaded { waiting })),
            (Self::Produce { done, .. }, None) => done(Err(ProduceError::ShuttingDown)),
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
}

impl JobRunner {
    pub(crate) fn run(&self, job: Job) {
        match job {
            Job::Produce { partition, request, writer, observer, done } => {
                self.produce(&partition, (request, writer), observer, done)
            }
            Job::Transaction { partition, job } => {
                job.run(&partition);
                self.table.track_retention(&partition);
            }
            Job::DeleteRecords { partition, before, done } => match self.delete_records(&partition, before) {
                Ok(start) => partition.await_deletion(start, done),
                Err(error) => done(Err(error)),
            },
        }
    }

    fn produce(
        &self,
        partition: &Arc<Partition>,
        (request, writer): (ProduceRequest, Option<TransactionalWriter>),
        observer: Option<Arc<dyn ProduceObserver>>,
        done: OnProduced,
    ) {
        if let Some(observer) = &observer {
            observer.dequeued();
        }
        let settings = partition.settings();
        let header = BatchHeader::parse(&request.batch);
        let batch = self.validate(&settings, request.batch, writer.as_ref());
        match batch.and_then(|batch| self.recompress(&settings, batch)) {
            Ok(batch) => {
                if let Some(observer) = &observer {
                    observer.validated(&batch, self.limit);
                }
                let writer = writer.filter(|_| batch.header().is_transactional());
                let acks = if writer.is_some() { Acks::All } else { request.acks };
                let accepted =
                    Accepted { batch, sent: request.leader_epoch, acks, is_decision: false, observer, done };
                match writer {
                    Some(writer) => partition.append_transactional(accepted, writer),
                    None => partition.append(accepted),
                }
                self.table.track_retention(partition);
            }
            Err(error) => {
                if let Ok(header) = &header {
                    partition.record_rejection(header);
                }
                done(Err(error));
            }
        }
    }

    fn validate(
        &self,
        settings: &Settings,
        bytes: Bytes,
        writer: Option<&TransactionalWriter>,
    ) -> Result<Batch, ProduceError> {
        let bytes_max = settings.log.batch_bytes_max;
        if bytes.len() > bytes_max {
            return Err(ProduceError::TooLarge { bytes: bytes.len(), bytes_max });
        }
        let batch = Batch::parse(bytes).map_err(ProduceError::Corrupt)?;
        if batch.header().is_transactional() {
            match writer.filter(|_| ProducerId(batch.header().producer_id).is_transactional()) {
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
        let now_ms = settings.timestamp_before_max_ms.map(|_| self.clock.wall_ms());
        match batch.validate_produced_under(self.limit, settings.rules(now_ms)) {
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
            Err(error) => Err(batch_error(error)),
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
        let batch = batch.with_compression(compression, self.limit).map_err(batch_error)?;
        let (bytes, bytes_max) = (batch.total_bytes(), settings.log.batch_bytes_max);
        if bytes > bytes_max { Err(ProduceError::TooLarge { bytes, bytes_max }) } else { Ok(batch) }
    }

    /// Rejects a batch whose header has a maximum timestamp too far in the future.
    fn check_not_ahead(&self, settings: &Settings, batch: &Batch) -> Result<(), ProduceError> {
        let Some(ahead_max_ms) = settings.timestamp_after_max_ms else { return Ok(()) };
        let (timestamp_ms, now_ms) = (batch.header().max_timestamp_ms, self.clock.wall_ms());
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
    ) -> Result<Offset, DeleteRecordsError> {
        let start = {
            let _appends = partition.lock_appends();
            partition.delete_before(before)?
        };
        let synced = partition.log.as_ref().map_or(Ok(()), Log::sync);
        synced.map_err(|failure| DeleteRecordsError::StorageFailed(failure.to_string()))?;
        Ok(start)
    }
}

/// Classifies a batch error: malformed bytes are corrupt, and a well-formed batch that is not allowed is invalid.
fn batch_error(error: BatchError) -> ProduceError {
    match error {
        BatchError::Produced(_)
        | BatchError::Keyless { .. }
        | BatchError::UnknownCompression { .. }
        | BatchError::DecompressedTooLarge { .. } => ProduceError::Invalid(error),
        _ => ProduceError::Corrupt(error),
    }
}
