//! Collects the records of one partition into batches. Does no I/O; the caller passes in the time.
//!
//! Invariants: records keep their order; only a single-record batch can exceed the batch size; a closed batch never
//! grows.

use crate::{ProduceError, Record, producer::BatchOutcome};
use cairn_proto::record::{BatchBuilder, BatchOptions, Compression, HEADER_BYTES};
use std::{collections::VecDeque, sync::Arc, time::Instant};

/// Initial buffer capacity of a partition's first batch.
const CAPACITY_BYTES_FIRST: usize = 4 * 1024;

/// Limits of a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchLimits {
    /// The size at which a batch is closed.
    pub(crate) batch_bytes: usize,
    /// The topic's `max.message.bytes`: no batch may exceed it.
    pub(crate) message_bytes_max: usize,
    pub(crate) compression: Compression,
    /// Whether batches get the transactional attribute.
    pub(crate) transactional: bool,
}

impl BatchLimits {
    /// Checks a batch size against the topic's limit. Only a single-record batch can exceed it, because other batches
    /// are closed earlier.
    pub(crate) fn check(&self, batch_bytes: usize) -> Result<(), ProduceError> {
        let limit_bytes = self.message_bytes_max;
        if batch_bytes <= limit_bytes {
            return Ok(());
        }
        Err(ProduceError::RecordTooLarge { batch_bytes, limit: ProduceError::TOPIC_LIMIT, limit_bytes })
    }
}

/// A batch of one partition that has not been encoded.
#[derive(Debug)]
pub(crate) struct PendingBatch {
    pub(crate) builder: BatchBuilder,
    pub(crate) outcome: Arc<BatchOutcome>,
    pub(crate) opened_at: Instant,
    /// Bytes of the producer's buffer to release when the batch completes.
    pub(crate) reserved_bytes: usize,
    /// Identifies the batch within the producer; increases with each new batch.
    pub(crate) number: u64,
}

/// The batch and index at which a record was appended.
#[derive(Debug)]
pub(crate) struct BatchPosition {
    pub(crate) outcome: Arc<BatchOutcome>,
    pub(crate) index: i32,
    /// The batch number, if this record opened a new batch.
    pub(crate) opened: Option<u64>,
}

/// The batches of one partition that have no sequence number yet.
#[derive(Debug)]
pub(crate) struct Batcher {
    topic: Arc<str>,
    partition: u32,
    closed: VecDeque<PendingBatch>,
    open: Option<PendingBatch>,
    /// The open batch is ready to send. It can still grow until it is taken.
    open_due: bool,
    capacity_bytes: usize,
}

impl Batcher {
    pub(crate) fn new(topic: Arc<str>, partition: u32) -> Self {
        Self {
            topic,
            partition,
            closed: VecDeque::new(),
            open: None,
            open_due: false,
            capacity_bytes: CAPACITY_BYTES_FIRST,
        }
    }

    /// Appends a record. If this opens a batch, calls `open` to get the batch number and the current time.
    pub(crate) fn append(
        &mut self,
        record: &Record,
        timestamp_ms: i64,
        reserved_bytes: usize,
        limits: &BatchLimits,
        open: impl FnOnce() -> (u64, Instant),
    ) -> Result<BatchPosition, ProduceError> {
        let headers = record.headers.iter().map(|(key, value)| (&**key, value.as_deref()));
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        let bytes_max = limits.batch_bytes.min(limits.message_bytes_max);
        if let Some(batch) = &self.open {
            let fits = batch.builder.bytes_with_raw(timestamp_ms, key, value, headers.clone());
            if !fits.is_ok_and(|bytes| bytes <= bytes_max) {
                self.close_open();
            }
        }
        let mut opened = None;
        if self.open.is_none() {
            let mut builder = self.builder(limits);
            // Reject a record that does not fit in a batch of its own before changing any state.
            let batch_bytes = builder
                .append_raw(timestamp_ms, key, value, headers.clone())
                .map(|_| builder.estimated_bytes())
                .map_err(|error| ProduceError::InvalidRecord { reason: error.to_string() })?;
            // The size of a compressed batch is checked later, when it is encoded.
            if limits.compression == Compression::None {
                limits.check(batch_bytes)?;
            }
            let (number, opened_at) = open();
            opened = Some(number);
            let outcome = Arc::new(BatchOutcome::new(Arc::clone(&self.topic), self.partition));
            let batch = PendingBatch { builder, outcome, opened_at, reserved_bytes, number };
            let position = BatchPosition { outcome: Arc::clone(&batch.outcome), index: 0, opened };
            self.open = Some(batch);
            self.close_full(bytes_max);
            return Ok(position);
        }
        let Some(batch) = &mut self.open else { return Err(ProduceError::Closed) };
        let index = batch
            .builder
            .append_raw(timestamp_ms, key, value, headers)
            .map_err(|error| ProduceError::InvalidRecord { reason: error.to_string() })?;
        batch.reserved_bytes = batch.reserved_bytes.saturating_add(reserved_bytes);
        let position = BatchPosition { outcome: Arc::clone(&batch.outcome), index, opened };
        self.close_full(bytes_max);
        Ok(position)
    }

    fn builder(&self, limits: &BatchLimits) -> BatchBuilder {
        BatchBuilder::new(BatchOptions {
            compression: limits.compression,
            transactional: limits.transactional,
            capacity_bytes: self.capacity_bytes.min(limits.batch_bytes.saturating_add(HEADER_BYTES)),
            ..BatchOptions::default()
        })
    }

    fn close_full(&mut self, bytes_max: usize) {
        if self.open.as_ref().is_some_and(|batch| batch.builder.estimated_bytes() >= bytes_max) {
            self.close_open();
        }
    }

    /// Closes the open batch, so that it can be taken.
    pub(crate) fn close_open(&mut self) {
        if let Some(batch) = self.open.take() {
            // The next batch is probably of similar size, so this capacity avoids both reallocation and waste.
            self.capacity_bytes = (batch.builder.estimated_bytes() + 1024).max(CAPACITY_BYTES_FIRST);
            self.closed.push_back(batch);
        }
        self.open_due = false;
    }

    /// Marks the open batch as ready to send if it has this number, or unconditionally for `None`.
    pub(crate) fn make_due(&mut self, number: Option<u64>) {
        if let Some(batch) = &self.open
            && number.is_none_or(|number| number == batch.number)
        {
            self.open_due = true;
        }
    }

    /// Whether there is a batch to take.
    pub(crate) fn is_due(&self) -> bool {
        !self.closed.is_empty() || self.open_due
    }

    /// Removes and returns the oldest batch that is closed or due.
    pub(crate) fn take(&mut self) -> Option<PendingBatch> {
        if self.closed.is_empty() && self.open_due {
            self.close_open();
        }
        self.closed.pop_front()
    }

    /// Removes all batches, oldest first. Used when the partition fails.
    pub(crate) fn take_all(&mut self) -> Vec<PendingBatch> {
        self.close_open();
        self.closed.drain(..).collect()
    }

    /// Removes the expired batches, those opened at or before `limit`, oldest first.
    pub(crate) fn take_expired(&mut self, limit: Instant) -> Vec<PendingBatch> {
        if self.open.as_ref().is_some_and(|batch| batch.opened_at <= limit) {
            return self.take_all();
        }
        let old = self.closed.iter().take_while(|batch| batch.opened_at <= limit).count();
        self.closed.drain(..old).collect()
    }

    /// The outcomes of all batches.
    pub(crate) fn outcomes(&self) -> impl Iterator<Item = &Arc<BatchOutcome>> {
        self.closed.iter().chain(&self.open).map(|batch| &batch.outcome)
    }
}

#[cfg(test)]
mod tests;
