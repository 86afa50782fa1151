//! Reads and writes the fields of Protobuf's binary format without a schema.

use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};

use crate::RecordError;

/// One occurrence of a field.
#[derive(Clone, Copy)]
pub(super) struct Raw<'a> {
    pub(super) number: u32,
    pub(super) wire_type: WireType,
    /// The value without its tag, length prefix or end-of-group tag.
    pub(super) bytes: &'a [u8],
}

impl<'a> Raw<'a> {
    /// Removes the next field from `input`.
    pub(super) fn read(input: &mut &'a [u8]) -> Result<Self, RecordError> {
        let (number, wire_type) = decode_key(input).or(Err(Malformed))?;
        let bytes = match wire_type {
            WireType::StartGroup => group(number, input)?,
            _ => value(wire_type, input)?,
        };
        Ok(Self { number, wire_type, bytes })
    }

    pub(super) fn write(self, out: &mut Vec<u8>) {
        encode_key(self.number, self.wire_type, out);
        if self.wire_type == WireType::LengthDelimited {
            encode_varint(self.bytes.len() as u64, out);
        }
        out.extend_from_slice(self.bytes);
        if self.wire_type == WireType::StartGroup {
            encode_key(self.number, WireType::EndGroup, out);
        }
    }
}

/// Bytes are not valid in the binary format.
pub(super) struct Malformed;

impl From<Malformed> for RecordError {
    fn from(_: Malformed) -> Self {
        Self::new("the data is truncated or is not a Protobuf message")
    }
}

/// Removes a value other than a group from `input`.
pub(super) fn value<'a>(wire_type: WireType, input: &mut &'a [u8]) -> Result<&'a [u8], Malformed> {
    let length = match wire_type {
        WireType::Varint => {
            let mut rest = *input;
            decode_varint(&mut rest).ok().map(|_| input.len() - rest.len())
        }
        WireType::ThirtyTwoBit => Some(4),
        WireType::SixtyFourBit => Some(8),
        WireType::LengthDelimited => decode_varint(input).ok().and_then(|length| length.try_into().ok()),
        WireType::StartGroup | WireType::EndGroup => None,
    };
    length.and_then(|length| input.split_off(..length)).ok_or(Malformed)
}

fn group<'a>(number: u32, input: &mut &'a [u8]) -> Result<&'a [u8], Malformed> {
    let start = *input;
    let mut depth = 0_usize;
    loop {
        let length = start.len() - input.len();
        match decode_key(input).or(Err(Malformed))? {
            (_, WireType::StartGroup) => depth += 1,
            (_, WireType::EndGroup) if depth > 0 => depth -= 1,
            (end, WireType::EndGroup) if end == number => return start.get(..length).ok_or(Malformed),
            (_, wire_type) => _ = value(wire_type, input)?,
        }
    }
}

pub(crate) fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)).cast_unsigned()
}

pub(crate) fn unzigzag(bits: u64) -> i64 {
    (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed()
}
