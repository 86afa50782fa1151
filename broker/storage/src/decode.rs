//! Decodes small persisted values from a byte slice. The decoder never reads past the end, and accepts a count only if
//! the remaining bytes can hold that many items.

use std::fmt;

/// The reason why a value could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) struct DecodeError {
    /// Position of the error, in bytes from the start of the input.
    pub at: usize,
    /// Description of the error.
    pub detail: &'static str,
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at byte {}", self.detail, self.at)
    }
}

/// A read position in the input. All numbers are little-endian.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor<'a> {
    rest: &'a [u8],
    at: usize,
}

impl<'a> Cursor<'a> {
    /// Creates a cursor at the start of `bytes`.
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, at: 0 }
    }

    /// Returns an error at the current position.
    pub(crate) fn error(&self, detail: &'static str) -> DecodeError {
        DecodeError { at: self.at, detail }
    }

    /// Returns the number of unread bytes.
    pub(crate) fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Reads a fixed number of bytes.
    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let Some((taken, rest)) = self.rest.split_first_chunk::<N>() else {
            return Err(self.error("unexpected end of data"));
        };
        self.rest = rest;
        self.at += N;
        Ok(*taken)
    }

    /// Reads a `u8`.
    pub(crate) fn u8(&mut self) -> Result<u8, DecodeError> {
        self.array().map(u8::from_le_bytes)
    }

    /// Reads an `i16`.
    pub(crate) fn i16(&mut self) -> Result<i16, DecodeError> {
        self.array().map(i16::from_le_bytes)
    }

    /// Reads a `u32`.
    pub(crate) fn u32(&mut self) -> Result<u32, DecodeError> {
        self.array().map(u32::from_le_bytes)
    }

    /// Reads an `i32`.
    pub(crate) fn i32(&mut self) -> Result<i32, DecodeError> {
        self.array().map(i32::from_le_bytes)
    }

    /// Reads a `u64`.
    pub(crate) fn u64(&mut self) -> Result<u64, DecodeError> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads an `i64`.
    pub(crate) fn i64(&mut self) -> Result<i64, DecodeError> {
        self.array().map(i64::from_le_bytes)
    }

    /// Reads a count of items that each take at least `item_bytes_min` bytes. Rejects a count that the remaining bytes
    /// cannot hold, so the caller can safely use it to reserve memory.
    pub(crate) fn count(&mut self, item_bytes_min: usize) -> Result<usize, DecodeError> {
        let before = *self;
        let count = usize::try_from(self.u32()?).unwrap_or(usize::MAX);
        if count.saturating_mul(item_bytes_min.max(1)) > self.remaining() {
            return Err(before.error("a count exceeds the remaining data"));
        }
        Ok(count)
    }

    /// Returns the unread bytes.
    pub(crate) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Reads `length` bytes.
    pub(crate) fn take(&mut self, length: usize) -> Result<&'a [u8], DecodeError> {
        let Some((taken, rest)) = self.rest.split_at_checked(length) else {
            return Err(self.error("unexpected end of data"));
        };
        self.rest = rest;
        self.at += length;
        Ok(taken)
    }

    /// Fails if any bytes are unread.
    pub(crate) fn finish(self) -> Result<(), DecodeError> {
        if self.rest.is_empty() { Ok(()) } else { Err(self.error("unexpected trailing data")) }
    }
}

/// Completes a file by appending the CRC-32 of `content`.
pub(crate) fn append_checksum(mut content: Vec<u8>) -> Vec<u8> {
    let checksum = crc32fast::hash(&content);
    content.extend_from_slice(&checksum.to_le_bytes());
    content
}

/// Verifies the checksum that [`append_checksum`] appended and returns the content before it.
///
/// # Errors
/// The checksum is missing or does not match.
pub(crate) fn verify_checksum(checksummed: &[u8]) -> Result<&[u8], DecodeError> {
    let Some((content, checksum)) = checksummed.split_last_chunk::<4>() else {
        return Err(DecodeError { at: checksummed.len(), detail: "the data is too short for a checksum" });
    };
    if crc32fast::hash(content) == u32::from_le_bytes(*checksum) {
        Ok(content)
    } else {
        Err(DecodeError { at: content.len(), detail: "the checksum does not match" })
    }
}

/// Encodes a count. Panics above `u32::MAX`, which would be a bug: no persisted collection grows that large.
pub(crate) fn encode_count(items: usize) -> [u8; 4] {
    match u32::try_from(items) {
        Ok(count) => count.to_le_bytes(),
        Err(_) => panic!("{items} items do not fit a persisted count"),
    }
}
