//! Selects the batches that a client receives from a compacted log. Compaction leaves empty batches, and batches that
//! lack their last records. A client that continues from the last record it saw (kafkajs, rskafka) would request such a
//! batch indefinitely, and kafka-go panics on an empty batch that follows another batch.
//!
//! Invariant: if there are records below the bound that the client has not seen, it gets some, and every returned batch
//! has records. Otherwise it gets the last batch, whose end offset tells it where to continue.

use crate::{Isolation, ReadRequest};
use bytes::Bytes;
use cairn_base::ids::Offset;
use cairn_record::{Batch, BatchHeader, Compression, DecompressLimit};
use cairn_storage::{AbortedTransaction, Log, ReadError, ReadRun, Residency};

/// Runs without new records that a non-blocking read may skip. Skipping more needs a thread that may block.
const SKIPPED_RUNS_MAX: usize = 16;
/// The most that any broker accepts from a producer.
const DECOMPRESS_LIMIT: DecompressLimit = DecompressLimit { bytes_max: 256 << 20 };

/// Reads records and, for a `read_committed` consumer, lists the aborted transactions among them.
///
/// # Errors
/// See [`ReadError`].
pub(super) fn read_with_aborted(
    log: &Log,
    request: &ReadRequest,
    bound: Offset,
    residency: Residency,
) -> Result<(ReadRun, Vec<AbortedTransaction>), ReadError> {
    loop {
        // Before the read. Compaction may meanwhile drop the index entries of aborted records that the read returns.
        let version = log.aborted_version();
        let run = read_records(log, request.offset, bound, request.bytes_max, residency)?;
        let is_committed = request.isolation == Isolation::ReadCommitted;
        let Some(first) = is_committed.then(|| BatchHeader::parse(&run.bytes).ok()).flatten() else {
            return Ok((run, Vec::new()));
        };
        if let Some(aborted) = log.aborted(Offset(first.base_offset)..run.next_offset, version, residency)? {
            return Ok((run, aborted));
        }
    }
}

/// Like [`Log::read`], with the guarantee in the module documentation.
///
/// # Errors
/// See [`ReadError`]. The error may concern offsets after `offset`, if no new record precedes them.
fn read_records(
    log: &Log,
    offset: Offset,
    bound: Offset,
    bytes_max: usize,
    residency: Residency,
) -> Result<ReadRun, ReadError> {
    let mut part = trim_empty_batches(&log.read(offset, bound, bytes_max, residency)?);
    let mut skipped = 0;
    while part.next_offset < bound && !has_records_from(offset, &part.bytes, residency)? {
        if skipped == SKIPPED_RUNS_MAX && residency == Residency::Required {
            return Err(ReadError::WouldBlock);
        }
        skipped += 1;
        let next = trim_empty_batches(&log.read(part.next_offset, bound, bytes_max, residency)?);
        if next.bytes.is_empty() {
            break;
        }
        part = next;
    }
    Ok(part)
}

/// Returns the run's first non-empty batches, up to the next empty one. If all are empty, returns the last.
fn trim_empty_batches(run: &ReadRun) -> ReadRun {
    let mut from = 0;
    let mut to = 0;
    let mut has_records = false;
    let mut next_offset = run.next_offset;
    while let Some(Ok(header)) = run.bytes.get(to..).map(BatchHeader::parse) {
        let is_empty = header.record_count == 0;
        if is_empty && has_records {
            break;
        }
        if !has_records {
            from = to;
        }
        has_records |= !is_empty;
        to += header.total_bytes();
        next_offset = Offset(header.next_offset());
    }
    ReadRun { bytes: run.bytes.slice(from..to.min(run.bytes.len())), next_offset, arrival: run.arrival }
}

/// Whether `part` has a record at or after `offset`. Decodes only a compacted batch that starts before `offset`.
fn has_records_from(offset: Offset, part: &Bytes, residency: Residency) -> Result<bool, ReadError> {
    let Ok(first) = BatchHeader::parse(part) else { return Ok(false) };
    let is_alone = first.total_bytes() >= part.len();
    let is_complete = first.record_count > first.last_offset_delta;
    if first.record_count == 0 || !is_alone || is_complete || first.base_offset >= offset.get() {
        return Ok(first.record_count > 0);
    }
    if residency == Residency::Required && first.compression() != Ok(Compression::None) {
        return Err(ReadError::WouldBlock);
    }
    let mut last = None;
    let decoded = Batch::parse(part.clone())
        .and_then(|batch| batch.visit_records(DECOMPRESS_LIMIT, |record| last = Some(record.offset)));
    // Pass on an undecodable batch and let the client report it.
    Ok(decoded.is_err() || last >= Some(offset.get()))
}
