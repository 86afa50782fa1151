//! CRC-32C (Castagnoli, iSCSI, RFC 3720 appendix B.4), the batch checksum, over one slice or incrementally.

use crc_fast::{CrcAlgorithm, Digest};

/// Up to this tail length, checksumming zeros is faster than matrix exponentiation.
const SHIFT_BY_ZEROS_BYTES_MAX: usize = 96 * 1024;
static ZEROS: [u8; 4096] = [0; 4096];

/// Returns the CRC-32C of `bytes`.
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// An incremental CRC-32C over several slices.
#[derive(Clone, Copy, Debug)]
pub struct Crc32c {
    digest: Digest,
}

impl Crc32c {
    /// Starts a checksum of empty input.
    #[must_use]
    pub fn new() -> Self {
        Self { digest: Digest::new(CrcAlgorithm::Crc32Iscsi) }
    }

    /// Adds `bytes` to the checksum.
    pub fn update(&mut self, bytes: &[u8]) {
        self.digest.update(bytes);
    }

    /// Returns the checksum of all slices so far.
    #[must_use]
    pub fn finish(&self) -> u32 {
        narrow(self.digest.finalize())
    }
}

impl Default for Crc32c {
    fn default() -> Self {
        Self::new()
    }
}

/// Computes the checksum of `new_prefix ++ tail` from `crc`, the checksum of `old_prefix ++ tail`, and the tail's
/// length. The prefixes must have the same length.
///
/// A CRC is linear, so the tail is not read. If `crc` did not match the tail, neither does the result: changing the
/// prefix never hides corruption.
#[must_use]
pub(crate) fn replace_prefix(crc: u32, old_prefix: &[u8], new_prefix: &[u8], tail_bytes: usize) -> u32 {
    crc ^ shift(crc32c(old_prefix) ^ crc32c(new_prefix), tail_bytes)
}

/// Advances the XOR of two checksums over `tail_bytes` identical bytes.
fn shift(difference: u32, tail_bytes: usize) -> u32 {
    let difference = u64::from(difference);
    if tail_bytes > SHIFT_BY_ZEROS_BYTES_MAX {
        let combined = crc_fast::checksum_combine(CrcAlgorithm::Crc32Iscsi, difference, 0, tail_bytes as u64);
        return narrow(combined);
    }
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, difference);
    let mut remaining = tail_bytes;
    while let Some(zeros) = ZEROS.get(..remaining.min(ZEROS.len())).filter(|zeros| !zeros.is_empty()) {
        digest.update(zeros);
        remaining -= zeros.len();
    }
    // Undo the algorithm's final inversion, which does not apply to a difference.
    !narrow(digest.finalize())
}

/// Narrows the 64-bit value that the library returns for every algorithm to a 32-bit checksum.
#[expect(clippy::cast_possible_truncation, reason = "the upper half of a CRC-32 is zero")]
fn narrow(checksum: u64) -> u32 {
    checksum as u32
}
