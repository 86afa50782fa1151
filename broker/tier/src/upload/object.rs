//! Turns a range of the local log into a log object and its index, without copying the batches.

use crate::{
    error::TierError,
    format::{Chunk, Entry, Index, ObjectId},
};
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_record::{BatchHeader, NO_TIMESTAMP_MS};
use cairn_replication::UploadRange;

/// A log object that is ready for upload.
pub(crate) struct LogObject {
    pub(crate) entry: Entry,
    /// Slices of the segments' memory maps.
    pub(crate) runs: Vec<Bytes>,
    pub(crate) index: Bytes,
    pub(super) epochs: Vec<(LeaderEpoch, Offset)>,
}

impl LogObject {
    /// Indexes the range that was read from `start`. Reads every byte, and so may wait for the disk.
    pub(crate) fn new(
        id: ObjectId,
        start: Offset,
        range: UploadRange,
        chunk_bytes: usize,
    ) -> Result<Self, TierError> {
        let UploadRange { runs, end, epochs, aborted, producers, last_append_ms, .. } = range;
        let index = Index { start, end, chunks: chunks(start, &runs, chunk_bytes)?, aborted, producers };
        let encoded = index.encode();
        // Replicas delete their copy on the strength of this index, so readers must accept it.
        Index::decode(&encoded).map_err(inconsistent)?;
        let entry = index.entry(id, encoded.len() as u64, last_append_ms);
        Ok(Self { entry, runs, index: encoded, epochs })
    }
}

pub(super) fn inconsistent(problem: impl ToString) -> TierError {
    TierError::Inconsistent(problem.to_string())
}

fn chunks(start: Offset, runs: &[Bytes], chunk_bytes: usize) -> Result<Vec<Chunk>, TierError> {
    let empty = |start, position| Chunk {
        start,
        end: start,
        position,
        bytes: 0,
        max_timestamp_ms: NO_TIMESTAMP_MS,
        crc: 0,
    };
    let mut chunks = Vec::new();
    let mut chunk = empty(start, 0);
    let mut crc = crc32fast::Hasher::new();
    for run in runs {
        let mut rest: &[u8] = run;
        while !rest.is_empty() {
            let header = BatchHeader::parse(rest).map_err(inconsistent)?;
            let (batch, after) = rest
                .split_at_checked(header.total_bytes())
                .ok_or_else(|| inconsistent("a batch is incomplete"))?;
            if chunk.bytes > 0 && chunk.bytes as usize + batch.len() > chunk_bytes {
                chunks.push(Chunk { crc: std::mem::take(&mut crc).finalize(), ..chunk });
                chunk = empty(chunk.end, chunk.range().end);
            }
            crc.update(batch);
            chunk.end = Offset(header.next_offset());
            chunk.bytes += u32::try_from(batch.len()).map_err(inconsistent)?;
            chunk.max_timestamp_ms = chunk.max_timestamp_ms.max(header.max_timestamp_ms);
            rest = after;
        }
    }
    if chunk.bytes > 0 {
        chunks.push(Chunk { crc: crc.finalize(), ..chunk });
    }
    Ok(chunks)
}
