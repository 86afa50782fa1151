//! Writes single values in Avro's binary encoding, for the encoders of JSON and of Rust values.

use std::iter;

use super::decimal;
use crate::RecordError;
use crate::limits::MAX_JSON_BYTES;

/// Appends a value of the type `fixed`. A shorter decimal is extended with its sign.
pub(super) fn pad_fixed(
    bytes: &[u8],
    size: usize,
    is_decimal: bool,
    out: &mut Vec<u8>,
) -> Result<(), RecordError> {
    if is_decimal && bytes.len() < size && size <= MAX_JSON_BYTES {
        let sign = if decimal::is_negative(bytes) { 0xff } else { 0 };
        out.extend(iter::repeat_n(sign, size - bytes.len()));
    } else if bytes.len() != size {
        return Err(RecordError::new(format!("expected {size} bytes, found {}", bytes.len())));
    }
    out.extend_from_slice(bytes);
    Ok(())
}

pub(super) fn big_decimal(text: &str) -> Result<Vec<u8>, RecordError> {
    let (unscaled, scale) = decimal::big_from_text(text)?;
    let mut bytes = Vec::new();
    write_long(unscaled.len() as i64, &mut bytes);
    bytes.extend(unscaled);
    write_long(scale.into(), &mut bytes);
    Ok(bytes)
}

/// Writes a zigzag varint.
pub(super) fn write_long(value: i64, out: &mut Vec<u8>) {
    prost::encoding::encode_varint(crate::protobuf::zigzag(value), out);
}
