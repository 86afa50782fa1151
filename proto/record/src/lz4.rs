//! LZ4 frames (LZ4 frame format 1.6) as Kafka clients write them: one frame, blocks independent or linked. Blocks are
//! decompressed straight into the output, so that no size in the frame header reserves memory. The frame's own
//! checksums are verified on produce only: once a batch is stored, its CRC-32C covers every byte of the frame.

use crate::bounded::{CodecError, reserve};
use lz4_flex::{
    block::{DecompressError, decompress_into, decompress_into_with_dict},
    frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo},
};
use std::io::{self, Write};
use twox_hash::XxHash32;

const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
const VERSION_MASK: u8 = 0b1100_0000;
const VERSION_1: u8 = 0b0100_0000;
const INDEPENDENT_BIT: u8 = 1 << 5;
const BLOCK_CHECKSUM_BIT: u8 = 1 << 4;
const CONTENT_SIZE_BIT: u8 = 1 << 3;
const CONTENT_CHECKSUM_BIT: u8 = 1 << 2;
const DICTIONARY_BIT: u8 = 1;
const RESERVED_FLAG_BIT: u8 = 1 << 1;
const RESERVED_DESCRIPTOR_BITS: u8 = 0b1000_1111;
const UNCOMPRESSED_BIT: u32 = 1 << 31;
/// The block format requires this many literals at the end of a block.
const LAST_LITERALS: usize = 5;
/// How far back a match in a linked block may reach.
const WINDOW_BYTES: usize = 64 * 1024;
/// A run-length byte encodes at most 255 bytes, and nothing in a block is denser.
const EXPANSION_MAX: usize = 255;

/// Appends `plain` as one frame of independent 64 KiB blocks, the kind every client reads.
pub(crate) fn compress(plain: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    let info = FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Independent);
    let mut encoder = FrameEncoder::with_frame_info(info, out);
    encoder.write_all(plain)?;
    // Without this, `finish` adds the optional content size to the header of a frame with one block.
    encoder.flush()?;
    encoder.finish().map_err(io::Error::other).map(drop)
}

/// Decompresses the single frame in `packed` to at most `bytes_max` bytes.
pub(crate) fn decompress(packed: &[u8], bytes_max: usize) -> Result<Vec<u8>, CodecError> {
    let (frame, blocks) = Frame::parse(packed)?;
    frame.unpack(blocks, bytes_max, Checks::Stored)
}

/// Like [`decompress`], but also rejects frames that liblz4 or the Java client cannot read.
pub(crate) fn decompress_portable(packed: &[u8], bytes_max: usize) -> Result<Vec<u8>, CodecError> {
    let (frame, blocks) = Frame::parse(packed)?;
    if frame.linked {
        return Err(CodecError::invalid(
            "the frame's blocks are linked, which not every client can read: send independent ones",
        ));
    }
    let header = packed.get(MAGIC.len()..packed.len() - blocks.len()).unwrap_or_default();
    let (stored, descriptor) = header.split_last().ok_or_else(truncated)?;
    let [flags, block_descriptor] = *descriptor.first_chunk().ok_or_else(truncated)?;
    if flags & RESERVED_FLAG_BIT != 0 || block_descriptor & RESERVED_DESCRIPTOR_BITS != 0 {
        return Err(CodecError::invalid("the frame's header has reserved bits set"));
    }
    let [_, computed, ..] = XxHash32::oneshot(0, descriptor).to_le_bytes();
    if *stored != computed {
        return Err(CodecError::invalid("the frame's header checksum is wrong"));
    }
    frame.unpack(blocks, bytes_max, Checks::Portable)
}

/// How strictly a frame's blocks are checked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Checks {
    /// Only as far as decompression requires.
    Stored,
    /// As strictly as consumers check them.
    Portable,
}

impl Checks {
    /// Consumes the checksum of `data` from `rest`.
    fn checksum(self, rest: &mut &[u8], data: &[u8], name: &str) -> Result<(), CodecError> {
        let stored = u32::from_le_bytes(*chunk(rest)?);
        if self == Self::Portable && stored != XxHash32::oneshot(0, data) {
            return Err(CodecError::invalid(format!("the frame's {name} checksum is wrong")));
        }
        Ok(())
    }

    /// Checks one block against its content. `rest` is the input after the block and its checksum.
    fn block(self, block: &[u8], content: &[u8], rest: &[u8]) -> Result<(), CodecError> {
        if self == Self::Stored {
            return Ok(());
        }
        if content.is_empty() && !rest.starts_with(&[0; 4]) {
            return Err(CodecError::invalid(
                "data follows an empty block, which the Java client treats as the end",
            ));
        }
        // Literals are stored verbatim, so a valid block ends like its content. Comparing the ends avoids a second pass over
        // the block's sequences.
        let last_literals = content.get(content.len().saturating_sub(LAST_LITERALS)..).unwrap_or_default();
        if !block.ends_with(last_literals) {
            return Err(CodecError::invalid("a block does not end with five literals"));
        }
        Ok(())
    }
}

/// The block settings from a frame's header.
struct Frame {
    linked: bool,
    block_checksums: bool,
    content_checksum: bool,
    content_bytes: Option<u64>,
    block_bytes_max: usize,
}

impl Frame {
    /// Parses the header and returns it with the remaining bytes.
    fn parse(packed: &[u8]) -> Result<(Self, &[u8]), CodecError> {
        let mut rest = packed;
        if *chunk(&mut rest)? != MAGIC {
            return Err(CodecError::invalid("the frame's magic number is missing"));
        }
        let [flags, block_descriptor] = *chunk(&mut rest)?;
        if flags & VERSION_MASK != VERSION_1 {
            return Err(CodecError::invalid("the frame's version is not 1"));
        }
        if flags & DICTIONARY_BIT != 0 {
            return Err(CodecError::invalid("the frame needs a dictionary"));
        }
        let block_bytes_max = match block_descriptor >> 4 {
            4 => 64 * 1024,
            5 => 256 * 1024,
            6 => 1024 * 1024,
            7 => 4 * 1024 * 1024,
            _ => return Err(CodecError::invalid("the frame's block size is unknown")),
        };
        let content_bytes = match flags & CONTENT_SIZE_BIT {
            0 => None,
            _ => Some(u64::from_le_bytes(*chunk(&mut rest)?)),
        };
        // The header's checksum.
        let [_] = *chunk(&mut rest)?;
        let frame = Self {
            linked: flags & INDEPENDENT_BIT == 0,
            block_checksums: flags & BLOCK_CHECKSUM_BIT != 0,
            content_checksum: flags & CONTENT_CHECKSUM_BIT != 0,
            content_bytes,
            block_bytes_max,
        };
        Ok((frame, rest))
    }

    /// Decompresses the blocks in `rest`, which must end with the frame.
    fn unpack(&self, mut rest: &[u8], bytes_max: usize, checks: Checks) -> Result<Vec<u8>, CodecError> {
        let mut out = Vec::new();
        loop {
            let size = u32::from_le_bytes(*chunk(&mut rest)?);
            if size == 0 {
                break;
            }
            let length = (size & !UNCOMPRESSED_BIT) as usize;
            if length > self.block_bytes_max {
                return Err(CodecError::invalid("a block is larger than the frame allows"));
            }
            let block = slice(&mut rest, length)?;
            let start = out.len();
            if size & UNCOMPRESSED_BIT == 0 {
                self.unpack_block(block, &mut out, bytes_max)?;
            } else {
                reserve(&mut out, length, bytes_max)?;
                out.extend_from_slice(block);
            }
            if self.block_checksums {
                checks.checksum(&mut rest, block, "block")?;
            }
            checks.block(block, out.get(start..).unwrap_or_default(), rest)?;
        }
        if self.content_checksum {
            checks.checksum(&mut rest, &out, "content")?;
        }
        if !rest.is_empty() {
            return Err(CodecError::invalid(format!("{} bytes follow the frame", rest.len())));
        }
        if self.content_bytes.is_some_and(|declared| declared != out.len() as u64) {
            return Err(CodecError::invalid(
                "the content length differs from the size that the frame declares",
            ));
        }
        Ok(out)
    }

    /// Decompresses one block and appends it to `out`, whose contents a linked block can refer to.
    fn unpack_block(&self, block: &[u8], out: &mut Vec<u8>, bytes_max: usize) -> Result<(), CodecError> {
        let start = out.len();
        let possible = self.block_bytes_max.min(block.len().saturating_mul(EXPANSION_MAX));
        let room = possible.min(bytes_max.saturating_sub(start));
        reserve(out, room, bytes_max)?;
        out.resize(start + room, 0);
        let (before, target) = out.split_at_mut(start);
        let result = if self.linked {
            let window = before.get(start.saturating_sub(WINDOW_BYTES)..).unwrap_or_default();
            decompress_into_with_dict(block, target, window)
        } else {
            decompress_into(block, target)
        };
        match result {
            Ok(written) => {
                out.truncate(start + written);
                Ok(())
            }
            Err(DecompressError::OutputTooSmall { .. }) if room < possible => Err(CodecError::TooLarge),
            Err(error) => Err(CodecError::invalid(error)),
        }
    }
}

fn chunk<'a, const N: usize>(rest: &mut &'a [u8]) -> Result<&'a [u8; N], CodecError> {
    let (first, after) = rest.split_first_chunk().ok_or_else(truncated)?;
    *rest = after;
    Ok(first)
}

fn slice<'a>(rest: &mut &'a [u8], length: usize) -> Result<&'a [u8], CodecError> {
    let (first, after) = rest.split_at_checked(length).ok_or_else(truncated)?;
    *rest = after;
    Ok(first)
}

fn truncated() -> CodecError {
    CodecError::invalid("the frame is truncated")
}
