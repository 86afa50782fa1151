//! Varints (7 bits per byte, least significant first, as in protobuf) and a bounds-checked reader. Signed numbers are
//! zigzag-encoded. A varint that overflows its type is rejected. A non-minimal encoding that fits is accepted.
//!
//! The Kafka protocol, Avro, the WebAssembly ABI and the coordinator's records use the same encoding.

use crate::RecordProblem;

/// Returns the encoded size of `value` as a varint.
pub(crate) fn varint_bytes(value: i32) -> usize {
    varlong_bytes(i64::from(value))
}

/// Returns the encoded size of `value` as a varlong. A varint of the same value has the same encoding.
pub(crate) fn varlong_bytes(value: i64) -> usize {
    let significant_bits = 64 - (zigzag(value) | 1).leading_zeros();
    // 1 to 10.
    significant_bits.div_ceil(7) as usize
}

/// Appends `value` as a varint.
pub(crate) fn put_varint(out: &mut Vec<u8>, value: i32) {
    put_varlong(out, i64::from(value));
}

/// Appends `value` as a varlong.
pub fn put_varlong(out: &mut Vec<u8>, value: i64) {
    write_unsigned(zigzag(value), |byte| out.push(byte));
}

/// Passes the bytes of an unsigned varint to `put_byte`.
#[inline]
pub fn write_unsigned(value: u64, mut put_byte: impl FnMut(u8)) {
    let mut rest = value;
    while rest >= 0x80 {
        put_byte((rest & 0x7f) as u8 | 0x80);
        rest >>= 7;
    }
    put_byte((rest & 0x7f) as u8);
}

/// Reads an unsigned varint from `next_byte`. Returns `None` if it has more than `bits` bits, which must be in 7..=64.
#[inline]
pub fn read_unsigned<E>(bits: u32, mut next_byte: impl FnMut() -> Result<u8, E>) -> Result<Option<u64>, E> {
    let first = next_byte()?;
    if first < 0x80 {
        return Ok(Some(u64::from(first)));
    }
    let mut value = u64::from(first & 0x7f);
    for index in 1..bits.div_ceil(7) {
        let byte = next_byte()?;
        let digit = u64::from(byte & 0x7f);
        let shift = 7 * index;
        if digit >> (bits - shift) != 0 {
            break;
        }
        value |= digit << shift;
        if byte < 0x80 {
            return Ok(Some(value));
        }
    }
    Ok(None)
}

/// Reads a signed varint from `next_byte`. Returns `None` if it has more than 32 bits.
#[inline]
#[expect(clippy::cast_possible_truncation, reason = "the number has at most 32 bits")]
pub fn read_varint<E>(next_byte: impl FnMut() -> Result<u8, E>) -> Result<Option<i32>, E> {
    Ok(read_unsigned(32, next_byte)?.map(|raw| unzigzag(raw) as i32))
}

/// Reads a signed varint from `next_byte`. Returns `None` if it has more than 64 bits.
#[inline]
pub fn read_varlong<E>(next_byte: impl FnMut() -> Result<u8, E>) -> Result<Option<i64>, E> {
    Ok(read_unsigned(64, next_byte)?.map(unzigzag))
}

#[inline]
fn unzigzag(raw: u64) -> i64 {
    (raw >> 1).cast_signed() ^ -(raw & 1).cast_signed()
}

fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)).cast_unsigned()
}

/// Reads fields from a slice and tracks its position.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
    position: usize,
}

impl<'a> Reader<'a> {
    /// Starts reading `bytes`, which begin at `position` in a larger buffer.
    pub(crate) fn new(bytes: &'a [u8], position: usize) -> Self {
        Self { rest: bytes, position }
    }

    pub(crate) fn position(&self) -> usize {
        self.position
    }

    pub(crate) fn remaining(&self) -> usize {
        self.rest.len()
    }

    #[inline]
    pub(crate) fn byte(&mut self) -> Result<u8, RecordProblem> {
        let (first, rest) = self.rest.split_first().ok_or(RecordProblem::Truncated)?;
        self.rest = rest;
        self.position += 1;
        Ok(*first)
    }

    /// Reads the next `length` bytes.
    #[inline]
    pub(crate) fn take(&mut self, length: usize) -> Result<&'a [u8], RecordProblem> {
        let (taken, rest) = self.rest.split_at_checked(length).ok_or(RecordProblem::Truncated)?;
        self.rest = rest;
        self.position += length;
        Ok(taken)
    }

    #[inline]
    pub(crate) fn varint(&mut self) -> Result<i32, RecordProblem> {
        read_varint(|| self.byte())?.ok_or(RecordProblem::VarintTooLong)
    }

    #[inline]
    pub(crate) fn varlong(&mut self) -> Result<i64, RecordProblem> {
        read_varlong(|| self.byte())?.ok_or(RecordProblem::VarintTooLong)
    }

    /// Reads a length that may be -1 for null. The length is at most the remaining bytes.
    #[inline]
    pub(crate) fn nullable_length(&mut self) -> Result<Option<usize>, RecordProblem> {
        let length = self.varint()?;
        if length == -1 { Ok(None) } else { self.within(length).map(Some) }
    }

    /// Reads a length, or a count of items of at least one byte each. The value is at most the remaining bytes.
    #[inline]
    pub(crate) fn length(&mut self) -> Result<usize, RecordProblem> {
        let length = self.varint()?;
        self.within(length)
    }

    #[inline]
    fn within(&self, length: i32) -> Result<usize, RecordProblem> {
        let wanted = usize::try_from(length).or(Err(RecordProblem::NegativeLength { length }))?;
        if wanted > self.remaining() {
            return Err(RecordProblem::LengthBeyondEnd { length, remaining_bytes: self.remaining() });
        }
        Ok(wanted)
    }
}
