//! Rules for the compressed records of a produced batch. A consumer cannot get past a batch that its decompressor rejects, so
//! the leader accepts only the subset of each format that the common client libraries read.
//!
//! These rules apply to produce only. Stored batches may predate them and are read with [`Compression::decompress`].

use crate::{
    BatchError, Compression, DecompressLimit,
    bounded::CodecError,
    compression::{XERIAL_MAGIC, XERIAL_VERSIONS, read_all, snappy_decompress, zstd_decompress},
    lz4,
};
use bytes::Bytes;
use std::io;
use zstd::zstd_safe;

/// The default limit of libzstd's streaming decoder, which the Java client uses. Level 22 declares exactly this window.
const ZSTD_WINDOW_BYTES_MAX: u64 = 128 << 20;
/// A frame with this flag has no window descriptor: its window is its content.
const ZSTD_SINGLE_SEGMENT_BIT: u8 = 1 << 5;

impl Compression {
    /// Like [`decompress`](Self::decompress), but also rejects input that a common consumer cannot read.
    pub(crate) fn decompress_portable(
        self,
        packed: &Bytes,
        limit: DecompressLimit,
    ) -> Result<Bytes, BatchError> {
        let result = match self {
            Self::None => return Ok(packed.clone()),
            Self::Gzip => gzip(packed, limit),
            Self::Snappy => snappy(packed, limit),
            Self::Lz4 => lz4::decompress_portable(packed, limit.bytes_max),
            Self::Zstd => zstd(packed, limit),
        };
        result.map(Bytes::from).map_err(|error| self.to_batch_error(error, limit.bytes_max))
    }
}

/// librdkafka stops after the first member.
fn gzip(packed: &[u8], limit: DecompressLimit) -> Result<Vec<u8>, CodecError> {
    let mut decoder = flate2::bufread::GzDecoder::new(packed);
    let plain = read_all(&mut decoder, packed.len(), limit)?;
    match decoder.into_inner().len() {
        0 => Ok(plain),
        extra => Err(CodecError::invalid(format!(
            "{extra} bytes follow the first member: send exactly one member"
        ))),
    }
}

/// Clients check the versions of the xerial framing, or recognize the framing by its whole header.
fn snappy(packed: &[u8], limit: DecompressLimit) -> Result<Vec<u8>, CodecError> {
    if packed.strip_prefix(&XERIAL_MAGIC).is_some_and(|framed| !framed.starts_with(&XERIAL_VERSIONS)) {
        return Err(CodecError::invalid("the xerial header must have version 1 and compatible version 1"));
    }
    snappy_decompress(packed, limit)
}

fn zstd(packed: &[u8], limit: DecompressLimit) -> Result<Vec<u8>, CodecError> {
    let plain = zstd_decompress(packed, limit)?;
    // Some bindings return the first frame and drop the others.
    if zstd_safe::find_frame_compressed_size(packed) != Ok(packed.len()) {
        return Err(CodecError::invalid("the records must be exactly one frame"));
    }
    let Some(window_bytes) = zstd_window_bytes(packed) else { return Ok(plain) };
    if window_bytes > ZSTD_WINDOW_BYTES_MAX {
        return Err(CodecError::invalid(format!(
            "the frame declares a window of {window_bytes} bytes, and consumers accept at most \
             {ZSTD_WINDOW_BYTES_MAX}: use a window log of 27 or less"
        )));
    }
    if window_bytes < plain.len() as u64 {
        check_zstd_streams(packed, &plain)?;
    }
    Ok(plain)
}

/// Decodes the window descriptor (RFC 8878, 3.1.1.1.2), if the frame has one.
fn zstd_window_bytes(frame: &[u8]) -> Option<u64> {
    let [_, _, _, _, flags, descriptor, ..] = *frame else { return None };
    let base = 1_u64 << (10 + (descriptor >> 3));
    (flags & ZSTD_SINGLE_SEGMENT_BIT == 0).then_some(base + base / 8 * u64::from(descriptor & 7))
}

/// The one-pass decoder resolves matches that reach beyond the declared window. A streaming decoder has overwritten those bytes,
/// and fails or returns other data. The window is smaller than `plain` here, so the caller's limit bounds its allocation.
fn check_zstd_streams(packed: &[u8], plain: &[u8]) -> Result<(), CodecError> {
    use io::Read as _;
    let mismatch = || CodecError::invalid("the frame refers to data beyond its declared window");
    let mut decoder = zstd::stream::read::Decoder::with_buffer(packed).map_err(CodecError::invalid)?;
    let mut buffer = [0; 16 * 1024];
    for expected in plain.chunks(buffer.len()) {
        let actual = buffer.get_mut(..expected.len()).unwrap_or_default();
        if decoder.read_exact(actual).is_err() || actual != expected {
            return Err(mismatch());
        }
    }
    Ok(())
}
