//! Varints (zigzag, 7 bits per byte, least significant first, as in protobuf) and a bounds-checked reader. A varint
//! that overflows its type is rejected. A non-minimal encoding that fits is accepted.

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
pub(crate) fn put_varlong(out: &mut Vec<u8>, value: i64) {
    let mut rest = zigzag(value);
    while rest >= 0x80 {
        out.push(low_bits(rest) | 0x80);
        rest >>= 7;
    }
    out.push(low_bits(rest));
}

/// The lowest seven bits.
fn low_bits(value: u64) -> u8 {
    (value & 0x7f) as u8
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
        let raw = u32::try_from(self.unsigned(5)?).or(Err(RecordProblem::VarintTooLong))?;
        Ok((raw >> 1).cast_signed() ^ -(raw & 1).cast_signed())
    }

    #[inline]
    pub(crate) fn varlong(&mut self) -> Result<i64, RecordProblem> {
        let raw = self.unsigned(10)?;
        Ok((raw >> 1).cast_signed() ^ -(raw & 1).cast_signed())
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

    #[inline]
    fn unsigned(&mut self, bytes_max: u32) -> Result<u64, RecordProblem> {
        let first = self.byte()?;
        if first < 0x80 {
            return Ok(u64::from(first));
        }
        let mut value = u64::from(first & 0x7f);
        for index in 1..bytes_max {
            let byte = self.byte()?;
            let bits = u64::from(byte & 0x7f);
            let shift = 7 * index;
            if bits.leading_zeros() < shift {
                return Err(RecordProblem::VarintTooLong);
            }
            value |= bits << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(RecordProblem::VarintTooLong)
    }
}
