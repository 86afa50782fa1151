//! The compression codecs. Decompression writes into a buffer that cannot grow beyond the caller's limit. A size
//! declared in the input can cause an early rejection, but is never trusted for allocation.

use crate::{
    BatchError, HEADER_BYTES,
    bounded::{CodecError, reserve},
    lz4,
};
use bytes::Bytes;
use std::{
    fmt,
    io::{self, Read, Write},
    str::FromStr,
};

/// How the records of a batch are compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// gzip (RFC 1952).
    Gzip,
    /// Snappy. Reads raw blocks and the xerial framing of Java clients; writes the xerial framing.
    Snappy,
    /// LZ4 frames.
    Lz4,
    /// Zstandard (RFC 8878, KIP-110). Needs the Cargo feature `zstd`, which is on by default.
    Zstd,
}

/// The maximum decompressed size of one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecompressLimit {
    /// The limit in bytes.
    pub bytes_max: usize,
}

/// The error for an unknown codec name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown compression {0:?}: use none, gzip, snappy, lz4 or zstd")]
pub struct UnknownCompressionName(pub String);

pub(crate) const XERIAL_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
/// Version 1, readable by version 1.
pub(crate) const XERIAL_VERSIONS: [u8; 8] = [0, 0, 0, 1, 0, 0, 0, 1];
const XERIAL_BLOCK_BYTES: usize = 32 * 1024;
/// Snappy's densest element encodes 64 bytes in 3, so no valid input expands by more than this factor.
const SNAPPY_EXPANSION_MAX: usize = 22;

impl Compression {
    /// All codecs.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// Returns the codec's id in a batch's attributes.
    #[must_use]
    pub fn id(self) -> u8 {
        match self {
            Self::None => 0,
            Self::Gzip => 1,
            Self::Snappy => 2,
            Self::Lz4 => 3,
            Self::Zstd => 4,
        }
    }

    /// Returns the codec with this id, if there is one.
    #[must_use]
    pub fn from_id(id: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|compression| compression.id() == id)
    }

    /// Returns the lower-case name used in configuration.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }

    /// Returns whether this build includes the codec.
    #[must_use]
    pub fn is_enabled(self) -> bool {
        self != Self::Zstd || cfg!(feature = "zstd")
    }

    /// Appends `plain`, compressed, to `out`.
    pub(crate) fn compress(self, plain: &[u8], out: &mut Vec<u8>) -> Result<(), BatchError> {
        let result = match self {
            Self::None => out.write_all(plain),
            Self::Gzip => gzip_compress(plain, out),
            Self::Snappy => snappy_compress(plain, out),
            Self::Lz4 => lz4::compress(plain, out),
            #[cfg(feature = "zstd")]
            Self::Zstd => crate::zstandard::compress(plain, out),
            #[cfg(not(feature = "zstd"))]
            Self::Zstd => return Err(BatchError::ZstdDisabled),
        };
        result.map_err(|error| BatchError::Compress { compression: self, reason: error.to_string() })
    }

    /// Compresses the records in `plain`. Both the input and the output start with space for the batch header.
    pub(crate) fn pack(self, plain: &[u8]) -> Result<Vec<u8>, BatchError> {
        let mut packed = Vec::with_capacity(HEADER_BYTES + plain.len() / 2);
        packed.resize(HEADER_BYTES, 0);
        self.compress(plain.get(HEADER_BYTES..).unwrap_or_default(), &mut packed)?;
        Ok(packed)
    }

    pub(crate) fn to_batch_error(self, error: CodecError, bytes_max: usize) -> BatchError {
        match error {
            CodecError::TooLarge => BatchError::DecompressedTooLarge { compression: self, bytes_max },
            CodecError::Invalid(reason) => BatchError::Decompress { compression: self, reason },
        }
    }

    /// Decompresses `packed` to at most `limit` bytes.
    pub(crate) fn decompress(self, packed: &Bytes, limit: DecompressLimit) -> Result<Bytes, BatchError> {
        let result = match self {
            Self::None if packed.len() > limit.bytes_max => Err(CodecError::TooLarge),
            Self::None => return Ok(packed.clone()),
            Self::Gzip => {
                read_all(flate2::bufread::MultiGzDecoder::new(packed.as_ref()), packed.len(), limit)
            }
            Self::Snappy => snappy_decompress(packed, limit),
            Self::Lz4 => lz4::decompress(packed, limit.bytes_max),
            #[cfg(feature = "zstd")]
            Self::Zstd => crate::zstandard::decompress(packed, limit.bytes_max),
            #[cfg(not(feature = "zstd"))]
            Self::Zstd => return Err(BatchError::ZstdDisabled),
        };
        result.map(Bytes::from).map_err(|error| self.to_batch_error(error, limit.bytes_max))
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for Compression {
    type Err = UnknownCompressionName;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|compression| compression.name() == name);
        found.ok_or_else(|| UnknownCompressionName(name.to_owned()))
    }
}

/// Reads a decoder to its end. The initial allocation is proportional to the input size.
pub(crate) fn read_all(
    mut decoder: impl Read,
    packed_bytes: usize,
    limit: DecompressLimit,
) -> Result<Vec<u8>, CodecError> {
    let mut out = Vec::new();
    reserve(&mut out, packed_bytes.saturating_mul(4).min(limit.bytes_max), limit.bytes_max)?;
    let mut chunk = [0; 16 * 1024];
    loop {
        let count = decoder.read(&mut chunk).map_err(CodecError::invalid)?;
        let Some(read) = chunk.get(..count).filter(|read| !read.is_empty()) else {
            return Ok(out);
        };
        reserve(&mut out, read.len(), limit.bytes_max)?;
        out.extend_from_slice(read);
    }
}

fn gzip_compress(plain: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    let mut encoder = flate2::write::GzEncoder::new(out, flate2::Compression::default());
    encoder.write_all(plain)?;
    encoder.finish().map(drop)
}

fn snappy_compress(plain: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    out.extend_from_slice(&XERIAL_MAGIC);
    out.extend_from_slice(&XERIAL_VERSIONS);
    let mut encoder = snap::raw::Encoder::new();
    let mut block = vec![0; snap::raw::max_compress_len(XERIAL_BLOCK_BYTES)];
    for piece in plain.chunks(XERIAL_BLOCK_BYTES) {
        let packed_bytes = encoder.compress(piece, &mut block)?;
        let length = u32::try_from(packed_bytes).map_err(io::Error::other)?;
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(block.get(..packed_bytes).unwrap_or_default());
    }
    Ok(())
}

pub(crate) fn snappy_decompress(packed: &[u8], limit: DecompressLimit) -> Result<Vec<u8>, CodecError> {
    let mut out = Vec::new();
    let Some(framed) = packed.strip_prefix(&XERIAL_MAGIC) else {
        snappy_block(packed, &mut out, limit)?;
        return Ok(out);
    };
    let mut rest = framed
        .get(XERIAL_VERSIONS.len()..)
        .ok_or_else(|| CodecError::invalid("the xerial header is truncated"))?;
    while !rest.is_empty() {
        let (length, after) = rest
            .split_first_chunk::<4>()
            .ok_or_else(|| CodecError::invalid("a block length is truncated"))?;
        let length = u32::from_be_bytes(*length) as usize;
        let (block, after) = after
            .split_at_checked(length)
            .ok_or_else(|| CodecError::invalid("a block is longer than the input"))?;
        snappy_block(block, &mut out, limit)?;
        rest = after;
    }
    Ok(out)
}

/// Decompresses one raw block and appends it to `out`. Rejects a declared length that the block is too short to
/// produce.
fn snappy_block(block: &[u8], out: &mut Vec<u8>, limit: DecompressLimit) -> Result<(), CodecError> {
    let declared = snap::raw::decompress_len(block).map_err(CodecError::invalid)?;
    if declared > block.len().saturating_mul(SNAPPY_EXPANSION_MAX) {
        return Err(CodecError::invalid("a block declares more bytes than it can hold"));
    }
    reserve(out, declared, limit.bytes_max)?;
    let start = out.len();
    out.resize(start + declared, 0);
    let target = out.get_mut(start..).unwrap_or_default();
    let written = snap::raw::Decoder::new().decompress(block, target).map_err(CodecError::invalid)?;
    out.truncate(start + written);
    Ok(())
}
