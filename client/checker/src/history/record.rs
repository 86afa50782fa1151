//! Self-identifying records. A value starts with the producer number and sequence number, followed by padding derived
//! from both, so that a single wrong byte is detectable.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

/// Identifies a record by its producer and its sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordId {
    /// The producer's number.
    pub producer: u32,
    /// The sequence number, which increases with each send of this producer.
    pub number: u32,
}

impl std::fmt::Display for RecordId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "record {} of producer {}", self.number, self.producer)
    }
}

/// A value of about `bytes` bytes for this record.
#[must_use]
pub fn value_of(id: RecordId, bytes: usize) -> Vec<u8> {
    let mut value = format!("{}/{}/", id.producer, id.number).into_bytes();
    let mut padding = u64::from(id.producer) << 40 ^ u64::from(id.number) ^ 0x9e37_79b9_7f4a_7c15;
    while value.len() < bytes {
        // xorshift64: cheap, and incompressible enough to be like real payload.
        padding ^= padding << 13;
        padding ^= padding >> 7;
        padding ^= padding << 17;
        value.extend_from_slice(&padding.to_le_bytes());
    }
    value
}

/// Returns the ID stored in a value, or `None` if [`value_of`] did not generate the value.
#[must_use]
pub fn identify(value: &[u8]) -> Option<RecordId> {
    let mut parts = value.splitn(3, |byte| *byte == b'/');
    let mut number = || std::str::from_utf8(parts.next()?).ok()?.parse().ok();
    let id = RecordId { producer: number()?, number: number()? };
    (value_of(id, value.len()).get(..value.len())? == value).then_some(id)
}

/// Hashes a record's key and value. Two different records collide with probability 2⁻⁶⁴.
#[must_use]
pub fn digest(key: Option<&[u8]>, value: Option<&[u8]>) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    value.hash(&mut hasher);
    hasher.finish()
}
