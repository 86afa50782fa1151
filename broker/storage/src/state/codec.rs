//! Encodes and decodes a log's state as a checkpoint entry. An empty log takes 33 bytes; absent parts take no space.
//!
//! ```text
//! flags (1):     1 segments, 2 epochs, 4 producers, 8 producers extend a snapshot, 16 holes, 32 compacted,
//!                64 suspect: synced frames may be missing, and the replica has not been in sync since
//! journal sequence that the entry covers (8), log start (8), log end (8), high watermark (8)
//! if compacted:  offset below which the log is compacted (8)
//! if segments:   count (4), each: base offset (8), end offset (8), size (8), first append time in ms (8),
//!                flags (1: 1 no offset gaps, 2 end must be trimmed, 4 has a version, 8 has gap checksums, from level 6),
//!                version N (4, if flagged), number of entries in the index file (4), the rest of the index,
//!                if flagged: the checksum at each of those entries (4) and at the end (4), the end of the last batch (8)
//! if epochs:     count (4), each: leader epoch (4), first offset (8)
//! if holes:      count (4), each a lost or corrupt range: from (8), to (8), segment base offset (8), byte position (8)
//! if producers:  snapshot offset (8, if flagged), then producers as in a snapshot
//! ```

use super::{LogState, epochs::EpochCache};
use crate::{
    LogOptions,
    decode::{Cursor, DecodeError, encode_count},
    segment::{Segment, hole::Hole},
};
use cairn_base::ids::Offset;

const HAS_SEGMENTS: u8 = 1;
const HAS_EPOCHS: u8 = 2;
const HAS_PRODUCERS: u8 = 4;
const HAS_SNAPSHOT: u8 = 8;
const HAS_HOLES: u8 = 16;
const IS_COMPACTED: u8 = 32;
const IS_SUSPECT: u8 = 64;
const ALL: u8 =
    HAS_SEGMENTS | HAS_EPOCHS | HAS_PRODUCERS | HAS_SNAPSHOT | HAS_HOLES | IS_COMPACTED | IS_SUSPECT;
/// Encoded size of a hole: from, to, segment, position.
const HOLE_BYTES: usize = 4 * 8;

impl LogState {
    /// Encodes the checkpoint entry. Adds no checksum.
    pub(crate) fn encode(&self) -> Box<[u8]> {
        let mut out = Vec::with_capacity(64);
        // Omit an empty segment: it was created for an append that has not happened yet, and will be created again.
        let segments: Vec<&Segment> = self.segments.iter().filter(|segment| segment.bytes > 0).collect();
        let snapshot = self.snapshot_base.filter(|_| !self.producers.is_empty());
        let flags = [
            (!segments.is_empty(), HAS_SEGMENTS),
            (self.epochs.latest().is_some(), HAS_EPOCHS),
            (!self.producers.is_empty(), HAS_PRODUCERS),
            (snapshot.is_some(), HAS_SNAPSHOT),
            (!self.holes.is_empty(), HAS_HOLES),
            (self.compacted_to > self.start, IS_COMPACTED),
            (self.suspect, IS_SUSPECT),
        ];
        out.push(flags.iter().filter(|(has, _)| *has).map(|(_, flag)| flag).sum());
        out.extend_from_slice(&self.covers.to_le_bytes());
        out.extend_from_slice(&self.start.get().to_le_bytes());
        out.extend_from_slice(&self.end.get().to_le_bytes());
        out.extend_from_slice(&self.high_watermark.get().to_le_bytes());
        if self.compacted_to > self.start {
            out.extend_from_slice(&self.compacted_to.get().to_le_bytes());
        }
        if !segments.is_empty() {
            out.extend_from_slice(&encode_count(segments.len()));
            for segment in &segments {
                segment.encode(&mut out);
            }
        }
        if self.epochs.latest().is_some() {
            self.epochs.encode(&mut out);
        }
        if !self.holes.is_empty() {
            out.extend_from_slice(&encode_count(self.holes.len()));
            for hole in &self.holes {
                for offset in [hole.from, hole.to, hole.segment] {
                    out.extend_from_slice(&offset.get().to_le_bytes());
                }
                out.extend_from_slice(&hole.position.to_le_bytes());
            }
        }
        if !self.producers.is_empty() {
            if let Some(snapshot) = snapshot {
                out.extend_from_slice(&snapshot.get().to_le_bytes());
            }
            self.producers.encode_since(snapshot.unwrap_or(Offset::ZERO), &mut out);
        }
        out.into_boxed_slice()
    }

    /// Decodes a checkpoint entry. If the producer state is a delta against a snapshot, returns its bytes undecoded,
    /// for the caller to apply to that snapshot.
    ///
    /// # Errors
    /// The bytes are not a valid entry.
    pub(crate) fn decode(
        entry: &[u8],
        options: LogOptions,
        index_interval_bytes: u64,
    ) -> Result<(Self, Vec<u8>), DecodeError> {
        let mut bytes = Cursor::new(entry);
        let flags = bytes.u8()?;
        let covers = bytes.u64()?;
        let before = bytes;
        let start = Offset(bytes.i64()?);
        let end = Offset(bytes.i64()?);
        let high_watermark = Offset(bytes.i64()?);
        if flags & !ALL != 0 || start.get() < 0 || end < start {
            return Err(before.error("a log's flags, start or end are out of range"));
        }
        let suspect = flags & IS_SUSPECT != 0;
        let mut state = Self { covers, end, high_watermark, suspect, ..Self::new(start, options) };
        if flags & IS_COMPACTED != 0 {
            state.compacted_to = Offset(bytes.i64()?);
            if !(start..=end).contains(&state.compacted_to) {
                return Err(before.error("a log was compacted beyond its end"));
            }
        }
        if flags & HAS_SEGMENTS != 0 {
            state.segments = Segment::decode_all(&mut bytes, index_interval_bytes)?;
        }
        if state.segments.last().is_some_and(|last| last.end > end) {
            return Err(before.error("a segment reaches beyond its log's end"));
        }
        if flags & HAS_EPOCHS != 0 {
            state.epochs = EpochCache::decode(&mut bytes)?;
        }
        if flags & HAS_HOLES != 0 {
            for _ in 0..bytes.count(HOLE_BYTES)? {
                let from = Offset(bytes.i64()?);
                let to = Offset(bytes.i64()?);
                let segment = Offset(bytes.i64()?);
                state.holes.push(Hole { from, to, segment, position: bytes.u64()? });
            }
        }
        let mut producer_delta = Vec::new();
        if flags & HAS_SNAPSHOT != 0 {
            state.snapshot_base = Some(Offset(bytes.i64()?));
            producer_delta = bytes.rest().to_vec();
        } else if flags & HAS_PRODUCERS != 0 {
            state.producers.decode_onto(&mut bytes)?;
            bytes.finish()?;
        } else {
            bytes.finish()?;
        }
        Ok((state, producer_delta))
    }
}
