//! The index of a log object: its chunks, its aborted transactions and the producer state at its end.

use super::{
    codec::{self, Cursor, FormatError, require},
    manifest::Entry,
    names::ObjectId,
};
use bytes::{BufMut, Bytes};
use cairn_base::ids::Offset;
use cairn_replication::AbortedTransaction;
use std::ops::Range;

const MAGIC: [u8; 4] = *b"CTIX";
const CHUNK_BYTES: usize = 24;
const ABORTED_BYTES: usize = 24;

/// Consecutive whole batches of a log object. Readers download and verify one chunk at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The previous chunk's end, or the object's start.
    pub start: Offset,
    /// The offset after its last batch.
    pub end: Offset,
    /// Its byte position in the log object.
    pub position: u64,
    /// Its length.
    pub bytes: u32,
    /// The greatest timestamp of its batches; negative if none has one.
    pub max_timestamp_ms: i64,
    /// The CRC-32 of its bytes. A batch's own checksum omits its base offset and leader epoch.
    pub crc: u32,
}

impl Chunk {
    /// Returns its byte range in the log object.
    pub fn range(&self) -> Range<u64> {
        self.position..self.position + u64::from(self.bytes)
    }

    /// Whether `bytes` are the chunk's, by length and checksum.
    pub fn matches(&self, bytes: &[u8]) -> bool {
        bytes.len() as u64 == u64::from(self.bytes) && crc32fast::hash(bytes) == self.crc
    }
}

/// The content of an `.index` object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Index {
    /// The first offset that the object covers. Its first batch may begin earlier, or after compaction later.
    pub start: Offset,
    /// The exclusive end of the offsets that it covers.
    pub end: Offset,
    /// The chunks in order.
    pub chunks: Vec<Chunk>,
    /// Every aborted transaction that overlaps the range, even if its marker is in a later object.
    pub aborted: Vec<AbortedTransaction>,
    /// The producer snapshot for a log that starts at `end`.
    pub producers: Bytes,
}

impl Index {
    /// Returns the object's bytes.
    pub fn encode(&self) -> Bytes {
        codec::encode(MAGIC, |out| {
            out.put_i64_le(self.start.get());
            out.put_i64_le(self.end.get());
            codec::put_list(out, &self.chunks, |chunk, out| {
                out.put_i64_le(chunk.end.get());
                out.put_u32_le(chunk.bytes);
                out.put_i64_le(chunk.max_timestamp_ms);
                out.put_u32_le(chunk.crc);
            });
            codec::put_list(out, &self.aborted, |aborted, out| {
                out.put_i64_le(aborted.producer_id);
                out.put_i64_le(aborted.first_offset.get());
                out.put_i64_le(aborted.marker_offset.get());
            });
            out.put_slice(&self.producers);
        })
    }

    /// Decodes an object. The caller must compare its offsets with those of the manifest's entry.
    ///
    /// # Errors
    /// The object is corrupt, or has a later format.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        codec::decode(MAGIC, bytes, |cursor| {
            let start = cursor.offset()?;
            let end = cursor.offset()?;
            require(start < end, "empty offset range")?;
            let chunks = read_chunks(cursor, start..end)?;
            let aborted = cursor.list(ABORTED_BYTES, |cursor| {
                Ok(AbortedTransaction {
                    producer_id: cursor.i64()?,
                    first_offset: cursor.offset()?,
                    marker_offset: cursor.offset()?,
                })
            })?;
            Ok(Self { start, end, chunks, aborted, producers: Bytes::copy_from_slice(cursor.rest()) })
        })
    }

    /// Returns the manifest's entry for the object, whose index has `index_bytes`.
    pub(crate) fn entry(&self, id: ObjectId, index_bytes: u64, last_append_ms: i64) -> Entry {
        let timestamps = self.chunks.iter().map(|chunk| chunk.max_timestamp_ms);
        let max_timestamp_ms = timestamps.fold(cairn_record::NO_TIMESTAMP_MS, i64::max);
        Entry {
            id,
            start: self.start,
            end: self.end,
            bytes: self.log_bytes(),
            index_bytes,
            max_timestamp_ms,
            last_append_ms,
        }
    }

    /// Whether this is the index of the object that `entry` describes.
    pub fn matches(&self, entry: &Entry) -> bool {
        self.start <= entry.start && self.end >= entry.end && self.log_bytes() == entry.bytes
    }

    /// Returns the size of the log object.
    pub fn log_bytes(&self) -> u64 {
        self.chunks.last().map_or(0, |chunk| chunk.range().end)
    }
}

fn read_chunks(cursor: &mut Cursor<'_>, offsets: Range<Offset>) -> Result<Vec<Chunk>, FormatError> {
    let mut start = offsets.start;
    let mut position = 0;
    cursor.list(CHUNK_BYTES, |cursor| {
        let end = cursor.offset()?;
        let bytes = cursor.u32()?;
        require(start < end && end <= offsets.end && bytes > 0, "a chunk is empty or out of order")?;
        let chunk =
            Chunk { start, end, position, bytes, max_timestamp_ms: cursor.i64()?, crc: cursor.u32()? };
        start = end;
        position = chunk.range().end;
        Ok(chunk)
    })
}
