//! The on-disk encoding of producer state: a complete snapshot file, and the delta against a snapshot that the
//! checkpoint stores. Decoding either returns exactly what was written or fails. The state can always be rebuilt from
//! the batches.
//!
//! ```text
//! "CPRD", version 1 (1), log end (8)
//! forgotten producers (1): 0 none, 1 any id, 2 only ids up to the one that follows (8); plus 128 if transactions
//!   follow the producers. 2 and 128 need feature level 2
//! count (4), then for each producer in order of id:
//!   id (8), epoch (2), end offset of its latest batch (8), an unused offset or -1 (8), last write time in ms (8),
//!   count of its latest batches, at most five (1), each: first sequence (4), last sequence (4), base offset (8), end offset (8),
//!   whether the broker set the append time (1), append time (8)
//! if transactions: see broker/storage/src/state/transactions/codec.rs
//! CRC-32 (4)
//! ```

use super::{ANY_ID, BATCHES_MAX, CachedBatch, Producer, Producers};
use crate::decode::{Cursor, DecodeError, append_checksum, encode_count, verify_checksum};
use cairn_base::ids::Offset;
use std::collections::VecDeque;

const FILE_MAGIC: [u8; 4] = *b"CPRD";
const FILE_VERSION: u8 = 1;
/// Minimum encoded size of a producer: id, epoch, end, an unused offset, time, batch count.
const PRODUCER_BYTES_MIN: usize = 8 + 2 + 8 + 8 + 8 + 1;
/// Encodes an absent offset or time.
const NONE: i64 = -1;
/// The values of the byte that describes forgotten producers. The last needs feature level 2, and the id follows it.
const NONE_FORGOTTEN: u8 = 0;
const ANY_FORGOTTEN: u8 = 1;
const FORGOTTEN_UP_TO: u8 = 2;
/// Set in the same byte if transaction state follows the producers. Needs feature level 2.
const HAS_TRANSACTIONS: u8 = 0x80;

impl Producers {
    /// Encodes the snapshot file of the state at log end offset `end`.
    pub(crate) fn encode_snapshot(&self, end: Offset) -> Vec<u8> {
        let mut out = Vec::new();
        out.extend_from_slice(&FILE_MAGIC);
        out.push(FILE_VERSION);
        out.extend_from_slice(&end.get().to_le_bytes());
        self.encode_since(Offset::ZERO, &mut out);
        append_checksum(out)
    }

    /// Decodes a snapshot file of the state at log end offset `end`.
    ///
    /// # Errors
    /// The file is corrupt, has another version or is for another offset.
    pub(crate) fn decode_snapshot(file: &[u8], end: Offset) -> Result<Self, DecodeError> {
        let mut bytes = Cursor::new(verify_checksum(file)?);
        if bytes.array()? != FILE_MAGIC {
            return Err(bytes.error("this is not a producer snapshot"));
        }
        if bytes.u8()? != FILE_VERSION {
            return Err(bytes.error("unsupported producer snapshot version"));
        }
        if bytes.i64()? != end.get() {
            return Err(bytes.error("the producer snapshot is for another offset"));
        }
        let mut producers = Self::default();
        producers.decode_onto(&mut bytes)?;
        if producers.reaches_beyond(end) {
            return Err(bytes.error("a producer snapshot reaches beyond its own offset"));
        }
        bytes.finish()?;
        Ok(producers)
    }

    /// Appends the producers that have a batch after `since`. Together with a snapshot at `since` they form the
    /// complete state, except that producers that expired in between reappear (and expire again). Adds no checksum.
    pub(crate) fn encode_since(&self, since: Offset, out: &mut Vec<u8>) {
        let changed = || self.by_id.iter().filter(|(_, producer)| producer.end_offset > since);
        let flag = if self.transactions.is_empty() { 0 } else { HAS_TRANSACTIONS };
        match self.forgotten_max {
            None => out.push(NONE_FORGOTTEN | flag),
            Some(ANY_ID) => out.push(ANY_FORGOTTEN | flag),
            Some(id) => {
                out.push(FORGOTTEN_UP_TO | flag);
                out.extend_from_slice(&id.to_le_bytes());
            }
        }
        out.extend_from_slice(&encode_count(changed().count()));
        for (id, producer) in changed() {
            out.extend_from_slice(&id.to_le_bytes());
            encode_producer(producer, out);
        }
        if flag != 0 {
            self.transactions.encode_since(since, out);
        }
    }

    /// Decodes what [`Producers::encode_since`] wrote and applies it to this state.
    ///
    /// # Errors
    /// The data ends early or describes an impossible state. Part of it may have been applied.
    pub(crate) fn decode_onto(&mut self, bytes: &mut Cursor<'_>) -> Result<(), DecodeError> {
        let first = bytes.u8()?;
        let forgotten_max = match first & !HAS_TRANSACTIONS {
            NONE_FORGOTTEN => None,
            ANY_FORGOTTEN => Some(ANY_ID),
            FORGOTTEN_UP_TO => Some(bytes.i64()?),
            _ => return Err(bytes.error("the byte that describes forgotten producers is not 0, 1 or 2")),
        };
        self.forgotten_max = self.forgotten_max.max(forgotten_max);
        let count = bytes.count(PRODUCER_BYTES_MIN)?;
        let mut last_id = NONE;
        for _ in 0..count {
            let before = *bytes;
            let id = bytes.i64()?;
            if id <= last_id {
                return Err(before.error("producer ids are negative or do not increase"));
            }
            last_id = id;
            self.by_id.insert(id, decode_producer(bytes)?);
        }
        if first & HAS_TRANSACTIONS == 0 { Ok(()) } else { self.transactions.decode_onto(bytes) }
    }
}

fn encode_producer(producer: &Producer, out: &mut Vec<u8>) {
    out.extend_from_slice(&producer.epoch.to_le_bytes());
    out.extend_from_slice(&producer.end_offset.get().to_le_bytes());
    out.extend_from_slice(&NONE.to_le_bytes());
    out.extend_from_slice(&producer.recorded_ms.to_le_bytes());
    // At most BATCHES_MAX.
    out.push(u8::try_from(producer.batches.len()).unwrap_or(u8::MAX));
    for batch in &producer.batches {
        out.extend_from_slice(&batch.base_sequence.to_le_bytes());
        out.extend_from_slice(&batch.last_sequence.to_le_bytes());
        out.extend_from_slice(&batch.base_offset.get().to_le_bytes());
        out.extend_from_slice(&batch.end_offset.get().to_le_bytes());
        out.push(u8::from(batch.append_time_ms.is_some()));
        out.extend_from_slice(&batch.append_time_ms.unwrap_or(NONE).to_le_bytes());
    }
}

fn decode_producer(bytes: &mut Cursor<'_>) -> Result<Producer, DecodeError> {
    let start = *bytes;
    let epoch = bytes.i16()?;
    let end_offset = Offset(bytes.i64()?);
    // The first release stored the offset of the first batch with the transactional attribute here.
    if !(NONE..end_offset.get()).contains(&bytes.i64()?) {
        return Err(start.error("a transaction begins outside the log"));
    }
    let recorded_ms = bytes.i64()?;
    let count = usize::from(bytes.u8()?);
    if count > BATCHES_MAX || epoch < 0 || end_offset.get() <= 0 {
        return Err(start.error("a producer's epoch, end or count of batches is out of range"));
    }
    let mut batches: VecDeque<CachedBatch> = VecDeque::with_capacity(count);
    for _ in 0..count {
        let before = *bytes;
        let batch = decode_batch(bytes)?;
        let floor = batches.back().map_or(Offset::ZERO, |last| last.end_offset);
        if batch.base_offset < floor || batch.end_offset > end_offset {
            return Err(before.error("a producer's batches overlap or reach beyond its end"));
        }
        batches.push_back(batch);
    }
    Ok(Producer { epoch, batches, end_offset, recorded_ms })
}

fn decode_batch(bytes: &mut Cursor<'_>) -> Result<CachedBatch, DecodeError> {
    let start = *bytes;
    let base_sequence = bytes.i32()?;
    let last_sequence = bytes.i32()?;
    let base_offset = Offset(bytes.i64()?);
    let end_offset = Offset(bytes.i64()?);
    let append_time_ms = match (bytes.u8()?, bytes.i64()?) {
        (0, _) => None,
        (1, time_ms) => Some(time_ms),
        _ => return Err(start.error("a flag is neither 0 nor 1")),
    };
    if base_sequence < 0 || last_sequence < 0 || base_offset.get() < 0 || end_offset <= base_offset {
        return Err(start.error("a batch's sequences or offsets are out of range"));
    }
    Ok(CachedBatch { base_sequence, last_sequence, base_offset, end_offset, append_time_ms })
}
