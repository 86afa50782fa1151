//! A batch on its lane: everything that can be refused is refused before the partition's lock is taken and before anything
//! is appended.

use super::{
    DeleteRecordsError, OnDeleted, OnProduced, ProduceError, ProduceRequest,
    partition::{Partition, Settings},
    table::ReplicaTable,
};
use crate::{
    clock::SharedClock,
    ids::Offset,
    storage::{Store, TruncateError},
};
use bytes::Bytes;
use cairn_proto::record::{
    Batch, BatchError, BatchHeader, DecompressLimit, NO_TIMESTAMP_MS, ProducedProblem,
};
use std::sync::Arc;

/// Records that a refusal names at most.
const RECORDS_NAMED_MAX: usize = 1000;

/// Work for a lane. It answers its requester itself.
pub(super) enum Job {
    Produce { partition: Arc<Partition>, request: ProduceRequest, done: OnProduced },
    DeleteRecords { partition: Arc<Partition>, before: Option<Offset>, done: OnDeleted },
}

impl Job {
    /// Answers without doing it: the lane is full with so many, or closed.
    pub(super) fn refuse(self, full: Option<usize>) {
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
        }
    }
}

/// What a lane works with.
pub(super) struct LaneWork {
    pub(super) table: Arc<ReplicaTable>,
    pub(super) store: Store,
    pub(super) clock: SharedClock,
    pub(super) limit: DecompressLimit,
}

impl LaneWork {
    pub(super) fn run(&self, job: Job) {
        match job {
            Job::Produce { partition, request, done } => self.produce(&partition, request, done),
            Job::DeleteRecords { partition, before, done } => match self.delete_records(&partition, before) {
                Ok(start) => partition.answer_deleted(start, done),
                Err(error) => done(Err(error)),
            },
        }
    }

    fn produce(&self, partition: &Arc<Partition>, request: ProduceRequest, done: OnProduced) {
        let settings = partition.settings();
        let header = BatchHeader::parse(&request.batch);
        let batch = self.validate(&settings, request.batch);
        match batch.and_then(|batch| self.recompress(&settings, batch)) {
            Ok(batch) => {
                partition.append(&batch, request.leader_epoch, request.acks, done);
                self.table.note_records_of(partition);
            }
            Err(error) => {
                if let Ok(header) = &header {
                    partition.record_rejection(header);
                }
                done(Err(error));
            }
        }
    }

    fn validate(&self, settings: &Settings, bytes: Bytes) -> Result<Batch, ProduceError> {
        let bytes_max = settings.log.batch_bytes_max;
        if bytes.len() > bytes_max {
            return Err(ProduceError::TooLarge { bytes: bytes.len(), bytes_max });
        }
        let batch = Batch::parse(bytes).map_err(ProduceError::Corrupt)?;
        if batch.header().is_transactional() {
            batch.check_crc().map_err(ProduceError::Corrupt)?;
            return Err(ProduceError::Transactional);
        }
        // Before anything is decompressed.
        self.check_not_ahead(settings, &batch)?;
        let now_ms = settings.timestamp_before_max_ms.map(|_| self.clock.wall_ms());
        match batch.validate_produced_under(self.limit, settings.rules(now_ms)) {
            Ok(()) => Ok(batch),
            // Clients round: rskafka's header is now and then a millisecond ahead. It is last in the order of what is
            // wrong with a batch, and Apache Kafka puts it right as well.
            Err(BatchError::Produced(ProducedProblem::MaxTimestamp { actual_ms, .. })) => {
                let batch = batch.with_max_timestamp(actual_ms);
                self.check_not_ahead(settings, &batch)?;
                Ok(batch)
            }
            Err(BatchError::Produced(problem @ ProducedProblem::TooOld { timestamp_min_ms, .. })) => {
                let is_taken = |time_ms: i64| time_ms >= timestamp_min_ms || time_ms == NO_TIMESTAMP_MS;
                Err(ProduceError::TimestampTooOld(problem.into(), self.untimely(&batch, is_taken)))
            }
            Err(error) => Err(refusal(error)),
        }
    }

    /// The records with a timestamp that is not taken: their producer can send the others again.
    fn untimely(&self, batch: &Batch, is_taken: impl Fn(i64) -> bool) -> Vec<i32> {
        let records = batch.records(self.limit).into_iter().flatten().map_while(Result::ok);
        let untimely = (0..).zip(records).filter(|(_, record)| !is_taken(record.timestamp_ms));
        untimely.map(|(index, _)| index).take(RECORDS_NAMED_MAX).collect()
    }

    /// As the topic wants it, if it wants more than to keep what was sent.
    fn recompress(&self, settings: &Settings, batch: Batch) -> Result<Batch, ProduceError> {
        let Some(compression) = settings.compression else { return Ok(batch) };
        let batch = batch.with_compression(compression, self.limit).map_err(refusal)?;
        let (bytes, bytes_max) = (batch.total_bytes(), settings.log.batch_bytes_max);
        if bytes > bytes_max { Err(ProduceError::TooLarge { bytes, bytes_max }) } else { Ok(batch) }
    }

    /// By what the header says.
    fn check_not_ahead(&self, settings: &Settings, batch: &Batch) -> Result<(), ProduceError> {
        let Some(ahead_max_ms) = settings.timestamp_after_max_ms else { return Ok(()) };
        let (timestamp_ms, now_ms) = (batch.header().max_timestamp_ms, self.clock.wall_ms());
        let latest_ms = now_ms.saturating_add(ahead_max_ms);
        if timestamp_ms <= latest_ms {
            return Ok(());
        }
        // A damaged header must not be told as a wrong clock.
        batch.check_crc().map_err(ProduceError::Corrupt)?;
        let records = self.untimely(batch, |time_ms| time_ms <= latest_ms);
        Err(ProduceError::InvalidTimestamp { timestamp_ms, now_ms, ahead_max_ms, records })
    }

    /// Blocks until the new start is durable: the lane's other partitions wait for one sync.
    fn delete_records(
        &self,
        partition: &Partition,
        before: Option<Offset>,
    ) -> Result<Offset, DeleteRecordsError> {
        let start = {
            let _appends = partition.hold_appends();
            partition.delete_before(before)?
        };
        self.store.sync().map_err(|failure| DeleteRecordsError::StorageFailed(failure.to_string()))?;
        Ok(start)
    }
}

/// Bytes that are no batch are corrupt; a batch that nobody may send is invalid.
fn refusal(error: BatchError) -> ProduceError {
    match error {
        BatchError::Produced(_)
        | BatchError::Keyless { .. }
        | BatchError::UnknownCompression { .. }
        | BatchError::DecompressedTooLarge { .. } => ProduceError::Invalid(error),
        _ => ProduceError::Corrupt(error),
    }
}

/// Why the log's start did not move.
pub(super) fn delete_error(error: TruncateError, high_watermark: Offset) -> DeleteRecordsError {
    match error {
        TruncateError::Failed(failure) => DeleteRecordsError::StorageFailed(failure.to_string()),
        TruncateError::NoSpace(error) => DeleteRecordsError::StorageFull(error.to_string()),
        TruncateError::OutOfRange { offset, start, .. } => {
            DeleteRecordsError::OutOfRange { offset, start, high_watermark }
        }
        TruncateError::Closed => DeleteRecordsError::UnknownPartition,
    }
}
