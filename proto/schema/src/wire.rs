//! The header that serializers put before a key or value: a zero byte and a big-endian schema id.

use crate::RecordError;

/// Size of the header.
pub const HEADER_BYTES: usize = 5;

/// Returns the header for a schema id.
pub fn header(id: i32) -> [u8; HEADER_BYTES] {
    let [a, b, c, d] = id.to_be_bytes();
    [0, a, b, c, d]
}

/// Splits a key or value into its schema id and its body. A Protobuf body starts with the message indexes.
pub fn split(payload: &[u8]) -> Result<(i32, &[u8]), RecordError> {
    match payload {
        [0, a, b, c, d, body @ ..] => Ok((i32::from_be_bytes([*a, *b, *c, *d]), body)),
        _ => Err(RecordError::new("the data does not start with a zero byte and a 4-byte schema id")),
    }
}
