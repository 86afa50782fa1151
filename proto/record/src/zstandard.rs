//! Zstandard through libzstd. This is the only codec that needs a C compiler, so it has the Cargo feature `zstd`.

use crate::bounded::{CodecError, next_capacity};
use std::io::{self, Read as _, Write as _};
use zstd::zstd_safe;

const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The default limit of libzstd's streaming decoder, which the Java client uses. Level 22 declares exactly this window.
const WINDOW_BYTES_MAX: u64 = 128 << 20;
/// A frame with this flag has no window descriptor: its window is its content.
const SINGLE_SEGMENT_BIT: u8 = 1 << 5;

pub(crate) fn compress(plain: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    let mut encoder = zstd::stream::write::Encoder::new(out, zstd::DEFAULT_COMPRESSION_LEVEL)?;
    encoder.set_pledged_src_size(Some(plain.len() as u64))?;
    encoder.write_all(plain)?;
    encoder.finish().map(drop)
}

/// Decompresses in one pass directly into the output, so no window is allocated regardless of the declared size. If the
/// output is too small, retries with more capacity, up to the limit.
pub(crate) fn decompress(packed: &[u8], bytes_max: usize) -> Result<Vec<u8>, CodecError> {
    check_frames(packed)?;
    let mut context = zstd_safe::DCtx::try_create().ok_or_else(|| CodecError::invalid("out of memory"))?;
    let mut capacity = first_guess(packed).min(bytes_max);
    loop {
        let mut out = Vec::with_capacity(capacity);
        match context.decompress(&mut out, packed) {
            Ok(_) if out.len() > bytes_max => return Err(CodecError::TooLarge),
            Ok(_) => return Ok(out),
            Err(code) if is_output_too_small(code) => {
                if capacity >= bytes_max {
                    return Err(CodecError::TooLarge);
                }
                capacity = next_capacity(capacity).max(1024).min(bytes_max);
            }
            Err(code) => return Err(CodecError::invalid(zstd_safe::get_error_name(code))),
        }
    }
}

/// Returns the initial output capacity: the declared size if it is plausible for the input, otherwise a multiple of the
/// input size.
fn first_guess(packed: &[u8]) -> usize {
    let plausible_max = packed.len().saturating_mul(16);
    let declared = zstd_safe::get_frame_content_size(packed).ok().flatten();
    declared
        .and_then(|size| usize::try_from(size).ok())
        .unwrap_or(packed.len().saturating_mul(4))
        .min(plausible_max)
}

/// Checks that every frame has the standard format. The library would also accept legacy pre-release formats.
fn check_frames(packed: &[u8]) -> Result<(), CodecError> {
    let mut rest = packed;
    while !rest.is_empty() {
        if !rest.starts_with(&MAGIC) {
            return Err(CodecError::invalid("the frame's magic number is missing"));
        }
        let frame_bytes = zstd_safe::find_frame_compressed_size(rest)
            .map_err(|code| CodecError::invalid(zstd_safe::get_error_name(code)))?;
        rest = rest
            .get(frame_bytes..)
            .filter(|_| frame_bytes > 0)
            .ok_or_else(|| CodecError::invalid("a frame is truncated"))?;
    }
    Ok(())
}

/// The library returns negated error codes. This one is 70 in `zstd_errors.h`, where it is marked stable.
fn is_output_too_small(code: usize) -> bool {
    const OUTPUT_TOO_SMALL: usize = 70;
    code.wrapping_neg() == OUTPUT_TOO_SMALL
}

/// Like [`decompress`], but also rejects input that a common consumer cannot read.
pub(crate) fn decompress_portable(packed: &[u8], bytes_max: usize) -> Result<Vec<u8>, CodecError> {
    let plain = decompress(packed, bytes_max)?;
    // Some bindings return the first frame and drop the others.
    if zstd_safe::find_frame_compressed_size(packed) != Ok(packed.len()) {
        return Err(CodecError::invalid("the records must be exactly one frame"));
    }
    let Some(window_bytes) = window_bytes(packed) else { return Ok(plain) };
    if window_bytes > WINDOW_BYTES_MAX {
        return Err(CodecError::invalid(format!(
            "the frame declares a window of {window_bytes} bytes, and consumers accept at most \
             {WINDOW_BYTES_MAX}: use a window log of 27 or less"
        )));
    }
    if window_bytes < plain.len() as u64 {
        check_streams(packed, &plain)?;
    }
    Ok(plain)
}

/// Decodes the window descriptor (RFC 8878, 3.1.1.1.2), if the frame has one.
fn window_bytes(frame: &[u8]) -> Option<u64> {
    let [_, _, _, _, flags, descriptor, ..] = *frame else { return None };
    let base = 1_u64 << (10 + (descriptor >> 3));
    (flags & SINGLE_SEGMENT_BIT == 0).then_some(base + base / 8 * u64::from(descriptor & 7))
}

/// The one-pass decoder resolves matches that reach beyond the declared window. A streaming decoder has overwritten those bytes,
/// and fails or returns other data. The window is smaller than `plain` here, so the caller's limit bounds its allocation.
fn check_streams(packed: &[u8], plain: &[u8]) -> Result<(), CodecError> {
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
