//! Consumed records: owned values that are slices of the received batches. The batches' checksums are already verified.
//! A malformed record ends the run with an error and is never skipped.

use super::{aborted::retain_visible, unfinished::Token};
use crate::{ConsumeError, Headers, config::DECOMPRESSED_BATCH_BYTES_MAX};
use bytes::Bytes;
use cairn_proto::{
    record::{Batch, BatchError, DecompressLimit, Header, Record, RecordIter},
    v1::{self, AbortedTransaction},
};
use std::{sync::Arc, vec};

/// An owned record.
///
/// The key, value and headers are slices of the message that the broker pushed, and keep that whole message (about 1
/// MiB) in memory however small they are. To keep a few records for a long time, copy them with
/// `Bytes::copy_from_slice`.
///
/// A [`GroupConsumer`](crate::GroupConsumer#when-a-record-is-finished) does not commit a record automatically while the
/// record, its value or a clone of either exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumedRecord {
    /// The topic name.
    pub topic: Arc<str>,
    /// The partition number.
    pub partition: u32,
    /// The record's offset in the partition.
    pub offset: i64,
    /// The timestamp in milliseconds since the Unix epoch, or -1 if the record has none.
    pub timestamp_ms: i64,
    /// The key, if it is not null.
    pub key: Option<Bytes>,
    /// The value, if it is not null.
    pub value: Option<Bytes>,
    /// The headers in order.
    pub headers: Headers,
    pub(super) token: Token,
}

impl ConsumedRecord {
    /// Converts a record that a broker has decoded.
    pub(crate) fn from_stored(topic: Arc<str>, partition: u32, record: v1::StoredRecord) -> Self {
        let v1::StoredRecord { offset, timestamp_ms, key, value, headers } = record;
        let header = |header: v1::RecordHeader| Header {
            key: if header.raw_key.is_empty() { header.key.into() } else { header.raw_key },
            value: header.value,
        };
        let mut record = Self::new(topic, partition, offset);
        record.timestamp_ms = timestamp_ms;
        record.key = key;
        record.value = value;
        record.headers = headers.into_iter().map(header).collect();
        record
    }

    /// Creates a record without a timestamp, key, value or headers, for example to test a handler. Set the other fields
    /// directly.
    #[must_use]
    pub fn new(topic: impl Into<Arc<str>>, partition: u32, offset: i64) -> Self {
        Self {
            topic: topic.into(),
            partition,
            offset,
            timestamp_ms: -1,
            key: None,
            value: None,
            headers: Headers::default(),
            token: Token::default(),
        }
    }

    /// Returns a copy that does not hold back automatic commits, for example to keep in a cache.
    #[must_use]
    pub fn untracked(&self) -> Self {
        self.untracked_with(self.value.as_deref().map(Bytes::copy_from_slice))
    }

    pub(super) fn untracked_with(&self, value: Option<Bytes>) -> Self {
        Self {
            timestamp_ms: self.timestamp_ms,
            key: self.key.clone(),
            value,
            headers: self.headers.clone(),
            ..Self::new(Arc::clone(&self.topic), self.partition, self.offset)
        }
    }
}

/// An iterator that lazily decodes consecutive records of one partition. It ends after the first error.
#[derive(Debug)]
pub struct RecordRun {
    topic: Arc<str>,
    partition: u32,
    pub(super) index: usize,
    subscription: u32,
    batches: vec::IntoIter<Batch>,
    records: Option<RecordIter>,
    /// The offset of the next record. Earlier records in the first batch are skipped.
    position: i64,
    /// The value of `position` before the record that was returned last.
    pub(super) previous_position: i64,
    /// The offset after the last batch that is neither a marker nor aborted.
    visible_end: i64,
    next_offset: i64,
    batch_bytes: usize,
    leader_epochs: Vec<(i64, i32)>,
    compacted_from: Option<i64>,
}

impl RecordRun {
    pub(super) fn new(
        topic: Arc<str>,
        partition: u32,
        index: usize,
        subscription: u32,
        mut batches: Vec<Batch>,
        aborted: Vec<AbortedTransaction>,
        offsets: (i64, i64),
    ) -> Self {
        let (position, next_offset) = offsets;
        let batch_bytes = batches.iter().map(Batch::total_bytes).sum();
        let mut leader_epochs = Vec::new();
        let mut compacted_from = None;
        let mut expected = position;
        for batch in &batches {
            let header = batch.header();
            if lacks_records_from(batch, expected) {
                compacted_from.get_or_insert(expected);
            }
            expected = header.next_offset();
            if leader_epochs.last().is_none_or(|(_, epoch)| *epoch != header.leader_epoch) {
                leader_epochs.push((header.base_offset, header.leader_epoch));
            }
        }
        retain_visible(&mut batches, aborted);
        let visible_end = batches.last().map_or(position, |batch| batch.header().next_offset());
        let batches = batches.into_iter();
        Self {
            topic,
            partition,
            index,
            subscription,
            batches,
            records: None,
            position,
            previous_position: position,
            visible_end,
            next_offset,
            batch_bytes,
            leader_epochs,
            compacted_from,
        }
    }

    /// Returns the topic name.
    #[must_use]
    pub fn topic(&self) -> &Arc<str> {
        &self.topic
    }

    /// Returns the partition number. (The name `partition` is taken by [`Iterator::partition`].)
    #[must_use]
    pub fn partition_number(&self) -> u32 {
        self.partition
    }

    /// Returns the offset after the last record, and after any markers and aborted records that arrived with it.
    #[must_use]
    pub fn next_offset(&self) -> i64 {
        self.next_offset
    }

    /// Returns the size of the batches as received over the network.
    #[must_use]
    pub fn batch_bytes(&self) -> usize {
        self.batch_bytes
    }

    /// Returns the leader epochs of the run's batches, including markers and aborted records. Each entry is the base
    /// offset of the epoch's first batch in the run, and the epoch.
    #[must_use]
    pub fn leader_epochs(&self) -> &[(i64, i32)] {
        &self.leader_epochs
    }

    /// Returns the first offset of the run at which compaction may have removed a record, or `None` if it has removed none.
    #[must_use]
    pub fn compacted_from(&self) -> Option<i64> {
        self.compacted_from
    }

    /// Identifies the request that the broker has answered with this run. If it differs from that of the partition's previous run,
    /// the consumer has asked again in between, for example after a lost connection. Each consumer has its own numbers.
    #[must_use]
    pub fn subscription_id(&self) -> u32 {
        self.subscription
    }

    /// Returns the offset of the next record, or [`next_offset`](Self::next_offset) after the last one.
    pub(super) fn next_position(&self) -> i64 {
        if self.position < self.visible_end { self.position } else { self.next_offset }
    }

    fn open_next_batch(&mut self) -> Option<Result<(), BatchError>> {
        let limit = DecompressLimit { bytes_max: DECOMPRESSED_BATCH_BYTES_MAX };
        Some(self.batches.next()?.records(limit).map(|records| self.records = Some(records)))
    }

    fn fail(&mut self, error: &BatchError) -> ConsumeError {
        self.records = None;
        self.batches = Vec::new().into_iter();
        let topic = self.topic.to_string();
        let partition = self.partition;
        let offset = self.position;
        match error {
            BatchError::ZstdDisabled => ConsumeError::ZstdDisabled { topic, partition, offset },
            _ => ConsumeError::Corrupt { topic, partition, offset, reason: error.to_string() },
        }
    }

    fn emit(&mut self, record: Record) -> ConsumedRecord {
        self.previous_position = self.position;
        self.position = record.offset.saturating_add(1);
        ConsumedRecord {
            topic: Arc::clone(&self.topic),
            partition: self.partition,
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            key: record.key,
            value: record.value,
            headers: record.headers,
            token: Token::default(),
        }
    }
}

/// Returns whether an offset from `from` to the end of the batch has no record. Earlier records may have been deleted and erased.
fn lacks_records_from(batch: &Batch, from: i64) -> bool {
    let header = batch.header();
    let wanted = header.next_offset().saturating_sub(from);
    if i64::from(header.record_count) < wanted {
        return true;
    }
    if header.record_count > header.last_offset_delta {
        return false;
    }
    let limit = DecompressLimit { bytes_max: DECOMPRESSED_BATCH_BYTES_MAX };
    let mut found = 0;
    let visited = batch.visit_records(limit, |record| found += i64::from(record.offset >= from));
    visited.is_err() || found < wanted
}

impl Iterator for RecordRun {
    type Item = Result<ConsumedRecord, ConsumeError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.records.as_mut().and_then(RecordIter::next) {
                Some(Ok(record)) if record.offset < self.position => {}
                Some(Ok(record)) => return Some(Ok(self.emit(record))),
                Some(Err(error)) => return Some(Err(self.fail(&error))),
                None => match self.open_next_batch() {
                    Some(Ok(())) => {}
                    Some(Err(error)) => return Some(Err(self.fail(&error))),
                    None => return None,
                },
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_proto::record::{BatchBuilder, BatchOptions, Retained};

    #[test]
    fn records_missing_before_the_position_are_no_sign_of_compaction() {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        for _ in 0..4 {
            builder.append(1_000, None, None, &[]).expect("it fits");
        }
        let batch = Batch::parse(builder.finish().expect("a batch")).expect("it parses");
        for (removed, position, expected) in [(0, 0, Some(0)), (0, 1, None), (0, 2, None), (2, 1, Some(1))] {
            let limit = DecompressLimit { bytes_max: 1 << 20 };
            let retained = batch.retain(limit, None, |record| record.offset != removed);
            let Ok(Retained::Rewritten(batch)) = retained else { panic!("{retained:?}") };
            let run = RecordRun::new("t".into(), 0, 0, 0, vec![batch], Vec::new(), (position, 4));
            assert_eq!(run.compacted_from(), expected, "without {removed}, from {position}");
        }
    }
}
