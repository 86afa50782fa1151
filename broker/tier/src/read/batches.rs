//! Selects batches and records from a verified chunk, and looks up leader epochs. Does no I/O.

use crate::format::EpochStart;
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_record::{Batch, BatchHeader, DecompressLimit, Record};
use cairn_replication::{AbortedTransaction, OffsetLookup};
use std::ops::Range;

/// The most that any broker accepts from a producer.
const DECOMPRESS_LIMIT: DecompressLimit = DecompressLimit { bytes_max: 256 << 20 };

/// Consecutive batches of a chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) bytes: Range<usize>,
    pub(super) offsets: Range<Offset>,
}

/// Returns each batch that ends after `offset`, with its byte range.
pub(super) fn batches_from(
    chunk: &[u8],
    offset: Offset,
) -> impl Iterator<Item = (BatchHeader, Range<usize>)> {
    let mut position = 0;
    let next = move || {
        let start = position;
        let header = BatchHeader::parse(chunk.get(position..)?).ok()?;
        position += header.total_bytes();
        (position <= chunk.len()).then_some((header, start..position))
    };
    std::iter::from_fn(next).skip_while(move |(header, _)| header.next_offset() <= offset.get())
}

/// Selects at least one batch from `offsets.start` on, and more within `offsets.end` and `bytes_max`.
///
/// A topic may have been compacted before it was tiered. As in a local read, the first batch has a record that the consumer
/// has not seen and no batch is empty, except at the end of the log. Returns `None` if the chunk has no such batch.
pub(super) fn select(chunk: &Bytes, offsets: Range<Offset>, bytes_max: usize) -> Option<Run> {
    let mut batches = batches_from(chunk, offsets.start);
    let (first, bytes) = batches.find(|(header, bytes)| {
        header.next_offset() >= offsets.end.get()
            || has_records_from(offsets.start, header, chunk.slice(bytes.clone()))
    })?;
    let mut run = Run { bytes, offsets: Offset(first.base_offset)..Offset(first.next_offset()) };
    for (header, bytes) in batches {
        if header.record_count == 0
            || header.next_offset() > offsets.end.get()
            || bytes.end - run.bytes.start > bytes_max
        {
            break;
        }
        run.bytes.end = bytes.end;
        run.offsets.end = Offset(header.next_offset());
    }
    Some(run)
}

/// Decodes only a compacted batch that starts before `offset`.
fn has_records_from(offset: Offset, header: &BatchHeader, batch: Bytes) -> bool {
    let is_complete = header.record_count > header.last_offset_delta;
    if header.record_count == 0 || is_complete || header.base_offset >= offset.get() {
        return header.record_count > 0;
    }
    let mut last = None;
    let decoded = Batch::parse(batch)
        .and_then(|batch| batch.visit_records(DECOMPRESS_LIMIT, |record| last = Some(record.offset)));
    // Pass on an undecodable batch and let the client report it.
    decoded.is_err() || last >= Some(offset.get())
}

/// Returns the records from `offset` on whose timestamps are at least `timestamp_ms`. Omits transaction markers.
pub(super) fn records_since(
    chunk: &Bytes,
    offset: Offset,
    timestamp_ms: i64,
) -> impl Iterator<Item = OffsetLookup> {
    let candidates = batches_from(chunk, offset)
        .filter(move |(header, _)| !header.is_control() && header.max_timestamp_ms >= timestamp_ms);
    candidates.flat_map(move |(header, bytes)| {
        let records = Batch::parse(chunk.slice(bytes)).and_then(|batch| batch.records(DECOMPRESS_LIMIT));
        let matches =
            move |record: &Record| record.offset >= offset.get() && record.timestamp_ms >= timestamp_ms;
        records.into_iter().flatten().map_while(Result::ok).filter(matches).map(move |record| OffsetLookup {
            offset: Some(Offset(record.offset)),
            timestamp_ms: Some(record.timestamp_ms),
            leader_epoch: Some(LeaderEpoch(header.leader_epoch)),
        })
    })
}

/// Returns the transactions that overlap `offsets`, by first offset. One that ended earlier would make a consumer drop the
/// producer's later, committed records.
pub(super) fn overlapping(aborted: &[AbortedTransaction], offsets: Range<Offset>) -> Vec<AbortedTransaction> {
    let overlaps =
        |found: &AbortedTransaction| found.first_offset < offsets.end && found.marker_offset >= offsets.start;
    let mut found: Vec<_> = aborted.iter().copied().filter(overlaps).collect();
    found.sort_by_key(|transaction| transaction.first_offset);
    found
}

/// Returns the largest epoch not above `epoch` and its end, or `None` if no later epoch is listed. As in the local log, an
/// epoch without records from `log_start` on ends there.
pub(super) fn epoch_end(
    epochs: &[EpochStart],
    epoch: LeaderEpoch,
    log_start: Offset,
) -> Option<(LeaderEpoch, Offset)> {
    let (earlier, later) = epochs.split_at(epochs.partition_point(|entry| entry.epoch <= epoch));
    let end = later.first()?.start.max(log_start);
    Some((earlier.last().filter(|_| end > log_start).map_or(epoch, |entry| entry.epoch), end))
}
