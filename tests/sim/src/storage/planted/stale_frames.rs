//! Rewrites stale frames from a journal file's previous generation so that they appear current. This simulates a
//! reader that verifies checksums but ignores generation, sequence and chain. The constants follow the journal format.

use std::ops::Range;

const HEADER_BYTES: usize = 8192;
const FRAME_HEADER_BYTES: usize = 64;
const FLAGS: usize = 10;
const FLAG_FIRST: u8 = 1;
const FLAG_LAST: u8 = 2;

/// Field positions in the file header.
mod head {
    use std::ops::Range;
    pub(super) const GENERATION: Range<usize> = 16..24;
    pub(super) const BLOCK_BYTES: Range<usize> = 32..36;
    pub(super) const FIRST_SEQUENCE: Range<usize> = 40..48;
    pub(super) const CHAIN: Range<usize> = 48..56;
}

/// Field positions in a frame.
mod frame {
    use std::ops::Range;
    pub(super) const CHECKSUM: Range<usize> = 0..4;
    pub(super) const LENGTH: Range<usize> = 4..8;
    pub(super) const CHAIN: Range<usize> = 12..16;
    pub(super) const GENERATION: Range<usize> = 16..24;
    pub(super) const SEQUENCE: Range<usize> = 24..32;
    pub(super) const SYNCED: Range<usize> = 56..64;
}

/// Rewrites a whole journal file. Leaves bytes that it cannot parse unchanged.
pub(super) fn restamp_stale_frames(file: &mut [u8]) {
    let generation = read_field(file, head::GENERATION);
    let block = usize::try_from(read_field(file, head::BLOCK_BYTES)).unwrap_or(0);
    let mut sequence = read_field(file, head::FIRST_SEQUENCE);
    let mut chain = read_field(file, head::CHAIN);
    if generation == 0 || block == 0 {
        return;
    }
    let mut position = HEADER_BYTES.next_multiple_of(block);
    let mut in_group = false;
    while let Some(frame) = valid_frame(file, position) {
        let flags = frame.get(FLAGS).copied().unwrap_or(0);
        let frame_generation = read_field(frame, frame::GENERATION);
        let follows = frame_generation == generation && read_field(frame, frame::SEQUENCE) == sequence;
        if (flags & FLAG_FIRST != 0) == in_group || (!follows && frame_generation >= generation) {
            return;
        }
        if !follows {
            let synced = read_field(frame, frame::SYNCED).min(sequence);
            write_field(frame, frame::GENERATION, generation);
            write_field(frame, frame::SEQUENCE, sequence);
            write_field(frame, frame::SYNCED, synced);
            write_field(frame, frame::CHAIN, chain);
            let checksum = crc32(frame.get(4..).unwrap_or_default());
            write_field(frame, frame::CHECKSUM, u64::from(checksum));
        }
        sequence += 1;
        chain = read_field(frame, frame::CHECKSUM);
        let end = position + frame.len();
        in_group = flags & FLAG_LAST == 0;
        position = if in_group { end } else { end.next_multiple_of(block) };
    }
}

/// Returns the frame at a position, if its checksum is valid.
fn valid_frame(file: &mut [u8], position: usize) -> Option<&mut [u8]> {
    let length = usize::try_from(read_field(file.get(position..)?, frame::LENGTH)).ok()?;
    let frame = file.get_mut(position..position.checked_add(length.max(FRAME_HEADER_BYTES))?)?;
    let stored = read_field(frame, frame::CHECKSUM);
    (u64::from(crc32(frame.get(4..)?)) == stored && length >= FRAME_HEADER_BYTES).then_some(frame)
}

fn read_field(bytes: &[u8], range: Range<usize>) -> u64 {
    let field = bytes.get(range).unwrap_or_default();
    field.iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

fn write_field(bytes: &mut [u8], range: Range<usize>, value: u64) {
    let field = bytes.get_mut(range).unwrap_or_default();
    for (to, from) in field.iter_mut().zip(value.to_le_bytes()) {
        *to = from;
    }
}

/// CRC-32 (IEEE), bit by bit: the files are small.
fn crc32(bytes: &[u8]) -> u32 {
    let step = |crc: u32, byte: &u8| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| crc >> 1 ^ if crc & 1 == 1 { 0xedb8_8320 } else { 0 })
    };
    !bytes.iter().fold(u32::MAX, step)
}
