//! Encodes and decodes journal frames. Decoding any bytes gives a frame or an error, and an encoded frame decodes to
//! the same frame.
//!
//! ```text
//! bytes  0..4   CRC-32 of 4..covered             24..32  sequence number
//!        4..8   length of the frame in bytes     32..40  log id
//!        8      version, 1                       40..48  base offset (end, start: whatever offset the kind has)
//!        9      kind                             48..52  leader epoch
//!       10      flags: 1 first, 2 last of group  52..56  zero; ignored when read
//!       11      zero                             56..64  every frame below this sequence was synced when it was written
//!       12..16  CRC-32 of the frame before       64..    payload
//!       16..24  generation of the file
//! ```
//!
//! All numbers are little-endian. The payload depends on the kind. An append has the segment's base offset, the
//! position in the segment and the batch. An in-place or deferred append has the same, with only the batch's header. Log start and
//! delete have one byte, the cause. Reset has the cause and a producer snapshot. Truncate has a position and an
//! optional producer snapshot. The other kinds have none. The CRC covers the whole frame, except that for an append it
//! stops at the end of the batch header. That header has the CRC-32C of the rest, which the producer computed and every
//! append has verified.
//!
//! That saves the journal thread a pass over the data. A batch with a wrong checksum would look like journal corruption at
//! startup.

use super::frame::{Frame, FrameBody, FrameKind};
use crate::{DeletionCause, decode::Cursor};
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, LogId, Offset};
use cairn_record::{Batch, BatchHeader, CRC_FROM, HEADER_BYTES, StampedBatch, crc32c};

/// Bytes before the payload.
pub(super) const FRAME_HEADER_BYTES: usize = 64;
/// Bytes of an append frame before its batch.
pub(super) const APPEND_BYTES: usize = FRAME_HEADER_BYTES + 16;
/// Size of a frame whose batch is stored only in its segment.
pub(super) const IN_PLACE_BYTES: usize = APPEND_BYTES + HEADER_BYTES;
/// Bytes of an append that the frame's own checksum covers.
const APPEND_BYTES_COVERED: usize = APPEND_BYTES + HEADER_BYTES;
/// The version that is written, and the newest that is read.
pub(super) const FRAME_VERSION: u8 = 1;
const FLAG_FIRST: u8 = 1;
const FLAG_LAST: u8 = 2;

/// A frame's position in the journal and in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FramePosition {
    pub(super) generation: u64,
    pub(super) sequence: u64,
    /// Every frame below this sequence was synced when this one was written.
    pub(super) synced: u64,
    /// CRC of the previous frame.
    pub(super) chain: u32,
    /// The frame begins a group, at a block boundary.
    pub(super) first: bool,
    /// Ends a group; zeros follow up to the next block.
    pub(super) last: bool,
}

/// Bytes of the frame as it will be written.
pub(super) fn encoded_bytes(frame: &Frame) -> usize {
    match &frame.body {
        FrameBody::Append { batch, .. } => APPEND_BYTES + batch.total_bytes(),
        FrameBody::InPlace { .. } => IN_PLACE_BYTES,
        FrameBody::LogStart { .. } | FrameBody::Delete { .. } => FRAME_HEADER_BYTES + 1,
        FrameBody::Reset { producers, .. } => FRAME_HEADER_BYTES + 1 + producers.len(),
        FrameBody::Truncate { producers, .. } => FRAME_HEADER_BYTES + 8 + producers.len(),
        FrameBody::Create { .. }
        | FrameBody::Epoch { .. }
        | FrameBody::HighWatermark { .. }
        | FrameBody::Synced => FRAME_HEADER_BYTES,
    }
}

/// Writes a frame to the beginning of `out`, which has room for [`encoded_bytes`]. Returns its checksum.
pub(super) fn encode(frame: &Frame, frame_position: FramePosition, out: &mut [u8]) -> u32 {
    let length = encoded_bytes(frame);
    let Ok(length_field) = u32::try_from(length) else { panic!("a frame of {length} bytes") };
    let (kind, offset, epoch) = header_fields(&frame.body);
    let mut writer = Writer { out, at: 4 };
    writer.put(&length_field.to_le_bytes());
    let flags =
        if frame_position.first { FLAG_FIRST } else { 0 } | if frame_position.last { FLAG_LAST } else { 0 };
    writer.put(&[FRAME_VERSION, kind as u8, flags, 0]);
    writer.put(&frame_position.chain.to_le_bytes());
    writer.put(&frame_position.generation.to_le_bytes());
    writer.put(&frame_position.sequence.to_le_bytes());
    writer.put(&frame.log.get().to_le_bytes());
    writer.put(&offset.get().to_le_bytes());
    writer.put(&epoch.get().to_le_bytes());
    writer.put(&[0; 4]);
    writer.put(&frame_position.synced.to_le_bytes());
    match &frame.body {
        FrameBody::Append { segment_base, position, batch } => {
            writer.put(&segment_base.get().to_le_bytes());
            writer.put(&position.to_le_bytes());
            writer.put(batch.header_bytes());
            writer.put(batch.body());
        }
        FrameBody::InPlace { segment_base, position, header, .. } => {
            writer.put(&segment_base.get().to_le_bytes());
            writer.put(&position.to_le_bytes());
            writer.put(&header.encode());
        }
        FrameBody::LogStart { cause, .. } | FrameBody::Delete { cause } => writer.put(&[cause.code()]),
        FrameBody::Reset { cause, producers, .. } => {
            writer.put(&[cause.code()]);
            writer.put(producers);
        }
        FrameBody::Truncate { position, producers, .. } => {
            writer.put(&position.to_le_bytes());
            writer.put(producers);
        }
        FrameBody::Create { .. }
        | FrameBody::Epoch { .. }
        | FrameBody::HighWatermark { .. }
        | FrameBody::Synced => {}
    }
    assert!(writer.at == length, "a frame of {length} bytes was written with {}", writer.at);
    writer.write_checksum(covered_bytes(kind as u8, length))
}

/// Returns the kind, offset and epoch for a frame's header.
fn header_fields(body: &FrameBody) -> (FrameKind, Offset, LeaderEpoch) {
    let none = LeaderEpoch(0);
    match body {
        FrameBody::Append { batch, .. } => {
            let header = batch.header();
            (FrameKind::Append, Offset(header.base_offset), LeaderEpoch(header.leader_epoch))
        }
        FrameBody::InPlace { header, is_deferred, .. } => {
            let kind = if *is_deferred { FrameKind::Deferred } else { FrameKind::InPlace };
            (kind, Offset(header.base_offset), LeaderEpoch(header.leader_epoch))
        }
        FrameBody::Truncate { end, .. } => (FrameKind::Truncate, *end, none),
        FrameBody::LogStart { start, .. } => (FrameKind::LogStart, *start, none),
        FrameBody::Reset { start, .. } => (FrameKind::Reset, *start, none),
        FrameBody::Create { start } => (FrameKind::Create, *start, none),
        FrameBody::Delete { .. } => (FrameKind::Delete, Offset::ZERO, none),
        FrameBody::Epoch { epoch, start } => (FrameKind::Epoch, *start, *epoch),
        FrameBody::HighWatermark { offset } => (FrameKind::HighWatermark, *offset, none),
        FrameBody::Synced => (FrameKind::Synced, Offset::ZERO, none),
    }
}

/// Writes bytes sequentially. Writing past the end is a bug and panics.
struct Writer<'a> {
    out: &'a mut [u8],
    at: usize,
}

impl Writer<'_> {
    fn put(&mut self, bytes: &[u8]) {
        let end = self.at + bytes.len();
        match self.out.get_mut(self.at..end) {
            Some(target) => target.copy_from_slice(bytes),
            None => panic!("a frame does not fit its buffer of {} bytes", self.out.len()),
        }
        self.at = end;
    }

    /// Computes the checksum and stores it before the bytes that it covers.
    fn write_checksum(self, covered_bytes: usize) -> u32 {
        let checksum = crc32fast::hash(self.out.get(4..covered_bytes).unwrap_or_default());
        if let Some(target) = self.out.first_chunk_mut::<4>() {
            *target = checksum.to_le_bytes();
        }
        checksum
    }
}

/// A parsed frame header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameHead {
    pub(super) position: FramePosition,
    /// Length of the whole frame.
    pub(super) length: usize,
    pub(super) checksum: u32,
    pub(super) version: u8,
    pub(super) kind: u8,
    pub(super) log: LogId,
    offset: i64,
    epoch: i32,
}

impl FrameHead {
    /// Parses the header at the start of `bytes`. Trust none of its fields until [`FrameHead::is_intact`] succeeds.
    pub(super) fn parse(bytes: &[u8]) -> Option<FrameHead> {
        let mut cursor = Cursor::new(bytes);
        let checksum = cursor.u32().ok()?;
        let length = usize::try_from(cursor.u32().ok()?).ok()?;
        let [version, kind, flags, _] = cursor.array().ok()?;
        let chain = cursor.u32().ok()?;
        let generation = cursor.u64().ok()?;
        let sequence = cursor.u64().ok()?;
        let log = LogId(cursor.u64().ok()?);
        let offset = cursor.i64().ok()?;
        let epoch = cursor.i32().ok()?;
        cursor.u32().ok()?;
        let synced = cursor.u64().ok()?;
        let first = flags & FLAG_FIRST != 0;
        let last = flags & FLAG_LAST != 0;
        let position = FramePosition { generation, sequence, synced, chain, first, last };
        (length >= FRAME_HEADER_BYTES).then_some(FrameHead {
            position,
            length,
            checksum,
            version,
            kind,
            log,
            offset,
            epoch,
        })
    }

    /// Whether the checksums match the whole frame at the start of `bytes`.
    pub(super) fn is_intact(&self, bytes: &[u8]) -> bool {
        let covered = bytes.get(4..covered_bytes(self.kind, self.length));
        covered.is_some_and(|covered| crc32fast::hash(covered) == self.checksum)
            && (self.kind != FrameKind::Append as u8 || self.is_batch_intact(bytes))
    }

    /// Verifies the batch's own CRC. The frame checksum has already verified the batch header that holds it.
    fn is_batch_intact(&self, bytes: &[u8]) -> bool {
        let batch = bytes.get(APPEND_BYTES..self.length).unwrap_or_default();
        let header = BatchHeader::parse(batch);
        header.is_ok_and(|header| {
            header.total_bytes() == batch.len()
                && batch.get(CRC_FROM..).is_some_and(|covered| crc32c(covered) == header.crc)
        })
    }
}

/// Returns the offset in the frame at which its own checksum's coverage ends.
fn covered_bytes(kind: u8, length: usize) -> usize {
    if kind == FrameKind::Append as u8 { length.min(APPEND_BYTES_COVERED) } else { length }
}

/// Why this build cannot use an intact frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FrameError {
    /// A newer build wrote this version or kind.
    Newer {
        /// The unknown version or kind.
        found: u8,
    },
    /// The checksum matches, but the content is invalid.
    Malformed(&'static str),
}

/// Checks that this build knows the frame's version and kind.
pub(super) fn check_known(head: &FrameHead) -> Result<FrameKind, FrameError> {
    if head.version != FRAME_VERSION {
        return Err(FrameError::Newer { found: head.version });
    }
    Ok(match head.kind {
        1 => FrameKind::Append,
        2 => FrameKind::Truncate,
        3 => FrameKind::LogStart,
        4 => FrameKind::Create,
        5 => FrameKind::Delete,
        6 => FrameKind::Epoch,
        8 => FrameKind::Reset,
        9 => FrameKind::Synced,
        10 => FrameKind::InPlace,
        11 => FrameKind::Deferred,
        12 => FrameKind::HighWatermark,
        found => return Err(FrameError::Newer { found }),
    })
}

/// Decodes a frame whose checksum has been verified. `frame` is the whole frame.
pub(super) fn decode(head: &FrameHead, frame: &Bytes) -> Result<Frame, FrameError> {
    let kind = check_known(head)?;
    let payload = frame.get(FRAME_HEADER_BYTES..head.length);
    let payload = payload.ok_or(FrameError::Malformed("it is shorter than its length"))?;
    let offset = Offset(head.offset);
    if head.offset < 0 {
        return Err(FrameError::Malformed("its offset is negative"));
    }
    let without_payload = |body| {
        if payload.is_empty() { Ok(body) } else { Err(FrameError::Malformed("it has an unexpected payload")) }
    };
    let body = match kind {
        FrameKind::Append => decode_append(head, frame.slice(FRAME_HEADER_BYTES..head.length))?,
        FrameKind::InPlace | FrameKind::Deferred => decode_in_place(head, payload)?,
        FrameKind::Truncate => {
            let Ok(position) = Cursor::new(payload).u64() else {
                return Err(FrameError::Malformed("a truncation has no position"));
            };
            let producers = frame.slice(FRAME_HEADER_BYTES + 8..head.length);
            FrameBody::Truncate { end: offset, position, producers }
        }
        FrameKind::LogStart => FrameBody::LogStart { start: offset, cause: decode_cause(payload)? },
        FrameKind::Reset => FrameBody::Reset {
            start: offset,
            cause: decode_cause(payload.get(..1).unwrap_or_default())?,
            producers: frame.slice(FRAME_HEADER_BYTES + 1..head.length),
        },
        FrameKind::Create => without_payload(FrameBody::Create { start: offset })?,
        FrameKind::Delete => FrameBody::Delete { cause: decode_cause(payload)? },
        FrameKind::Epoch => {
            without_payload(FrameBody::Epoch { epoch: LeaderEpoch(head.epoch), start: offset })?
        }
        FrameKind::HighWatermark => without_payload(FrameBody::HighWatermark { offset })?,
        FrameKind::Synced => without_payload(FrameBody::Synced)?,
    };
    Ok(Frame { log: head.log, body })
}

fn decode_append(head: &FrameHead, payload: Bytes) -> Result<FrameBody, FrameError> {
    let mut cursor = Cursor::new(&payload);
    let (segment_base, position) = decode_location(&mut cursor)?;
    let batch = payload.slice(payload.len() - cursor.remaining()..);
    let Ok(batch) = Batch::parse(batch) else {
        return Err(FrameError::Malformed("an append does not have exactly one batch"));
    };
    check_location(head, segment_base, batch.header())?;
    let base = batch.header().base_offset;
    let epoch = batch.header().leader_epoch;
    let batch: StampedBatch = batch.stamp(base, epoch, None);
    Ok(FrameBody::Append { segment_base, position, batch })
}

fn decode_in_place(head: &FrameHead, payload: &[u8]) -> Result<FrameBody, FrameError> {
    let mut cursor = Cursor::new(payload);
    let (segment_base, position) = decode_location(&mut cursor)?;
    let header = payload.get(payload.len() - cursor.remaining()..).unwrap_or_default();
    let Some(header) = BatchHeader::parse(header).ok().filter(|_| header.len() == HEADER_BYTES) else {
        return Err(FrameError::Malformed("an in-place append does not have exactly one batch header"));
    };
    check_location(head, segment_base, &header)?;
    let is_deferred = head.kind == FrameKind::Deferred as u8;
    Ok(FrameBody::InPlace { segment_base, position, header, is_deferred })
}

/// Reads the segment base and position that precede a batch or its header.
fn decode_location(cursor: &mut Cursor<'_>) -> Result<(Offset, u64), FrameError> {
    match (cursor.i64(), cursor.u64()) {
        (Ok(segment_base), Ok(position)) => Ok((Offset(segment_base), position)),
        _ => Err(FrameError::Malformed("an append has no segment position")),
    }
}

fn check_location(head: &FrameHead, segment_base: Offset, header: &BatchHeader) -> Result<(), FrameError> {
    let base = header.base_offset;
    let epoch = header.leader_epoch;
    if segment_base.get() < 0 || segment_base.get() > base || base != head.offset || epoch != head.epoch {
        return Err(FrameError::Malformed("an append's frame header and batch disagree"));
    }
    Ok(())
}

fn decode_cause(payload: &[u8]) -> Result<DeletionCause, FrameError> {
    let cause = if let [code] = payload { DeletionCause::from_code(*code) } else { None };
    cause.ok_or(FrameError::Malformed("its deletion cause is unknown"))
}
