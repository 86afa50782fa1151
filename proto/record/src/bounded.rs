//! Grows a decompressor's output buffer up to a limit.

use std::fmt;

/// Why decompression failed.
pub(crate) enum CodecError {
    /// The output exceeded the limit.
    TooLarge,
    /// The input is malformed.
    Invalid(String),
}

impl CodecError {
    pub(crate) fn invalid(reason: impl fmt::Display) -> Self {
        Self::Invalid(reason.to_string())
    }
}

/// Returns the capacity that follows `capacity`. Large buffers take few steps, because the allocator keeps the pages of each
/// outgrown buffer for a while, whereas capacity that is never written uses no memory.
pub(crate) fn next_capacity(capacity: usize) -> usize {
    capacity.saturating_mul(if capacity < 4 << 20 { 2 } else { 32 })
}

/// Reserves `more_bytes` in `out` without growing its capacity beyond `bytes_max`.
pub(crate) fn reserve(out: &mut Vec<u8>, more_bytes: usize, bytes_max: usize) -> Result<(), CodecError> {
    let needed = out.len().saturating_add(more_bytes);
    if needed > bytes_max {
        return Err(CodecError::TooLarge);
    }
    if needed > out.capacity() {
        let wanted = needed.max(next_capacity(out.capacity())).min(bytes_max);
        out.reserve_exact(wanted - out.len());
    }
    Ok(())
}
