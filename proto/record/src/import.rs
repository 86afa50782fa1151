//! Turns what a `read_committed` fetch returned from another cluster into the batches of a linked partition. Records keep
//! their offsets, bytes, codec and timestamps. Only these header fields change, with the checksum:
//!
//! * The leader epoch becomes the importing leader's.
//! * A producer id gets [`FOREIGN_PRODUCER_BIT`]. Both clusters count ids from 0, so a new producer's batch would otherwise
//!   look like a retry, and the log would ignore the source's transactions.
//! * The transactional attribute is cleared where the marker may never arrive. The source's compaction can remove an unread
//!   marker, so aborted batches of a compacted topic are dropped instead.

mod trim;

use crate::{
    Arrival, Batch, BatchError, BatchHeader, DecompressLimit, HEADER_BYTES, NO_PRODUCER_EPOCH,
    NO_PRODUCER_ID, NO_SEQUENCE, NO_TIMESTAMP_MS, StampedBatch,
    header::{MAGIC, TRANSACTIONAL_BIT},
    retain::assemble,
};
use bytes::Bytes;
use std::{cmp::Reverse, collections::BTreeSet, ops::Range};

/// Marks the id of a producer that wrote to another cluster. No broker allocates such an id.
pub const FOREIGN_PRODUCER_BIT: i64 = 1 << 62;
/// Cairn writes no marker for a lower producer id, whatever the batch's attributes.
const CAIRN_TRANSACTIONAL_MIN: i64 = 1 << 48;
/// The highest log end that an import may cause. It leaves room for producers after a promotion.
pub const END_OFFSET_MAX: i64 = 1 << 62;

/// An entry of a fetch response's list of aborted transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The producer's id in the cluster that was read.
    pub producer_id: i64,
    /// The offset of the transaction's first record.
    pub first_offset: i64,
}

/// Recognizes the aborted batches of one fetch response.
#[derive(Clone, Debug)]
pub struct AbortedFilter {
    /// The transactions that have not begun yet, the next one last.
    upcoming: Vec<AbortedTransaction>,
    producers: BTreeSet<i64>,
}

impl AbortedFilter {
    /// Starts at the first batch of the response that listed `aborted`.
    #[must_use]
    pub fn new(mut aborted: Vec<AbortedTransaction>) -> Self {
        aborted.sort_unstable_by_key(|transaction| Reverse(transaction.first_offset));
        Self { upcoming: aborted, producers: BTreeSet::new() }
    }

    /// Returns whether the batch has aborted records. Pass every batch of the response in order, including markers.
    pub fn is_aborted(&mut self, batch: &Batch) -> bool {
        let header = batch.header();
        while let Some(begun) = self.upcoming.pop_if(|next| next.first_offset <= header.last_offset()) {
            self.producers.insert(begun.producer_id);
        }
        if batch.marker().is_some_and(|marker| !marker.commits) {
            self.producers.remove(&header.producer_id);
        }
        !header.is_control() && header.is_transactional() && self.producers.contains(&header.producer_id)
    }
}

/// One partition's part of a `read_committed` fetch response, and what the link knows about its source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SourceBatches {
    /// The batches as they were fetched, with markers and aborted batches. A partial batch at the end is ignored.
    pub batches: Bytes,
    /// The response's aborted transactions.
    pub aborted: Vec<AbortedTransaction>,
    /// An offset before which the source has no further record, or 0. The copy then ends there at the least. Set it only
    /// with proof of the gap: a fetch can also be empty because of a size limit or a quota.
    pub gap_end: i64,
    /// Whether the source topic's `cleanup.policy` includes `compact`.
    pub is_compacted: bool,
    /// Whether the source is a Cairn cluster.
    pub is_from_cairn: bool,
    /// When the batches arrived at the source, which only Cairn reports. Without it, the copy ages by their timestamps.
    pub arrival: Option<Arrival>,
}

impl SourceBatches {
    /// Describes a response from a Kafka topic that is not compacted.
    #[must_use]
    pub fn new(batches: Bytes, aborted: Vec<AbortedTransaction>) -> Self {
        Self { batches, aborted, ..Self::default() }
    }

    /// Verifies the batches, and returns those that continue a log which ends at `log_end`. It copies only a batch that begins
    /// before `log_end`, to remove its earlier offsets.
    ///
    /// The result is empty or begins exactly at `log_end`, so that all replicas agree on where a leader epoch begins. It ends
    /// after the last fetched batch, even if that is dropped. [Fillers](fillers) take the first and the last offset if necessary.
    ///
    /// # Errors
    /// A batch is corrupt, cannot be decoded within `limit`, or is out of order.
    pub fn rewrite(
        &self,
        log_end: i64,
        leader_epoch: i32,
        limit: DecompressLimit,
    ) -> Result<Vec<StampedBatch>, BatchError> {
        let mut filter = AbortedFilter::new(self.aborted.clone());
        let mut rest = self.batches.clone();
        let mut rewritten = Vec::new();
        let mut fetched_end = 0;
        while let Some(batch) = self.next_batch(&mut rest, fetched_end)? {
            let BatchHeader { base_offset, .. } = *batch.header();
            fetched_end = batch.header().next_offset();
            let is_dropped = self.is_compacted && filter.is_aborted(&batch);
            if is_dropped || fetched_end <= log_end {
                continue;
            }
            batch.visit_records(limit, |_| ())?;
            if rewritten.is_empty() && base_offset > log_end {
                rewritten.push(filler(log_end, leader_epoch));
            }
            let batch = if base_offset < log_end { batch.starting_at(log_end, limit)? } else { batch };
            rewritten.push(self.rewrite_header(&batch, leader_epoch));
        }
        let end = fetched_end.max(self.gap_end);
        if end > END_OFFSET_MAX {
            return Err(BatchError::OffsetRange { base_offset: end, last_offset_delta: 0 });
        }
        match rewritten.last().map(|last| last.header().next_offset()) {
            None => return Ok(fillers(log_end..end, leader_epoch)),
            Some(written) if written < end => rewritten.push(filler(end - 1, leader_epoch)),
            Some(_) => {}
        }
        Ok(rewritten)
    }

    /// Removes and checks the next whole batch. The previous one ended at `fetched_end`.
    fn next_batch(&self, rest: &mut Bytes, fetched_end: i64) -> Result<Option<Batch>, BatchError> {
        let batch = match Batch::split_first(rest) {
            // With a later `gap_end`, ignoring the partial batch would skip its records.
            Err(BatchError::Truncated { .. }) if self.gap_end <= fetched_end => None,
            batch => batch?,
        };
        let Some(batch) = batch else { return Ok(None) };
        batch.check_crc()?;
        let base_offset = batch.header().base_offset;
        if base_offset < fetched_end {
            return Err(BatchError::Overlap { base_offset, previous_end: fetched_end });
        }
        Ok(Some(batch))
    }

    fn rewrite_header(&self, batch: &Batch, leader_epoch: i32) -> StampedBatch {
        let mut header = BatchHeader { leader_epoch, ..*batch.header() };
        let lacks_marker = self.is_compacted
            || header.producer_id < if self.is_from_cairn { CAIRN_TRANSACTIONAL_MIN } else { 0 };
        // A marker stays one, because its transaction may have begun before the topic was compacted.
        if lacks_marker && !header.is_control() {
            header.attributes &= !TRANSACTIONAL_BIT;
        }
        if header.producer_id >= 0 {
            header.producer_id |= FOREIGN_PRODUCER_BIT;
        }
        StampedBatch::with_header(batch.header(), header, batch.body())
    }
}

/// Returns empty batches that take the first and the last of `offsets`, so that a log ends after them without any record.
#[must_use]
pub fn fillers(offsets: Range<i64>, leader_epoch: i32) -> Vec<StampedBatch> {
    let mut ends = if offsets.is_empty() { Vec::new() } else { vec![offsets.start, offsets.end - 1] };
    ends.dedup();
    ends.into_iter().map(|offset| filler(offset, leader_epoch)).collect()
}

fn filler(offset: i64, leader_epoch: i32) -> StampedBatch {
    let header = BatchHeader {
        base_offset: 0,
        batch_length: 0,
        leader_epoch,
        magic: MAGIC,
        crc: 0,
        attributes: 0,
        last_offset_delta: 0,
        base_timestamp_ms: NO_TIMESTAMP_MS,
        max_timestamp_ms: NO_TIMESTAMP_MS,
        producer_id: NO_PRODUCER_ID,
        producer_epoch: NO_PRODUCER_EPOCH,
        base_sequence: NO_SEQUENCE,
        record_count: 0,
    };
    assemble(header, vec![0; HEADER_BYTES]).stamp(offset, leader_epoch, None)
}
